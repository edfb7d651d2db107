"""Reverts a folder to an instant, except for locks and for files that are excluded, unknown or expired.

A revert is an undo of everybody's changes since that instant, so it uses the plan and the batches of an undo. Only
the selection differs: a revert also takes back touches, ignores where a file was moved from, and relies on retention
rules alone, as ``ls --at`` does. The command `RevertAll` applies the plan for a whole folder atomically.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Sequence
from contextlib import nullcontext, suppress
from itertools import filterfalse
from typing import NamedTuple

import attrs

from fileserver.client.arguments import When
from fileserver.client.errors import BadRequestError, ClientError, GoneError
from fileserver.client.explicit_prefixes import explicit_prefix
from fileserver.client.file_revert import Streamer, refuse_loss
from fileserver.client.history.cluster_version import require_upgraded
from fileserver.client.history.mount_locks import patiently
from fileserver.client.history.past import AnySession, check_known, cluster_date_us, explaining_gaps, find_instant
from fileserver.client.history.removals import Removals, find_removals
from fileserver.client.history.transactions import describe_rounding, find_transaction_end
from fileserver.client.locks.fenced_session import FencedSession, fenced
from fileserver.client.locks.lock import BaseHeldLock
from fileserver.client.selection.choosing import Selection, select
from fileserver.client.selection.clashes import ClashError, obstacles_among, refuse_clash
from fileserver.client.selection.exclusions import Exclusions
from fileserver.client.selection.pattern_mistakes import corrected
from fileserver.client.session import Session, expect
from fileserver.client.undo.applying import Undo
from fileserver.client.undo.planning import UndoPlan, plan_reversals, preview
from fileserver.model.answers import FoundInstant
from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.commands import ANY_VERSION, Proposal, RevertAll
from fileserver.model.errors import Reason
from fileserver.model.files import Name
from fileserver.model.keeping.kept import UNRECORDED, Partly, Unknown
from fileserver.model.keeping.ttls import Chosen, was_permanent
from fileserver.model.keeping.undo import Reversal, UndoVerdict
from fileserver.model.names import path_of, up_to_slash
from fileserver.model.queries import FindInstant, MayWrite, PreviewUndo
from fileserver.protocol.details import format_date


@attrs.frozen
class RevertPlan:
    """What a revert changes, and how."""

    changes: UndoPlan
    suits_store: bool
    """Whether `RevertAll` would change exactly these files, and give them the right deadlines."""
    _present: Selection

    def undo_date(self, before: int) -> str | None:
        """Return the date at which to undo the revert, if the last version before it doesn't suffice.

        A file that was touched after that version would otherwise count as permanent, and come back so.
        """
        deleted = [self._present.get(name) for name, each in self.changes.ready.items() if not each.earlier]
        origins = [Origin(*file.origin) for file in deleted if file is not None]
        dates_us = [origin.deadline_set_us for origin in origins if origin.deadline_since > before]
        return format_date(max(dates_us, default=0))


class RevertResult(NamedTuple):
    """What a revert has done."""

    plan: RevertPlan
    files: int
    transactions: Sequence[int] = ()
    """The last version of each transaction. `RevertAll` doesn't report its own."""


async def revert_for_user(
    session: Session,
    typed: Name,
    at: When,
    exclude: str | Iterable[str],
    lock: BaseHeldLock | None,
    *,
    skips_unknown: bool,
    allows_loss: bool,
) -> int:
    """Do the ``revert_all`` of the Python clients, which log what the number of reverted files doesn't tell."""
    prefix = explicit_prefix(typed)
    async with nullcontext(session) if lock is None else fenced(session, lock) as writer:
        result = await revert_all(writer, prefix, at, exclude, skips_unknown=skips_unknown, allows_loss=allows_loss)
    result.plan.changes.log_warnings()
    with suppress(ClientError):  # The revert has succeeded, and the caller must learn that.
        if rounding := await describe_rounding(session, prefix, at):
            logging.getLogger("fileserver.client").warning("%s", rounding)
    return result.files


async def revert_all(
    session: Streamer,
    prefix: Name,
    at: When,
    exclude: str | Iterable[str],
    *,
    skips_unknown: bool,
    allows_loss: bool = False,
    date_us: int = 0,
) -> RevertResult:
    """Revert the files with a prefix. ``date_us`` is the date for which the version ``at`` stands, if any."""
    exclusions = Exclusions(exclude)
    is_partial = skips_unknown or bool(exclusions.patterns)
    instant = await find_instant(session, prefix, at, is_prefix=True, partly=is_partial)
    await refuse_clash(session, up_to_slash(prefix), instant.version)
    chosen = Chosen(instant.version, date_us or await cluster_date_us(session, at))
    plan = await plan_revert(session, prefix, chosen, exclusions, skips_unknown=skips_unknown)
    if not allows_loss:
        refuse_loss(plan.changes.lost)
    if plan.suits_store and not isinstance(session, FencedSession):  # No transaction can hold `RevertAll`.
        try:
            return RevertResult(plan, await revert_at_once(session, prefix, instant.version))
        except GoneError:  # A version has been removed since the plan was made.
            if not skips_unknown:
                raise
        plan = await plan_revert(session, prefix, chosen, exclusions, skips_unknown=True)
    job = await begin_batches(session, prefix, plan.changes, allows_loss=allows_loss)
    return RevertResult(plan, await job.run(), job.transactions)


