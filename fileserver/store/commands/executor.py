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

import gc
from bisect import bisect_right
from collections.abc import Sequence
from itertools import accumulate

from fileserver.model.commands import Aborted, CheckLease, Command, Proposal, Result, Staged
from fileserver.model.contents import Content, pieces_of, size_of, slice_of
from fileserver.model.errors import DENIED, IMPORTING, OVERLOADED, STAGING_LOST
from fileserver.model.files import File
from fileserver.model.users import ANONYMOUS, NO_RIGHTS, Rights
from fileserver.model.values import replace
from fileserver.model.versions import EMPTY_TRANSACTIONS_CHECKED_SINCE
from fileserver.store.commands.changes import Changes
from fileserver.store.commands.commit import Commit
from fileserver.store.commands.handlers import handle
from fileserver.store.commands.lock_handlers import note_transaction
from fileserver.store.commands.shortcut import client_key, write_all
from fileserver.store.formats.writes import Writes
from fileserver.store.refused import Refused
from fileserver.store.state import State


def execute_batch(state: State, session: int, batch: Sequence[Proposal | Writes]) -> Sequence[Result]:
    """Execute a batch, and return a result for each proposal."""
    results: list[Result] = []
    state.meter.begin_batch()
    for item in batch:
        if isinstance(item, Proposal):
            results.append(execute(state, session, item))
        elif (versions := write_all(state, item)) is None:
            results += [execute(state, session, proposal) for proposal in item.proposals()]
        elif len(batch) == 1:
            return versions
        else:
            results += versions
    return results


def execute(state: State, session: int, proposal: Proposal) -> Result:
    """Execute a proposal, and return its result."""
    state.meter.begin_proposal()
    author, once, staged = proposal.author or ANONYMOUS, proposal.once, proposal.staged
    filled: tuple[Command, ...] | None = proposal.commands
    if staged is not None:
        filled = _with_content(proposal.commands, staged, state.stagings.take(session, staged.number))
    client = b"" if once is None else client_key(author.name, author.credential, once.client)
    if once is not None and (known := state.clients.known_result(client, once.number, state.clock_us)) is not None:
        return known
    rights = state.users.rights(author)
    # Where there are users, a name without a credential could be anybody's.
    recorded_name = author.name if author.credential or not state.users.by_name else b""
    changes = Changes(
        state, session, rights, recorded_name, is_staging_lost=filled is None, keeps_access=proposal.keeps_access
    )
    result: Result
    # A change of a whole folder makes many objects that end with it. They would set off a search of the whole heap.
    collects = gc.isenabled()
    gc.disable()
    try:
        if proposal.is_transaction:
            result = _run_transaction(state, filled or proposal.commands, changes)
        else:
            result = handle((filled or proposal.commands)[0], changes)
            Commit(state, changes.rights, changes.client).record(changes.effects, changes.upload_change)
    except Refused as refused:
        result = refused.error
    finally:
        if collects:
            gc.enable()
    if once is not None and _is_final(result, rights):
        state.clients.record(
            client, once.number, result.version if isinstance(result, File) else result, state.clock_us
        )
    return result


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


def _run_transaction(state: State, commands: Sequence[Command], changes: Changes) -> Result:
    """Execute all commands or none. Raises Refused if the failure isn't caused by a specific command."""
    if not commands and changes.rights == NO_RIGHTS and state.cluster_version >= EMPTY_TRANSACTIONS_CHECKED_SINCE:
        raise Refused(DENIED)  # Otherwise the author could fill the client table.
    aborted = None
    for position, command in enumerate(commands):
        try:
            handle(command, changes)
        except Refused as refused:
            if refused.error == DENIED:
                return Aborted(DENIED, position)
            aborted = aborted or Aborted(refused.error, position)  # Continue: a denial takes precedence.
    changes.check_available()
    if aborted is not None:
        return aborted
    try:
        Commit(state, changes.rights, changes.client).record(changes.effects, changes.upload_change)
    except Refused as refused:
        return Aborted(refused.error, len(commands) - 1)
    if commands and type(commands[0]) is CheckLease:
        note_transaction(state, commands[0].lease, commands)
    return state.version


def _is_final(result: Result, rights: Rights) -> bool:
    """Return whether to remember a result, rather than let the client send its request again.

    A denial is final, because a delayed copy of the request must not succeed once the client has permission. But
    clients without any rights must not be able to fill the memory.
    """
    if isinstance(result, int):
        return True
    error = result.error if isinstance(result, Aborted) else result
    return rights != NO_RIGHTS if error == DENIED else error not in (STAGING_LOST, IMPORTING, OVERLOADED)
