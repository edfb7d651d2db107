"""Makes a folder what it was, except for locks and for files that are excluded, unknown or expired.

The command `RevertAll` takes a whole folder of limited size. In all other cases, the client compares two listings and
reverts each file that differs. Either way nothing changes if a mount has locked such a file.
"""

from __future__ import annotations

import logging
from bisect import bisect_left
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import nullcontext, suppress
from typing import Final, NamedTuple

from fileserver.client.arguments import When
from fileserver.client.errors import (
    ClientError,
    GoneError,
    LockLostError,
    NoSuchFileError,
    OutcomeUnknownError,
    VersionError,
)
from fileserver.client.file_revert import (
    commands_max_of,
    describe_files,
    log_expiring,
    log_permanent,
    revert_as_permanent,
)
from fileserver.client.history.cluster_version import require_upgraded
from fileserver.client.history.databases import find_databases, find_stale_journals, log_stale_journals
from fileserver.client.history.mount_locks import patiently, refuse_locked
from fileserver.client.history.past import AnySession, cluster_date_us, explaining_gaps, find_instant
from fileserver.client.history.removals import Removals, find_removals
from fileserver.client.history.transactions import describe_rounding
from fileserver.client.locks.fenced_session import FencedSession, fenced
from fileserver.client.locks.lock import BaseHeldLock
from fileserver.client.selection.choosing import Selection, select
from fileserver.client.selection.clashes import ClashError, existing, namesakes_in, obstacles_among, refuse_clash
from fileserver.client.selection.exclusions import Exclusions
from fileserver.client.selection.pattern_mistakes import corrected
from fileserver.client.session import Session, expect
from fileserver.client.undo.losses import log_only_copies, without_rule
from fileserver.model.answers import Contents
from fileserver.model.attributes.metadata_table import Origin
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
from fileserver.model.content.contents import bytes_of
from fileserver.model.errors import Reason
from fileserver.model.files import File, Name
from fileserver.model.keeping.kept import UNRECORDED, At, Unknown
from fileserver.model.keeping.ttls import Chosen, was_permanent
from fileserver.model.names import path_of
from fileserver.model.queries import Info, MayWrite, Read
from fileserver.model.sqlite_files import database_of
from fileserver.protocol.details import format_date

TRANSACTION_FILES: Final = TRANSACTION_COMMANDS_MAX // 2
_COMPARED_BYTES_MAX: Final = 128 * 1024
"""Servers compare the bytes of content up to this size."""


class Difference(NamedTuple):
    """A file as it was and as it is; None where it doesn't exist."""

    name: Name
    old: File | None
    new: File | None
    drops_ttl: bool = False
    """Whether the missing file was permanent at the chosen instant, but its version has ended with a TTL."""


class Plan(NamedTuple):
    """What a revert changes, and what it leaves alone."""

    changed: list[Difference]
    """The files that have another version now. Some may have changed back."""
    unknown: Unknown
    expired: list[Name]
    """The files that aren't restored because they have expired. A later file of the same name stays as it is."""
    permanent: list[Name]
    """The deleted files that come back without an expiry, although they had one, or may have."""
    expiring: list[Name]
    """The files that will expire, although they were permanent, or may have been."""
    blocked: list[Name]
    """The files that aren't restored because a held lock has their name, or would clash with it."""
    suits_store: bool
    """Whether `RevertAll` would treat every expiry and every kind of file correctly."""
    stale_journals: list[Name]
    """The journals that no longer match their database, because only one of the two is excluded."""
    only_copies: Sequence[Name] = ()
    """The newer files that aren't deleted, because they may have the content of an unknown file."""

    def undo_date(self, before: int) -> str | None:
        """Return the date at which to undo the revert, if the last version before it doesn't suffice.

        A file that was touched after that version would otherwise count as permanent, and come back so.
        """
        origins = [Origin(*each.new.origin) for each in self.changed if each.old is None and each.new is not None]
        dates_us = [origin.deadline_set_us for origin in origins if origin.deadline_since > before]
        return format_date(max(dates_us, default=0))

    def log_warnings(self) -> None:
        """Tell the user of a Python client what the number of reverted files doesn't."""
        log_permanent(self.permanent)
        log_expiring(self.expiring)
        log_only_copies(self.only_copies)
        log_stale_journals(self.stale_journals)
        if self.expired:
            logging.getLogger("fileserver.client").warning(
                "expired, so not brought back: %s", describe_files(self.expired, repr)
            )
        if self.blocked:
            advice = "wait for its release, or delete the lock if its holder has stopped"
            text = f"not brought back, because a lock is in the way: %s; {advice}"
            logging.getLogger("fileserver.client").warning(text, describe_files(self.blocked, repr))


