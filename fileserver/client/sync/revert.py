"""Makes a folder what it was, except for locks and for files that are excluded, unknown or expired.

The command `RevertAll` takes a whole folder of limited size. In all other cases, the client compares two listings and
reverts each file that differs. Either way nothing changes if a mount has locked such a file.
"""

from __future__ import annotations

import logging
from bisect import bisect_left
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from fileserver.client.arguments import When
from fileserver.client.errors import ClientError, GoneError, NoSuchFileError, OutcomeUnknownError
from fileserver.client.history.cluster_version import require_upgraded
from fileserver.client.history.mount_locks import patiently, refuse_locked
from fileserver.client.history.past import AnySession, explaining_gaps, find_instant
from fileserver.client.history.removals import find_removals
from fileserver.client.reverting import describe_files, log_permanent
from fileserver.client.selection.choosing import Selection, select
from fileserver.client.selection.clashes import ClashError, existing, namesakes_in, obstacles_among, refuse_clash
from fileserver.client.selection.exclusions import Exclusions
from fileserver.client.selection.kinds import KINDS, LOCK
from fileserver.client.selection.pattern_mistakes import corrected
from fileserver.client.session import expect
from fileserver.model.answers import Contents
from fileserver.model.commands import (
    ANY_VERSION,
    TRANSACTION_COMMANDS_MAX,
    Check,
    CheckUnlocked,
    Command,
    Delete,
    Proposal,
    Revert,
    RevertAll,
)
from fileserver.model.contents import bytes_of
from fileserver.model.errors import Reason
from fileserver.model.file_locks import database_of
from fileserver.model.files import File, Name
from fileserver.model.keeping.kept import At, Unknown
from fileserver.model.names import path_of
from fileserver.model.queries import Info, MayWrite, Read

TRANSACTION_FILES: Final = TRANSACTION_COMMANDS_MAX // 2
_COMPARED_BYTES_MAX: Final = 128 * 1024
"""Servers compare the bytes of content up to this size."""


class Difference(NamedTuple):
    """A file as it was and as it is; None where it doesn't exist."""

    name: Name
    old: File | None
    new: File | None


class Plan(NamedTuple):
    """What a revert changes, and what it leaves alone."""

    changed: list[Difference]
    """The files that have another version now. Some may have changed back."""
    unknown: Unknown
    expired: list[Name]
    """The files that aren't restored because they have expired. A later file of the same name stays as it is."""
    permanent: list[Name]
    """The deleted files that come back without an expiry."""
    suits_store: bool
    """Whether `RevertAll` would treat every expiry and every kind of file correctly."""

    def log_warnings(self) -> None:
        """Tell the user of a Python client what the number of reverted files doesn't."""
        log_permanent(self.permanent)
        if self.expired:
            logging.getLogger("fileserver.client").warning("expired, so not restored: %r", describe_files(self.expired))


async def revert_all(
    session: AnySession, prefix: Name, at: When, exclude: str | Iterable[str], *, skips_unknown: bool
) -> tuple[int, Plan]:
    """Revert the files with a prefix. Return how many have changed, and the plan."""
    exclusions = Exclusions(exclude)
    is_partial = skips_unknown or bool(exclusions.patterns)
    instant = await find_instant(session, prefix, at, is_prefix=True, partly=is_partial)
    await refuse_clash(session, prefix[: prefix.rfind(b"/") + 1], instant.version)
    is_whole = not (exclusions.patterns or instant.unknown)
    plan = await compare(session, prefix, instant.version, exclusions, skips_unknown=skips_unknown)
    if is_whole and plan.suits_store:
        try:
            return await revert_at_once(session, prefix, instant.version), plan
        except GoneError:
            if not skips_unknown:
                raise
        plan = await compare(session, prefix, instant.version, exclusions, skips_unknown=True)
    return await revert_files(session, prefix, await differences_in(session, plan)), plan


async def revert_at_once(session: AnySession, prefix: Name, version: int) -> int:
    """Revert a whole folder with one command, and return how many files have changed."""
    command = RevertAll(prefix, version)
    async with explaining_gaps(session, prefix, version, is_prefix=True):
        return expect(int, await patiently(session, lambda: session.call(Proposal((command,)))))


async def compare(
    session: AnySession,
    prefix: Name,
    version: int,
    exclusions: Exclusions,
    *,
    skips_unknown: bool,
    warn: Callable[[str], None] = lambda _: None,
) -> Plan:
    """Compare a folder with its past. Raises ClientError, and ValueError for a mistaken pattern."""
    await require_upgraded(session)
    folder = path_of(prefix[: prefix.rfind(b"/") + 1])

    async def list_paths() -> set[bytes]:
        now = await select(session, prefix)
        then = await select(session, prefix, at=version, skips_unknown=True)
        return {*map(now.relative, (*now.names, *then.names, *then.unknown.names))}

    meant = await corrected(exclusions, [folder], lambda path: folder in (path, path_of(path)), list_paths, warn)
    now = await select(session, prefix, meant)
    then = await select(session, prefix, meant, at=version, skips_unknown=skips_unknown)
    unknown = set(then.unknown.names)
    differences = []
    # Usually few of the files have changed, and the gateway answers nobody while it goes through the names.
    for name in now.changed_since(then):
        if name in unknown or now.leaves_alone(name):
            continue
        is_covered = bool(meant.patterns) and meant.covers(now.relative(name))
        is_doubtful = is_covered or name.startswith(then.unknown.prefixes)
        if name not in then.names and is_doubtful and not await _was_absent(session, name, version):
            continue
        difference = Difference(name, then.get(name), now.get(name))
        if difference.old is not difference.new:
            differences.append(difference)
    old_versions = {each.name: each.old.version for each in differences if each.old}
    removals = await find_removals(session, prefix, old_versions)
    changed = [each for each in differences if each.name not in removals.expired]
    _refuse_clashes(then, now, changed)
    permanent = {each.name for each in changed if not each.new} - removals.with_ttl
    for each in changed:  # A file that was deleted with a TTL takes the deadline of its successor, even "never".
        loses_ttl = each.name in removals.with_ttl and each.new is not None and not each.new.deadline_us
        if loses_ttl and not await _is_same(session, each):
            permanent.add(each.name)
    suits_store = removals.expired <= removals.with_ttl  # Otherwise some expired before the upgrade.
    if KINDS != (LOCK,):  # The store skips no other kind.
        suits_store = False
    return Plan(changed, then.unknown, sorted(removals.expired), sorted(permanent), suits_store)


