"""What uploads and downloads share: comparing files, running in parallel, and reporting."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Iterator, Mapping
from io import FileIO
from typing import Final, Literal, Protocol, TypeAlias

import anyio
import anyio.to_thread
import attrs
from crc32c import crc32c

from fileserver.client import BadRequestError, ClientError, GoneError, NoSuchFileError
from fileserver.client.core.pipelining import BATCH_COMMANDS_MAX, CONNECTIONS
from fileserver.client.core.transfers import PIECE_BYTES
from fileserver.model.errors import Reason
from fileserver.sync.local import Directory, LocalFile
from fileserver.sync.metadata import PERMISSIONS, format_checksum
from fileserver.sync.remote import RemoteFile, SyncClient

SMALL_BYTES: Final = 256 << 10
"""Files up to this size are held in memory and pipelined. Larger ones are streamed."""
_SMALL_TASKS: Final = CONNECTIONS * BATCH_COMMANDS_MAX
_LARGE_TASKS: Final = 4
_COMPARED_BYTES_MAX: Final = 1 << 20

Action: TypeAlias = Literal["put", "get", "delete"]


class Report(Protocol):
    """Is told what a transfer does. Paths are relative."""

    def expect(self, files: int, size_bytes: int) -> None:
        """Note how much there is to compare or transfer."""

    def advance(self, files: int, size_bytes: int) -> None:
        """Note that some of that is done."""

    def changed(self, action: Action, path: bytes, size_bytes: int) -> None:
        """Note a change that was made, or would be in a dry run."""

    def unchanged(self) -> None:
        """Note a file that is the same on both sides."""

    def failed(self, path: bytes, why: str) -> None:
        """Note what can't be transferred or deleted."""


@attrs.frozen
class Transfer:
    """Both sides of a transfer, and its options."""

    client: SyncClient
    directory: Directory
    path: bytes
    """The remote folder, or the remote file."""
    file_name: bytes | None
    """The name in `directory` if a single file is transferred."""
    report: Report
    deletes: bool = False
    is_dry_run: bool = False

    def remote_path(self, path: bytes) -> bytes:
        """Return the whole remote path for a relative one."""
        return self.path + path if self.file_name is None else self.path

    async def remote_files(self) -> dict[bytes, RemoteFile]:
        """List the remote side at one instant."""
        if self.file_name is None:
            return await self.client.tree(self.path)
        file = await self.client.find(self.path)
        return {} if file is None else {self.file_name: file}

    async def is_same(self, path: bytes, local: LocalFile, remote: RemoteFile) -> bool:
        """Return whether a regular file needs no transfer.

        Size and time aren't enough: clocks tick coarsely, builds set fixed times, and a whole batch has one date.
        """
        if local.size_bytes != remote.size_bytes or not has_metadata(local, remote):
            return False
        if remote.checksum is not None:
            with self.directory.read(path) as file:
                return format_checksum(await checksum_of(file, local.size_bytes)) == remote.checksum
        if remote.size_bytes > _COMPARED_BYTES_MAX:
            return remote.mtime_ns is not None
        try:
            content = (await self.client.read(remote.name, version=remote.version)).content
        except (GoneError, NoSuchFileError):
            return False
        with self.directory.read(path) as file:
            return file.readall() == content

    async def for_each(self, sizes: Mapping[bytes, int], handle: Callable[[bytes, Meter], Awaitable[None]]) -> bool:
        """Handle files in parallel, and return whether all succeeded. Raises ClientError if the cluster fails."""
        self.report.expect(len(sizes), sum(sizes.values()))
        errors: list[ClientError] = []
        is_complete = True

        async def work(paths: Iterator[bytes]) -> None:
            nonlocal is_complete
            for path in paths:
                meter = Meter(self.report, sizes[path])
                try:
                    await handle(path, meter)
                except (OSError, ClientError) as error:
                    if isinstance(error, ClientError) and not _concerns_one_file(error):
                        errors.append(error)
                        tasks.cancel_scope.cancel()
                        return
                    self.report.failed(path, reason_for(error))
                    is_complete = False
                meter.finish()

        small = [path for path, size_bytes in sizes.items() if size_bytes <= SMALL_BYTES]
        large = [path for path, size_bytes in sizes.items() if size_bytes > SMALL_BYTES]
        async with anyio.create_task_group() as tasks:
            for paths, count in ((small, _SMALL_TASKS), (large, _LARGE_TASKS)):
                shared = iter(paths)
                for _ in range(min(count, len(paths))):
                    tasks.start_soon(work, shared)
        if errors:
            raise errors[0]
        return is_complete


def _concerns_one_file(error: ClientError) -> bool:
    return isinstance(error, OSError | BadRequestError) or Reason.CONTENT_DAMAGED.value in str(error)


class Meter:
    """Reports the progress of one file. What is sent again after a failure counts once."""

    def __init__(self, report: Report, size_bytes: int) -> None:
        self._report: Final = report
        self._size_bytes: Final = size_bytes
        self._position = 0

    def reach(self, position: int) -> None:
        """Note that the file has been transferred up to here."""
        if self._position < position <= self._size_bytes:
            self._report.advance(0, position - self._position)
            self._position = position

    def finish(self) -> None:
        """Note that nothing is left to do."""
        self._report.advance(1, self._size_bytes - self._position)


def has_metadata(local: LocalFile, remote: RemoteFile) -> bool:
    """Return whether time and permissions agree, as far as the cluster knows them."""
    return remote.mtime_ns in (None, local.mtime_ns) and remote.permissions in (None, local.mode & PERMISSIONS)


async def checksum_of(file: FileIO, size_bytes: int) -> int:
    """Return the CRC of a file that is expected to have this size."""
    if size_bytes <= SMALL_BYTES:
        return crc32c(os.pread(file.fileno(), size_bytes + 1, 0))
    crc = offset = 0
    while offset <= size_bytes and (
        piece := await anyio.to_thread.run_sync(os.pread, file.fileno(), PIECE_BYTES, offset)
    ):
        crc, offset = crc32c(piece, crc), offset + len(piece)
    return crc


def reason_for(error: Exception) -> str:
    """Return the text of an error without a file name."""
    return str(getattr(error, "strerror", None) or error)
