"""The receipts of proposals with an idempotency key. Each is a client in the client table that has made one change.

A refusal leaves no receipt, because the gateway may follow it with another attempt for the same HTTP request.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from fileserver.model.access.users import NO_RIGHTS, Author
from fileserver.model.commands import Result
from fileserver.model.errors import DENIED
from fileserver.model.files import File
from fileserver.store.formats.results import CONTENT_BYTES_MAX
from fileserver.store.state import State
from fileserver.store.tables.clients import ClientTable

_MARK: Final = b"\0"
"""Keeps keys apart from the clients of ``once``, whose names have no control characters."""
_ONLY_NUMBER: Final = 1
_RECEIPT: Final = b"%b %d"


def has_receipt(clients: ClientTable, key: bytes, clock_us: int) -> bool:
    """Return whether a key is remembered."""
    return clients.known_result(_MARK + key, _ONLY_NUMBER, clock_us) is not None


def find_receipt(state: State, author: Author, key: bytes) -> Result | None:
    """Return the result of a proposal that must not be executed; None if its key is new."""
    receipt = state.clients.known_result(_MARK + key, _ONLY_NUMBER, state.clock_us)
    if receipt is not None and state.users.rights(author) == NO_RIGHTS:
        return DENIED
    return receipt


def keep_receipt(state: State, key: bytes, note: bytes, result: Result) -> None:
    """Remember a proposal's note and result, unless it was refused."""
    match result:
        case int():
            receipt = _RECEIPT % (note, result)
        case File(content=bytes(number)) if len(number) <= CONTENT_BYTES_MAX:
            receipt = b"%b %d %b" % (note, result.version, number)
        case _:
            return
    state.clients.record(_MARK + key, _ONLY_NUMBER, receipt, state.clock_us)


def keep_all_receipts(state: State, keys: Sequence[bytes], notes: Sequence[bytes], versions: range) -> bool:
    """Remember the results of a run of writes. If any key isn't new, remember nothing and return False."""
    clients = [_MARK + key for key in keys]
    receipts = [_RECEIPT % each for each in zip(notes, versions, strict=True)]
    return state.clients.record_all(clients, [_ONLY_NUMBER] * len(keys), receipts, state.clock_us)
