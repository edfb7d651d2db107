"""The directory with a server's blobs. All methods block, and reads may run in other threads than the rest.

A blob is written under a temporary name, flushed and renamed. So a file with a blob's name was complete once.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from fileserver.host.blob_format import BlobDamaged, check_blocks, encode_footer, file_name, footer_bytes, id_in
from fileserver.model.blobs import BLOCK_BYTES, BlobId
from fileserver.store.content.blob_counts import BlobCounts
from raftnode.storage.errors import TEMPORARY_ERRORS, DiskFailed, DiskHealth
from raftnode.storage.filesystem import FileSystem, OpenMode, opened, write_all

DIRECTORY_NAME: Final = "content"
_TEMPORARY_NAME: Final = "next.tmp"
_SCRUB_POSITION_NAME: Final = "scrub"
"""A file of one byte beside the directory. It is only a hint, so it has no checksum and isn't flushed."""


class BlobDirectory:
    """The files of blobs. The directory is created with the first of them."""

    def __init__(self, filesystem: FileSystem, server_directory: Path, health: DiskHealth) -> None:
        self.path: Final = server_directory / DIRECTORY_NAME
        self._filesystem: Final = filesystem
        self._health: Final = health
        self._is_own_name_durable = False

    def path_of(self, blob_id: BlobId) -> Path:
        """Return where a blob's file is."""
        return self.path / file_name(blob_id)

    def exists(self) -> bool:
        """Return whether the server has ever had a blob. Raises DiskFailed."""
        return DIRECTORY_NAME in self._list(self.path.parent)

    def ids(self) -> BlobCounts:
        """Return the blobs that have a file. Raises DiskFailed."""
        return BlobCounts(filter(None, map(id_in, self._list(self.path))))

    def _list(self, path: Path) -> list[str]:
        try:
            return self._filesystem.list_directory(path)
        except FileNotFoundError:
            return []
        except OSError as error:
            raise self._health.failed("listing", path, error) from error

    def read(self, blob_id: BlobId, numbers: Iterable[int], mode: OpenMode = OpenMode.READ) -> dict[int, bytes]:
        """Read and check blocks, and return them by number.

        Raises:
            BlobDamaged: the file is missing, damaged or unreadable.
            OSError: the process lacks resources, which says nothing about the file.
        """
        filesystem = self._filesystem
        try:
            with opened(filesystem, self.path_of(blob_id), mode) as handle:
                blocks = {n: filesystem.read(handle, blob_id.block_bytes(n), n * BLOCK_BYTES) for n in numbers}
                footer = filesystem.read(handle, footer_bytes(blob_id), blob_id.size)
        except OSError as error:
            if error.errno in TEMPORARY_ERRORS:
                raise
            raise BlobDamaged("it is missing" if isinstance(error, FileNotFoundError) else error.strerror) from error
        check_blocks(blob_id, footer, blocks)
        return blocks

    def write(self, blob_id: BlobId, blocks: Sequence[bytes]) -> None:
        """Create or replace a blob's file. It survives a power cut once the directory is flushed.

        Raises:
            BlobDamaged: the blocks don't match the id.
            DiskFull, OSError: there is no room, the process lacks resources, or the file was removed. Try again later.
            DiskFailed: nothing more can be written.
        """
        self._health.require()
        filesystem = self._filesystem
        temporary = self.path / _TEMPORARY_NAME
        footer = encode_footer(blob_id, blocks)
        handle = None
        try:
            handle = self._create(temporary)
            try:
                filesystem.append(handle, [*blocks, footer], 0)
            finally:
                filesystem.close(handle)
            filesystem.rename(temporary, self.path_of(blob_id))
        except OSError as error:
            with suppress(OSError):
                filesystem.unlink(temporary)
            was_removed = handle is not None and isinstance(error, FileNotFoundError)
            if was_removed or error.errno in TEMPORARY_ERRORS:
                raise
            raise self._health.error_for("writing", temporary, error) from error

    def _create(self, path: Path) -> int:
        try:
            return self._filesystem.open(path, OpenMode.CREATE)
        except FileExistsError:  # A crash has left it behind.
            self._filesystem.unlink(path)
        except FileNotFoundError:
            self._is_own_name_durable = False
            self._filesystem.make_directory(self.path)
        return self._filesystem.open(path, OpenMode.CREATE)

    def flush(self) -> None:
        """Make the names of all files durable, and that of the directory.

        Raises:
            OSError: the process lacks resources. Try again later.
            DiskFailed: nothing more can be written.
        """
        try:
            with suppress(FileNotFoundError):
                self._filesystem.flush_directory(self.path)
            if not self._is_own_name_durable:  # Even a flush without changes waits for the disk.
                self._filesystem.flush_directory(self.path.parent)
                self._is_own_name_durable = True
        except OSError as error:
            if error.errno in TEMPORARY_ERRORS:
                raise
            raise self._health.failed("flushing", self.path, error) from error

    def remove(self, ids: Iterable[BlobId]) -> None:
        """Remove files if they exist. Raises DiskFailed."""
        self._unlink(map(self.path_of, ids))

    def recover(self) -> BlobCounts:
        """Clean up after the server's last run, and return the blobs that have a durable file. Raises DiskFailed."""
        self._unlink([self.path / _TEMPORARY_NAME])
        if ids := self.ids():
            self.flush()  # The last run may have ended between a rename and its flush.
        return ids

    def _unlink(self, paths: Iterable[Path]) -> None:
        for path in paths:
            with self._health.critical("removing", path), suppress(FileNotFoundError):
                self._filesystem.unlink(path)

    def read_scrub_position(self) -> int:
        """Return what `write_scrub_position` has saved, or 0 if that can't be read."""
        try:
            with opened(self._filesystem, self.path.with_name(_SCRUB_POSITION_NAME)) as handle:
                return int.from_bytes(self._filesystem.read(handle, 1, 0))
        except OSError:
            return 0

    def write_scrub_position(self, position: int) -> None:
        """Save a number below 256, unless the disk is full or the process lacks resources. Raises DiskFailed."""
        self._health.require()
        path = self.path.with_name(_SCRUB_POSITION_NAME)
        try:
            handle = self._create(path)
            try:
                write_all(self._filesystem, handle, [bytes([position])], 0, flush=False)
            finally:
                self._filesystem.close(handle)
        except OSError as error:
            failure = None if error.errno in TEMPORARY_ERRORS else self._health.error_for("writing", path, error)
            if isinstance(failure, DiskFailed):
                raise failure from error
