"""Finds the settings that applications would miss after a failover, because ``copy`` transfers only files and rules.

The comparison covers every field of every record that a backup holds. A field counts as missing if the source has set
it and the standby hasn't, so a new setting needs no code here. `_SKIPPED_FIELDS` lists the exceptions.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from fileserver.backup.visible_settings import VisibleSettings, settings_for_admin, settings_for_user
from fileserver.client.access.own_rights import rights_of
from fileserver.client.explicit_prefixes import starred
from fileserver.client.session import Session
from fileserver.model.access.domain import Domain
from fileserver.model.access.revocations import RevokedSecrets
from fileserver.model.access.users import ANYONE, Permission, Rights, User
from fileserver.model.files import Name
from fileserver.model.formats.record_kinds import KINDS, BucketLifecycle, ConfiguredBucket, FileGaps, RuleGaps
from fileserver.model.formats.settings import settings_records
from fileserver.model.keeping.kept import KeepRule, RuleState
from fileserver.model.keeping.rule_set import RuleSet
from fileserver.model.names import text_of
from fileserver.model.quotas import Quota
from fileserver.model.s3.buckets import NO_SETTINGS, TLS_ONLY
from fileserver.model.schema import schema_of
from fileserver.model.settings import ClusterSettings

_NAMED_USERS_MAX: Final = 10
_THROUGH_S3: Final = "set that in the standby through S3"
_SECRET_FIELDS: Final = "credential token key_credential key old_secrets token_set_us key_set_us invites_since_us"
_USE_FIELDS: Final = "is_expired token_set_by key_set_by token_used_us key_used_us active_us own_replacements_us"
_SKIPPED_FIELDS: Final[dict[type, str]] = {
    User: f"name permissions awaits_key {_SECRET_FIELDS} {_USE_FIELDS}",
    Quota: "prefix bytes_max files_max",
    KeepRule: "prefix state age_us versions known_since ended protection",
    BucketLifecycle: "bucket rule",
    ConfiguredBucket: "bucket settings",
    Domain: "name",
    RevokedSecrets: "name hashes",
    RuleGaps: "prefix gaps are_copied",
    FileGaps: "name gaps",
}
"""The fields that a function below compares by their meaning, or that only record a cluster's own history."""
_ADVICE: Final = {
    "members_restricted": "run quintet-fs members restrict in the standby",
    "expires_us": "set that with quintet-fs users change --expires in the standby",
    "requests_per_second": "set that with quintet-fs users in the standby",
}
"""By the name of a field. Others get general advice."""


async def missing_settings(source: Session, target: Session, prefix: Name) -> list[str]:
    """Return a line for each setting of a prefix that the target lacks, with its remedy. Raises ClientError."""
    may_compare_all = await _is_admin(source) and await _is_admin(target)
    if may_compare_all:
        ours = await settings_for_admin(source)
        theirs = await settings_for_admin(target)
    else:
        ours = await settings_for_user(source, prefix)
        theirs = await settings_for_user(target, prefix)
    lines = [f"warning: a failover would lack {each}" for each in _compare(ours, theirs, prefix)]
    if not may_compare_all:
        lines.append("users, CORS rules and other bucket settings weren't compared: that needs an admin on each side")
    return lines


async def _is_admin(session: Session) -> bool:
    return bool((await rights_of(session))["is_admin"])


def _compare(source: VisibleSettings, target: VisibleSettings, prefix: Name) -> Iterator[str]:
    ours = source.settings
    theirs = target.settings
    yield from _retention(ours.rule_set.rules, theirs.rule_set.rules, prefix)
    yield from _lifecycles(ours.rule_set, theirs.rule_set, prefix)
    yield from _buckets(ours.rule_set, theirs.rule_set, prefix)
    yield from _quotas(ours.quotas, theirs.quotas, prefix)
    yield from _users(source, target, prefix)
    yield from _domains(ours.domains, theirs.domains)
    yield from _other_fields(ours, theirs, prefix)


def _other_fields(ours: ClusterSettings, theirs: ClusterSettings, prefix: Name) -> Iterator[str]:
    """Name each field that only the source has set, unless it is one of `_SKIPPED_FIELDS`."""
    words = {kind: word for word, kind in KINDS.items()}
    counterparts = {(type(record), _subject_of(record)): record for record in settings_records(theirs)}
    for record in settings_records(ours):
        if not _concerns(record, prefix):
            continue
        kind = type(record)
        subject = _subject_of(record)
        counterpart = counterparts.get((kind, subject))
        if counterpart is None and kind in _SKIPPED_FIELDS:  # Its own comparison reports the whole record.
            continue
        missing = _fields_set_in(record) - _fields_set_in(counterpart) - {*_SKIPPED_FIELDS.get(kind, "").split()}
        owner = f" of {words[kind]} {subject!r}" if subject else ""
        for field in sorted(missing):
            yield f"the setting {field}{owner}: {_ADVICE.get(field, 'set that in the standby too')}"


def _fields_set_in(record: object | None) -> set[str]:
    if record is None:
        return set()
    fields = schema_of(type(record)).fields
    return {name for name, field in fields.items() if getattr(record, name) != field.default}


def _subject_of(record: object) -> str:
    """Return the name or prefix in a record's first field; empty for a setting of the whole cluster."""
    first = getattr(record, next(iter(schema_of(type(record)).fields)))
    if isinstance(first, bytes):
        return first.decode(errors="replace")
    return first if isinstance(first, str) else ""


