"""The parts of replies that several commands share: errors and values."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from typing import Final, TypeAlias, assert_never

from fileserver.model import errors
from fileserver.model.content.contents import Piece, cached_bytes_of, pieces_of
from fileserver.model.errors import Error, Reason
from fileserver.model.files import File
from fileserver.store.content.medium import LOOSE_BYTES_MAX

CLIENT_FLAGS: Final = (1 << 32) - 1
"""The flags that clients see as such."""
ERROR: Final = b"ERROR\r\n"
"""The reply to an unknown command, or to one with too few or too many words."""
TOO_LARGE: Final = b"SERVER_ERROR object too large for cache\r\n"
_KNOWN_TO_CLIENTS: Final = {
    Reason.TOO_LARGE: TOO_LARGE,
    Reason.NOT_A_NUMBER: b"CLIENT_ERROR cannot increment or decrement non-numeric value\r\n",
}
"""Client libraries recognize these by memcached's exact words."""
_DENIALS: Final = {
    Reason.SIGN_IN_FIRST: 'sign in first: set any key to "<user> <token>"',
    Reason.NO_PERMISSION: "this needs a permission that the connection's user doesn't have: ask an admin for it. "
    'A new connection is the user anyone, until it sets any key to "<user> <token>"',
}
"""The usual texts advise the line protocol's sign-in, even to a client that has signed in."""
_JOINED_BYTES_MAX: Final = 1024
"""Values up to this size are copied into the reply."""

Reply: TypeAlias = bytes | Iterable[Piece]
"""A long reply comes in pieces, which are produced only as the client reads them."""


def client_error(why: str) -> bytes:
    """Return the reply to a request that is wrong."""
    return f"CLIENT_ERROR {why}\r\n".encode()


def encode_error(error: Error) -> bytes:
    """Return the reply for an error that the command has no reply of its own for."""
    match error:
        case errors.Invalid() | errors.Denied():
            text = _DENIALS.get(error.reason) or error.message
            return _KNOWN_TO_CLIENTS.get(error.reason) or client_error(text)
        case errors.Busy():
            text = f"BUSY {error.retry_seconds} {error.message}"
        case errors.Redirect():
            text = f"REDIRECT {error.address}"
        case errors.NotApplied():
            text = f"INTERNAL not applied: {error.message}"
        case errors.OutcomeUnknown():
            text = f"INTERNAL outcome unknown: {error.message}"
        case errors.NotFound() | errors.WrongVersion() | errors.Gone() | errors.WatchTooSlow():
            raise ValueError(f"{error} is either impossible in memcached's protocol, or part of the command's reply")
        case _:
            assert_never(error)
    return f"SERVER_ERROR {text}\r\n".encode("ascii", "replace")


def with_value(head: bytes, file: File) -> Reply:
    """Return a line followed by the file's content. Long content isn't copied."""
    content = file.content
    if type(content) is tuple and file.size <= LOOSE_BYTES_MAX:
        content = cached_bytes_of(content) or content
    if file.size <= _JOINED_BYTES_MAX and type(content) is bytes:
        return b"%b\r\n%b\r\n" % (head, content)
    return chain((head + b"\r\n",), pieces_of(content), (b"\r\n",))


def joined(replies: Sequence[Reply]) -> Reply:
    """Return a few replies as one."""
    short = [reply for reply in replies if isinstance(reply, bytes)]
    return b"".join(short) if len(short) == len(replies) else pieces_of_all(replies)


def pieces_of_all(replies: Iterable[Reply]) -> Iterator[Piece]:
    """Yield the pieces of replies, one after the other."""
    for reply in replies:
        if isinstance(reply, bytes):
            yield reply
        else:
            yield from reply