async def differences_in(session: AnySession, plan: Plan) -> list[Difference]:
    """Return the files to revert, without those that have changed back."""
    return [each for each in plan.changed if not await _is_same(session, each)]


async def _was_absent(session: AnySession, name: Name, version: int) -> bool:
    try:
        await session.call(Info(name, version=At(version)))
    except (NoSuchFileError, GoneError) as error:
        return isinstance(error, NoSuchFileError)
    return False


async def _is_same(session: AnySession, difference: Difference) -> bool:
    """Return whether a file is small and has changed back. A stored checksum could be forged."""
    name, old, new = difference
    if old is None or new is None:
        return False
    if old.attributes == new.attributes and old.size == new.size <= _COMPARED_BYTES_MAX:
        with suppress(NoSuchFileError):
            then, now = [expect(Contents, await session.call(each)) for each in (Read(name, old.version), Read(name))]
            return bytes_of(then.file.content) == bytes_of(now.file.content)
    return False


def _refuse_clashes(then: Selection, now: Selection, differences: Sequence[Difference]) -> None:
    """Refuse to bring back a file or folder next to a namesake that is left alone."""
    returning = [it.name for it in differences if not it.new]
    deleted = {it.name for it in differences if not it.old}
    if not returning:
        return
    clashes = {each.removesuffix(b"/") for each in obstacles_among(now.names - deleted, returning)}
    if clashes:  # Names that were shared then, or are now, may stay so.
        clashes -= namesakes_in(then.names) | namesakes_in(now.names)
    if clashes:
        raise ClashError(
            f"{min(clashes).decode()} would be both a file and a folder, because the present one is excluded, unknown "
            "or a lock: first delete it, or exclude both"
        )


async def revert_files(session: AnySession, prefix: Name, differences: Sequence[Difference]) -> int:
    """Revert files in few transactions, and return their number. Raises OutcomeUnknownError if only some are done."""
    if prefix:  # Otherwise a missing permission might show only after the first transactions.
        await session.call(MayWrite(prefix))
    await refuse_locked(session, [each.name for each in differences])
    if not differences:
        return 0
    parts = [sorted(differences, key=lambda each: database_of(each.name))]
    done = 0
    while parts:
        part = parts.pop()
        if len(part) > TRANSACTION_FILES:
            parts += _cut(part, TRANSACTION_FILES)
            continue
        try:
            checks = (CheckUnlocked(each.name) for each in part)
            commands = (*checks, *(command for each in part for command in _commands_for(each)))
            await session.call(Proposal(commands, is_transaction=True))
            done += len(part)
        except ClientError as error:
            is_missing = isinstance(error, NoSuchFileError)
            remaining = await _without_vanished(session, part) if is_missing else part
            if not remaining:
                continue
            if len(remaining) < len(part):
                parts.append(remaining)
            elif len(part) > 1 and (is_missing or error.reason is Reason.TOO_MUCH_WORK):
                parts += _cut(part, len(part) // 2)
            elif is_missing and part[0].old is None:
                continue  # Somebody else has deleted the file since it was listed.
            elif done:
                raise OutcomeUnknownError(f"only {done:,} of {len(differences):,} files are done: {error}") from error
            else:
                raise
    return done


def _cut(part: list[Difference], at: int) -> tuple[list[Difference], list[Difference]]:
    """Return the end and the beginning of a list. If possible, a database stays together with its companions."""
    database_start = bisect_left(part, database_of(part[at].name), key=lambda each: database_of(each.name))
    if database_start > 0:
        at = database_start
    return part[at:], part[:at]


async def _without_vanished(session: AnySession, part: list[Difference]) -> list[Difference]:
    """Leave out the files that have expired, or are deleted already. Bisecting would take log entries for each."""
    may_vanish = {name for name, old, new in part if old is None or new is not None}
    present = await existing(session, sorted(may_vanish))
    return [each for each in part if each.name in present or each.name not in may_vanish]


def _commands_for(difference: Difference) -> tuple[Command, ...]:
    name, old, new = difference
    if old is None:
        return (Delete(name),)
    if new is not None:  # Even a permanent file can be touched and expire before the commit. It must then stay absent.
        return Check(name, ANY_VERSION), Revert(name, old.version)
    return (Revert(name, old.version),)
