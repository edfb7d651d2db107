"""Writes, receives, reads and sends snapshots. The newest two are kept, and those that are being sent.

A snapshot is written under a temporary name, flushed and renamed, and then the directory is flushed. Only after that is
it reported (:class:`SnapshotMeta`), and only then may the log before it be removed. So a file with a snapshot's name
was complete once: if it isn't now, it is damaged and not torn.

When storage is opened, only headers and footers are checked, so this takes no longer for big snapshots. Each chunk is
checked when it is read. A snapshot received from the leader is checked completely before it gets its name.

All methods may be called from worker threads while the log is being written. Several writers, receivers and readers can
be in use at once, each of them in one thread at a time.
"""

from __future__ import annotations

import contextlib
import re
import threading
from collections.abc import Collection, Generator, Iterator, Sequence
from pathlib import Path

import attrs

from raftnode.storage.bad_blocks import UNREADABLE, read_if_possible
from raftnode.storage.checksums import CHECKSUM, Checksum
from raftnode.storage.errors import FULL_ERRORS, DiskFailed, DiskFull, DiskHealth, SnapshotCorrupt, SnapshotGone
from raftnode.storage.filesystem import FileSystem, OpenMode, opened, write_all
from raftnode.storage.reserve import Reserve
from raftnode.storage.snapshot_format import (
    CHUNK_BYTES_MAX,
    CHUNK_HEAD,
    CLUSTER_HASH_IN_HEADER,
    FOOTER_BYTES,
    FOOTER_MARK,
    HEADER_BYTES,
    BadSnapshot,
    Footer,
    check_header,
    decode_footer,
    encode_header,
)

SNAPSHOTS_KEPT = 2
"""The older one is a fallback in case the newer one is damaged."""

_BUFFERED_BYTES_MAX = 1024 * 1024
_NAME = re.compile(r"snapshot-([0-9]{16})-([0-9]{16})\.snap")


@attrs.frozen(slots=True)
class SnapshotMeta:
    """A complete and durable snapshot."""

    index: int
    """The last log entry that it covers."""
    term: int
    """That entry's term."""
    size_bytes: int
    """The length of the file."""
    path: Path


@attrs.frozen(slots=True)
class FoundSnapshots:
    """The snapshots in a directory, judged by their headers and footers."""

    good: tuple[SnapshotMeta, ...]
    """Newest first."""
    damaged: tuple[tuple[int, int, SnapshotCorrupt], ...]
    """(index, term, error), newest first."""


def snapshot_path(directory: Path, index: int, term: int) -> Path:
    """Return the path of the snapshot that ends with this entry."""
    return directory / f"snapshot-{index:016d}-{term:016d}.snap"


def last_entry_of(path: Path) -> tuple[int, int]:
    """Return the index and the term in a snapshot's name."""
    _, index, term = path.stem.split("-")
    return int(index), int(term)


def find_snapshots(
    filesystem: FileSystem, directory: Path, names: Sequence[str], cluster_hash: bytes, distrusted: Collection[Path]
) -> FoundSnapshots:
    """Check the headers and footers of all snapshots. Consider those in ``distrusted`` damaged. Raises OSError."""
    good: list[SnapshotMeta] = []
    damaged: list[tuple[int, int, SnapshotCorrupt]] = []
    matches = [match for name in names if (match := _NAME.fullmatch(name))]
    for index, term in sorted(((int(match[1]), int(match[2])) for match in matches), reverse=True):
        path = snapshot_path(directory, index, term)
        if path in distrusted:
            damaged.append((index, term, SnapshotCorrupt(path, 0, "reading it has shown damage")))
            continue
        try:
            with opened(filesystem, path) as handle:
                footer, _ = _check_ends(filesystem, handle, path, cluster_hash, (index, term))
                good.append(SnapshotMeta(index, term, footer.size_bytes, path))
        except SnapshotCorrupt as error:
            damaged.append((index, term, error))
    return FoundSnapshots(tuple(good), tuple(damaged))


def find_cluster_hash(filesystem: FileSystem, directory: Path, names: Sequence[str]) -> bytes | None:
    """Return the cluster hash of the newest snapshot with an intact header and footer. Raises OSError."""
    for name in sorted(filter(_NAME.fullmatch, names), reverse=True):
        with opened(filesystem, directory / name) as handle:
            header = read_if_possible(filesystem, handle, HEADER_BYTES, 0) or b""
        cluster_hash = bytes(header[CLUSTER_HASH_IN_HEADER])
        if find_snapshots(filesystem, directory, [name], cluster_hash, distrusted=()).good:
            return cluster_hash
    return None


