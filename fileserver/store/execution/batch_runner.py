"""Runs the commands of a batch."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import Final

from fileserver.store.commands import (
    BY,
    FLAGS,
    FLAGS_MAX,
    ONCE,
    STAGED,
    TOGETHER,
    WRITE,
    Columns,
    Command,
    ContentField,
    Name,
    Refusal,
    Result,
)
from fileserver.store.conditions import DENIED, IMPORTING, OVER_QUOTA, UPLOAD_LOST
from fileserver.store.contents import PART_BYTES
from fileserver.store.execution.handlers import HANDLERS, HANDLERS_DURING_IMPORT
from fileserver.store.execution.transactions import run_together
from fileserver.store.quotas import OverQuota
from fileserver.store.records import FlaggedRecord
from fileserver.store.state import State
from fileserver.store.users import NO_RIGHTS, NOT_SIGNED_IN
from fileserver.store.versions import EMPTY_TRANSACTIONS_CHECKED_SINCE

_ONCE_AND_WRITE: Final = bytes((ONCE, WRITE))
_NOT_FINAL: Final = (UPLOAD_LOST, IMPORTING)
"""The client has to send the change again, so these aren't remembered as its result."""


def run_batch(state: State, session: int, columns: Columns) -> Sequence[Result]:
    """Return the results of all commands, in order; none for `ONCE`, `BY` and `FLAGS`."""
    operations, names, arguments, exptimes, contents, sizes = columns
    count = len(operations)
    is_plain = not (exptimes or state.users.by_name or state.table.quotas or state.unfinished_import)
    if count and is_plain and (sum(sizes) <= PART_BYTES or max(sizes) <= PART_BYTES):  # Adding is faster.
        if operations.count(WRITE) == count:
            return _write_all(state, names, contents, sizes)
        if operations == _ONCE_AND_WRITE * (count // 2) and arguments:
            versions = range(state.version + 1, state.version + 1 + count // 2)
            if state.clients.record_next(names[::2], arguments[::2], versions, state.clock_us):
                return _write_all(state, names[1::2], contents[1::2], sizes[1::2])
    return _run_each(state, session, columns)


def _write_all(state: State, names: Sequence[Name], contents: Sequence[ContentField], sizes: Sequence[int]) -> range:
    """Run nothing but plain writes, the most frequent commands, in a third of the time."""
    versions = range(state.version + 1, state.version + 1 + len(names))
    state.version += len(names)
    state.table.write_all(names, contents, versions.start)  # type: ignore[arg-type]  # none is an upload
    state.history.add_writes(names, contents, sizes, state.clock_us)  # type: ignore[arg-type]
    return versions


def _run_each(state: State, session: int, columns: Columns) -> list[Result]:
    """Run any commands one by one."""
    operations, names, arguments, exptimes, contents, _ = columns
    zeros = (0,) * len(operations)
    results: list[Result] = []
    once: tuple[Name, int] | None = None
    credential = NOT_SIGNED_IN
    commands = zip(operations, names, arguments or zeros, exptimes or zeros, contents, strict=True)
    for operation, name, argument, exptime, content in commands:
        if operation == ONCE:
            # A user's clients have names of their own: nobody else can use up their numbers.
            once = b"%b %b" % (state.client, name) if credential else name, argument
            continue
        if operation == BY:
            state.client, credential = name, argument
            continue
        if operation == FLAGS:
            if results and isinstance(results[-1], int | FlaggedRecord) and name in state.table.records:
                kept = state.table.flags.get(name, 0) & exptime
                state.table.set_flags(name, (kept | argument) & FLAGS_MAX)
            continue
        is_transaction = operation & ~STAGED == TOGETHER
        together = [*islice(commands, argument)] if is_transaction else []
        result = None if once is None else state.clients.known_result(*once, state.clock_us)
        if result is None:
            denial = _denial(state, credential, operation & ~STAGED, name, together) if state.users.by_name else None
            if denial is not None:
                result = denial
                if isinstance(content, int):
                    state.uploads.take(session, content)
            elif is_transaction:
                result = run_together(state, session, together, content)
            else:
                handlers = HANDLERS if state.unfinished_import is None else HANDLERS_DURING_IMPORT
                try:
                    result = handlers[operation](state, session, name, argument, exptime, content)
                except OverQuota:
                    result = OVER_QUOTA
            if once is not None and _is_final(state, result):
                remembered = result.record.version if isinstance(result, FlaggedRecord) else result
                state.clients.record(*once, remembered, state.clock_us)
        elif isinstance(content, int):
            state.uploads.take(session, content)
        results.append(result)
        once = None
        state.client, credential = b"", NOT_SIGNED_IN
    return results


def _is_final(state: State, result: Result) -> bool:
    """Return whether to remember the result of a change that a client may send again.

    A copy of it may still be on its way, and must not be carried out if the client has permission by then. But
    strangers can't fill the memory.
    """
    is_denied = type(result) is tuple and result[0] == Refusal.DENIED
    return not (is_denied and state.rights == NO_RIGHTS) and result not in _NOT_FINAL


def _denial(state: State, credential: int, operation: int, name: Name, together: Sequence[Command]) -> Result | None:
    """Find out what the client may do. Return the result of its command if that isn't allowed."""
    state.rights = state.users.rights(state.client, credential)
    if credential == NOT_SIGNED_IN:
        state.client = b""  # It could be anybody's name.
    if operation != TOGETHER:
        return None if state.rights.allow(operation, name) else DENIED
    if not together and state.rights == NO_RIGHTS and state.cluster_version >= EMPTY_TRANSACTIONS_CHECKED_SINCE:
        return DENIED  # Otherwise it could fill the table of clients, or use up the numbers of a user's clients.
    for place, (each, file, *_) in enumerate(together):
        if not state.rights.allow(each & ~STAGED, file):
            return Refusal.DENIED, 0, place
    return None