async def revert_for_user(
    session: Session,
    prefix: Name,
    at: When,
    exclude: str | Iterable[str],
    skips_unknown: bool,
    lock: BaseHeldLock | None,
) -> int:
    """Do the ``revert_all`` of the Python clients, which log what the number of reverted files doesn't tell."""
    async with nullcontext(session) if lock is None else fenced(session, lock) as writer:
        count, plan = await revert_all(writer, prefix, at, exclude, skips_unknown=skips_unknown)
    plan.log_warnings()
    with suppress(ClientError):  # The revert has succeeded, and the caller must learn that.
        if rounding := await describe_rounding(session, prefix, at):
            logging.getLogger("fileserver.client").warning("%s", rounding)
    return count


async def revert_all(
    session: AnySession, prefix: Name, at: When, exclude: str | Iterable[str], *, skips_unknown: bool, date_us: int = 0
) -> tuple[int, Plan]:
    """Revert the files with a prefix. Return how many have changed, and the plan.

    If the caller has turned a date into the version ``at``, then ``date_us`` is that date.
    """
    exclusions = Exclusions(exclude)
    is_partial = skips_unknown or bool(exclusions.patterns)
    instant = await find_instant(session, prefix, at, is_prefix=True, partly=is_partial)
    await refuse_clash(session, prefix[: prefix.rfind(b"/") + 1], instant.version)
    is_whole = not (exclusions.patterns or instant.unknown)
    chosen = Chosen(instant.version, date_us or await cluster_date_us(session, at))
    plan = await compare(session, prefix, chosen, exclusions, skips_unknown=skips_unknown)
    if is_whole and plan.suits_store and not isinstance(session, FencedSession):  # No transaction can hold `RevertAll`.
        try:
            return await revert_at_once(session, prefix, instant.version), plan
        except GoneError:
            if not skips_unknown:
                raise
        plan = await compare(session, prefix, chosen, exclusions, skips_unknown=True)
    return await revert_files(session, prefix, await differences_in(session, plan)), plan


async def revert_at_once(session: AnySession, prefix: Name, version: int) -> int:
    """Revert a whole folder with one command, and return how many files have changed."""
    command = RevertAll(prefix, version)
    async with explaining_gaps(session, prefix, version, is_prefix=True):
        return expect(int, await patiently(session, lambda: session.call(Proposal((command,)))))


