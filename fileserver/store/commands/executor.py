"""Executing the proposals of a batch.

Theory of operation
    A proposal takes four steps:

    1. its staged content, if any, becomes the content of its commands,
    2. if it was executed before, it gets the same result again (:mod:`fileserver.store.tables.clients`),
    3. its commands run on one overlay (:mod:`fileserver.store.commands.changes`), which is committed unless one is
       refused,
    4. its result is remembered, if it has a request id.

    A run of plain writes or puts takes a shortcut if it is certain that all of them succeed.
"""

from __future__ import annotations

import gc
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate, repeat

from fileserver.model.commands import Aborted, CheckLease, Command, Proposal, Result, Staged
from fileserver.model.contents import Content, pieces_of, size_of, slice_of
from fileserver.model.errors import DENIED, IMPORTING, OVERLOADED, STAGING_LOST
from fileserver.model.files import File, Name, deadline_after
from fileserver.model.s3.buckets import bucket_of
from fileserver.model.users import ANONYMOUS, NO_RIGHTS, NOT_SIGNED_IN, Author, Rights
from fileserver.model.values import replace
from fileserver.model.versions import EMPTY_TRANSACTIONS_CHECKED_SINCE, TYPED_BATCHES_SINCE
from fileserver.store.commands.changes import Changes
from fileserver.store.commands.handlers import handle
from fileserver.store.commands.lock_handlers import note_transaction
from fileserver.store.formats.writes import Writes
from fileserver.store.refused import Refused
from fileserver.store.state import State
from fileserver.store.tables.kept.version_table import Change


def execute_batch(state: State, session: int, batch: Sequence[Proposal | Writes]) -> Sequence[Result]:
    """Execute a batch, and return a result for each proposal."""
    results: list[Result] = []
    state.batch_steps = 0
    for item in batch:
        if isinstance(item, Proposal):
            results.append(execute(state, session, item))
        elif (versions := _write_all(state, item)) is None:
            results += [execute(state, session, proposal) for proposal in item.proposals()]
        elif len(batch) == 1:
            return versions
        else:
            results += versions
    return results


def execute(state: State, session: int, proposal: Proposal) -> Result:
    """Execute a proposal, and return its result."""
    author, once, staged = proposal.author or ANONYMOUS, proposal.once, proposal.staged
    filled: tuple[Command, ...] | None = proposal.commands
    if staged is not None:
        filled = _with_content(proposal.commands, staged, state.stagings.take(session, staged.number))
    client = b"" if once is None else _client_key(author.name, author.credential, once.client)
    if once is not None and (known := state.clients.known_result(client, once.number, state.clock_us)) is not None:
        return known
    rights = state.users.rights(author)
    # Where there are users, a name without a credential could be anybody's.
    recorded_name = author.name if author.credential or not state.users.by_name else b""
    changes = Changes(state, session, rights, recorded_name, is_staging_lost=filled is None)
    result: Result
    # A change of a whole folder makes many objects that end with it. They would set off a search of the whole heap.
    collects = gc.isenabled()
    gc.disable()
    try:
        if proposal.is_transaction:
            result = _run_transaction(state, filled or proposal.commands, changes)
        else:
            result = handle((filled or proposal.commands)[0], changes)
            changes.commit()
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


def _client_key(author: bytes, credential: int, client: bytes) -> bytes:
    """Return a client's key in the client table. Users have their own keys, so nobody can use up their numbers."""
    return b"%b %b" % (author, client) if credential else client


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
        changes.commit()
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


# The shortcut


def _write_all(state: State, writes: Writes) -> range | None:
    """Execute a run of writes and return their versions. If any might be refused, change nothing and return None."""
    names, authors, credentials, clock_us = writes.names, writes.authors, writes.credentials, state.clock_us
    if state.unfinished_import is not None:
        return None
    if writes.if_versions and not state.table.has_versions(names, writes.if_versions):
        return None
    # The permission to write a file includes looking for its bucket, and no put makes a bucket disappear.
    if writes.attributes and not all(map(state.table.has_prefix, {*map(bucket_of, names)})):
        return None
    if state.users.by_name or state.table.quotas.by_prefix:
        # Servers of version 1 keep such writes in separate rows of the history, which is trimmed by row.
        if state.cluster_version < TYPED_BATCHES_SINCE or not state.table.has_room(names, writes.sizes):
            return None
        if state.users.by_name:
            if not _are_permitted(state, writes):
                return None
            if not credentials:
                authors = ()
            elif NOT_SIGNED_IN in credentials:
                authors = tuple(name if proof else b"" for name, proof in zip(authors, credentials, strict=True))
    last_version = state.version
    versions = range(last_version + 1, last_version + 1 + len(names))
    if writes.numbers:
        keys = [*map(_client_key, writes.authors, credentials, writes.clients)] if credentials else writes.clients
        if not state.clients.record_all(keys, writes.numbers, versions, clock_us):
            return None
    deadlines = tuple(map(deadline_after, writes.exptimes, repeat(clock_us))) if writes.exptimes else ()
    if state.kept.rules.by_prefix:
        state.kept.record(_with_rules(state, writes, authors))
    replaced = state.table.put_all(names, last_version, deadlines, writes.contents, writes.attributes, state.date_us)
    state.version += len(names)
    state.history.add_writes((names, writes.contents, writes.sizes, clock_us, deadlines, authors), *replaced)
    return versions


def _with_rules(state: State, writes: Writes, authors: Sequence[bytes]) -> Iterator[Change]:
    """Yield the writes that have a rule, before the table changes. The others of the run keep their shortcut."""
    written: dict[Name, File] = {}
    for at in state.kept.rules.covered(writes.names):
        name, version, date_us = writes.names[at], state.version + 1 + at, state.date_us
        old, unused = (
            (written[name], 0) if name in written else (state.table.get(name), state.table.unused.get(name, 0))
        )
        attributes = writes.attributes[at] if writes.attributes else ()
        new = written[name] = File(version, 0, writes.sizes[at], writes.contents[at], attributes, date_us)
        client = authors[at] if authors else b""
        yield Change(name, old, new, version, version, date_us, state.clock_us, client, False, unused)


def _are_permitted(state: State, writes: Writes) -> bool:
    if not writes.credentials:
        return all(map(bytes.startswith, writes.names, repeat(state.users.rights(None).write)))
    authors = [*zip(writes.authors, writes.credentials, strict=True)]
    prefixes = {author: state.users.rights(Author(*author)).write for author in set(authors)}
    return all(map(bytes.startswith, writes.names, map(prefixes.__getitem__, authors)))
