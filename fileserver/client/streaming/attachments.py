"""Streams the file objects of a transaction.

Nothing is sent before the commit, and by then the caller has often closed or reused its files. So their content is
captured when the change is added: a large file on disk through a duplicate of its descriptor, and anything else in a
temporary file. Either can be read again for a retry. Only streams that would block an event loop wait for the commit.
"""

from __future__ import annotations

import io
import os
import stat
import threading
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from tempfile import SpooledTemporaryFile
from typing import IO, Any, Final, NamedTuple

from fileserver.client.core.call import Call
from fileserver.client.core.connection import Connection
from fileserver.client.core.downloads import pass_on
from fileserver.client.core.driver import Driver, run
from fileserver.client.core.messages import LONG_BYTES, Reply, status_in
from fileserver.client.core.session import Session
from fileserver.client.core.uploads import Upload
from fileserver.client.drivers.blocking import BlockingDriver
from fileserver.client.errors import BadRequestError, with_reason
from fileserver.client.streaming.local_file import ChangeGuard, FileReader, FileWriter, Readable
from fileserver.client.streaming.transfers import refuse_exhausted, rereading_for
from fileserver.model.commands import Proposal, TransactionCommand
from fileserver.model.errors import Reason
from fileserver.model.queries import GetStatus
from fileserver.model.values import replace

_COPIED_BYTES_MAX: Final = 8 << 20
"""Smaller files are copied, since a descriptor for each of a thousand would exceed the usual limit."""


class _Section(NamedTuple):
    """Captured content."""

    file: IO[bytes]
    start: int
    size_bytes: int
    guard: ChangeGuard | None = None

    def read(self, offset: int) -> bytes:
        """Return the piece at an offset. Restore the position, which a duplicate shares with the caller's file."""
        wanted_bytes = min(LONG_BYTES, self.size_bytes - offset)
        position = self.file.tell()
        self.file.seek(self.start + offset)
        piece = self.file.read(wanted_bytes)
        self.file.seek(position)
        if self.guard is not None:
            self.guard.check()
        if len(piece) != wanted_bytes:
            raise OSError(f"the file has shrunk to less than {self.size_bytes} bytes while it was being sent")
        return piece


class Attachments:
    """The content of one transaction's file objects. Equal commands can have different files, so `id` is the key."""

    def __init__(self, session: Session) -> None:
        self._session: Final = session
        self._sections: Final[dict[int, _Section]] = {}
        self._postponed: Final[dict[int, tuple[TransactionCommand, Readable]]] = {}
        self._open_files: Final = ExitStack()
        # Without a buffer, a forked child has nothing to flush into its parent's file.
        self._spool: Final = self._open_files.enter_context(SpooledTemporaryFile(LONG_BYTES, buffering=0))  # noqa: SIM115
        self._mutex: Final = threading.Lock()

    def close(self) -> None:
        """Discard the content. The caller's files stay open."""
        self._open_files.close()

    def attach(self, command: TransactionCommand, file: Readable) -> None:
        """Give a command the content of a file, from its position to its end."""
        with self._mutex:
            left_bytes = _bytes_left_in(file)
            if left_bytes is not None and left_bytes > _COPIED_BYTES_MAX:
                self._sections[id(command)] = self._duplicate(file, left_bytes)
            elif left_bytes is not None or self._session.driver.is_blocking:
                run(self._copy(BlockingDriver(), command, file))
            elif any(file is other for _, other in self._postponed.values()):
                raise ValueError("this stream is already part of the transaction: copy() the file that it writes")
            else:
                self._postponed[id(command)] = command, file

    async def capture_postponed(self) -> None:
        """Read the streams that had to wait for the commit."""
        for command, file in self._postponed.values():
            if getattr(file, "closed", False):
                raise ValueError("the file was closed before the commit: open it outside the transaction's block")
            await self._copy(self._session.driver, command, file)

    def call_for(self, commands: Sequence[TransactionCommand]) -> Call:
        """Return the call that commits the commands with their content."""
        if sum(section.size_bytes for section in self._sections.values()) <= LONG_BYTES:
            return Call(Proposal(tuple(map(self._with_content, commands)), is_transaction=True))
        first = next(index for index, command in enumerate(commands) if id(command) in self._sections)
        call = Call(Proposal(tuple(commands[: first + 1]), is_transaction=True))
        call.transfer = partial(self._send, call, commands[first:])
        call.is_long = True
        return call

    def _with_content(self, command: TransactionCommand) -> TransactionCommand:
        section = self._sections.get(id(command))
        return command if section is None else replace(command, content=section.read(0))

    def _duplicate(self, file: Any, size_bytes: int) -> _Section:
        duplicate: IO[bytes]
        if isinstance(file, io.BytesIO):
            duplicate = io.BytesIO(file.getvalue())  # Both buffers share their memory until one changes.
        else:
            duplicate = self._open_files.enter_context(io.FileIO(os.dup(file.fileno())))
        section = _Section(duplicate, file.tell(), size_bytes, ChangeGuard(duplicate))
        file.seek(0, io.SEEK_END)
        return section

    async def _copy(self, driver: Driver, command: TransactionCommand, file: Readable) -> None:
        reader = FileReader(driver, file)
        writer = FileWriter(driver, self._spool)
        start = self._spool.tell()
        size_bytes = 0
        bytes_max = None
        while piece := await reader.read_next(LONG_BYTES):
            size_bytes += len(piece)
            if size_bytes > _COPIED_BYTES_MAX:  # An endless stream must not fill the local disk.
                bytes_max = bytes_max or status_in(await self._session.call(GetStatus())).max_file_bytes
                if bytes_max and size_bytes > bytes_max:
                    reason = Reason.TRANSACTION_TOO_LARGE
                    raise with_reason(BadRequestError(reason.text(bytes_max)), reason)
            await writer.write([piece])
        if not size_bytes:
            await refuse_exhausted(command, file, reader)
        self._sections[id(command)] = _Section(self._spool, start, size_bytes)

    async def _send(self, call: Call, commands: Sequence[TransactionCommand], connection: Connection) -> Reply:
        """Make one attempt. The call's own request ends with the first of the commands."""
        with Upload(connection, call, None, call.retries.silence_seconds, pass_on) as upload:
            await upload.begin()
            started_at = connection.now()
            for index, command in enumerate(commands):
                if index:
                    await upload.add(command)
                section = self._sections.get(id(command))
                if section is None:
                    continue
                for offset in range(0, section.size_bytes, LONG_BYTES):
                    await upload.send(await self._read(call, section, offset))
                    connection.stream.flow_seconds = connection.now() - started_at  # The disk may be slow too.
            return await upload.commit()

    async def _read(self, call: Call, section: _Section, offset: int) -> bytes:
        with rereading_for(call):
            return await self._session.driver.run_blocking(partial(section.read, offset))


def _bytes_left_in(file: Any) -> int | None:
    """Return how much follows the position of a BytesIO or a plain file on disk; None for any other stream."""
    if type(file) is io.BytesIO:
        return len(file.getvalue()) - file.tell()
    if type(file).__module__ == "tempfile":  # NamedTemporaryFile wraps a plain file.
        file = getattr(file, "file", None)
    raw = file.raw if type(file) in (io.BufferedReader, io.BufferedRandom) else file
    if type(raw) is not io.FileIO:  # A descriptor proves nothing: that of gzip.open() leads to the compressed bytes.
        return None
    if file.writable():
        file.flush()
    status = os.fstat(raw.fileno())
    return int(status.st_size - file.tell()) if stat.S_ISREG(status.st_mode) else None
