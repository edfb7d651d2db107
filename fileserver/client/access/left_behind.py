"""The settings that a folder leaves behind or gains when it moves, for ``quintet-fs mv``, ``rename_all`` and HTTP.

A setting is left behind if it applies to some of the folder's names, and no equal one applies to their new names. So it
can belong to the folder, to a prefix within it, or to a prefix around it. What a move adds is what the move back would
leave behind.
"""

from __future__ import annotations

import os.path
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, Literal, NamedTuple

from fileserver.client.access.prefix_settings import PrefixSettings, read_settings
from fileserver.client.core.messages import expect, files_in
from fileserver.client.errors import DataLossError, DeniedError
from fileserver.client.explicit_prefixes import starred
from fileserver.client.history.past import AnySession
from fileserver.client.history.rules import list_rules
from fileserver.model.access.users import GET, LEVELS, Rights, is_within
from fileserver.model.files import Name
from fileserver.model.keeping.kept import KeepRule, RuleState
from fileserver.model.keeping.lifecycle import LifecycleRule
from fileserver.model.names import path_of, text_of, up_to_slash
from fileserver.model.queries import GetBucket, ListFiles
from fileserver.model.s3.buckets import BucketSettings, bucket_of

_CORS: Final = "cors"
_DOCUMENTS: Final = {
    _CORS: "the CORS rules",
    "encryption": "the default encryption",
    "ownershipControls": "the ownership controls",
    "publicAccessBlock": "the public access block",
    "tagging": "the tags",
}
"""By the name of S3's subresource. A policy is reported through the permissions that it grants."""


class Move(NamedTuple):
    """A folder and its new name, each with its final slash."""

    source: Name
    target: Name

    def affected(self, prefix: Name) -> tuple[Name, Name] | None:
        """Return the old and the new prefix of the moved names that a prefix covers; None if it covers none."""
        if self.source.startswith(prefix):
            return self.source, self.target
        if prefix.startswith(self.source):
            return prefix, self.target + prefix.removeprefix(self.source)
        return None


class Setting(NamedTuple):
    """A setting that stays with its prefix."""

    kind: Literal["rule", "quota", "permission", "bucket"]
    prefix: Name
    text: str
    """A phrase that names it, such as "the quota for logs/"."""
    is_protection: bool = False
    """Whether versions under the new name are protected less."""


class LeftBehind(NamedTuple):
    """What some moves leave behind, and what they add."""

    settings: list[Setting]
    added: list[Setting]
    """The public access and the lifecycle rules that apply only to the new names."""
    is_complete: bool
    """False if there may be others that the caller can't see."""


async def find_left_behind(session: AnySession, moves: Sequence[Move]) -> LeftBehind:
    """Return what moves would leave behind. The work doesn't depend on the number of files. Raises ClientError."""
    names = [name for move in moves for name in move]
    common = os.path.commonprefix(names) or b""  # noqa: RUF071 - these are not local paths
    settings = await read_settings(session, up_to_slash(common))
    documents = await _read_documents(session, settings, moves)
    found: list[Setting] = []
    added: list[Setting] = []
    for move in moves:
        for find in (_rules, _object_lock, _quotas, _permissions, _public_access, _lifecycle_rules):
            found += find(settings, move)
        found += _documents(documents, move)
        back = Move(move.target, move.source)
        for find in (_permissions_of_anyone, _public_access, _lifecycle_rules):
            added += find(settings, back)
    return LeftBehind([*dict.fromkeys(found)], [*dict.fromkeys(added)], settings.sees_all)


def describe_lost_protection(settings: Iterable[Setting]) -> str:
    """Return a clause that names the protection among some settings; empty if they include none."""
    protections = " and ".join(setting.text for setting in settings if setting.is_protection)
    return protections and f"this takes files out of the protection of {protections}"


async def refuse_lost_protection(session: AnySession, move: Move) -> None:
    """Raise DataLossError if a move would take files out of a locked rule or Object Lock. This usually asks once."""
    try:
        rules = (await list_rules(session, move.source)).rules
        if not any(rule.protection.is_locked_for(rule.prefix) or rule.protection.has_object_lock for rule in rules):
            return
        if not files_in(await session.call(ListFiles(move.source, limit=1))):
            return
        found = await find_left_behind(session, [move])
    except DeniedError:  # The move is about to be denied too, with a better message.
        return
    if loss := describe_lost_protection(found.settings):
        raise DataLossError(loss, [text_of(path_of(move.source))])


async def _read_documents(
    session: AnySession, settings: PrefixSettings, moves: Sequence[Move]
) -> dict[Name, Mapping[str, str]]:
    """Return the documents of the buckets that folders leave or enter. Only a bucket's admins may read them."""
    crossing = [move for move in moves if bucket_of(move.source) != bucket_of(move.target)]
    buckets = {bucket_of(name) for move in crossing for name in move}
    documents = {}
    for bucket in sorted(filter(settings.is_admin_of, buckets)):
        documents[bucket] = expect(BucketSettings, await session.call(GetBucket(bucket))).documents
    return documents


