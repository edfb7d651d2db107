"""The directory with a server's blobs. All methods block, and reads may run in other threads than the rest.

A blob is written under a temporary name, flushed and renamed. So a file with a blob's name was complete once. Several
blobs can take each of these steps together, which lets the file system share one commit among their flushes.

Files are never moved, so reads and removals try each of a blob's places (:mod:`fileserver.host.blob_format`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from fileserver.host.blob_format import (
    FOLDERS,
    RUN_BLOBS,
    BlobDamaged,
    check_blocks,
    encode_footer,
    footer_bytes,
    ids_among,
    places_of,
)
from fileserver.model.content.blobs import BLOCK_BYTES, BlobId
from fileserver.model.versions import BLOB_FOLDERS_SINCE
from fileserver.server.blobs.damage_list import DamageList
from fileserver.store.content.blob_counts import BlobCounts
from raftnode.disk_tasks.scrub_schedule import ScrubSchedule
from raftnode.runtime import Runtime
from raftnode.storage.errors import TEMPORARY_ERRORS, DiskHealth
from raftnode.storage.filesystem import FileSystem, OpenMode, opened, write_all

DIRECTORY_NAME: Final = "content"
WRITTEN_TOGETHER_MAX: Final = 8
"""Each blob takes one of the few file descriptors that clients can't use up."""
_TEMPORARY_NAMES: Final = ("next.tmp", *(f"next-{number}.tmp" for number in range(1, WRITTEN_TOGETHER_MAX)))
SCRUB_SCHEDULE_NAME: Final = "scrub"
DAMAGE_LIST_NAME: Final = "damaged-content"