class SnapshotStore:
    """The snapshots of one server. Use :attr:`raftnode.storage.storage.Storage.snapshots`."""

    def __init__(
        self, filesystem: FileSystem, directory: Path, cluster_hash: bytes, health: DiskHealth, found: FoundSnapshots
    ) -> None:
        self._filesystem = filesystem
        self._directory = directory
        self._cluster_hash = cluster_hash
        self._health = health
        self._kept = sorted(found.good, key=_by_index)
        self._damaged = [(index, damage.path) for index, _, damage in found.damaged]
        self.needed: Collection[tuple[int, int]] = ()
        """Snapshots that are being sent, by (index, term). Newer ones don't replace them."""
        self._lock = threading.Lock()
        self._temporary_number = 0
        self.reserve: Reserve | None = None
        """Lends its space to new snapshots, and gets that of old ones. Set when storage is opened."""

    @property
    def latest(self) -> SnapshotMeta | None:
        """The newest snapshot, or None."""
        with self._lock:
            return self._kept[-1] if self._kept else None

    def paths(self) -> list[Path]:
        """Return the files of all snapshots, including those that were damaged at the start."""
        with self._lock:
            return [meta.path for meta in self._kept] + [path for _, path in self._damaged]

    def find(self, index: int, term: int) -> SnapshotMeta | None:
        """Return the snapshot that ends with this entry, or None if it isn't kept."""
        with self._lock:
            return next((meta for meta in self._kept if (meta.index, meta.term) == (index, term)), None)

    def create(self, index: int, term: int, *, in_reserve: bool = False) -> SnapshotWriter:
        """Start writing a snapshot of the state after this entry. Raises DiskFull, DiskFailed."""
        file = self._create_temporary(in_reserve=in_reserve)
        return SnapshotWriter(self, file, encode_header(self._cluster_hash, index, term), index, term)

    def receive(self, index: int, term: int, *, in_reserve: bool = False) -> SnapshotReceiver:
        """Start receiving a snapshot from another server. Raises DiskFull, DiskFailed."""
        return SnapshotReceiver(self, self._create_temporary(in_reserve=in_reserve), index, term)

    def read(self, meta: SnapshotMeta) -> Generator[bytes, None, None]:
        """Yield the chunks as they were given to the writer, each after checking it.

        If the iteration ends normally, nothing is missing. Raises SnapshotCorrupt, SnapshotGone, DiskFailed.
        """
        with self._reading(meta.path) as handle:
            yield from read_chunks(self._filesystem, handle, meta.path, self._cluster_hash, (meta.index, meta.term))

    def check(self, meta: SnapshotMeta) -> None:
        """Read the whole snapshot. Raises SnapshotCorrupt, SnapshotGone, DiskFailed."""
        for _ in self.read(meta):
            pass

    def read_raw(self, meta: SnapshotMeta, offset: int, length_bytes: int) -> bytes:
        """Return a piece of the file to send to another server; shorter only at the end.

        The piece isn't checked: the receiver does that. Raises SnapshotCorrupt, SnapshotGone, DiskFailed.
        """
        with self._reading(meta.path) as handle:
            return _read(self._filesystem, handle, meta.path, length_bytes, offset)

    @contextlib.contextmanager
    def _reading(self, path: Path) -> Iterator[int]:
        try:
            handle = self._filesystem.open(path, OpenMode.READ)
        except FileNotFoundError as error:
            raise SnapshotGone(f"{path} was replaced by newer snapshots") from error
        except OSError as error:
            raise self._health.failed("opening", path, error) from error
        try:
            yield handle
        except OSError as error:
            raise self._health.failed("reading", path, error) from error
        finally:
            self._filesystem.close(handle)

    def _create_temporary(self, *, in_reserve: bool) -> _TemporaryFile:
        self._health.require()
        with self._lock:
            self._temporary_number += 1
            path = self._directory / f"snapshot-{self._temporary_number}.tmp"
        return _TemporaryFile(self._filesystem, path, self._health, self.reserve if in_reserve else None)

    def publish(self, file: _TemporaryFile, index: int, term: int, size_bytes: int) -> SnapshotMeta:
        """Give a complete and flushed file its name, and remove old snapshots. Called by writers and receivers."""
        meta = SnapshotMeta(index, term, size_bytes, snapshot_path(self._directory, index, term))
        file.rename(meta.path)
        self._flush_directory()
        with self._lock:
            others = [kept for kept in self._kept if kept.path != meta.path]
            self._kept = sorted([*others, meta], key=_by_index)
            # Damaged snapshots are left for a person to look at until there is a newer one.
            surplus = [path for damaged_index, path in self._damaged if damaged_index < index]
            self._damaged = [(damaged, path) for damaged, path in self._damaged if damaged > index]
        self._remove(surplus)
        self.remove_old()
        return meta

    def remove_old(self, count_kept: int = SNAPSHOTS_KEPT) -> int:
        """Remove old snapshots that aren't needed. Return the last entry of the oldest one left. Raises DiskFailed."""
        with self._lock:
            old = [kept for kept in self._kept[:-count_kept] if (kept.index, kept.term) not in self.needed]
            self._kept = [kept for kept in self._kept if kept not in old]
            oldest_index = self._kept[0].index if self._kept else 0
        self._remove([kept.path for kept in old])
        return oldest_index

    def remove_before(self, index: int) -> None:
        """Remove the snapshots before the one with this last entry, even if they are being sent. Raises DiskFailed."""
        with self._lock:
            old = [kept.path for kept in self._kept if kept.index < index]
            self._kept = [kept for kept in self._kept if kept.index >= index]
        self._remove(old)

    def discard(self, meta: SnapshotMeta) -> None:
        """Remove a snapshot for good, which the log must not depend on. Raises DiskFailed."""
        with self._lock:
            self._kept.remove(meta)
        self._remove([meta.path])
        self._flush_directory()

    def _flush_directory(self) -> None:
        with self._health.critical("flushing", self._directory):
            self._filesystem.flush_directory(self._directory)

    def _remove(self, paths: Sequence[Path]) -> None:
        for path in paths:
            # Somebody may have moved a damaged file away.
            with self._health.critical("removing", path), contextlib.suppress(FileNotFoundError):
                if self.reserve is None:
                    self._filesystem.unlink(path)
                else:
                    self.reserve.absorb(path)

    def verify(self, file: _TemporaryFile, index: int, term: int) -> int:
        """Check a received file, and return its length. Called by receivers. Raises SnapshotCorrupt, DiskFailed."""
        for _ in self.read_received(file, index, term):
            pass
        with self._health.critical("reading", file.path):
            return self._filesystem.size(file.handle)

    def read_received(self, file: _TemporaryFile, index: int, term: int) -> Iterator[bytes]:
        """Yield the chunks of a received file. Called by receivers. Raises SnapshotCorrupt, DiskFailed."""
        with self._health.critical("reading", file.path):
            yield from read_chunks(self._filesystem, file.handle, file.path, self._cluster_hash, (index, term))