async def compare(
    session: AnySession,
    prefix: Name,
    at: Chosen,
    exclusions: Exclusions,
    *,
    skips_unknown: bool,
    warn: Callable[[str], None] = lambda _: None,
) -> Plan:
    """Compare a folder with its past. Raises ClientError, and ValueError for a mistaken pattern."""
    await require_upgraded(session)
    version = at.version
    meant = await _corrected(session, prefix, version, exclusions, warn)
    now = await select(session, prefix, meant)
    then = await select(session, prefix, meant, at=version, skips_unknown=skips_unknown)
    unknown = set(then.unknown.names)
    differences = []
    blocked = []
    staying = []
    # Usually few of the files have changed, and the gateway answers nobody while it goes through the names.
    for name in now.changed_since(then):
        if name in unknown:
            continue
        if now.leaves_alone(name):
            if then.get(name) is not None:  # So it isn't excluded.
                blocked.append(name)
            staying.append(name)
            continue
        is_covered = bool(meant.patterns) and meant.covers(now.relative(name))
        is_doubtful = is_covered or name.startswith(then.unknown.prefixes)
        if name not in then.names and is_doubtful and not await _was_absent(session, name, version):
            if is_covered:
                staying.append(name)
            else:
                unknown.add(name)
            continue
        difference = Difference(name, then.get(name), now.get(name))
        if difference.old is not difference.new:
            differences.append(difference)
    tied = await _tied_to_unknown(session, differences, unknown)
    differences = [each for each in differences if each.name not in tied]
    skipped = then.unknown._replace(names=tuple(sorted((*then.unknown.names, *tied))))
    old_versions = _old_versions(differences)
    removals = await find_removals(session, prefix, old_versions)
    expired = {name for name in removals.expired if not removals.was_permanent(name, at)}
    changed = []
    for each in differences:
        if each.name not in expired:
            drops_ttl = each.new is None and removals.has_later_deadline(each.name, at)
            changed.append(each._replace(drops_ttl=True) if drops_ttl else each)
    only_copies = await _unkept_new_files(session, prefix, changed) if then.unknown else set()
    changed = [each for each in changed if each.name not in only_copies]
    clashing = _clashing_with_locks(then, now, changed)
    changed = [each for each in changed if each.name not in clashing]
    blocked += clashing
    permanent, expiring = await _unexpected_expiries(session, changed, removals, at)
    for name, file in now.touched().items():  # A touch is no change, so these may be missing above.
        old = then.get(name)
        if old is not None and old.version == file.version and was_permanent(file, UNRECORDED, at):
            expiring.append(name)
    # The store knows only the version, so it would bring back what a touch has doomed before the chosen date.
    depends_on_date = any(
        removals.was_permanent(name, at) != removals.was_permanent(name, Chosen(version)) for name in old_versions
    )
    suits_store = not removals.unmarked and not depends_on_date and not clashing and not tied
    journals = await find_stale_journals(session, _old_versions(changed), staying)
    return Plan(
        changed,
        skipped,
        sorted(expired),
        permanent,
        sorted(expiring),
        sorted(blocked),
        suits_store,
        journals,
        sorted(only_copies),
    )


async def _unkept_new_files(session: AnySession, prefix: Name, changed: Sequence[Difference]) -> set[Name]:
    """Return the files that a revert would delete for good, because their retention rule has ended or is suspended."""
    returning = _old_versions(changed)
    new = [each.name for each in changed if not each.old]
    # A newer journal would corrupt the database that goes back.
    databases = await find_databases(session, [name for name in new if database_of(name) in returning], returning)
    return await without_rule(session, prefix, [name for name in new if database_of(name) not in databases])


async def _corrected(
    session: AnySession, prefix: Name, version: int, exclusions: Exclusions, warn: Callable[[str], None]
) -> Exclusions:
    """Return the patterns that the user has meant, given the files that a folder has and had."""
    folder = path_of(prefix[: prefix.rfind(b"/") + 1])

    async def list_paths() -> set[bytes]:
        now = await select(session, prefix)
        then = await select(session, prefix, at=version, skips_unknown=True)
        return {*map(now.relative, (*now.names, *then.names, *then.unknown.names))}

    return await corrected(exclusions, [folder], lambda path: folder in (path, path_of(path)), list_paths, warn)


def _old_versions(differences: Sequence[Difference]) -> dict[Name, int]:
    return {each.name: each.old.version for each in differences if each.old}


async def _tied_to_unknown(session: AnySession, differences: Sequence[Difference], unknown: set[Name]) -> set[Name]:
    """Return the files that can't go back, because another file of the same SQLite database is unknown."""
    stems = {*map(database_of, unknown)}
    names = [each.name for each in differences if database_of(each.name) in stems]
    databases = await find_databases(session, names, _old_versions(differences))
    return {name for name in names if database_of(name) in databases}


