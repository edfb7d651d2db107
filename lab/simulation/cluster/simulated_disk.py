"""A disk in memory that can lose whatever wasn't flushed, for tests and for the simulator.

Each file has visible contents, which every read returns, durable contents, and a list of changes that wait for a flush.
The same goes for the names in a directory, which become durable with :meth:`SimulatedDisk.flush_directory`. So a file
whose contents were flushed is still lost in a power cut if its name wasn't.

There are two kinds of crashes:

* :meth:`SimulatedDisk.process_killed`: open files and locks are gone; everything visible stays.
* :meth:`SimulatedDisk.power_cut`: any subset of a file's waiting changes survives. Some of them are torn at multiples
  of 1, 512 or 4096 bytes, or replaced by zeros or garbage. Of a directory's waiting changes, the first few survive,
  because file systems keep them in a journal.

``crash_at_call`` interrupts a call: its change is made but not flushed, :class:`SimulatedCrash` is raised, and nothing
works until one of these two methods is called.

:meth:`SimulatedDisk.fail` injects errors. A failed flush behaves as on Linux: the waiting changes are considered clean,
so they stay visible, but no later flush makes them durable. ``space_bytes`` limits the disk's size: a write past it is
cut short, and fails if not even one byte fits.
"""

from __future__ import annotations

import enum
import errno
import os
import random
import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import attrs

from raftnode.buffers import Chunk
from raftnode.storage.bad_blocks import PAGE_BYTES
from raftnode.storage.filesystem import BUFFERS_MAX, OpenMode, write_all

APPEND_BLOCK_BYTES = 512
"""Appends are padded to a multiple of this. That is less than on a real disk, to leave more old data in place."""

RANDOM_BYTES = 4096
NOMINAL_BYTES = 16 << 20
"""The capacity that a disk without a limit reports. Faults set a limit later, and the slack that the reserve holds on a
larger disk would absorb most of them."""


class Call(enum.Enum):
    """The calls that are counted and can be made to fail."""

    OPEN = enum.auto()
    READ = enum.auto()
    WRITE = enum.auto()
    """If this fails, nothing is written."""
    FLUSH = enum.auto()
    """Flushing a file, by itself or as part of a write."""
    TRUNCATE = enum.auto()
    RENAME = enum.auto()
    UNLINK = enum.auto()
    LIST = enum.auto()
    FLUSH_DIRECTORY = enum.auto()
    LOCK = enum.auto()


class SimulatedCrash(BaseException):
    """A power cut or kill during a call. The tested code must not handle it, so it isn't an Exception."""


class Survival(enum.Enum):
    """Which unflushed changes survive a power cut."""

    NOTHING = enum.auto()
    EVERYTHING = enum.auto()
    RANDOM = enum.auto()


@attrs.define
class _File:
    visible: bytearray = attrs.Factory(bytearray)
    durable: bytearray = attrs.Factory(bytearray)
    waiting: list[tuple[int, bytes | None]] = attrs.Factory(list)
    """(offset, data) for a write, (size, None) for a truncation."""
    bad_pages: set[int] = attrs.Factory(set)
    """The offsets of the pages that can't be read."""

    def bad_pages_within(self, start: int, end: int) -> set[int]:
        return {page for page in self.bad_pages if start < page + PAGE_BYTES and page < end}

    def change(self, offset: int, data: bytes | None) -> None:
        apply_write(self.visible, offset, data)
        if data is None:
            self.bad_pages = self.bad_pages_within(0, offset)
        self.waiting.append((offset, data))

    def flush(self) -> None:
        for offset, data in self.waiting:
            apply_write(self.durable, offset, data)
        self.waiting.clear()

    def lose(self, rng: random.Random, survival: Survival) -> None:
        waiting, self.waiting = self.waiting, []
        if survival is not Survival.NOTHING:
            for offset, data in waiting:
                if survival is Survival.EVERYTHING:
                    apply_write(self.durable, offset, data)
                else:
                    self._survive_partly(offset, data, rng)
        self.visible = bytearray(self.durable)

    def _survive_partly(self, offset: int, data: bytes | None, rng: random.Random) -> None:
        chance = rng.choice((0.0, 0.2, 0.5, 0.9, 1.0))
        if data is None:
            if rng.random() < chance:
                apply_write(self.durable, offset, None)
            return
        block_bytes = rng.choice((1, 512, 4096))
        if block_bytes == 1:
            apply_write(self.durable, offset, data[: rng.randrange(len(data) + 1)])
            return
        bounds = range(offset - offset % block_bytes, offset + len(data), block_bytes)
        for block in bounds:
            if rng.random() < chance:
                begin = max(block, offset)
                end = min(block + block_bytes, offset + len(data))
                self._survive(begin, data[begin - offset : end - offset], rng)

    def _survive(self, offset: int, data: bytes, rng: random.Random) -> None:
        """Apply a block as it was written, or sometimes damaged if the disk had only zeros there."""
        damage = rng.random()
        if damage < 0.1 and not any(self.durable[offset : offset + len(data)]):
            data = bytes(len(data)) if damage < 0.05 else rng.randbytes(len(data))
        apply_write(self.durable, offset, data)