async def begin_batches(session: Streamer, prefix: Name, changes: UndoPlan, *, allows_loss: bool) -> Undo:
    """Return the job that reverts a folder in transactions. Raises DeniedError unless all of it may be changed."""
    if prefix:  # The plan lacks the files that the user may not read, so the result would silently be partial.
        await session.call(MayWrite(prefix))
    return Undo(session, changes, skips_changed=True, allows_loss=allows_loss)


async def revert_at_once(session: AnySession, prefix: Name, version: int) -> int:
    """Revert a whole folder with one command, and return how many files have changed."""
    command = RevertAll(prefix, version)
    async with explaining_gaps(session, prefix, version, is_prefix=True):
        return expect(int, await patiently(session, lambda: session.call(Proposal((command,)))))


async def plan_revert(
    session: Streamer,
    prefix: Name,
    at: Chosen,
    exclusions: Exclusions,
    *,
    skips_unknown: bool,
    warn: Callable[[str], None] = lambda _: None,
) -> RevertPlan:
    """Plan to take back all changes after an instant. Raises ClientError, and ValueError for a mistaken pattern."""
    await require_upgraded(session)
    meant = await _corrected(session, prefix, at.version, exclusions, warn)
    present = await select(session, prefix)

    def matches_pattern(name: Name) -> bool:
        return meant.covers(present.relative(name))

    def is_excluded(name: Name) -> bool:
        return not name.startswith(prefix) or matches_pattern(name)

    query = await _query_after(session, prefix, at)
    found, scope = await preview(session, query)
    if scope.unknown_prefixes or any(each.verdict is UndoVerdict.UNKNOWN for each in found):
        found = await _bridging_gaps(session, prefix, at, found, present)
    unknown = await check_known(session, prefix, at.version, matches_pattern, skips=skips_unknown)
    reversals = _known_to_rules(found, unknown)
    earlier = {each.name: each.earlier for each in reversals if each.earlier and not is_excluded(each.name)}
    removals = await find_removals(session, prefix, earlier)
    reversals = [_without_later_touches(each, removals, at) for each in reversals]
    scope = scope._replace(unknown_prefixes=unknown.prefixes)
    changes = await plan_reversals(session, query, reversals, scope, is_excluded, skips_unknown=skips_unknown)
    has_clashes = bool(changes.conflicts)
    _refuse_clashes_with_data(changes, present)
    _discard_concurrent_changes(changes)
    changes.left_expiring += filterfalse(is_excluded, _touched_since(present, at))
    # The store knows only the version, so it would bring back what a touch has doomed before the chosen date.
    depends_on_date = any(
        removals.was_permanent(name, at) != removals.was_permanent(name, Chosen(at.version)) for name in earlier
    )
    is_whole = not (exclusions.patterns or changes.unknown or has_clashes)
    return RevertPlan(changes, is_whole and not removals.unmarked and not depends_on_date, present)


async def _query_after(session: AnySession, prefix: Name, at: Chosen) -> PreviewUndo:
    """Return the query for all changes after an instant, in the folder of a prefix."""
    folder = up_to_slash(prefix)
    date_us = at.date_us
    if not date_us:
        first = await find_transaction_end(session, folder, at.version) + 1
        try:
            await session.call(PreviewUndo(first, until=0, name=folder))
        except BadRequestError as error:
            if error.reason is not Reason.SKIPPED_VERSION:
                raise
        else:
            return PreviewUndo(first, name=folder)
        # The cluster was restored at this instant, and has left a gap in its versions. Dates have no such gap.
        found = await session.call(FindInstant(Partly(at.version), name=prefix))
        date_us = expect(FoundInstant, found).instant.date_us
    return PreviewUndo(date_us + 1, since_is_date=True, name=folder)


