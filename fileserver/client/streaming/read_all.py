"""Collects a dump in memory, up to a limit. Nobody sees a partial result, so another server can start over."""

from __future__ import annotations

from typing import Final

from fileserver.client.core.call import Call
from fileserver.client.core.connection import Connection
from fileserver.client.core.downloads import Download, pass_on
from fileserver.client.core.failures import AttemptError
from fileserver.client.core.messages import Reply, expect
from fileserver.client.core.session import Session
from fileserver.client.errors import BadRequestError
from fileserver.client.results import NamedFile, with_content
from fileserver.model.answers import DumpHead, FilePage
from fileserver.model.content.contents import bytes_of
from fileserver.model.errors import Busy, Reason
from fileserver.model.names import path_of, text_of
from fileserver.model.queries import Dump
from fileserver.protocol.reply_parser import End

BYTES_MAX = 64 << 20
FILES_MAX = 100_000
_ADVICE: Final = "choose a longer prefix, or stream the files with dump()"


async def read_all(session: Session, prefix: bytes) -> list[NamedFile]:
    """Return the files with a prefix as of one instant. Raises BadRequestError above the limits."""
    call = Call(Dump(prefix))
    files: list[NamedFile] = []

    async def attempt(connection: Connection) -> Reply:
        with await _begin(connection, call) as dump:
            files.extend(await _collect(dump, text_of(prefix)))
            return dump.item

    call.transfer = attempt
    await session.perform(call)
    return sorted(files, key=lambda file: path_of(file.name))  # A dump is sorted by name.


async def _begin(connection: Connection, call: Call) -> Download:
    try:
        return await Download.begin(connection, call.request, call.retries.silence_seconds, pass_on)
    except AttemptError as failure:
        if isinstance(failure.error, Busy) and failure.error.reason is Reason.TOO_MANY_DUMPS:
            failure.pause_seconds = 0.0  # The server expects long exports, and its pause would use up the timeout.
        raise


async def _collect(dump: Download, prefix: str) -> list[NamedFile]:
    count = expect(DumpHead, dump.item).files
    if count > FILES_MAX:
        raise BadRequestError(
            f"read_all() returns at most {FILES_MAX:,} files, but {prefix!r} has {count:,}: {_ADVICE}"
        )
    files = []
    total_bytes = 0
    while not isinstance(await dump.receive(), End):
        for name, file in expect(FilePage, dump.item).files:
            total_bytes += file.size
            if total_bytes > BYTES_MAX:
                raise BadRequestError(
                    f"read_all() returns at most {BYTES_MAX >> 20} MiB, but {prefix!r} has more: {_ADVICE}"
                )
            content = await _streamed(dump) if dump.streamed_bytes else bytes_of(file.content)
            files.append(with_content(name, file, content))
    return files


async def _streamed(dump: Download) -> bytes:
    pieces = []
    while piece := await dump.read():
        pieces.append(piece)
    return b"".join(pieces)
