"""Situations that have broken the caches of other mounts. This machine has ``--cached``, and the other one hasn't."""

from __future__ import annotations

import os
from contextlib import suppress
from functools import partial

import pytest

from lab.simulation.programs.mounts import PROMPT_SECONDS, TRUST_SECONDS, Mount
from tests.stage5_evidence.simulation.scenarios.cluster import SECOND_US, Settings, SimulatedCluster, near
from tests.stage5_evidence.simulation.scenarios.seeds import run_seeds
from tests.support.simulation.mounts import FLOCK, NEW, Process, Work, play

EDIT = os.O_RDWR | os.O_CREAT


class Caches:
    """Each public method is a situation. It runs in the process `me`."""

    def __init__(self, cluster: SimulatedCluster, here: Mount, there: Mount) -> None:
        self.cluster = cluster
        self.me, self.neighbour, self.remote = Process(here, 1), Process(here, 2), Process(there, 1)

    def _delay_events(self) -> None:
        self.me.mount.is_calm = False
        self.me.mount.driver.watch_lag_us = 700_000

    async def _remotely(self, work: Work) -> None:
        await self.me.runs((self.remote, work))

    async def _miss(self, path: bytes) -> None:
        with pytest.raises(FileNotFoundError):
            await self.me.cat(path)

    async def a_missing_file_appears_with_its_directory(self) -> None:
        """mountpoint-s3#831."""
        await self._miss(b"a/f")
        await self._remotely(partial(self.remote.make, b"a"))
        await self.me.sleep(PROMPT_SECONDS)
        await self._miss(b"a/f")
        await self._remotely(partial(self.remote.put, b"a/f"))
        await self.me.sleep(PROMPT_SECONDS)
        assert await self.me.cat(b"a/f")

    async def a_file_moves_between_listed_directories(self) -> None:
        """rclone#2006."""
        await self.me.make(b"a")
        await self.me.make(b"b")
        await self.me.put(b"a/f")
        await self.me.sleep(1)
        assert [await self.me.list_directory(each) for each in (b"a", b"b")] == [[b"f"], []]
        await self._remotely(partial(self.remote.rename, b"a/f", b"b/f"))
        await self.me.sleep(PROMPT_SECONDS)
        assert [await self.me.list_directory(each) for each in (b"a", b"b")] == [[], [b"f"]]

    async def files_come_and_go_during_listings(self) -> None:
        """seaweedfs#8510."""

        async def look() -> None:
            for _ in range(10):
                await self.me.list_directory(b"")
                with suppress(FileNotFoundError):
                    await self.me.cat(b"f")

        for _ in range(3):
            for change, leaves in ((self.remote.put, [b"f"]), (self.remote.remove, [])):
                await self.me.runs((self.me, look), (self.remote, partial(change, b"f")))
                await self.me.sleep(PROMPT_SECONDS)
                assert await self.me.list_directory(b"") == leaves

    async def its_own_changes_overtake_their_events(self) -> None:
        """rclone#1375."""
        self._delay_events()
        await self.me.make(b"b")
        await self._miss(b"b/f")
        assert await self.me.list_directory(b"b") == []
        await self.me.make(b"a")
        assert await self.me.list_directory(b"a") == []
        for _ in range(2):
            content = await self.me.put(b"a/f")
            assert await self.me.list_directory(b"a") == [b"f"]
            assert await self.me.cat(b"a/f") == content
        await self.me.rename(b"a", b"b")
        assert await self.me.list_directory(b"") == [b"b"]
        assert await self.me.cat(b"b/f") == content
        await self._miss(b"b/g")
        await self.me.rename(b"b/f", b"b/g")
        assert await self.me.list_directory(b"b") == [b"g"]
        await self.me.remove(b"b/g")
        assert await self.me.list_directory(b"b") == []

    async def a_name_is_taken_and_freed_before_the_events_arrive(self) -> None:
        self._delay_events()
        await self._miss(b"f")
        await self._remotely(partial(self.remote.put, b"f"))
        with pytest.raises(FileExistsError):
            await self.me.put(b"f", NEW | os.O_EXCL)
        assert await self.me.cat(b"f")
        await self._remotely(partial(self.remote.remove, b"f"))
        await self.me.put(b"f", NEW | os.O_EXCL)

    async def a_log_is_replaced_just_before_an_append(self) -> None:
        """juicefs#6346."""
        await self.me.put(b"f")
        await self.me.cat(b"f")
        self._delay_events()
        await self._remotely(partial(self.remote.remove, b"f"))
        await self._remotely(partial(self.remote.put, b"f"))
        line = await self.me.put(b"f", os.O_WRONLY | os.O_APPEND)
        assert (await self.me.cat(b"f")).endswith(line)

    async def a_lock_overtakes_the_events_of_its_last_holder(self) -> None:
        written = {}

        async def change() -> None:
            async with self.remote.open(b"lock", EDIT) as file, self.remote.lock(file, FLOCK, 5):
                for path in (b"f", b"journal"):
                    written[path] = await self.remote.put(path)

        await self.me.put(b"f")
        async with self.me.open(b"lock", EDIT) as file:
            await self.me.sleep(PROMPT_SECONDS)
            await self.me.cat(b"f")
            await self._miss(b"journal")
            await self.me.list_directory(b"")
            self._delay_events()
            await self._remotely(change)
            async with self.me.lock(file, FLOCK, 5):
                assert await self.me.list_directory(b"") == [b"f", b"journal", b"lock"]
                assert {path: await self.me.cat(path) for path in written} == written

    async def a_lock_file_overtakes_the_events_of_its_last_holder(self) -> None:
        """Git compares a branch with its expected value once it has created the lock file."""
        written = {}

        async def push() -> None:
            for path in (b"main", b"topic"):
                written[path] = await self.remote.put(path + b".lock", NEW | os.O_EXCL)
                await self.remote.rename(path + b".lock", path)

        await self.me.put(b"main")
        await self.me.sleep(1)
        await self.me.cat(b"main")
        await self._miss(b"topic")
        self._delay_events()
        await self._remotely(push)
        await self.me.put(b"main.lock", NEW | os.O_EXCL)
        assert {path: await self.me.cat(path) for path in written} == written

    async def the_machine_sleeps_through_a_change(self) -> None:
        """seaweedfs#8173."""
        self.me.mount.is_calm = False
        await self._miss(b"f")
        self._delay_events()
        self.me.mount.driver.stall((TRUST_SECONDS + 1) * SECOND_US)
        await self._remotely(partial(self.remote.put, b"f"))
        assert await self.me.cat(b"f")

    async def the_cluster_falls_silent(self) -> None:
        """seaweedfs#6182."""
        self.me.mount.is_calm = self.remote.mount.is_calm = False
        await self.me.put(b"f")
        await self.me.sleep(PROMPT_SECONDS)
        calls = [partial(self.me.cat, b"f"), partial(self.me.list_directory, b""), partial(self.me.cat, b"g")]
        for call in calls:
            with suppress(FileNotFoundError):
                await call()
        for server in self.cluster.up:
            self.cluster.pause(server, 100 * SECOND_US)
        assert await self.me.list_directory(b"") == [b"f"]  # The kernel evicts names at random, so an open may ask.
        await self._miss(b"g")
        await self.me.sleep(TRUST_SECONDS)
        for call in calls:
            with pytest.raises(OSError, match=r"Errno 5\b"):
                await call()
        await self.me.sleep(110)
        assert await self.me.cat(b"f")

    async def the_trust_ends_while_the_watch_waits_for_a_server(self) -> None:
        """The kernel answers ``stat`` by itself, so it has to be told in time."""
        self.me.mount.is_calm = self.remote.mount.is_calm = False
        await self.me.put(b"f")
        await self.me.sleep(1)
        await self.me.size_of(b"f")
        for server in self.cluster.up:
            self.cluster.pause(server, 100 * SECOND_US)
        await self.me.sleep(TRUST_SECONDS + PROMPT_SECONDS)
        with pytest.raises(OSError, match=r"Errno 5\b"):
            await self.me.size_of(b"f")
        await self.me.sleep(110)


@pytest.mark.parametrize("name", [name for name in vars(Caches) if not name.startswith("_")])
def test_a_cached_mount_stays_right_if(name: str) -> None:
    run_seeds(
        lambda cluster: play(name, cluster, partial(Caches, cluster), is_cached=True), Settings(link_quality=near)
    )