def _rules(settings: PrefixSettings, move: Move) -> Iterator[Setting]:
    for rule in settings.rules.values():
        if (affected := move.affected(rule.prefix)) is None:
            continue
        old, new = affected
        if rule.protection.is_locked_for(old):
            next_lock = settings.locked_rule(new)
            if next_lock is None or next_lock.age_us < rule.age_us:
                text = f"the locked retention rule for {_shown(rule.prefix)} ({_limits(rule)})"
                yield Setting("rule", rule.prefix, text, is_protection=True)
        elif rule is settings.keeping_rule(old):
            next_rule = settings.keeping_rule(new)
            if next_rule is None or (next_rule.age_us, next_rule.versions) != (rule.age_us, rule.versions):
                yield Setting("rule", rule.prefix, f"the retention rule for {_shown(rule.prefix)} ({_limits(rule)})")
        elif rule.state is RuleState.SUSPENDED and rule is settings.deciding_rule(old) and settings.keeping_rule(new):
            yield Setting("rule", rule.prefix, f"the rule that keeps no new versions of {_shown(rule.prefix)}")


def _limits(rule: KeepRule) -> str:
    limits = [_counted(count, unit) for count, unit in ((rule.days, "day"), (rule.versions, "version")) if count]
    return ", ".join(limits) or "all versions"


def _counted(count: float, unit: str) -> str:
    return f"1 {unit}" if count == 1 else f"{count:.10g} {unit}s"


def _object_lock(settings: PrefixSettings, move: Move) -> Iterator[Setting]:
    rule = settings.object_lock_rule(move.source)
    if rule is None:
        return
    next_rule = settings.object_lock_rule(move.target)
    if next_rule is None or _default_retention(next_rule) != _default_retention(rule):
        days = rule.protection.default_days
        default = f" (default retention: {_counted(days, 'day')})" if days else ""
        is_weaker = next_rule is None or _has_weaker_default(next_rule, rule)
        yield Setting("bucket", rule.prefix, f"Object Lock for {_shown(rule.prefix)}{default}", is_weaker)


def _has_weaker_default(new: KeepRule, old: KeepRule) -> bool:
    new_mode, new_days = _default_retention(new)
    old_mode, old_days = _default_retention(old)
    return new_mode < old_mode or new_days < old_days


def _default_retention(rule: KeepRule) -> tuple[int, int]:
    return rule.protection.default_mode, rule.protection.default_days


def _quotas(settings: PrefixSettings, move: Move) -> Iterator[Setting]:
    for quota in settings.quotas.values():
        if (affected := move.affected(quota.prefix)) is None:
            continue
        _, new = affected
        next_limits = [(each.bytes_max, each.files_max) for each in settings.quotas_of(new)]
        if (quota.bytes_max, quota.files_max) not in next_limits:
            yield Setting("quota", quota.prefix, f"the quota for {_shown(quota.prefix)}")


def _permissions(settings: PrefixSettings, move: Move) -> Iterator[Setting]:
    for user in settings.users.values():
        granted = [
            (level, prefix, affected) for level, prefix in user.permissions if (affected := move.affected(prefix))
        ]
        if not granted:
            continue
        rights = Rights.of(user.permissions)
        prefixes_of = dict(zip(LEVELS, (rights.read, rights.write, rights.admin), strict=True))
        for level, prefix, (_, new) in granted:
            if not is_within(new, prefixes_of[level]):
                name = text_of(user.name)
                yield Setting("permission", prefix, f"the {level.decode()} permission of {name} for {_shown(prefix)}")


def _permissions_of_anyone(settings: PrefixSettings, move: Move) -> Iterator[Setting]:
    for prefix in settings.anyone_reads:
        if (affected := move.affected(prefix)) is None:
            continue
        _, new = affected
        if not new.startswith(settings.anyone_reads):
            yield Setting("permission", prefix, f"the read permission of anyone for {_shown(prefix)}")


def _public_access(settings: PrefixSettings, move: Move) -> Iterator[Setting]:
    policy = settings.public_in(move.source)
    next_policy = settings.public_in(move.target)
    moved_files = [(GET, name) for name in policy.public_files if name.startswith(move.source)]
    for level, prefix in (*policy.public, *moved_files):
        if (affected := move.affected(prefix)) is None:
            continue
        _, new = affected
        if not next_policy.allows(level, new):
            yield Setting("bucket", prefix, f"the bucket policy that makes {_shown(prefix)} public")


def _lifecycle_rules(settings: PrefixSettings, move: Move) -> Iterator[Setting]:
    next_prefixes: dict[LifecycleRule, list[Name]] = {}
    for prefix, rule in settings.lifecycle_in(move.target):
        next_prefixes.setdefault(_actions(rule), []).append(prefix)
    for prefix, rule in settings.lifecycle_in(move.source):
        if (affected := move.affected(prefix)) is None:
            continue
        _, new = affected
        if not new.startswith(tuple(next_prefixes.get(_actions(rule), ()))):
            yield Setting("bucket", prefix, f"the lifecycle rule {rule.id!r} for {_shown(prefix)}")


def _actions(rule: LifecycleRule) -> LifecycleRule:
    return rule._replace(id="", prefix="", spelling="")


def _documents(documents: Mapping[Name, Mapping[str, str]], move: Move) -> Iterator[Setting]:
    bucket = bucket_of(move.source)
    own = documents.get(bucket, {})
    next_documents = documents.get(bucket_of(move.target), {})
    relevant = _DOCUMENTS if move.source == bucket else (_CORS,)  # The others describe only the bucket itself.
    for name in relevant:
        if own.get(name) and own[name] != next_documents.get(name):
            yield Setting("bucket", bucket, f"{_DOCUMENTS[name]} of {_shown(bucket)}")


def _shown(prefix: Name) -> str:
    return text_of(path_of(starred(prefix))) or "all files"