async def _unexpected_expiries(
    session: AnySession, changed: Sequence[Difference], removals: Removals, at: Chosen
) -> tuple[list[Name], list[Name]]:
    """Return the files that may lose an expiry that they had at an instant, and those that may gain one."""
    permanent = []
    expiring = []
    for each in changed:
        name = each.name
        if each.old is None:
            continue
        if each.new is None and removals.ttl_of(name) != UNRECORDED:
            if not removals.was_permanent(name, at):
                if removals.has_undated_deadline(name):
                    expiring.append(name)
            elif removals.lost_deadline_after(name, at):
                permanent.append(name)
        elif each.new is None:
            if removals.had_ttl(name, at):
                expiring.append(name)  # The deadline may have been set after the instant.
            else:
                permanent.append(name)
        elif each.new.deadline_us:
            if removals.may_have_been_permanent(name, at):
                expiring.append(name)
        else:
            may_have_had_ttl = removals.may_have_had_ttl(name, at) or removals.lost_deadline_after(name, at)
            if may_have_had_ttl and not await _is_same(session, each):
                permanent.append(name)
    return permanent, expiring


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
    name, old, new, _ = difference
    if old is None or new is None:
        return False
    if old.attributes == new.attributes and old.size == new.size <= _COMPARED_BYTES_MAX:
        with suppress(NoSuchFileError):
            then, now = [expect(Contents, await session.call(each)) for each in (Read(name, old.version), Read(name))]
            return bytes_of(then.file.content) == bytes_of(now.file.content)
    return False


def _clashing_with_locks(then: Selection, now: Selection, differences: Sequence[Difference]) -> set[Name]:
    """Return the files that can't come back next to a lock. Raises ClashError if any other namesake is in the way."""
    returning = [it.name for it in differences if not it.new]
    if not returning:
        return set()
    staying = now.names - {it.name for it in differences if not it.old}
    clashes = _clashes(staying, returning)
    if clashes:  # Names that were shared then, or are now, may stay so.
        clashes -= namesakes_in(then.names) | namesakes_in(now.names)
    if not clashes:
        return set()
    with_data = clashes & _clashes(staying - now.skipped.keys(), returning)
    if with_data:
        raise ClashError(
            f"{min(with_data).decode()} would be both a file and a folder, because the present one is excluded or "
            "unknown: first move it away, or exclude both"
        )
    folders = tuple(each + b"/" for each in clashes)
    return {name for name in returning if name in clashes or name.startswith(folders)}


def _clashes(present: Collection[Name], new: Collection[Name]) -> set[Name]:
    return {each.removesuffix(b"/") for each in obstacles_among(present, new)}


async def revert_files(
    session: AnySession,
    prefix: Name,
    differences: Sequence[Difference],
    on_commit: Callable[[int, int], None] = lambda _version, _files: None,
) -> int:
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
        commands = [command for each in part for command in _commands_for(each)]
        if len(commands) > commands_max_of(session):
            parts += _cut(part, len(part) // 2)
            continue
        try:
            checks = (CheckUnlocked(each.name) for each in part)
            version = expect(int, await session.call(Proposal((*checks, *commands), is_transaction=True)))
            on_commit(version, len(part))
            done += len(part)
        except LockLostError:
            raise
        except ClientError as error:
            if isinstance(error, VersionError) and any(each.drops_ttl for each in part):
                parts.append(await _sparing_new_files(session, part))
                continue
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
    may_vanish = {name for name, old, new, _ in part if old is None or new is not None}
    present = await existing(session, sorted(may_vanish))
    return [each for each in part if each.name in present or each.name not in may_vanish]


async def _sparing_new_files(session: AnySession, part: list[Difference]) -> list[Difference]:
    """Let the files that were created since the comparison keep their deadlines."""
    present = await existing(session, sorted(each.name for each in part if each.drops_ttl))
    return [each._replace(drops_ttl=False) if each.name in present else each for each in part]


def _commands_for(difference: Difference) -> tuple[Command, ...]:
    name, old, new, drops_ttl = difference
    if old is None:
        return (Delete(name),)
    if drops_ttl:
        return revert_as_permanent(name, old.version)
    if new is not None:  # Even a permanent file can be touched and expire before the commit. It must then stay absent.
        return Check(name, ANY_VERSION), Revert(name, old.version)
    return (Revert(name, old.version),)