def _overwrite_bad_pages(path: Path, file: _File, start: int, end: int) -> None:
    """Heal the pages that a write replaces. It has to read those that it only changes, and fails then."""
    for page in file.bad_pages_within(start, end):
        if page < start or end < min(page + PAGE_BYTES, len(file.visible)):
            raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))
        file.bad_pages.remove(page)


def apply_write(content: bytearray, offset: int, data: bytes | None) -> None:
    """Write data at an offset, or truncate there if there is no data."""
    if data is None and offset < len(content):
        del content[offset:]
    elif offset > len(content):
        content.extend(bytes(offset - len(content)))
    if data:
        content[offset : offset + len(data)] = data


@attrs.define
class _Directory:
    visible: dict[str, _File] = attrs.Factory(dict)
    durable: dict[str, _File] = attrs.Factory(dict)
    waiting: list[tuple[tuple[str, _File | None], ...]] = attrs.Factory(list)
    """Each change sets some names to files, or removes them (None), at once."""

    def change(self, *names: tuple[str, _File | None]) -> None:
        _set_names(self.visible, names)
        self.waiting.append(names)

    def flush(self) -> None:
        for names in self.waiting:
            _set_names(self.durable, names)
        self.waiting.clear()

    def lose(self, rng: random.Random, survival: Survival) -> None:
        survivors = {
            Survival.NOTHING: 0,
            Survival.EVERYTHING: len(self.waiting),
            Survival.RANDOM: rng.randrange(len(self.waiting) + 1),
        }[survival]
        del self.waiting[survivors:]
        self.flush()
        self.visible = dict(self.durable)


def _set_names(content: dict[str, _File], names: Sequence[tuple[str, _File | None]]) -> None:
    for name, file in names:
        if file is None:
            content.pop(name, None)
        else:
            content[name] = file


@attrs.define
class _Fault:
    call: Call
    error: int
    name_part: str
    skip: int
    times: int


