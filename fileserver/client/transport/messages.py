"""What a client has to know about the requests and replies of :mod:`fileserver.protocol`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from typing import Final, TypeAlias, TypeVar, assert_never, get_args

from fileserver.client.errors import (
    BadRequestError,
    DeniedError,
    GoneError,
    NoSuchFileError,
    ProtocolError,
    VersionError,
)
from fileserver.client.transport.failures import AttemptError
from fileserver.config import Address
from fileserver.model import errors
from fileserver.model.answers import Contents, EventPage, FilePage
from fileserver.model.commands import DECLARATIONS, Checkpoint, Proposal, content_in
from fileserver.model.contents import size_of
from fileserver.model.queries import ListFiles
from fileserver.protocol.encoder import encode_request
from fileserver.protocol.error_parser import AbortedAt
from fileserver.protocol.reply_buffer import MalformedReplyError
from fileserver.protocol.reply_parser import Item, ReplyParser, Streamed
from fileserver.protocol.requests import Introduce, Request

T = TypeVar("T")
Reply: TypeAlias = Item | list[Item]
"""A successful reply. That to `ListFiles` or `Log` is the list of its pages."""

_ERRORS: Final = frozenset((*get_args(errors.Error), AbortedAt))
_LONG_BYTES: Final = 1 << 20
_JOINED_BYTES_MAX: Final = 256 * 1024


def is_change(request: Request) -> bool:
    """Return whether it can change files, users or quotas."""
    return type(request) is Proposal and type(request.commands[0]) is not Checkpoint


def needs_memory(request: Request) -> bool:
    """Return whether a server refuses it when memory is nearly full."""
    commands = request.commands if type(request) is Proposal and is_change(request) else ()
    return any(DECLARATIONS[type(each)].needs_memory for each in commands)


def is_long(request: Request) -> bool:
    """Return whether it can take the servers seconds, and would be expensive to repeat."""
    if type(request) is not Proposal:
        return type(request) is ListFiles
    # The sum is faster to get, and rules out most proposals.
    return request.content_bytes > _LONG_BYTES and any(
        size_of(content_in(each)) > _LONG_BYTES for each in request.commands
    )


def earlier_replies(request: Request) -> int:
    """Return how many replies come before the one that counts."""
    if type(request) is not Proposal:
        return 0
    return (request.author is not None) + (1 + len(request.commands) if request.is_transaction else 0)


def encode(request: Request) -> list[bytes]:
    """Return the pieces of a request, after those that name its author. Raises BadRequestError."""
    try:
        pieces = encode_request(request)
    except ValueError as error:
        raise BadRequestError(str(error)) from None
    if type(request) is Proposal and request.author is not None:
        pieces[0] = _introduction(request.author.name) + pieces[0]
    return pieces


@lru_cache
def _introduction(name: bytes) -> bytes:
    return b"".join(encode_request(Introduce(name)))


def joined(pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Join small pieces, since each system call takes time. Large ones aren't copied."""
    small: list[bytes] = []
    small_bytes = 0
    for piece in pieces:
        small.append(piece)
        small_bytes += len(piece)
        if small_bytes >= _JOINED_BYTES_MAX:
            yield b"".join(small[:-1])
            yield piece
            small, small_bytes = [], 0
    yield b"".join(small)


def next_item(parser: ReplyParser, receive: Callable[[], bytes], *, whole: bool = True) -> Item:
    """Return the parser's next item, feeding it as much as that takes. Raises ProtocolError.

    Unless ``whole`` is false, large content is collected instead of following a `Streamed` item in pieces.
    """
    try:
        while (item := parser.next_item()) is None:
            parser.feed(receive())
    except MalformedReplyError as error:
        raise ProtocolError(_complaint(error)) from error
    if type(item) is not Streamed or not whole:
        return item
    pieces: list[bytes] = []
    left_bytes = item.size_bytes
    while left_bytes:
        pieces.append(expect(bytes, next_item(parser, receive)))
        left_bytes -= len(pieces[-1])
    match item.item:
        case Contents(file, clock_us):
            return Contents(file._replace(content=tuple(pieces)), clock_us)
        case FilePage([(name, file)], clock_us):
            return FilePage([(name, file._replace(content=tuple(pieces)))], clock_us)
        case EventPage([event], clock_us):
            return EventPage([event._replace(content=tuple(pieces))], clock_us)
    return item  # No request of this client gets such a reply.


def _complaint(error: MalformedReplyError) -> str:
    return str(error) if error.line is None else f"not a reply: {error.line.partition(b' ')[0][:80]!r}"


def expect(kind: type[T], reply: Reply) -> T:
    """Return a reply if it has this type. Raises ProtocolError."""
    if not isinstance(reply, kind):
        raise ProtocolError(f"expected {kind.__name__} as the reply, got {type(reply).__name__}")
    return reply


def successful(item: Item, server: Address) -> Item:
    """Return an item unless it is an error, which is raised: as an AttemptError if another server may do better."""
    if type(item) not in _ERRORS:
        return item
    if isinstance(item, AbortedAt):
        raise _exception_for(item.error, item.name.decode("utf-8", "replace"), server)
    raise _exception_for(item, "", server)  # type: ignore[arg-type]


def _exception_for(error: errors.Error, name: str, server: Address) -> Exception:
    """``name`` is the file at which a transaction was refused, if any."""
    text = f"{error.message} {name}".rstrip(" ") if isinstance(error, errors.Explained) else ""
    match error:
        case errors.NotFound():
            return NoSuchFileError(f"there is no such file: {name}" if name else "there is no such file")
        case errors.WrongVersion():
            return VersionError(error.current, name)
        case errors.Gone():
            return GoneError(error.oldest)
        case errors.Invalid():
            return BadRequestError(text)
        case errors.Denied():
            return DeniedError(text)
        case errors.Busy():
            return AttemptError(f"{server}: busy: {error.retry_seconds} {text}", pause_seconds=error.retry_seconds)
        case errors.WatchTooSlow():
            return AttemptError(f"{server}: busy: the watch has fallen behind")
        case errors.Redirect(address):
            try:
                return AttemptError(f"{server}: redirected to {address}", redirect=Address.parse(address))
            except ValueError as why:
                return AttemptError(f"{server}: invalid redirect: {why}")
        case errors.NotApplied():
            return AttemptError(f"{server}: not applied: {text}")
        case errors.OutcomeUnknown():
            return AttemptError(f"{server}: outcome unknown: {text}", maybe_applied=True)
        case _:
            assert_never(error)
