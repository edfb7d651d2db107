"""Finds damage in the log and the snapshots of a running server, while memory still has everything to repair it.

A *pass* reads all these files slowly, once a day, and continues after a restart
(:mod:`raftnode.disk_tasks.scrub_schedule`). The small files cost next to nothing, so they are checked every minute. A
deleted segment is more urgent, since the server may still be writing to it, so the directory is listed every few
seconds. :mod:`raftnode.disk_tasks.repairer` replaces the damaged files.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import closing
from pathlib import Path
from typing import Final

import attrs

from raftnode.disk_tasks.scrub_schedule import ScrubPosition, ScrubSchedule
from raftnode.runtime import Runtime, Say, Signal
from raftnode.storage.errors import TEMPORARY_ERRORS, Corrupt
from raftnode.storage.read_back import Damage, WrittenFile, WrittenSegment
from raftnode.storage.snapshots import last_entry_of
from raftnode.storage.storage import Storage

BYTES_PER_SECOND: Final = 16 << 20
LISTINGS_PER_SAVE: Final = 6
SCHEDULE_NAME: Final = "scrub-log"


@attrs.define(eq=False)
class Scrubber:
    """Checks one server's files, and knows which of them are damaged."""

    _storage: Storage
    _period_us: int
    _say: Say
    _runtime: Runtime
    scrub_others: Callable[[], Iterable[Damage]] = attrs.field(default=tuple, init=False)
    """Checks and repairs the application's small files. It blocks."""
    damaged: dict[Path, Damage] = attrs.field(factory=dict, init=False)
    """The segments and snapshots that have yet to be replaced."""
    read_bytes: int = attrs.field(default=0, init=False)
    """How much has been checked since the start."""
    _schedule: ScrubSchedule = attrs.field(init=False)
    _damaged_others: list[Damage] = attrs.field(factory=list, init=False)
    _suspects: dict[Path, None] = attrs.field(factory=dict, init=False)
    _has_suspects: Signal = attrs.field(init=False)
    _has_found: Signal = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        path = self._storage.directory / SCHEDULE_NAME
        self._schedule = ScrubSchedule(self._storage.filesystem, path, self._period_us, self._runtime)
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
        await self._pause()  # Leave the disk to the start, and add no reads to a crash loop.
        await self._check_names()
        await self._schedule.load()
        while True:
            if self._schedule.is_due:
                await self._continue_pass()
            for _ in range(LISTINGS_PER_SAVE):
                await self._pause()
                await self._check_names()
            await self._scrub_small_files()
            await self._schedule.save()

    async def _pause(self) -> None:
        await self._runtime.sleep(self._schedule.save_us // LISTINGS_PER_SAVE)

    async def _check_names(self) -> None:
        for path in await self._runtime.run_blocking(self._storage.check_names):
            self.suspect(path)

    async def _continue_pass(self) -> None:
        schedule = self._schedule
        for position, path in sorted((_position_of(file), path) for path, file in self._storage.files().items()):
            if position >= schedule.position:
                await self.check(path, is_paced=True)
                schedule.position = ScrubPosition(position.group, position.number + 1)
                await schedule.save()
        await schedule.finish_pass()

    async def check_suspects(self) -> None:
        """Check the suspected files at full speed, until cancelled."""
        while True:
            await self._has_suspects.wait()
            self._has_suspects = self._runtime.signal()
            suspects, self._suspects = self._suspects, {}
            for path in suspects:
                if path not in self.damaged:
                    await self.check(path)

    async def scrub(self) -> list[Damage]:
        """Check all files at full speed, and return the damage. Segments and snapshots are repaired afterwards."""
        others = await self._scrub_small_files()
        found = [await self.check(path) for path in self._storage.files()]
        return [*filter(None, found), *others]

    async def _scrub_small_files(self) -> list[Damage]:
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
        return others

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
            await self._pause()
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
                    await self._runtime.sleep(size_bytes * 1_000_000 // BYTES_PER_SECOND)


def _position_of(file: WrittenFile) -> ScrubPosition:
    """Order the segments before the snapshots, and each from old to new."""
    if isinstance(file, WrittenSegment):
        return ScrubPosition(0, file.number)
    index, _ = last_entry_of(file.path)
    return ScrubPosition(1, index)