class SimulatedDisk:
    """A FileSystem in memory. It may be used from several threads."""

    def __init__(self, seed: int = 0) -> None:
        self._directories: dict[Path, _Directory] = {}
        self._handles: dict[int, tuple[Path, _File]] = {}
        self._locks: dict[int, Path] = {}
        self._next_handle = 1
        self._faults: list[_Fault] = []
        self._lock = threading.RLock()
        self._random = random.Random(seed)
        self._crashed = False
        self.space_bytes: int | None = None
        """The maximum total length of all files, or None."""
        self.copies_on_write = False
        """Whether overwriting data needs as much free space as new data, as on ZFS."""
        self.crash_at_call: int | None = None
        """The number of the call to interrupt, counted like ``call_count``."""
        self.call_count = 0
        self.counts: Counter[Call] = Counter()
        """How often each kind of call was made."""

    def fail(self, call: Call, error: int, name_part: str = "", *, skip: int = 0, times: int = 1) -> None:
        """Make ``times`` calls fail with an errno, after skipping some, on files whose names contain ``name_part``."""
        self._faults.append(_Fault(call, error, name_part, skip, times))

    @property
    def is_reliable(self) -> bool:
        """Whether the next calls will succeed."""
        is_failing = any(fault.times for fault in self._faults)
        return self.space_bytes is None and self.crash_at_call is None and not is_failing

    def heal(self) -> None:
        """Remove all errors injected with :meth:`fail`."""
        self._faults.clear()

    def power_cut(self, rng: random.Random, survival: Survival = Survival.RANDOM) -> None:
        """Lose some unflushed changes, and all open files and locks. Calls work again."""
        for directory in self._directories.values():
            directory.lose(rng, survival)
            for file in directory.visible.values():
                file.lose(rng, survival)
        self.process_killed()

    def crash(self) -> None:
        """Make every call fail until :meth:`power_cut` or :meth:`process_killed` is called."""
        self._crashed = True

    def process_killed(self) -> None:
        """Lose all open files and locks, and nothing else. Calls work again."""
        self._handles.clear()
        self._locks.clear()
        self._crashed = False
        self.crash_at_call = None

    def names(self, directory: Path) -> list[str]:
        """Return the visible names in a directory. This isn't counted as a call."""
        return list(self._directory(directory).visible)

    def subdirectories(self, directory: Path) -> list[Path]:
        """Return the directories in a directory, which listings leave out. This isn't counted as a call."""
        return [path for path in self._directories if path.parent == directory]

    def content(self, path: Path) -> bytearray:
        """Return the visible contents of a file. Changing them damages the file."""
        return self._file(path).visible

    def durable_content(self, path: Path) -> bytearray:
        """Return what any power cut would leave of a file. Raises FileNotFoundError if its name isn't durable."""
        file = self._directory(path.parent).durable.get(path.name)
        if file is None:
            raise FileNotFoundError(errno.ENOENT, "no such durable file", str(path))
        return file.durable

    def lose(self, path: Path) -> None:
        """Remove a file for good, behind the back of the tested code."""
        directory = self._directory(path.parent)
        directory.change((path.name, None))
        directory.flush()

    def damage(self, path: Path, offset: int, mask: int = 0xFF) -> None:
        """Flip bits of a byte, also in the durable contents."""
        file = self._file(path)
        file.flush()
        file.visible[offset] ^= mask
        file.durable[offset] ^= mask

    def make_unreadable(self, path: Path, offset: int) -> None:
        """Make reads of the page with this byte fail with EIO, and also writes, until one replaces the whole page."""
        file = self._file(path)
        file.flush()
        file.bad_pages.add(offset - offset % PAGE_BYTES)

    def shorten(self, path: Path, size_bytes: int) -> None:
        """Cut off the end of a file for good, behind the back of the tested code."""
        file = self._file(path)
        file.change(size_bytes, None)
        file.flush()

    def used_bytes(self) -> int:
        """Return the total length of all files."""
        return sum(len(file.visible) for directory in self._directories.values() for file in directory.visible.values())

    @contextmanager
    def _call(self, call: Call, name: str) -> Iterator[bool]:
        """Count a call and inject errors. Yield True if it is to be interrupted, and then raise SimulatedCrash."""
        with self._lock:
            if self._crashed:
                raise SimulatedCrash
            self.call_count += 1
            self.counts[call] += 1
            if call is not Call.FLUSH:
                self._raise_fault(call, name)
            self._crashed = self.call_count == self.crash_at_call
            yield self._crashed
            if self._crashed:
                raise SimulatedCrash

    def _raise_fault(self, call: Call, name: str) -> None:
        for fault in self._faults:
            if fault.call is call and fault.name_part in name and fault.times > 0:
                if fault.skip:
                    fault.skip -= 1
                    continue
                fault.times -= 1
                raise OSError(fault.error, os.strerror(fault.error), name)

    def _directory(self, path: Path) -> _Directory:
        try:
            return self._directories[path]
        except KeyError:
            raise FileNotFoundError(errno.ENOENT, "no such directory", str(path)) from None

    def _file(self, path: Path) -> _File:
        try:
            return self._directory(path.parent).visible[path.name]
        except KeyError:
            raise FileNotFoundError(errno.ENOENT, "no such file", str(path)) from None

    def _opened(self, handle: int) -> tuple[Path, _File]:
        try:
            return self._handles[handle]
        except KeyError:
            raise OSError(errno.EBADF, "no such handle") from None

    def _add_handle(self, path: Path, file: _File) -> int:
        handle = self._next_handle
        self._next_handle += 1
        self._handles[handle] = (path, file)
        return handle

    def open(self, path: Path, mode: OpenMode) -> int:
        """See FileSystem."""
        with self._call(Call.OPEN, path.name):
            directory = self._directory(path.parent)
            if mode is OpenMode.CREATE:
                if path.name in directory.visible:
                    raise FileExistsError(errno.EEXIST, "it exists", str(path))
                directory.change((path.name, _File()))
            return self._add_handle(path, self._file(path))

    def close(self, handle: int) -> None:
        """See FileSystem."""
        with self._lock:
            # After a crash, the tested code may still be unwinding and closing files that are already gone.
            if not self._crashed:
                self._opened(handle)
                del self._handles[handle]
                self._locks.pop(handle, None)

    def read(self, handle: int, size_bytes: int, offset: int) -> bytes:
        """See FileSystem."""
        path, file = self._opened(handle)
        with self._call(Call.READ, path.name):
            if file.bad_pages and file.bad_pages_within(offset, offset + size_bytes):
                raise OSError(errno.EIO, os.strerror(errno.EIO), str(path))
            return bytes(file.visible[offset : offset + size_bytes])

    def write(self, handle: int, buffers: Sequence[Chunk], offset: int, *, flush: bool) -> int:
        """See FileSystem."""
        path, file = self._opened(handle)
        if len(buffers) > BUFFERS_MAX:
            raise OSError(errno.EINVAL, "too many buffers", str(path))
        with self._call(Call.WRITE, path.name) as cut:
            data = b"".join(buffers)
            if self.space_bytes is not None:
                grows_bytes = len(data) if self.copies_on_write else max(offset + len(data) - len(file.visible), 0)
                missing_bytes = self.used_bytes() + grows_bytes - self.space_bytes
                if grows_bytes and missing_bytes > 0:
                    data = data[: max(len(data) - missing_bytes, 0)]
                    if not data:
                        raise OSError(errno.ENOSPC, "no room", str(path))
            if file.bad_pages:
                _overwrite_bad_pages(path, file, offset, offset + len(data))
            file.change(offset, data)
            if flush and not cut:
                self._flush(path, file)
            return len(data)

    def append(self, handle: int, buffers: Sequence[Chunk], offset: int, *, zeros_after: int = 0) -> None:
        """See FileSystem."""
        write_all(self, handle, [self.with_zeros(handle, buffers, offset, zeros_after)], offset, flush=True)

    def with_zeros(self, handle: int, buffers: Sequence[Chunk], offset: int, zeros_after: int = 0) -> bytes:
        """Return what an append writes: the buffers, the requested zeros, and padding to the end of the block."""
        data = b"".join(buffers) + bytes(zeros_after)
        end = offset + len(data)
        zeros_end = min(end - end % -APPEND_BLOCK_BYTES, self.size(handle))
        return data + bytes(max(zeros_end - end, 0))

    def allocate(self, handle: int, size_bytes: int) -> None:
        """See FileSystem."""
        write_all(self, handle, [bytes(size_bytes)], 0, flush=False)

    def capacity_bytes(self, directory: Path) -> int:
        """See FileSystem."""
        return NOMINAL_BYTES if self.space_bytes is None else self.space_bytes

    def take_space(self, handle: int, start: int, size_bytes: int) -> None:
        """See FileSystem. The space survives a power cut, since a real journal commits it within seconds."""
        _, file = self._opened(handle)
        start = max(start, len(file.visible))  # Simulated files have no holes.
        if start >= size_bytes:
            return
        try:
            write_all(self, handle, [bytes(size_bytes - start)], start, flush=False)
        finally:
            with self._lock:
                file.flush()

    def _flush(self, path: Path, file: _File) -> None:
        try:
            self._raise_fault(Call.FLUSH, path.name)
        except OSError:
            file.waiting.clear()
            raise
        file.flush()

    def begin_flush(self, handle: int) -> None:
        """See FileSystem. Any unflushed write may survive a power cut anyway."""

    def flush(self, handle: int) -> None:
        """See FileSystem."""
        path, file = self._opened(handle)
        with self._call(Call.FLUSH, path.name) as cut:
            if not cut:
                self._flush(path, file)

    def truncate(self, handle: int, size_bytes: int) -> None:
        """See FileSystem."""
        path, file = self._opened(handle)
        with self._call(Call.TRUNCATE, path.name):
            file.change(size_bytes, None)

    def size(self, handle: int) -> int:
        """See FileSystem."""
        return len(self._opened(handle)[1].visible)

    def rename(self, source: Path, target: Path) -> None:
        """See FileSystem."""
        with self._call(Call.RENAME, source.name):
            file = self._file(source)
            self._directory(source.parent).change((source.name, None), (target.name, file))
            for handle, (_, opened) in self._handles.items():
                if opened is file:
                    self._handles[handle] = (target, file)

    def unlink(self, path: Path) -> None:
        """See FileSystem."""
        with self._call(Call.UNLINK, path.name):
            self._file(path)
            self._directory(path.parent).change((path.name, None))

    def list_directory(self, path: Path) -> list[str]:
        """See FileSystem."""
        with self._call(Call.LIST, path.name):
            return list(self._directory(path).visible)

    def make_directory(self, path: Path) -> None:
        """See FileSystem. The directory is durable at once."""
        with self._lock:
            self._directories.setdefault(path, _Directory())

    def flush_directory(self, path: Path) -> None:
        """See FileSystem."""
        with self._call(Call.FLUSH_DIRECTORY, path.name) as cut:
            if not cut:
                self._directory(path).flush()

    def lock(self, path: Path) -> int:
        """See FileSystem."""
        with self._call(Call.LOCK, path.name):
            directory = self._directory(path.parent)
            if any(self._opened(handle)[1] is directory.visible.get(path.name) for handle in self._locks):
                raise BlockingIOError(errno.EWOULDBLOCK, "it is locked", str(path))
            if path.name not in directory.visible:
                directory.change((path.name, _File()))
            handle = self._add_handle(path, self._file(path))
            self._locks[handle] = path
            return handle

    def random_bytes(self, size_bytes: int) -> bytes:
        """See FileSystem. The bytes depend on the seed, so that runs can be repeated. Many bytes repeat themselves."""
        with self._lock:
            block = self._random.randbytes(min(size_bytes, RANDOM_BYTES))
            return (block * -(-size_bytes // RANDOM_BYTES))[:size_bytes]
