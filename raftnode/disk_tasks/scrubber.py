"""Finds damage in the log and the snapshots of a running server, while memory still has everything to repair it.

A *round* reads all these files slowly. The pause between rounds grows with their size, so that scrubbing takes about a
hundredth of the time. A deleted segment is more urgent, since the server may still be writing to it, so the directory
is listed every few seconds. :mod:`raftnode.disk_tasks.repairer` replaces the damaged files.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import closing
from pathlib import Path
from typing import Final

import attrs

from raftnode.runtime import Runtime, Say, Signal
from raftnode.storage.errors import TEMPORARY_ERRORS, Corrupt
from raftnode.storage.read_back import Damage, WrittenFile
from raftnode.storage.storage import Storage

BYTES_PER_SECOND: Final = 16 << 20
PAUSE_FACTOR: Final = 100
PAUSE_US_MAX: Final = 3600_000_000
LISTINGS_PER_PAUSE: Final = 6


@attrs.define(eq=False)
class Scrubber:
    """Checks one server's files, and knows which of them are damaged."""

    _storage: Storage
    _pause_us_min: int
    _say: Say
    _runtime: Runtime
    scrub_others: Callable[[], Iterable[Damage]] = attrs.field(default=tuple, init=False)
    """Checks and repairs the application's small files in each round. It blocks."""
    damaged: dict[Path, Damage] = attrs.field(factory=dict, init=False)
    """The segments and snapshots that have yet to be replaced."""
    read_bytes: int = attrs.field(default=0, init=False)
    """How much has been checked since the start."""
    _damaged_others: list[Damage] = attrs.field(factory=list, init=False)
    _suspects: dict[Path, None] = attrs.field(factory=dict, init=False)
    _has_suspects: Signal = attrs.field(init=False)
    _has_found: Signal = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._has_found = self._runtime.signal()
        self._has_suspects = self._runtime.signal()

    @property
    def unrepaired(self) -> list[Damage]:
        """All damage that is known and still there."""
        return [*self.damaged.values(), *self._damaged_others]

    def next_finding(self) -> Signal:
        """Return a signal that is set when `damaged` grows. Only one task may wait for that."""
        self._has_found = self._runtime.signal()
        return self._has_found

    def suspect(self, path: Path) -> None:
        """Check a segment or a snapshot soon, because using it has failed."""
        self._suspects[path] = None
        self._has_suspects.set()

    async def scrub_regularly(self) -> None:
        """Scrub in the background until cancelled."""
        pause_us = self._pause_us_min
        while True:
            due_us = self._runtime.now_us() + pause_us
            while self._runtime.now_us() < due_us:
                await self._runtime.sleep(self._pause_us_min // LISTINGS_PER_PAUSE)
                for path in await self._runtime.run_blocking(self._storage.check_names):
                    self.suspect(path)
            read_bytes = self.read_bytes
            await self.scrub(is_paced=True)
            reading_us = _reading_us(self.read_bytes - read_bytes)
            pause_us = max(min(PAUSE_FACTOR * reading_us, PAUSE_US_MAX), self._pause_us_min)

    async def check_suspects(self) -> None:
        """Check the suspected files at full speed, until cancelled."""
        while True:
            await self._has_suspects.wait()
            self._has_suspects = self._runtime.signal()
            suspects, self._suspects = self._suspects, {}
            for path in suspects:
                if path not in self.damaged:
                    await self.check(path)

    async def scrub(self, *, is_paced: bool = False) -> list[Damage]:
        """Check all files once, and return the damage. Segments and snapshots are repaired afterwards."""
        others = [*self._storage.restore_lock_and_clock(), *await self._runtime.run_blocking(self.scrub_others)]
        if (record := await self._runtime.run_blocking(self._storage.scrub_log_end)) is not None:
            others.append(record)
        known = {damage.path for damage in self._damaged_others}
        for damage in others:
            if damage.path not in known:
                self._say("a file is damaged", why=str(damage))
            if damage.is_repaired:
                self._say("file repaired", path=str(damage.path))
        self._damaged_others = [damage for damage in others if not damage.is_repaired]
        found = [await self.check(path, is_paced=is_paced) for path in self._storage.files()]
        return [*filter(None, found), *others]

    async def check(self, path: Path, *, is_paced: bool = False) -> Damage | None:
        """Read a segment or a snapshot, and record any damage. A file that is no longer in use counts as intact."""
        # A file can be recycled or replaced while it is read, so only a second failure counts.
        why = await self._read(path, is_paced=is_paced) and await self._read(path, is_paced=False)
        if why is None or path not in self._storage.files():
            return None
        if path not in self.damaged:
            self.damaged[path] = Damage(path, why)
            self._say("a file is damaged", why=str(self.damaged[path]))
            self._has_found.set()
        return self.damaged[path]

    async def confirm_repairs(self) -> None:
        """Forget the damaged files that are gone for good, or have been replaced. Raises DiskFailed."""
        for path in [*self.damaged]:
            if await self.check(path) is None:
                await self._runtime.run_blocking(self._storage.flush_directory)
                del self.damaged[path]
                self._say("file repaired", path=str(path))

    async def _read(self, path: Path, *, is_paced: bool) -> str | None:
        """Return what is wrong with a file, if anything."""
        while (file := self._storage.files().get(path)) is not None:
            try:
                await self._take_steps(file, is_paced=is_paced)
                return None
            except Corrupt as error:
                return f"{error.why} (offset {error.offset})"
            except FileNotFoundError:
                return "it is missing"
            except OSError as error:
                if error.errno not in TEMPORARY_ERRORS:
                    return error.strerror or str(error)
            await self._runtime.sleep(self._pause_us_min // LISTINGS_PER_PAUSE)
        return None

    async def _take_steps(self, file: WrittenFile, *, is_paced: bool) -> None:
        with closing(file.check(self._storage.filesystem)) as steps:
            # An open file would keep its disk space after it is removed.
            while file.path in self._storage.files():
                size_bytes = await self._runtime.run_blocking(next, steps, None)
                if size_bytes is None:
                    return
                self.read_bytes += size_bytes
                if is_paced:
                    await self._runtime.sleep(_reading_us(size_bytes))


def _reading_us(size_bytes: int) -> int:
    return size_bytes * 1_000_000 // BYTES_PER_SECOND