class BlobDirectory:
    """The files of blobs. The directory is created with the first of them."""

    def __init__(
        self, filesystem: FileSystem, server_directory: Path, health: DiskHealth, run_blobs: int = RUN_BLOBS
    ) -> None:
        self.path: Final = server_directory / DIRECTORY_NAME
        self._filesystem: Final = filesystem
        self._health: Final = health
        self._are_directories_durable = False
        self._run_blobs: Final = run_blobs
        self._uses_folders = False
        self._unflushed: Final[set[Path]] = set()

    def upgrade(self, cluster_version: int) -> None:
        """Note a version that the cluster has reached, which decides where new files go. This doesn't block."""
        if cluster_version >= BLOB_FOLDERS_SINCE:
            self._uses_folders = True

    def path_of(self, blob_id: BlobId) -> Path:
        """Return where a blob's file is written. This doesn't block."""
        return next(self._paths_of(blob_id))

    def _paths_of(self, blob_id: BlobId) -> Iterator[Path]:
        """Yield where a blob's file may be, the likelier place first. Building a path costs as much as opening it."""
        places = places_of(blob_id, self._run_blobs)
        return map(self.path.joinpath, places if self._uses_folders else reversed(places))

    def find(self, blob_id: BlobId) -> Path:
        """Return where a blob's file is, or else where it belongs."""
        for path in self._paths_of(blob_id):
            with suppress(OSError), opened(self._filesystem, path):
                return path
        return self.path_of(blob_id)

    def exists(self) -> bool:
        """Return whether the server has ever had a blob. Raises DiskFailed."""
        return DIRECTORY_NAME in self._list(self.path.parent)

    def ids(self) -> BlobCounts:
        """Return the blobs that have a file. Raises DiskFailed."""
        ids, _, _ = self._scan()
        return ids

    def _scan(self) -> tuple[BlobCounts, list[Path], list[Path]]:
        """Return the blobs that have a file, the folders, and the temporary files."""
        names = self._list(self.path)
        ids = BlobCounts(ids_among(names))
        folders = _paths_among(self.path, names, FOLDERS)
        temporaries = _paths_among(self.path, names, _TEMPORARY_NAMES)
        for folder in folders:
            names = self._list(folder)
            ids.update(ids_among(names), only_once=True)
            temporaries += _paths_among(folder, names, _TEMPORARY_NAMES)
        return ids, folders, temporaries

    def _list(self, path: Path) -> list[str]:
        try:
            return self._filesystem.list_directory(path)
        except FileNotFoundError:
            return []
        except OSError as error:
            raise self._health.failed("listing", path, error) from error

    def read(self, blob_id: BlobId, numbers: Sequence[int], mode: OpenMode = OpenMode.READ) -> dict[int, bytes]:
        """Read and check blocks, and return them by number.

        Raises:
            BlobDamaged: the file is missing, damaged or unreadable.
            OSError: the process lacks resources, which says nothing about the file.
        """
        why = "it is missing"
        for path in self._paths_of(blob_id):
            try:
                return self._read_at(path, blob_id, numbers, mode)
            except FileNotFoundError:
                continue
            except BlobDamaged as damage:  # An operator may have put a good copy into the other place.
                why = str(damage)
        raise BlobDamaged(why)

    def _read_at(self, path: Path, blob_id: BlobId, numbers: Sequence[int], mode: OpenMode) -> dict[int, bytes]:
        filesystem = self._filesystem
        try:
            with opened(filesystem, path, mode) as handle:
                blocks = {n: filesystem.read(handle, blob_id.block_bytes(n), n * BLOCK_BYTES) for n in numbers}
                footer = filesystem.read(handle, footer_bytes(blob_id), blob_id.size)
        except OSError as error:
            if isinstance(error, FileNotFoundError) or error.errno in TEMPORARY_ERRORS:
                raise
            raise BlobDamaged(error.strerror) from error
        check_blocks(blob_id, footer, blocks)
        return blocks

    def write(self, blob_id: BlobId, blocks: Sequence[bytes]) -> None:
        """Create or replace a blob's file. It survives a power cut once the directory is flushed.

        Raises:
            BlobDamaged: the blocks don't match the id.
            DiskFull, OSError: there is no room, the process lacks resources, or the file was removed. Try again later.
            DiskFailed: nothing more can be written.
        """
        self.write_together([(blob_id, blocks)])

    def write_together(self, blobs: Sequence[tuple[BlobId, Sequence[bytes]]]) -> None:
        """Like `write`, for up to `WRITTEN_TOGETHER_MAX` blobs. After an error, any of them may have a file."""
        self._health.require()
        filesystem = self._filesystem
        contents = [[*blocks, encode_footer(blob_id, blocks)] for blob_id, blocks in blobs]
        paths = [self.path_of(blob_id) for blob_id, _ in blobs]
        temporaries = [path.with_name(_TEMPORARY_NAMES[place]) for place, path in enumerate(paths)]
        handles: list[int] = []
        try:
            with ExitStack() as open_files:
                for temporary in temporaries:
                    handles.append(self._create(temporary))
                    open_files.callback(filesystem.close, handles[-1])
                self._fill_and_flush(handles, contents)
            for temporary, path in zip(temporaries, paths, strict=True):
                filesystem.rename(temporary, path)
                self._unflushed.add(path.parent)
        except OSError as error:
            for temporary in temporaries:
                with suppress(OSError):
                    filesystem.unlink(temporary)
            was_removed = bool(handles) and isinstance(error, FileNotFoundError)
            if was_removed or error.errno in TEMPORARY_ERRORS:
                raise
            raise self._health.error_for("writing", temporaries[0], error) from error

    def _fill_and_flush(self, handles: list[int], contents: list[list[bytes]]) -> None:
        filesystem = self._filesystem
        if len(handles) == 1:  # This bypasses the page cache, and takes one call.
            filesystem.append(handles[0], contents[0], 0)
            return
        for handle, content in zip(handles, contents, strict=True):
            write_all(filesystem, handle, content, 0, flush=False)
        for handle in handles:
            filesystem.begin_flush(handle)
        for handle in handles:
            filesystem.flush(handle)

    def _create(self, path: Path) -> int:
        try:
            return self._filesystem.open(path, OpenMode.CREATE)
        except FileExistsError:  # A crash has left it behind.
            self._filesystem.unlink(path)
        except FileNotFoundError:
            self._are_directories_durable = False
            self._filesystem.make_directory(self.path)
            if path.parent != self.path:
                self._filesystem.make_directory(path.parent)
        return self._filesystem.open(path, OpenMode.CREATE)

    def flush(self) -> None:
        """Make the names of all files durable, and those of their directories.

        Raises:
            OSError: the process lacks resources. Try again later.
            DiskFailed: nothing more can be written.
        """
        if not self._are_directories_durable:
            self._unflushed.add(self.path)
        try:
            for directory in sorted(self._unflushed):
                with suppress(FileNotFoundError):
                    self._filesystem.flush_directory(directory)
            self._unflushed.clear()
            if not self._are_directories_durable:  # Even a flush without changes waits for the disk.
                self._filesystem.flush_directory(self.path.parent)
                self._are_directories_durable = True
        except OSError as error:
            if error.errno in TEMPORARY_ERRORS:
                raise
            raise self._health.failed("flushing", self.path, error) from error

    def remove(self, ids: Iterable[BlobId]) -> None:
        """Remove files if they exist. Raises DiskFailed."""
        for blob_id in ids:
            self._unlink(self._paths_of(blob_id))

    def recover(self) -> BlobCounts:
        """Clean up after the server's last run, and return the blobs that have a durable file. Raises DiskFailed."""
        ids, folders, temporaries = self._scan()
        self._unlink(temporaries)
        self._unflushed.update(folders)
        if folders:  # The snapshot may be older than the upgrade.
            self._uses_folders = True
        if ids:
            self.flush()  # The last run may have ended between a rename and its flush.
        return ids

    def _unlink(self, paths: Iterable[Path]) -> None:
        for path in paths:
            with self._health.critical("removing", path), suppress(FileNotFoundError):
                self._filesystem.unlink(path)

    def scrub_schedule(self, period_us: int, runtime: Runtime) -> ScrubSchedule:
        """Return the scrubber's schedule, whose file is beside the directory. This doesn't block."""
        return ScrubSchedule(self._filesystem, self.path.with_name(SCRUB_SCHEDULE_NAME), period_us, runtime)

    def damage_list(self, runtime: Runtime) -> DamageList:
        """Return the list of damaged blobs, whose file is beside the directory. This doesn't block."""
        return DamageList(self._filesystem, self.path.with_name(DAMAGE_LIST_NAME), runtime)


def _paths_among(directory: Path, names: list[str], wanted: Iterable[str]) -> list[Path]:
    """Return the paths of the wanted names that a directory has."""
    return [directory / name for name in sorted({*wanted}.intersection(names))]
