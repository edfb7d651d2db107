"""Streams the content of a request from a file object, or that of a reply to one, in constant memory."""

from __future__ import annotations

from typing import Final

from fileserver.client.core.call import Call
from fileserver.client.core.local_file import FileReader, FileWriter, Readable, Writable
from fileserver.client.core.messages import LONG_BYTES, Reply, expect, name_file
from fileserver.client.core.session import Session
from fileserver.client.errors import (
    ClientError,
    NoSuchFileError,
    NotAppliedError,
    OutcomeUnknownError,
    ProtocolError,
    VersionError,
)
from fileserver.model.answers import Contents, Excerpt
from fileserver.model.commands import Append, Cas, Proposal, Write
from fileserver.model.contents import bytes_of
from fileserver.model.files import File
from fileserver.model.queries import Read, ReadRange
from fileserver.model.values import replace
from fileserver.protocol.reply_parser import Item, Streamed

PIECE_BYTES: Final = 1 << 20


async def upload(session: Session, command: Write | Cas | Append, file: Readable) -> Reply:
    """Send a command with the content of a file, from its position to its end."""
    reader = FileReader(session.driver, file)
    piece = await reader.read_next(LONG_BYTES)
    if len(piece) < LONG_BYTES:
        return await session.call(Proposal((replace(command, content=piece),)))
    if await reader.measure(len(piece)):
        call = Call(Proposal((command,)))
        call.source, call.is_long = reader, True
        try:
            return await session.perform(call)
        except OSError as error:
            if call.retries.maybe_applied:
                raise OutcomeUnknownError(f"the change got no reply, and can't be sent again: {error}") from error
            raise
    try:
        with await session.upload((command,), None) as only_attempt:
            while piece:
                await only_attempt.send(piece)
                piece = await reader.read_next(PIECE_BYTES)
            return await only_attempt.commit()
    except ClientError as error:
        error.args = _without_transaction(error)
        raise name_file(error, Proposal((command,))) from error.__cause__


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


async def download(session: Session, query: Read, file: Writable) -> File:
    """Write a file's content to a file object, and return the rest of what is known about it."""
    sink = _FileSink(query, FileWriter(session.driver, file))
    await session.perform(sink.call)
    await sink.flush()
    assert sink.metadata is not None, "the sink has had the reply"
    return sink.metadata


class _FileSink:
    """Writes content while it arrives. If a server fails, the next attempt asks for the rest of the same version."""

    def __init__(self, query: Read, file: FileWriter) -> None:
        self.call: Final = Call(query)
        self.call.sink = self._take
        self.metadata: File | None = None
        self._name: Final = query.name
        self._file: Final = file
        self._received_bytes = 0
        self._pieces: list[bytes] = []
        self._written_bytes = 0

    async def flush(self) -> None:
        """Write what has been received."""
        pieces, self._pieces, self._written_bytes = self._pieces, [], self._received_bytes
        await self._file.write(pieces)

    async def _take(self, item: Item) -> None:
        answer = item.item if isinstance(item, Streamed) else item
        if isinstance(answer, Contents) and self.metadata is None:
            self.metadata, piece = answer.file, bytes_of(answer.file.content)
        elif isinstance(answer, Excerpt):
            piece = bytes_of(answer.content)
        else:
            piece = expect(bytes, answer)
        if self.metadata is None:
            raise ProtocolError(f"expected Contents as the reply, got {type(answer).__name__}")
        self._pieces.append(piece)
        self._received_bytes += len(piece)
        left_bytes = self.metadata.size - self._received_bytes
        self.call.request = ReadRange(self._name, self._received_bytes, left_bytes, self.metadata.version)
        if self._received_bytes - self._written_bytes >= PIECE_BYTES:
            await self.flush()
