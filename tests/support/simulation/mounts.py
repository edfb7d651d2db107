"""What processes do on simulated mounts."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import TypeAlias

import pytest

from fileserver.mount import interface
from lab.simulation.checks.requests import Violation
from lab.simulation.programs.mounts import CheckedProcess, Mount
from tests.stage5_evidence.simulation.scenarios.cluster import SECOND_US, SimulatedCluster

Work: TypeAlias = Callable[[], Awaitable[object]]
NEW = os.O_RDWR | os.O_CREAT | os.O_TRUNC
FLOCK = interface.FileLock(0, is_exclusive=True, is_flock=True)
AFTER_ALL_SAVES_SECONDS = 2


class Process(CheckedProcess):
    """A process with some commands of a shell."""

    async def put(self, path: bytes, flags: int = NEW) -> bytes:
        async with self.open(path, flags) as file:
            return await self.write(file, None if flags & os.O_APPEND else 0)

    async def cat(self, path: bytes) -> bytes:
        async with self.open(path, os.O_RDONLY) as file:
            return await self.read(file)

    async def sleep(self, seconds: float) -> None:
        await self.mount.driver.sleep(seconds)

    async def runs(self, *jobs: tuple[Process, Work]) -> None:
        """Wait while processes on any mounts work at the same time."""

        async def run(work: Work, on_end: Callable[[], None]) -> None:
            await work()
            on_end()

        ends = [self.mount.driver.event() for _ in jobs]
        for (process, work), end in zip(jobs, ends, strict=True):
            process.mount.driver.spawn(partial(run, work, end.set), "process")
        for end in ends:
            await end.wait()


class Situations:
    """Each public method is one. It runs in the process `me`."""

    def __init__(self, here: Mount, there: Mount) -> None:
        self.me, self.neighbour, self.remote = Process(here, 1), Process(here, 2), Process(there, 1)

    async def _expect(self, files: dict[bytes, bytes], directory: bytes = b"") -> None:
        """Check that a directory has exactly these files on both mounts, now and later."""

        async def look(process: Process) -> None:
            leaves = await process.list_directory(directory.removesuffix(b"/"))
            assert {leaf: await process.cat(directory + leaf) for leaf in leaves} == files

        for seconds in (0, AFTER_ALL_SAVES_SECONDS):
            await self.me.sleep(seconds)
            await self.me.runs(*((each, partial(look, each)) for each in (self.me, self.remote)))

    async def a_download_replaces_its_placeholder(self) -> None:
        """rclone#4293."""
        async with self.me.open(b"f", NEW) as placeholder:
            await self.me.write(placeholder, 1)
            content = await self.me.put(b"f.part")
            await self.me.rename(b"f.part", b"f")
        await self._expect({b"f": content})

    async def a_directory_is_renamed_and_removed_before_a_save(self) -> None:
        """rclone#6809."""
        await self.me.make(b"a")
        async with self.me.open(b"a/f", NEW) as file:
            await self.me.write(file, 0)
            await self.me.rename(b"a", b"b")
            await self.me.remove(b"b/f")
            await self.me.remove(b"b", is_directory=True)
        await self._expect({})

    async def an_unlink_overtakes_the_release(self) -> None:
        """rclone#6739."""
        for _ in range(8):
            await self.me.put(b"f")
            await self.me.remove(b"f")
        await self._expect({})

    async def a_file_is_renamed_during_its_save(self) -> None:
        """rclone#9574."""
        for _ in range(5):
            async with self.me.open(b"f.new", NEW) as file:
                content = await self.me.write(file, 0)
                rename = partial(self.neighbour.rename, b"f.new", b"f")
                await self.me.runs((self.me, partial(self.me.fsync, file)), (self.neighbour, rename))
        await self._expect({b"f": content})

    async def files_leave_a_temporary_directory_just_after_their_close(self) -> None:
        """rclone#4417."""
        await self.me.make(b"a")
        await self.me.make(b"b")
        files = {}
        for leaf in (b"1", b"2", b"3", b"4"):
            files[leaf] = await self.me.put(b"a/new")
            await self.me.rename(b"a/new", b"b/" + leaf)
        await self._expect(files, b"b/")

    async def a_file_stays_open_for_longer_than_every_cache_and_is_renamed(self) -> None:
        """rclone#8082, s3fs-fuse#970."""
        async with self.me.open(b"f", NEW) as file:
            content = await self.me.write(file, 0)
            await self.me.sleep(61)
            content += await self.me.write(file, 1)
            assert await self.me.list_directory(b"") == [b"f"]
            await self.me.rename(b"f", b"g")
            assert await self.me.size_of(b"g") == len(content)
            with pytest.raises(FileNotFoundError):
                await self.me.size_of(b"f")
        await self._expect({b"g": content})

    async def a_file_is_read_during_its_save(self) -> None:
        """rclone#5984."""

        async def read(content: bytes) -> None:
            assert await self.neighbour.cat(b"f") == content

        for _ in range(5):
            async with self.me.open(b"f", NEW) as file:
                reading = partial(read, await self.me.write(file, 0))
                await self.me.runs((self.me, partial(self.me.fsync, file)), (self.neighbour, reading))

    async def an_unlinked_file_stays_usable(self) -> None:
        """seaweedfs#10982."""
        first = await self.me.put(b"f")
        async with self.me.open(b"f", os.O_RDWR) as file:
            await self.me.write(file, 1)
            await self.me.remove(b"f")
            await self.me.truncate(file, 1)
            second = await self.me.write(file, 1)
            assert await self.me.read(file) == first + second
        await self._expect({})

    async def several_writers_create_a_name_that_was_just_unlinked(self) -> None:
        """gcsfuse#4813."""
        writers = (self.me, self.neighbour, self.remote)
        for _ in range(5):
            await self.me.runs(*((each, partial(each.put, b"f", os.O_WRONLY | os.O_CREAT)) for each in writers))
            await self.me.remove(b"f")

    async def two_mounts_append_in_turn(self) -> None:
        """juicefs#6545."""
        lines: list[bytes] = []

        async def echo(process: Process) -> None:
            lines.append(await process.put(b"log", os.O_WRONLY | os.O_CREAT | os.O_APPEND))

        for process in (self.me, self.remote) * 4:
            await self.me.runs((process, partial(echo, process)))
        await self._expect({b"log": b"".join(lines)})

    async def a_lock_is_taken_again_after_another_machine_wrote_without_it(self) -> None:
        """The next holder may miss that write for a moment, but never the write of the last holder."""
        me = self.me
        me.mount.driver.watch_lag_us = 700_000
        first = await me.put(b"f")
        async with me.open(b"f", os.O_RDWR) as file, me.open(b"lock", NEW) as lock_file:
            async with me.lock(lock_file, FLOCK, 0):
                second = await me.write(file, 0)
                await me.fsync(file)
                await me.read(file)
                await me.runs((self.remote, partial(self.remote.put, b"f", os.O_RDWR)))
                await me.put(b"other")
            async with me.lock(lock_file, FLOCK, 0, guarded=file):
                assert await me.read(file) == second
                with pytest.raises(Violation, match="a read is outdated"):
                    me.mount.environment.mounts.reads(me.mount.name, file.number, file.since, first)
            await me.sleep(AFTER_ALL_SAVES_SECONDS)
            assert await me.read(file) not in (first, second)

    async def _race_for(self, name: bytes) -> None:
        """Let three processes make the same renames. The checker demands a change for each success."""

        async def claim(process: Process, old: bytes) -> None:
            await process.sleep(process.mount.driver.rng.uniform(0, 0.02))
            with suppress(FileNotFoundError):
                await process.rename(old, old + b"x")

        racers = (self.me, self.neighbour, self.remote)
        for number in range(10):
            old = name + b"x" * number
            await self.me.sleep(0.2)
            await self.me.runs(*((each, partial(each.size_of, old)) for each in racers))
            await self.me.runs(*((each, partial(claim, each, old)) for each in racers))

    async def two_machines_rename_one_directory(self) -> None:
        await self.me.make(b"job")
        await self._race_for(b"job")

    async def two_machines_rename_one_open_file(self) -> None:
        await self.me.put(b"job")
        async with self.me.open(b"job", os.O_RDONLY):
            await self._race_for(b"job")

    async def _replace(self, times: int) -> None:
        for _ in range(times):
            await self.remote.put(b"f.new")
            await self.remote.rename(b"f.new", b"f")

    async def an_open_file_is_replaced_and_opened_again(self) -> None:
        """mountpoint-s3#401."""
        old = await self.me.put(b"f")
        async with self.me.open(b"f", os.O_RDONLY) as file:
            assert await self.me.read(file) == old
            await self.me.runs((self.remote, partial(self._replace, 1)))
            assert await self.me.cat(b"f") not in (old, b"")
            assert await self.me.read(file) == old

    async def a_name_is_opened_while_it_is_replaced_again_and_again(self) -> None:
        """gcsfuse#4920."""

        async def read() -> None:
            for _ in range(20):
                assert await self.me.cat(b"f")

        await self.me.put(b"f")
        await self.me.runs((self.remote, partial(self._replace, 15)), (self.me, read))

    async def a_directory_is_listed_while_another_machine_renames_it(self) -> None:
        """An empty listing would make ``rsync --delete`` remove the copies."""

        async def look() -> None:
            with pytest.raises(FileNotFoundError):  # noqa: PT012 - any of the listings may be the one
                while True:
                    assert await self.me.list_directory(b"a") == [b"f"]

        await self.me.make(b"b")
        await self.me.put(b"b/f")
        for _ in range(5):
            await self.me.rename(b"b", b"a")
            await self.me.runs((self.me, look), (self.remote, partial(self.remote.rename, b"a", b"b")))

    async def a_file_is_removed_after_another_machine_has_put_a_directory_there(self) -> None:
        """The kernel may still remember the file, so it passes the call on instead of refusing it."""
        await self.me.runs((self.remote, partial(self.remote.make, b"f")))
        file_system = self.me.mount.kernel.file_system
        with pytest.raises(IsADirectoryError):
            await file_system.unlink(interface.Process(pid=1, uid=0, gid=0), interface.ROOT, b"f")


def play(
    name: str,
    cluster: SimulatedCluster,
    situations: Callable[[Mount, Mount], object] = Situations,
    *,
    is_cached: bool = False,
) -> None:
    simulation = cluster.simulation
    cluster.wait_for_leader()
    cluster.change(1)
    mounted = partial(Mount, simulation.environment, simulation.servers, has_faults=False)
    here, there = mounts = [mounted("A", is_cached=is_cached), mounted("B")]

    def run(mount: Mount, work: Callable[[], Awaitable[None]]) -> None:
        task = mount.driver.spawn(work, "process")
        cluster.loop.run_while(lambda: task in mount.driver.tasks, cluster.loop.now_us + 300 * SECOND_US)
        assert task not in mount.driver.tasks, "a call hangs"

    try:
        for mount in mounts:
            run(mount, mount.kernel.file_system.start)
        run(here, getattr(situations(here, there), name))
        for mount in mounts:
            run(mount, mount.unmount)
    finally:
        for mount in mounts:
            mount.kill()
