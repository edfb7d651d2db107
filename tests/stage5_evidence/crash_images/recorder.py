"""Records every change that storage makes to its disk, and what it had promised at that moment.

:class:`Recorder` is a file system that passes every call on to a
``SimulatedDisk``. It records those that change something, in order, each as an
:class:`Operation` with the :class:`Promise` that applied during it. :meth:`Recorder.returned` records that a step of
storage has returned, because a crash must not undo it from then on. A power cut or a kill is an operation like any
other.

:mod:`tests.stage5_evidence.crash_images.images` derives from the record alone what may be on disk after a crash at any
moment.

A file keeps its number when it is renamed. The handle through which it is written doesn't matter.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from random import Random
from typing import TypeAlias

import attrs

from lab.simulation.cluster.simulated_disk import SimulatedCrash, SimulatedDisk, Survival
from raftnode.buffers import Chunk
from raftnode.storage.filesystem import OpenMode, write_all
from tests.stage3_raftnode.storage.storage_tools import DIRECTORY, State

Image: TypeAlias = dict[str, bytes]
"""What is on a disk when the power comes back: the files' contents by name."""


@attrs.frozen
class Promise:
    """What recovery may find."""

    states: frozenset[State]
    clocks_us: frozenset[int]


class Kind(enum.Enum):
    """The kinds of operations."""

    CREATE = "create"
    WRITE = "write"
    FLUSH = "flush"
    TRUNCATE = "truncate"
    RENAME = "rename"
    UNLINK = "unlink"
    FLUSH_DIRECTORY = "flush directory"
    RETURNED = "returned"
    """A step has returned. This doesn't change the disk."""
    RESTARTED = "restarted"
    """The power was cut and is back, with ``image`` on the disk."""


@attrs.frozen
class Operation:
    """One change."""

    kind: Kind
    promise: Promise
    file: int = 0
    name: str = ""
    target: str = ""
    """The new name after a RENAME."""
    offset: int = 0
    """The start of a WRITE, or the new length after a TRUNCATE, in bytes."""
    data: bytes = b""
    flushed: bool = False
    """Whether a WRITE was flushed when it returned."""
    image: Image | None = None

    def __str__(self) -> str:
        what = f"{self.kind.value} {self.name}"
        if self.kind is Kind.WRITE:
            what += f" [{self.offset}:{self.offset + len(self.data)}]" + (" and flush" if self.flushed else "")
        elif self.kind is Kind.TRUNCATE:
            what += f" to {self.offset}"
        elif self.kind is Kind.RENAME:
            what += f" to {self.target}"
        return what.strip()


@attrs.define
class _Interruption:
    kind: Kind
    name_part: str
    skip: int
    action: Callable[[], object]


def image_of(disk: SimulatedDisk) -> Image:
    """Return all visible files."""
    return {name: bytes(disk.content(DIRECTORY / name)) for name in disk.list_directory(DIRECTORY)}


def disk_of(image: Image) -> SimulatedDisk:
    """Return a disk with these files."""
    disk = SimulatedDisk()
    disk.make_directory(DIRECTORY)
    for name, content in image.items():
        handle = disk.open(DIRECTORY / name, OpenMode.CREATE)
        if content:
            disk.write(handle, [content], 0, flush=True)
        disk.close(handle)
    disk.flush_directory(DIRECTORY)
    return disk