def _by_index(meta: SnapshotMeta) -> tuple[int, int]:
    return meta.index, meta.term


class _TemporaryFile:
    """A file that will become a snapshot. It is removed after any error that leaves its contents unknown."""

    def __init__(self, filesystem: FileSystem, path: Path, health: DiskHealth, reserve: Reserve | None) -> None:
        """With a ``reserve``, use its file and its space."""
        self._filesystem = filesystem
        self._health = health
        self._reserve = reserve
        self.path = path
        try:
            exists = reserve is not None and reserve.take_for_snapshot(path)
            self.handle = filesystem.open(path, OpenMode.WRITE if exists else OpenMode.CREATE)
        except OSError as error:
            with contextlib.suppress(OSError):  # The file may be from the reserve, which takes the space back.
                filesystem.unlink(path)
            raise health.error_for("creating", path, error) from error
        self._open = True

    def write(self, buffers: list[bytes], offset: int) -> None:
        """Write and flush."""
        self._require_open()
        try:
            self._write_all(buffers, offset, flush=True)
        except OSError as error:
            raise self._error(error) from error

    def write_only(self, data: bytes, offset: int) -> None:
        """Write without flushing. After DiskFull the file stays, and the write can be repeated."""
        self._require_open()
        try:
            self._write_all([data], offset, flush=False)
        except OSError as error:
            failure = self._health.error_for("writing", self.path, error)
            if isinstance(failure, DiskFailed):
                self.remove()
            raise failure from error

    def _write_all(self, buffers: list[bytes], offset: int, *, flush: bool) -> None:
        while True:
            try:
                write_all(self._filesystem, self.handle, buffers, offset, flush=flush)
                return
            except OSError as error:
                if error.errno not in FULL_ERRORS or self._reserve is None:
                    raise
                missing_bytes = offset + sum(map(len, buffers)) - self._filesystem.size(self.handle)
                if not self._reserve.release_for_snapshot(missing_bytes):
                    raise

    def end_at(self, size_bytes: int) -> None:
        """Return the part of the reserve's file that wasn't written."""
        self._require_open()
        if self._reserve is not None:
            try:
                self._reserve.shorten_snapshot(self.handle, size_bytes)
            except OSError as error:
                raise self._error(error) from error

    def flush(self) -> None:
        """Flush the file."""
        self._require_open()
        try:
            self._filesystem.flush(self.handle)
        except OSError as error:
            raise self._error(error) from error

    def rename(self, target: Path) -> None:
        """Rename and close the file."""
        self._require_open()
        try:
            self._filesystem.rename(self.path, target)
        except OSError as error:
            raise self._error(error) from error
        self._open = False
        self._filesystem.close(self.handle)
        if self._reserve is not None:  # The new file may have replaced a snapshot of the same entry.
            with self._health.critical("reserving space beside", target):
                self._reserve.top_up()

    def remove(self) -> None:
        """Close and remove the file, unless that is done. If it can't be removed, the next start does it."""
        if self._open:
            self._open = False
            with contextlib.suppress(OSError):
                self._filesystem.close(self.handle)
                if self._reserve is None or self._health.failure is not None:
                    self._filesystem.unlink(self.path)
                else:
                    self._reserve.absorb(self.path)

    def _require_open(self) -> None:
        if not self._open:
            raise ValueError(f"{self.path} is already complete or removed")
        self._health.require()

    def _error(self, error: OSError) -> DiskFull | DiskFailed:
        self.remove()
        return self._health.error_for("writing", self.path, error)


