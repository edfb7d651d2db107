"""What becomes of a mount's locks and unsaved writes when the cluster or the mount is away for longer than a lease."""

from __future__ import annotations

import os
from contextlib import suppress
from functools import partial

import pytest

from fileserver.mount.lease import LEASE_SECONDS
from lab.simulation.programs.mounts import Descriptor, Mount
from lab.simulation.programs.program import TIMEOUT_SECONDS
from tests.stage5_evidence.simulation.scenarios.cluster import SECOND_US, Settings, SimulatedCluster, near
from tests.stage5_evidence.simulation.scenarios.seeds import run_seeds
from tests.support.simulation.mounts import FLOCK, Process, Work, play

EDIT = os.O_RDWR | os.O_CREAT
AWAY_SECONDS = int(LEASE_SECONDS + max(TIMEOUT_SECONDS))
RECOVERY_SECONDS = 6


class Outages:
    """Each public method is a situation. It runs in the process `me`."""

    def __init__(self, cluster: SimulatedCluster, here: Mount, there: Mount) -> None:
        self.cluster = cluster
        self.me, self.neighbour, self.remote = Process(here, 1), Process(here, 2), Process(there, 1)
        here.is_calm = there.is_calm = False

    def _pause_cluster(self) -> None:
        for server in self.cluster.up:
            self.cluster.pause(server, AWAY_SECONDS * SECOND_US)

    async def _sit_out(self) -> None:
        await self.me.sleep(AWAY_SECONDS + RECOVERY_SECONDS)

    async def _be_suspended(self, meanwhile: Work) -> None:
        async def later() -> None:
            await self.remote.sleep(LEASE_SECONDS + 1)
            await meanwhile()

        self.me.mount.driver.stall(AWAY_SECONDS * SECOND_US)
        await self.me.runs((self.remote, later))
        await self.me.sleep(RECOVERY_SECONDS)

    async def _lock_remotely(self, path: bytes) -> None:
        async with self.remote.open(path, EDIT) as file, self.remote.lock(file, FLOCK, 0):
            pass

    async def _expect_locked(self, path: bytes) -> None:
        async def attempt() -> None:
            with pytest.raises(BlockingIOError):
                await self._lock_remotely(path)

        await self.me.runs((self.remote, attempt))

    async def _carry_on(self, file: Descriptor, first: bytes) -> None:
        second = await self.me.write(file, 1)
        await self.me.fsync(file)
        assert await self.me.read(file) == first + second

    async def _expect_fence(self) -> None:
        with pytest.raises(OSError, match="lost a lock"):
            await self.me.make(b"refused")

    async def a_lock_and_its_unsaved_write_outlast_a_paused_cluster(self) -> None:
        async with self.me.open(b"f", EDIT) as file, self.me.lock(file, FLOCK, 0):
            first = await self.me.write(file, 0)
            self._pause_cluster()
            await self._sit_out()
            await self._carry_on(file, first)
            await self._expect_locked(b"f")

    async def a_save_whose_reply_is_missed_costs_no_lock(self) -> None:
        async with self.me.open(b"f", EDIT) as file, self.me.lock(file, FLOCK, 0):
            for delay_us in (500, 2000, 5000):
                first = await self.me.write(file, 0)
                self.cluster.loop.after(delay_us, self._pause_cluster)
                with suppress(OSError):
                    await self.me.fsync(file)
                await self._sit_out()
                await self._carry_on(file, first)

    async def a_write_is_saved_although_its_lock_was_released_in_the_outage(self) -> None:
        async with self.me.open(b"f", EDIT) as file:
            async with self.me.lock(file, FLOCK, 0):
                first = await self.me.write(file, 0)
                self._pause_cluster()
            await self._sit_out()
            await self.me.runs((self.remote, partial(self._lock_remotely, b"f")))
            await self._carry_on(file, first)

    async def locks_on_other_files_do_not_matter(self) -> None:
        async with self.me.open(b"f", EDIT) as file, self.me.lock(file, FLOCK, 0):
            async with self.neighbour.open(b"g", EDIT) as other, self.neighbour.lock(other, FLOCK, 0):
                pass  # The mount still has a cached claim.
            first = await self.me.write(file, 0)
            await self._be_suspended(partial(self._lock_remotely, b"g"))
            await self._carry_on(file, first)

    async def a_change_without_a_lock_fences_the_mount(self) -> None:
        await self.me.put(b"f")
        async with self.me.open(b"f", os.O_RDONLY) as file, self.me.lock(file, FLOCK, 0):
            await self._be_suspended(partial(self.remote.put, b"f", EDIT))
            await self._expect_fence()
        await self.me.put(b"f")

    async def a_wal_database_outlasts_the_loss_of_another_lock(self) -> None:
        async with self.me.open(b"db-shm", EDIT), self.me.open(b"db-wal", EDIT) as log:
            async with self.neighbour.open(b"g", EDIT) as other, self.neighbour.lock(other, FLOCK, 0):
                first = await self.me.write(log, 0)
                await self._be_suspended(partial(self._lock_remotely, b"g"))
                await self._expect_fence()
            await self._carry_on(log, first)


@pytest.mark.parametrize("name", [name for name in vars(Outages) if not name.startswith("_")])
def test_after_an_outage(name: str) -> None:
    run_seeds(lambda cluster: play(name, cluster, partial(Outages, cluster)), Settings(link_quality=near))