async def _bridging_gaps(
    session: AnySession, prefix: Name, at: Chosen, found: Iterable[Reversal], present: Selection
) -> list[Reversal]:
    """Add the files whose later changes are no longer known. Unlike an undo, a revert needs only their two states."""
    then = await select(session, prefix, at=at.version, skips_unknown=True)
    reversals = {each.name: each for each in found if each.verdict is not UndoVerdict.UNKNOWN}
    earlier = {name: file.version for name, file in then.files.items()}
    current = {name: file.version for name, file in present.files.items()}
    changed = {name for name, _ in earlier.items() ^ current.items()} - reversals.keys()
    removals = await find_removals(session, prefix, {name: earlier[name] for name in changed & earlier.keys()})
    for name in sorted(changed):
        reversal = Reversal(name, since=at.version + 1, earlier=earlier.get(name, 0), current=current.get(name, 0))
        if name in present.skipped:
            reversal = reversal._replace(verdict=UndoVerdict.LOCKED)
        elif not reversal.earlier:
            if name.startswith(then.unknown.prefixes):
                reversal = reversal._replace(verdict=UndoVerdict.UNKNOWN)
        elif not reversal.current:
            reversal = reversal._replace(may_clash=True, may_lose_expiry=removals.ttl_of(name) == UNRECORDED)
        elif present.files[name].deadline_us:
            reversal = reversal._replace(may_gain_expiry=removals.may_have_been_permanent(name, at))
        else:
            reversal = reversal._replace(may_lose_expiry=removals.may_have_had_ttl(name, at))
        reversals[name] = reversal
    return [*reversals.values()]


def _known_to_rules(reversals: Iterable[Reversal], unknown: Unknown) -> list[Reversal]:
    """Turn the reversals of an undo into those of a revert, in which no file is in the way."""
    by_name = {}
    for each in reversals:
        verdict = UndoVerdict.READY if each.verdict is UndoVerdict.CHANGED else each.verdict
        if verdict is UndoVerdict.UNKNOWN or (each.needs_upload and verdict is UndoVerdict.READY):
            by_name[each.name] = Reversal(each.name, UndoVerdict.UNKNOWN)
            continue
        # Bringing back a kept version moves no content, so that is cheaper than downloading it for a comparison.
        by_name[each.name] = each._replace(verdict=verdict, sources=(), is_only_copy=False, may_be_same=False)
    for name in unknown.names:
        by_name[name] = Reversal(name, UndoVerdict.UNKNOWN)
    return [*by_name.values()]


def _without_later_touches(reversal: Reversal, removals: Removals, at: Chosen) -> Reversal:
    """Judge a file's expiry by the deadline that it had at an instant. An undo can't, since touches have no author."""
    name = reversal.name
    if name not in removals.versions or reversal.verdict not in (UndoVerdict.READY, UndoVerdict.EXPIRED):
        return reversal
    if name in removals.expired and not removals.was_permanent(name, at):
        return reversal._replace(verdict=UndoVerdict.EXPIRED)
    if reversal.current:
        return reversal._replace(verdict=UndoVerdict.READY)
    drops_ttl = removals.has_later_deadline(name, at)
    return reversal._replace(
        verdict=UndoVerdict.READY,
        drops_ttl=drops_ttl,
        may_gain_expiry=reversal.may_gain_expiry and not drops_ttl,
        may_clash=reversal.may_clash or reversal.verdict is UndoVerdict.EXPIRED,
    )


def _refuse_clashes_with_data(changes: UndoPlan, present: Selection) -> None:
    """Raise ClashError if a file can't come back because of a namesake. If that is a lock, skip the file."""
    data = present.names - present.skipped.keys() if changes.conflicts else set()
    if obstacles := obstacles_among(data, changes.conflicts):
        name = min(obstacles).removesuffix(b"/").decode()
        raise ClashError(
            f"{name} would be both a file and a folder, because the present one is excluded or unknown: first move it "
            "away, or exclude both"
        )
    changes.blocked += sorted(changes.conflicts)
    changes.conflicts.clear()


def _discard_concurrent_changes(changes: UndoPlan) -> None:
    """Replace files whatever their version, so that a busy one can't split the revert. A rule keeps that version."""
    for name, each in changes.ready.items():
        if each.current and name not in changes.unkept:
            changes.ready[name] = each._replace(current=ANY_VERSION)


def _touched_since(present: Selection, at: Chosen) -> list[Name]:
    """Return the unchanged files that were permanent at an instant, and now expire. A touch creates no version."""
    touched = present.touched().items()
    return [name for name, file in touched if file.version <= at.version and was_permanent(file, UNRECORDED, at)]


async def _corrected(
    session: AnySession, prefix: Name, version: int, exclusions: Exclusions, warn: Callable[[str], None]
) -> Exclusions:
    """Return the patterns that the user has meant, given the files that a folder has and had."""
    folder = path_of(up_to_slash(prefix))

    async def list_paths() -> set[bytes]:
        now = await select(session, prefix)
        then = await select(session, prefix, at=version, skips_unknown=True)
        return {*map(now.relative, (*now.names, *then.names, *then.unknown.names))}

    return await corrected(exclusions, [folder], lambda path: folder in (path, path_of(path)), list_paths, warn)
