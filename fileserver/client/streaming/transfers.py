"""Streams the content of a request from a file object, or that of a reply to one, in constant memory."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from io import BytesIO
from typing import Final, Protocol

from fileserver.client.core.call import Call
from fileserver.client.core.connection import Connection
from fileserver.client.core.downloads import Download, pass_on
from fileserver.client.core.messages import LONG_BYTES, Reply, expect, name_file
from fileserver.client.core.session import Session
from fileserver.client.core.uploads import Upload
from fileserver.client.errors import (
    ClientError,
    NoSuchFileError,
    NotAppliedError,
    OutcomeUnknownError,
    VersionError,
)
from fileserver.client.streaming.local_file import FileReader, FileWriter, Readable, Writable
from fileserver.model.answers import Contents, Excerpt
from fileserver.model.commands import Append, Cas, Command, Patch, Proposal, TransactionCommand, Write
from fileserver.model.files import File
from fileserver.model.queries import Read, ReadRange
from fileserver.model.values import replace

_FILE_IO_BYTES: Final = 1 << 20
"""How much to read or write at a time. An `AsyncClient` needs a thread for each access to an ordinary file."""


class UploadSource(Protocol):
    """Content that can be read again."""

    size_bytes: int

    async def read(self, offset: int) -> bytes:
        """Return the piece at an offset: at least one byte, and none beyond the size. Raises OSError."""


async def upload(
    session: Session, command: Write | Cas | Append | Patch, file: Readable, before: Sequence[TransactionCommand] = ()
) -> Reply:
    """Send a command with the content of a file, from its position to its end, in one transaction with ``before``."""
    proposal = Proposal((*before, command), is_transaction=bool(before))
    reader = FileReader(session.driver, file)
    piece = await reader.read_next(LONG_BYTES)
    if not piece:
        await refuse_exhausted(command, file, reader)
    if len(piece) < LONG_BYTES:
        return await session.call(Proposal((*before, replace(command, content=piece)), is_transaction=bool(before)))
    if await reader.measure(len(piece)):
        return await upload_from(session, proposal, reader)
    try:
        with await session.upload((*before, command), None) as only_attempt:
            while piece:
                await only_attempt.send(piece)
                piece = await reader.read_next(_FILE_IO_BYTES)
            return await only_attempt.commit()
    except ClientError as error:
        error.args = _without_transaction(error)
        raise name_file(error, proposal) from error.__cause__


async def refuse_exhausted(command: Command, file: Readable, reader: FileReader) -> None:
    """Raise ValueError if a file has given no content because it wasn't rewound."""
    # Appending whatever a growing log has gained is routine, even if that is nothing.
    may_follow_log = isinstance(command, Append) and not isinstance(file, BytesIO)
    if not may_follow_log and await reader.position():
        raise ValueError(f"the {type(file).__name__} is positioned at its end: call seek(0) first, or pass b''")


async def upload_from(session: Session, proposal: Proposal, source: UploadSource) -> Reply:
    """Send a proposal whose last command gets its content from a source."""
    call = Call(proposal)
    call.transfer = partial(_send_file, call, source)
    call.is_long = True
    with rereading_for(call):
        return await session.perform(call)


@contextmanager
def rereading_for(call: Call) -> Iterator[None]:
    """Keep a local error from implying that nothing was changed, if an earlier attempt may have succeeded."""
    try:
        yield
    except OSError as error:
        if call.retries.maybe_applied:
            raise OutcomeUnknownError(f"the change got no reply, and can't be sent again: {error}") from error
        raise


async def _send_file(call: Call, reader: UploadSource, connection: Connection) -> Reply:
    """Make one attempt at a change whose content can be read again."""
    with Upload(connection, call, reader.size_bytes, call.retries.silence_seconds, pass_on) as attempt:
        await attempt.begin()
        offset = 0
        started_at = connection.now()
        while offset < reader.size_bytes:
            piece = await reader.read(offset)
            await attempt.send(piece)
            offset += len(piece)
            connection.stream.flow_seconds = connection.now() - started_at  # A slow file doesn't use up the timeout.
        return await attempt.commit()


def _without_transaction(error: ClientError) -> tuple[object, ...]:
    """Return the arguments of the error that a plain request would have got, or advice if there was no reply."""
    match error:
        case VersionError():
            return error.version, ""
        case NoSuchFileError():
            return NoSuchFileError().args
        case NotAppliedError() if type(error) is NotAppliedError:
            return (f"{error}; send the content again",)
    return error.args


async def download(session: Session, query: Read | ReadRange, file: Writable) -> File:
    """Write a file's content to a file object, and return the rest of what is known about it.

    If a server fails, the next attempt asks for the rest of the same version.
    """
    writer = FileWriter(session.driver, file)
    call = Call(query)
    now = session.driver.now
    offset = query.start if isinstance(query, ReadRange) else 0
    pieces: list[bytes] = []
    written_up_to = offset
    found: File | None = None

    async def attempt(connection: Connection) -> Reply:
        nonlocal offset, pieces, written_up_to, found
        with await Download.begin(connection, call.request, call.retries.silence_seconds, pass_on) as reply:
            if found is None:
                head = reply.item if isinstance(reply.item, Excerpt) else expect(Contents, reply.item)
                found = head.file
            started_at = now()
            while True:
                call.request = ReadRange(query.name, offset, reply.streamed_bytes, found.version)
                if not (piece := await reply.read()):
                    return reply.item
                pieces.append(piece)
                offset += len(piece)
                if offset - written_up_to >= _FILE_IO_BYTES:
                    await writer.write(pieces)
                    pieces = []
                    written_up_to = offset
                connection.stream.flow_seconds = now() - started_at  # A slow file doesn't use up the timeout.

    call.transfer = attempt
    await session.perform(call)
    await writer.write(pieces)
    assert found is not None, "an attempt has had the reply"
    return found
