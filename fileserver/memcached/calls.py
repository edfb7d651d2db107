"""The requests of memcached's clients, as steps that the store can carry out.

Most take one step: a :class:`Lookup` or a :class:`Change`. Its ``reply`` gets what the store has answered and returns
the reply, or the next step. Each step happens at one instant.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from typing import Final, NamedTuple, TypeAlias

from fileserver.connections.requests.conversation import Answer
from fileserver.protocol.replies import change_reply
from fileserver.protocol.requests import Request
from fileserver.store.commands import Name, Refusal, Result
from fileserver.store.contents import pieces_of
from fileserver.store.records import FlaggedRecord

CLIENT_FLAGS: Final = (1 << 32) - 1
"""The flags that clients see as such."""
ERROR: Final = b"ERROR\r\n"
"""The reply to an unknown command, or to one with too few or too many words."""
TOO_LARGE: Final = b"SERVER_ERROR object too large for cache\r\n"
_JOINED_BYTES_MAX: Final = 1024
"""Values up to this size are copied into the reply."""
_NO_NUMBER: Final = b"CLIENT_ERROR cannot increment or decrement non-numeric value\r\n"

Reply: TypeAlias = bytes | Iterable[bytes]
"""A long reply comes in pieces, which are produced only as the client reads them."""


class Lookup(NamedTuple):
    """A request that reads files."""

    names: tuple[Name, ...]
    reply: Callable[[Sequence[FlaggedRecord | None], int], Reply | Step]
    """Gets the files, or None for those that don't exist, and the cluster clock."""
    rest: Callable[[], Lookup | Answer] | None = None
    """Returns the next part of a request that has too many keys for one step. An error ends the request."""


class Change(NamedTuple):
    """A request that changes files."""

    requests: tuple[Request, ...]
    reply: Callable[[Sequence[Result], int], Reply | Step]
    """Gets a result for each of the requests, and the cluster clock."""
    is_silent: bool = False
    """Whether the client expects no reply, not even an error."""
    has_steps: bool = False
    """Whether ``reply`` may return another step."""
    value: bytes | None = None
    """The value of a storage command, until it is known not to be a sign-in. None if it is too large for a batch."""
    is_set: bool = False
    """Whether the command is `set`, the only one that can sign in."""


class Statistics(NamedTuple):
    """A request for the server's statistics."""


Step: TypeAlias = Lookup | Change
Call: TypeAlias = Step | Statistics | Answer


def answer(reply: bytes) -> Answer:
    """Return the reply to a request that needs no store, after which the conversation goes on."""
    return Answer(reply, is_last=False)


def client_error(why: str) -> bytes:
    """Return the reply to a request that is wrong."""
    return f"CLIENT_ERROR {why}\r\n".encode()


def refusal_in(result: Result) -> int:
    """Return why a change was refused; 0 if it was carried out."""
    return 0 if isinstance(result, int | FlaggedRecord) else result[0]


def error_reply(refusal: int) -> bytes:
    """Return the reply to a change that was refused for a reason that its command has no reply for."""
    if refusal == Refusal.TOO_LARGE:
        return TOO_LARGE
    return _NO_NUMBER if refusal == Refusal.NO_NUMBER else translated(change_reply((Refusal(refusal), 0)))


def translated(reply: bytes) -> bytes:
    """Return an error of the line protocol in the form that memcached's clients know. Leave other replies alone."""
    if reply.startswith((b"ERR_CMD_ERR ", b"ERR_DENIED ")):
        return b"CLIENT_ERROR " + reply.partition(b" ")[2]
    return b"SERVER_ERROR " + reply.removeprefix(b"ERR_") if reply.startswith(b"ERR_") else reply


def with_value(head: bytes, found: FlaggedRecord) -> Reply:
    """Return a line followed by the file's content. Long content isn't copied."""
    record = found.record
    if record.size <= _JOINED_BYTES_MAX:
        return b"%b\r\n%b\r\n" % (head, b"".join(pieces_of(record.content)))
    return chain((head + b"\r\n",), pieces_of(record.content), (b"\r\n",))


def joined(replies: Sequence[Reply]) -> Reply:
    """Return a few replies as one."""
    short = [reply for reply in replies if isinstance(reply, bytes)]
    return b"".join(short) if len(short) == len(replies) else pieces_of_all(replies)


def pieces_of_all(replies: Iterable[Reply]) -> Iterator[bytes]:
    """Yield the pieces of replies, one after the other."""
    for reply in replies:
        if isinstance(reply, bytes):
            yield reply
        else:
            yield from reply