class Recorder:
    """A FileSystem that records changes. ``promise`` returns what recovery may find at the moment."""

    def __init__(self, disk: SimulatedDisk, promise: Callable[[], Promise]) -> None:
        self.disk = disk
        self.operations: list[Operation] = []
        self.write_bytes_max: int | None = None
        """The maximum that one call writes, as after a signal. The caller has to write the rest."""
        self._promise = promise
        self._interruptions: list[_Interruption] = []
        self._handles: dict[int, tuple[int, str]] = {}
        self._names: dict[str, int] = {}
        self._next_file = 1
        disk.make_directory(DIRECTORY)
        for name in disk.list_directory(DIRECTORY):
            self._number(name)

    def interrupt(self, kind: Kind, name_part: str, action: Callable[[], object], *, skip: int = 0) -> None:
        """Run an action once, right after an operation, as if in another thread. Skip some such operations first."""
        self._interruptions.append(_Interruption(kind, name_part, skip, action))

    @property
    def all_interrupted(self) -> bool:
        """Whether all interruptions have happened."""
        return not self._interruptions

    def interrupt_no_more(self) -> None:
        """Forget the remaining interruptions."""
        self._interruptions.clear()

    def returned(self) -> None:
        """Record that a step of storage has returned, so that a crash must not undo it."""
        self._note(Kind.RETURNED, 0, "")

    def power_cut(self, rng: Random, survival: Survival = Survival.RANDOM) -> None:
        """Cut the power, and continue with what is left."""
        self.disk.power_cut(rng, survival)
        self._handles.clear()
        self._names.clear()
        self._next_file = 1
        image = image_of(self.disk)
        for name in image:
            self._number(name)
        self._note(Kind.RESTARTED, 0, "", image=image)

    def process_killed(self) -> None:
        """Kill the process. Its writes stay in the page cache."""
        self.disk.process_killed()
        self._handles.clear()
        self.returned()

    def _number(self, name: str) -> int:
        if name not in self._names:
            self._names[name] = self._next_file
            self._next_file += 1
        return self._names[name]

    def _note(
        self,
        kind: Kind,
        file: int,
        name: str,
        *,
        target: str = "",
        offset: int = 0,
        data: bytes = b"",
        flushed: bool = False,
        image: Image | None = None,
    ) -> None:
        self.operations.append(
            Operation(kind, self._promise(), file, name, target, offset, data, flushed=flushed, image=image)
        )
        for interruption in self._interruptions:
            if interruption.kind is kind and interruption.name_part in name:
                if interruption.skip:
                    interruption.skip -= 1
                    continue
                self._interruptions.remove(interruption)
                interruption.action()
                break

    @contextmanager
    def _even_if_cut(self, note: Callable[[], None]) -> Iterator[None]:
        """Record what a call did, even if the disk crashes during it, but not if it had crashed before."""
        calls = self.disk.call_count
        try:
            yield
        except SimulatedCrash:
            if self.disk.call_count > calls:
                self._interruptions.clear()
                note()
            raise
        note()

    def open(self, path: Path, mode: OpenMode) -> int:
        """See FileSystem."""

        def note() -> None:
            if mode is OpenMode.CREATE:
                self._note(Kind.CREATE, self._number(path.name), path.name)

        with self._even_if_cut(note):
            handle = self.disk.open(path, mode)
        self._handles[handle] = (self._names[path.name], path.name)
        return handle

    def close(self, handle: int) -> None:
        """See FileSystem."""
        self.disk.close(handle)
        self._handles.pop(handle, None)

    def read(self, handle: int, size_bytes: int, offset: int) -> bytes:
        """See FileSystem."""
        return self.disk.read(handle, size_bytes, offset)

    def write(self, handle: int, buffers: Sequence[Chunk], offset: int, *, flush: bool) -> int:
        """See FileSystem."""
        data = b"".join(buffers)[: self.write_bytes_max]
        number, name = self._handles[handle]
        written = len(data)
        flushed = False

        def note() -> None:
            # An interrupted call returns nothing. On a full disk, less may have been written than requested.
            there = min(written, max(self.disk.size(handle) - offset, 0))
            self._note(Kind.WRITE, number, name, offset=offset, data=data[:there], flushed=flushed)

        with self._even_if_cut(note):
            written = self.disk.write(handle, [data], offset, flush=flush)
            flushed = flush
        return written

    def append(self, handle: int, buffers: Sequence[Chunk], offset: int, *, zeros_after: int = 0) -> None:
        """See FileSystem."""
        write_all(self, handle, [self.disk.with_zeros(handle, buffers, offset, zeros_after)], offset, flush=True)

    def allocate(self, handle: int, size_bytes: int) -> None:
        """See FileSystem."""
        write_all(self, handle, [bytes(size_bytes)], 0, flush=False)

    def capacity_bytes(self, directory: Path) -> int:
        """See FileSystem."""
        return self.disk.capacity_bytes(directory)

    def take_space(self, handle: int, start: int, size_bytes: int) -> None:
        """See FileSystem."""
        start = max(start, self.size(handle))
        if start < size_bytes:
            write_all(self, handle, [bytes(size_bytes - start)], start, flush=False)

    def begin_flush(self, handle: int) -> None:
        """See FileSystem. Any unflushed write may survive a power cut anyway."""

    def flush(self, handle: int) -> None:
        """See FileSystem."""
        number, name = self._handles[handle]
        self.disk.flush(handle)
        self._note(Kind.FLUSH, number, name)

    def truncate(self, handle: int, size_bytes: int) -> None:
        """See FileSystem."""
        number, name = self._handles[handle]
        with self._even_if_cut(lambda: self._note(Kind.TRUNCATE, number, name, offset=size_bytes)):
            self.disk.truncate(handle, size_bytes)

    def size(self, handle: int) -> int:
        """See FileSystem."""
        return self.disk.size(handle)

    def rename(self, source: Path, target: Path) -> None:
        """See FileSystem."""

        def note() -> None:
            number = self._names.pop(source.name)
            self._names[target.name] = number
            for handle, (opened, _) in self._handles.items():
                if opened == number:
                    self._handles[handle] = (number, target.name)
            self._note(Kind.RENAME, number, source.name, target=target.name)

        with self._even_if_cut(note):
            self.disk.rename(source, target)

    def unlink(self, path: Path) -> None:
        """See FileSystem."""
        with self._even_if_cut(lambda: self._note(Kind.UNLINK, self._names.pop(path.name), path.name)):
            self.disk.unlink(path)

    def list_directory(self, path: Path) -> list[str]:
        """See FileSystem."""
        return self.disk.list_directory(path)

    def make_directory(self, path: Path) -> None:
        """See FileSystem. This isn't recorded: before it, there is nothing to lose."""
        self.disk.make_directory(path)

    def flush_directory(self, path: Path) -> None:
        """See FileSystem."""
        self.disk.flush_directory(path)
        self._note(Kind.FLUSH_DIRECTORY, 0, "")

    def lock(self, path: Path) -> int:
        """See FileSystem."""

        def note() -> None:
            if path.name not in self._names:
                self._note(Kind.CREATE, self._number(path.name), path.name)

        with self._even_if_cut(note):
            handle = self.disk.lock(path)
        self._handles[handle] = (self._names[path.name], path.name)
        return handle

    def random_bytes(self, size_bytes: int) -> bytes:
        """See FileSystem."""
        return self.disk.random_bytes(size_bytes)
