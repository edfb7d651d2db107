"""Executing the proposals of a batch.

Theory of operation
    A proposal takes four steps:

    1. its staged content, if any, becomes the content of its commands,
    2. if it was executed before, it gets the same result again (:mod:`fileserver.store.tables.clients`),
    3. its commands run on one overlay (:mod:`fileserver.store.commands.changes`), which is committed unless one is
       refused,
    4. its result is remembered, if it has a request id.

    A run of plain writes or puts takes :mod:`fileserver.store.commands.shortcut` if all of them are sure to succeed.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate
from typing import Final

from fileserver.model.access.users import ANONYMOUS, NO_RIGHTS, Rights
from fileserver.model.commands import (
    DECLARATIONS,
    Aborted,
    AddToCounter,
    Append,
    CheckLease,
    Command,
    Copy,
    CopyPart,
    CopyVersion,
    Extend,
    Fetch,
    KeyedId,
    Patch,
    Prepend,
    Proposal,
    RemoveDue,
    RemoveDueVersions,
    RenameAll,
    Result,
    Revert,
    RevertAll,
    SetAttributes,
    Staged,
    TrimNet,
    Truncate,
)
from fileserver.model.content.contents import Content, pieces_of, size_of, slice_of
from fileserver.model.errors import DENIED, IMPORTING, OVERLOADED, STAGING_LOST, Invalid, Reason
from fileserver.model.files import File
from fileserver.model.values import replace
from fileserver.model.versions import (
    AUDITED_SETTINGS_SINCE,
    EMPTY_TRANSACTIONS_CHECKED_SINCE,
    LOCK_FIELD_SINCE,
    STRANGERS_FORGOTTEN_SINCE,
)
from fileserver.store.commands.changes import Changes
from fileserver.store.commands.copy_handlers import finish_step
from fileserver.store.commands.handlers import handle
from fileserver.store.commands.lock_handlers import note_transaction
from fileserver.store.commands.protection_handlers import check_new_protections, set_new_protections
from fileserver.store.commands.receipts import find_receipt, keep_receipt
from fileserver.store.commands.released import handlers as released_handlers
from fileserver.store.commands.released.changes import ReleasedChanges
from fileserver.store.commands.shortcut import client_key, write_all
from fileserver.store.formats.writes import Writes
from fileserver.store.meter import Meter, Work
from fileserver.store.refused import Refused
from fileserver.store.state import State

_STEPS_PER_COMMAND: Final = 50
_RESULTS: Final = (int, File)
_COPYING: Final = frozenset(
    (Append, Extend, Prepend, Patch, Truncate, SetAttributes, Copy, CopyVersion, CopyPart, RenameAll, Revert, RevertAll)
)
"""The commands that can take much more memory than their requests."""
_NEVER_POSTPONED: Final = (Fetch, RemoveDue, RemoveDueVersions, TrimNet)
"""One request of memcached fetches several files at one instant. The leader limits its own batches."""


def execute_batch(
    state: State, session: int, batch: Sequence[Proposal | Writes], *, may_postpone: bool
) -> Work[Sequence[Result]]:
    """Execute a batch, and return a result for each proposal up to the first that is postponed."""
    results: list[Result] = []
    meter = state.meter
    paused_at = 0
    meter.begin_batch()
    for item in batch:
        if isinstance(item, Proposal):
            proposals = [item]
        else:
            versions = yield from write_all(state, item)
            if versions is not None:
                if len(batch) == 1:
                    return versions
                results += versions
                meter.batch_steps += _STEPS_PER_COMMAND * len(versions)
                if state.table.files.packed.files:  # Unpacking a file takes twenty times as long as writing it.
                    yield
                continue
            proposals = item.proposals()  # The shortcut declined, so each write takes the general path.
        for proposal in proposals:
            # The meter's own test is cheap and almost always false, so it comes before any look at the commands.
            if may_postpone and meter.postpones(copies=True) and _is_postponed(proposal, meter):
                return results
            if meter.batch_steps - paused_at >= meter.slice_steps:
                paused_at = meter.batch_steps
                yield
            result = yield from execute(state, session, proposal)
            results.append(result)
            meter.batch_steps += meter.steps + _STEPS_PER_COMMAND
    return results


def may_copy(proposal: Proposal) -> bool:
    """Return whether a proposal has to wait while the meter awaits a confirmation."""
    return not _COPYING.isdisjoint(map(type, proposal.commands))


def _is_postponed(proposal: Proposal, meter: Meter) -> bool:
    can_wait = proposal.is_transaction or not isinstance(proposal.commands[0], _NEVER_POSTPONED)
    return can_wait and meter.postpones(copies=may_copy(proposal))


def execute(state: State, session: int, proposal: Proposal) -> Work[Result]:  # noqa: PLR0915 - a hot path, so no calls
    """Execute a proposal, and return its result."""
    state.meter.begin_proposal()
    author = proposal.author or ANONYMOUS
    once = proposal.once
    staged = proposal.staged
    commands = proposal.commands
    is_staging_lost = False
    if staged is not None:
        # Take the staging first, so that a duplicate or refused proposal frees it too.
        filled = _with_content(commands, staged, state.stagings.take(session, staged.number))
        if filled is None:
            is_staging_lost = True
        else:
            commands = filled

    client = b""
    if once is not None:
        client = client_key(author.name, author.credential, once.client)
        if type(once) is KeyedId:
            known = find_receipt(state, author, client)
        else:
            known = state.clients.known_result(client, once.number, state.clock_us)
        if known is not None:
            return known

    rights = state.users.rights(author)
    # Where there are users, a name without a credential could be anybody's.
    recorded_name = author.name if author.credential or not state.users.by_name else b""
    changes_type = Changes if state.cluster_version >= LOCK_FIELD_SINCE else ReleasedChanges
    changes = changes_type(
        state,
        session,
        rights,
        recorded_name,
        is_staging_lost=is_staging_lost,
        keeps_access=proposal.keeps_access,
        credential=author.credential,
        commands=commands,
    )
    result: Result
    try:
        if proposal.is_transaction:
            result = yield from _run_transaction(state, commands, changes)
        else:
            command = commands[0]
            outcome = _handle(command, changes)
            if isinstance(outcome, _RESULTS):
                result = outcome
            else:
                result = yield from outcome
            if changes.new_protections:
                check_new_protections(changes)
            yield from changes.commit()
            is_event = DECLARATIONS[type(command)].event and not changes.is_routine
            if is_event and state.cluster_version >= AUDITED_SETTINGS_SINCE:
                state.on_rights_changed(session, proposal, command)
    except Refused as refused:
        result = refused.error

    if state.meter.new_bytes and state.meter.is_enforced and isinstance(result, _RESULTS):
        state.meter.total_bytes += state.meter.new_bytes
    if type(once) is KeyedId:
        keep_receipt(state, client, once.note, result)
    elif once is not None and _is_final(result, rights, state.cluster_version):
        remembered = result
        if isinstance(result, File) and type(commands[0]) is not AddToCounter:
            remembered = result.version  # Only a counter is certain to be small.
        state.clients.record(client, once.number, remembered, state.clock_us)
    return result


def _handle(command: Command, changes: Changes) -> int | File | Work[int]:
    changes.command = command
    if type(changes) is ReleasedChanges and isinstance(command, released_handlers.COMMANDS):
        return released_handlers.handle(command, changes)
    return handle(command, changes)


def _with_content(commands: Sequence[Command], staged: Staged, content: Content | None) -> tuple[Command, ...] | None:
    """Distribute the content of a staging among commands. Return None if any of it is missing."""
    if content is None:
        return None
    if len(commands) == 1 and not staged.sizes:
        return (replace(commands[0], content=content),)
    if size_of(content) != sum(staged.sizes):
        return None
    pieces = pieces_of(content)
    starts = [0, *accumulate(map(len, pieces))]

    def share(start: int, end: int) -> Content:
        first = bisect_right(starts, start) - 1  # Searching from the beginning each time would be quadratic.
        return slice_of(pieces[first : bisect_right(starts, end)], start - starts[first], end - starts[first])

    return tuple(
        replace(command, content=share(end - size, end)) if size else command
        for command, size, end in zip(commands, staged.sizes, accumulate(staged.sizes), strict=True)
    )


def _run_transaction(state: State, commands: Sequence[Command], changes: Changes) -> Work[Result]:
    """Execute all commands or none. Raises Refused if the failure isn't caused by a specific command."""
    if not commands and changes.rights == NO_RIGHTS and state.cluster_version >= EMPTY_TRANSACTIONS_CHECKED_SINCE:
        raise Refused(DENIED)  # Otherwise the author could fill the client table.
    aborted = None
    meter = state.meter
    paused_at = 0
    for position, command in enumerate(commands):
        if meter.steps - paused_at >= meter.slice_steps:
            paused_at = meter.steps
            yield
        if position and meter.is_spent:
            return aborted or Aborted(Invalid(Reason.TOO_MUCH_WORK), position)
        meter.steps += _STEPS_PER_COMMAND
        try:
            outcome = _handle(command, changes)
            if not isinstance(outcome, _RESULTS):
                yield from outcome
        except Refused as refused:
            if refused.error == DENIED:
                return Aborted(DENIED, position)
            # Report the first refusal, but continue, because a later denial takes precedence.
            if aborted is None:
                aborted = Aborted(refused.error, position)
    changes.check_available()
    if aborted is not None:
        return aborted
    try:
        if changes.new_protections:
            check_new_protections(changes)
        yield from changes.commit()
    except Refused as refused:
        return Aborted(refused.error, len(commands) - 1)
    if changes.new_protections:
        yield from set_new_protections(state, changes)
    if changes.copy_step is not None:
        finish_step(changes.copy_step, state)
    if commands and type(commands[0]) is CheckLease:
        note_transaction(state, commands[0].lease, commands)
    return state.version


def _is_final(result: Result, rights: Rights, cluster_version: int) -> bool:
    """Return whether to remember a result, rather than let the client send its request again.

    A denial is final, because a delayed copy of the request must not succeed once the client has permission. But
    clients without any rights must not be able to fill the memory.
    """
    if isinstance(result, int):
        return True
    error = result.error if isinstance(result, Aborted) else result
    if rights == NO_RIGHTS and (error == DENIED or cluster_version >= STRANGERS_FORGOTTEN_SINCE):
        return False
    return error not in (STAGING_LOST, IMPORTING, OVERLOADED)
