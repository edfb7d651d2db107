"""Finds the settings that applications would miss after a failover, because ``copy`` transfers only files and rules."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from fileserver.client.errors import ClientError
from fileserver.client.session import Session, expect, files_in, rule_set_in
from fileserver.model.access.users import ANYONE, Permission, Rights
from fileserver.model.answers import Quotas, Status, Users
from fileserver.model.files import Name
from fileserver.model.keeping.kept import KeepRule, RuleState
from fileserver.model.keeping.rule_set import RuleSet
from fileserver.model.queries import GetBucket, GetRights, ListFiles, ListQuotas, ListRules, ListSecrets, ListUsers
from fileserver.model.s3.buckets import TLS_ONLY, BucketSettings, bucket_of, is_bucket

_NAMED_USERS_MAX: Final = 10
_THROUGH_S3: Final = "set that in the standby through S3"


async def missing_settings(source: Session, target: Session, prefix: Name) -> list[str]:
    """Return a line for each setting of a prefix that the target lacks, with its remedy. Raises ClientError."""
    ours = rule_set_in(await source.call(ListRules(prefix, with_protection=True)))
    theirs = rule_set_in(await target.call(ListRules(prefix, with_protection=True)))
    missing = [*_retention(ours.rules, theirs.rules, prefix), *_lifecycles_and_public_access(ours, theirs)]
    missing += await _quotas(source, target, prefix)
    may_compare_all = await _is_admin(source) and await _is_admin(target)
    if may_compare_all:
        missing += await _bucket_documents(source, target, prefix)
        missing += await _users(source, target, prefix)
    lines = [f"warning: a failover would lack {each}" for each in missing]
    if not may_compare_all:
        lines.append("users, CORS rules and other bucket settings weren't compared: that needs an admin on each side")
    return lines


def _retention(ours: Sequence[KeepRule], theirs: Sequence[KeepRule], copied: Name) -> Iterator[str]:
    in_force = {rule.prefix: rule for rule in theirs if rule.state is RuleState.KEEPING}
    for rule in ours:
        prefix = max(rule.prefix, copied, key=len)
        shown = _shown(prefix)
        covering = [in_force[prefix[:end]] for end in range(len(prefix) + 1) if prefix[:end] in in_force]
        if rule.state is RuleState.KEEPING and not covering:
            yield f"the retention rule or versioning of {shown}: run bin/fs keep in the standby"
        is_locked_there = any(each.protection.is_locked_for(prefix) for each in covering)
        if rule.protection.is_locked_for(prefix) and not is_locked_there:
            yield f"the locked retention of {shown}: run bin/fs keep --lock in the standby"
        if rule.protection.has_object_lock:
            if _object_lock_of(rule) not in map(_object_lock_of, covering):
                yield f"the Object Lock configuration of {shown}: {_THROUGH_S3}"
            yield f"the retentions and legal holds of single objects in {shown}: only backup and restore move those"


def _object_lock_of(rule: KeepRule) -> tuple[bool, int, int]:
    return rule.protection.has_object_lock, rule.protection.default_mode, rule.protection.default_days


def _lifecycles_and_public_access(ours: RuleSet, theirs: RuleSet) -> Iterator[str]:
    for bucket, rules in ours.lifecycles.items():
        if any(rule not in theirs.lifecycles.get(bucket, ()) for rule in rules):
            yield f"the lifecycle rules of {_shown(bucket)}: set them in the standby through S3 when you switch over"
    closed = {*ours.summarized_permissions()} - {*theirs.summarized_permissions()}
    for bucket in sorted({bucket_of(name) for _, name in closed}):
        yield f"the bucket policy of {_shown(bucket)}, so its public files would get 403: {_THROUGH_S3}"


async def _quotas(source: Session, target: Session, prefix: Name) -> list[str]:
    ours = {quota.prefix for quota in expect(Quotas, await source.call(ListQuotas())).quotas}
    theirs = {quota.prefix for quota in expect(Quotas, await target.call(ListQuotas())).quotas}
    missing = (each for each in sorted(ours - theirs) if _overlaps(each, prefix))
    advice = "run bin/fs quota in the standby, with a higher limit, since a full quota there blocks the copy"
    return [f"the quota of {_shown(each)}: {advice}" for each in missing]


async def _is_admin(session: Session) -> bool:
    return bool(expect(Status, await session.call(GetRights())).values["is_admin"])


async def _bucket_documents(source: Session, target: Session, prefix: Name) -> list[str]:
    queries = [*map(GetBucket, await _buckets(source, prefix))]
    missing = []
    for query, reply in zip(queries, await source.ask_all(queries), strict=True):
        if isinstance(reply, ClientError):
            raise reply
        ours = expect(BucketSettings, reply)
        if not ours.documents:
            continue
        theirs = expect(BucketSettings, await target.call(query))
        differing = {name for name, text in ours.documents.items() if theirs.documents.get(name) != text}
        differing.discard(TLS_ONLY)
        if ours.shown_permissions:  # What the policy grants has been compared, however it is worded.
            differing.discard("policy")
        if differing:
            missing.append(f"the {', '.join(sorted(differing))} configuration of {_shown(query.name)}: {_THROUGH_S3}")
    return missing


async def _buckets(session: Session, prefix: Name) -> list[Name]:
    if bucket := bucket_of(prefix):
        return [bucket]
    listing = await session.call(ListFiles(prefix, with_details=True, with_folders=True))
    return [name for name, _ in files_in(listing) if is_bucket(name)]


async def _users(source: Session, target: Session, prefix: Name) -> list[str]:
    ours = await _permissions(source, prefix)
    theirs = await _permissions(target, prefix)
    concerned = {name for name, permissions in ours.items() if permissions}
    absent = concerned - theirs.keys() - {ANYONE}
    present = concerned - absent
    public = theirs.get(ANYONE, [])
    restricted = {name for name in present if not _includes(theirs.get(name, []) + public, ours[name])}
    keyless = await _key_holders(source, present) - await _key_holders(target, present)
    findings = (
        ("these users", absent, "users"),
        ("permissions of these users", restricted, "users"),
        ("the S3 keys of these users", keyless, "users key"),
    )
    return [
        f"{what}: {_listed(names)}; add those that your applications need with bin/fs {command} in the standby"
        for what, names, command in findings
        if names
    ]


async def _permissions(session: Session, prefix: Name) -> dict[Name, list[Permission]]:
    """Return each user's permissions, narrowed to a prefix."""
    users = expect(Users, await session.call(ListUsers(is_complete=True))).users
    return {
        user.name: [(level, max(each, prefix, key=len)) for level, each in user.permissions if _overlaps(each, prefix)]
        for user in users
    }


def _includes(granted: list[Permission], needed: list[Permission]) -> bool:
    return Rights.of(granted + needed) == Rights.of(granted)


async def _key_holders(session: Session, names: set[Name]) -> set[Name]:
    secrets: Mapping[str, Any] = expect(Status, await session.call(ListSecrets())).values
    return {name for name in names if secrets.get(name.decode(errors="replace"), {}).get("has_key")}


def _listed(names: set[Name]) -> str:
    text = b", ".join(sorted(names)[:_NAMED_USERS_MAX]).decode(errors="replace")
    if len(names) > _NAMED_USERS_MAX:
        text += f" and {len(names) - _NAMED_USERS_MAX:,} more"
    return text


def _overlaps(prefix: Name, other: Name) -> bool:
    return prefix.startswith(other) or other.startswith(prefix)


def _shown(prefix: Name) -> str:
    return repr(prefix.decode(errors="replace")) if prefix else "all files"