class SnapshotWriter:
    """Writes a snapshot. Nothing counts before :meth:`commit` has returned."""

    def __init__(self, store: SnapshotStore, file: _TemporaryFile, header: bytes, index: int, term: int) -> None:
        self._store = store
        self._file = file
        self._index = index
        self._term = term
        self._buffered = [header]
        self._buffered_bytes = len(header)
        self._written_bytes = 0
        self._chunk_count = 0
        self._data_bytes = 0
        self._data_check = 0

    def append(self, chunk: bytes) -> None:
        """Add a chunk. Raises DiskFull, DiskFailed; the snapshot is removed then."""
        if len(chunk) > CHUNK_BYTES_MAX:
            raise ValueError(f"a chunk of {len(chunk)} bytes is too big: the limit is {CHUNK_BYTES_MAX}")
        self._data_check = CHECKSUM(chunk, self._data_check)
        self._data_bytes += len(chunk)
        self._chunk_count += 1
        self._buffered += CHUNK_HEAD.pack(len(chunk), self._data_check), chunk
        self._buffered_bytes += CHUNK_HEAD.size + len(chunk)
        if self._buffered_bytes >= _BUFFERED_BYTES_MAX:
            self._write_buffered()

    def commit(self) -> SnapshotMeta:
        """Make the snapshot durable, and remove old ones. Raises DiskFull, DiskFailed."""
        size_bytes = self._written_bytes + self._buffered_bytes + FOOTER_BYTES
        footer = Footer(
            self._index, self._term, self._chunk_count, self._data_bytes, size_bytes, self._data_check
        ).encode()
        self._buffered.append(footer)
        self._buffered_bytes += len(footer)
        self._write_buffered()
        self._file.end_at(size_bytes)
        self._file.flush()
        return self._store.publish(self._file, self._index, self._term, size_bytes)

    def abort(self) -> None:
        """Remove the file. Do nothing after commit or another abort."""
        self._buffered.clear()
        self._file.remove()

    def _write_buffered(self) -> None:
        # Flush piece by piece, so that saves to the log never wait for a whole snapshot to be flushed.
        self._file.write(self._buffered, self._written_bytes)
        self._written_bytes += self._buffered_bytes
        self._buffered = []
        self._buffered_bytes = 0