def _concerns(record: object, prefix: Name) -> bool:
    if isinstance(record, User):
        return bool(_permissions(record, prefix))
    return _overlaps(getattr(record, "prefix", b"") or getattr(record, "bucket", b""), prefix)


def _retention(ours: Sequence[KeepRule], theirs: Sequence[KeepRule], copied: Name) -> Iterator[str]:
    in_force = {rule.prefix: rule for rule in theirs if rule.state is RuleState.KEEPING}
    for rule in ours:
        if not _overlaps(rule.prefix, copied):
            continue
        prefix = max(rule.prefix, copied, key=len)
        shown = _shown(prefix)
        covering = [in_force[prefix[:end]] for end in range(len(prefix) + 1) if prefix[:end] in in_force]
        if rule.state is RuleState.KEEPING and not covering:
            yield f"the retention rule or versioning of {shown}: run quintet-fs keep in the standby"
        is_locked_there = any(each.protection.is_locked_for(prefix) for each in covering)
        if rule.protection.is_locked_for(prefix) and not is_locked_there:
            yield f"the locked retention of {shown}: run quintet-fs keep --lock in the standby"
        if rule.protection.has_object_lock:
            if _object_lock_of(rule) not in map(_object_lock_of, covering):
                yield f"the Object Lock configuration of {shown}: {_THROUGH_S3}"
            yield f"the retentions and legal holds of single objects in {shown}: only backup and restore move those"


def _object_lock_of(rule: KeepRule) -> tuple[bool, int, int]:
    return rule.protection.has_object_lock, rule.protection.default_mode, rule.protection.default_days


def _lifecycles(ours: RuleSet, theirs: RuleSet, prefix: Name) -> Iterator[str]:
    for bucket, rules in ours.lifecycles.items():
        if _overlaps(bucket, prefix) and any(rule not in theirs.lifecycles.get(bucket, ()) for rule in rules):
            yield f"the lifecycle rules of {_shown(bucket)}: set them in the standby through S3 when you switch over"


def _buckets(ours: RuleSet, theirs: RuleSet, prefix: Name) -> Iterator[str]:
    for bucket, own in sorted(ours.buckets.items()):
        if not _overlaps(bucket, prefix):
            continue
        other = theirs.buckets.get(bucket, NO_SETTINGS)
        if {*own.shown_permissions} - {*other.shown_permissions}:
            yield f"the bucket policy of {_shown(bucket)}, so its public files would get 403: {_THROUGH_S3}"
        differing = {name for name, text in own.documents.items() if other.documents.get(name) != text}
        differing.discard(TLS_ONLY)
        if own.shown_permissions:  # What the policy grants has been compared, however it is worded.
            differing.discard("policy")
        if differing:
            yield f"the {', '.join(sorted(differing))} configuration of {_shown(bucket)}: {_THROUGH_S3}"


def _quotas(ours: Sequence[Quota], theirs: Sequence[Quota], prefix: Name) -> list[str]:
    missing = {quota.prefix for quota in ours} - {quota.prefix for quota in theirs}
    advice = "run quintet-fs quota in the standby, with a higher limit, since a full quota there blocks the copy"
    return [f"the quota of {_shown(each)}: {advice}" for each in sorted(missing) if _overlaps(each, prefix)]


def _domains(ours: Sequence[Domain], theirs: Sequence[Domain]) -> Iterator[str]:
    for domain in ours:
        if domain not in theirs:
            advice = (
                f"run quintet-fs domain {domain.name} CERT_FILE KEY_FILE in the standby, now and after each renewal"
            )
            yield f"a valid certificate for the public name {domain.name}: {advice}"


def _users(source: VisibleSettings, target: VisibleSettings, prefix: Name) -> list[str]:
    ours = {user.name: _permissions(user, prefix) for user in source.settings.users}
    theirs = {user.name: _permissions(user, prefix) for user in target.settings.users}
    concerned = {name for name, permissions in ours.items() if permissions}
    absent = concerned - theirs.keys() - {ANYONE}
    present = concerned - absent
    public = theirs.get(ANYONE, [])
    restricted = {name for name in present if not _includes(theirs.get(name, []) + public, ours[name])}
    lost_keys = {*source.key_holders} - {*target.key_holders}
    keyless = {name for name in present if text_of(name) in lost_keys}
    findings = (
        ("these users", absent, "users"),
        ("permissions of these users", restricted, "users"),
        ("the S3 keys of these users", keyless, "users key"),
    )
    return [
        f"{what}: {_listed(names)}; add those that your applications need with quintet-fs {command} in the standby"
        for what, names, command in findings
        if names
    ]


def _permissions(user: User, prefix: Name) -> list[Permission]:
    """Return a user's permissions, narrowed to a prefix."""
    return [(level, max(each, prefix, key=len)) for level, each in user.permissions if _overlaps(each, prefix)]


def _includes(granted: list[Permission], needed: list[Permission]) -> bool:
    return Rights.of(granted + needed) == Rights.of(granted)


def _listed(names: set[Name]) -> str:
    text = b", ".join(sorted(names)[:_NAMED_USERS_MAX]).decode(errors="replace")
    if len(names) > _NAMED_USERS_MAX:
        text += f" and {len(names) - _NAMED_USERS_MAX:,} more"
    return text


def _overlaps(prefix: Name, other: Name) -> bool:
    return prefix.startswith(other) or other.startswith(prefix)


def _shown(prefix: Name) -> str:
    return repr(text_of(starred(prefix))) if prefix else "all files"