@attrs.define(eq=False)
class SnapshotReceiver:
    """Receives a snapshot from another server in pieces. Nothing counts before :meth:`finish` has returned."""

    _store: SnapshotStore
    _file: _TemporaryFile
    _index: int
    _term: int
    size_bytes: int = attrs.field(default=0, init=False)
    """How much was received: the offset of the next piece."""

    def write(self, offset: int, data: bytes) -> None:
        """Add a piece. It may repeat earlier data, but not leave a gap (ValueError).

        Raises DiskFull: repeat the call when there is room, or abort. Raises DiskFailed: the file is removed.
        """
        if not 0 <= offset <= self.size_bytes:
            raise ValueError(f"a piece at offset {offset} can't follow the first {self.size_bytes} bytes")
        self._file.write_only(data, offset)
        self.size_bytes = max(self.size_bytes, offset + len(data))

    def read(self) -> Iterator[bytes]:
        """Yield the chunks, each after checking it. Raises SnapshotCorrupt, DiskFull, DiskFailed."""
        self._file.end_at(self.size_bytes)
        return self._store.read_received(self._file, self._index, self._term)

    def finish(self) -> SnapshotMeta:
        """Check the whole snapshot and make it durable. Takes as long as reading it.

        Raises SnapshotCorrupt, DiskFull, DiskFailed; the file is removed then.
        """
        self._file.end_at(self.size_bytes)
        self._file.flush()
        try:
            size_bytes = self._store.verify(self._file, self._index, self._term)
        except (SnapshotCorrupt, DiskFailed):
            self._file.remove()
            raise
        return self._store.publish(self._file, self._index, self._term, size_bytes)

    def abort(self) -> None:
        """Remove the file. Do nothing after finish or another abort."""
        self._file.remove()


def _read(filesystem: FileSystem, handle: int, path: Path, size_bytes: int, offset: int) -> bytes:
    """Return a part of a snapshot. Raises SnapshotCorrupt, OSError."""
    data = read_if_possible(filesystem, handle, size_bytes, offset)
    if data is None:
        raise SnapshotCorrupt(path, offset, UNREADABLE)
    return data


def _check_ends(
    filesystem: FileSystem, handle: int, path: Path, cluster_hash: bytes, entry: tuple[int, int]
) -> tuple[Footer, Checksum]:
    """Check the header and footer of the snapshot that ends with ``entry`` (index, term).

    Return the footer and the checksum of the chunks. Raises SnapshotCorrupt, OSError.
    """
    try:
        checksum = check_header(_read(filesystem, handle, path, HEADER_BYTES, 0), cluster_hash, *entry)
    except BadSnapshot as error:
        raise SnapshotCorrupt(path, 0, str(error)) from error
    size_bytes = filesystem.size(handle)
    footer_offset = max(size_bytes - FOOTER_BYTES, HEADER_BYTES)
    try:
        footer = decode_footer(_read(filesystem, handle, path, FOOTER_BYTES, footer_offset))
        if (footer.index, footer.term, footer.size_bytes) != (*entry, size_bytes):
            raise BadSnapshot("its footer belongs to another file")
    except BadSnapshot as error:
        raise SnapshotCorrupt(path, footer_offset, str(error)) from error
    return footer, checksum


def read_chunks(
    filesystem: FileSystem, handle: int, path: Path, cluster_hash: bytes, entry: tuple[int, int]
) -> Iterator[bytes]:
    """Yield the chunks of a snapshot after checking them. Raises SnapshotCorrupt, OSError."""
    footer, checksum = _check_ends(filesystem, handle, path, cluster_hash, entry)
    end = footer.size_bytes - FOOTER_BYTES
    offset = HEADER_BYTES
    check = count = data_bytes = 0
    head = _read(filesystem, handle, path, CHUNK_HEAD.size, offset)
    while True:
        size_bytes, chunk_check = CHUNK_HEAD.unpack(head)
        if size_bytes == FOOTER_MARK:
            break
        begin = offset + CHUNK_HEAD.size
        if begin + size_bytes > end:
            raise SnapshotCorrupt(path, offset, "a chunk extends past the end")
        chunk = _read(filesystem, handle, path, size_bytes, begin)
        head = _read(filesystem, handle, path, CHUNK_HEAD.size, begin + size_bytes)
        check = checksum(chunk, check)
        if check != chunk_check or len(head) != CHUNK_HEAD.size:
            raise SnapshotCorrupt(path, offset, "a chunk's checksum is wrong")
        yield chunk
        # The next chunk has to reuse this memory. Otherwise content moves in, and leaves gaps of a third of its size.
        del chunk
        offset = begin + size_bytes
        count += 1
        data_bytes += size_bytes
    if (offset, count, data_bytes, check) != (end, footer.chunk_count, footer.data_bytes, footer.data_check):
        raise SnapshotCorrupt(path, offset, "chunks are missing")
