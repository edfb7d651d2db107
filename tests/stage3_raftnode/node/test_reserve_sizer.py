"""The reserve follows the last snapshot, the log since, and the application's totals."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from lab.simulation.cluster.simulated_disk import SimulatedDisk
from raftnode.disk_tasks.reserve_sizer import ReserveSizer, StateTotals
from raftnode.storage.shortage import Shortage
from tests.stage3_raftnode.storage.storage_tools import opened

KIB = 1 << 10
MIB = 1 << 20
SNAPSHOT_BYTES = 2 * MIB


class Server:
    """A disk of 64 MiB, whose state has two parts."""

    def __init__(self, disk: SimulatedDisk, storage) -> None:
        self.disk = disk
        self.storage = storage
        self.parts = [SNAPSHOT_BYTES, 0]
        self.sizer = ReserveSizer(storage)
        self.sizer.measure = lambda: StateTotals(by_content=tuple(self.parts))
        self.sizer.note_snapshot(SNAPSHOT_BYTES, self.sizer.measure())
        self.resize()

    def resize(self, logged_bytes: int = 0) -> None:
        for _ in range(2):  # The second time, the sizer sees what the first top-up has taken.
            self.sizer.resize(logged_bytes, is_snapshot_running=False)
            self.storage.top_up_reserve()


@pytest.fixture
def server() -> Iterator[Server]:
    disk = SimulatedDisk()
    disk.space_bytes = 64 * MIB
    with opened(disk) as (storage, _):
        yield Server(disk, storage)


@pytest.mark.parametrize(
    ("logged_mib", "grown_mib", "added_mib"),
    [
        pytest.param(4, 0, 4, id="overwrites"),
        pytest.param(4, 4, 4, id="new files count once"),
        pytest.param(1, 4, 7, id="what the log lacks counts twice"),
    ],
)
def test_the_larger_measurement_counts(server: Server, logged_mib: int, grown_mib: int, added_mib: int) -> None:
    before_bytes = server.storage.reserve.size_bytes
    server.parts[0] += grown_mib * MIB
    server.resize(logged_mib * MIB)
    assert server.storage.reserve.size_bytes - before_bytes == pytest.approx(added_mib * MIB, rel=0.1)


def test_data_that_moves_between_parts_uses_up_the_allowance_until_a_snapshot_measures_it(server: Server) -> None:
    server.disk.space_bytes = server.disk.used_bytes()
    server.parts = [SNAPSHOT_BYTES - 300 * KIB, 300 * KIB]
    server.resize()
    assert server.storage.shortage() == Shortage.RESERVE
    server.parts = [0, SNAPSHOT_BYTES]
    server.resize()
    assert server.storage.shortage() == Shortage.ALLOWANCE
    server.sizer.note_snapshot(SNAPSHOT_BYTES, server.sizer.measure())
    server.resize()
    assert server.storage.shortage() == Shortage.NONE


def test_a_snapshot_that_did_not_fit_corrects_the_estimate(server: Server) -> None:
    server.disk.space_bytes = server.disk.used_bytes()
    server.sizer.unsaved_bytes = 10 * MIB
    server.resize()
    assert server.storage.shortage() == Shortage.ALLOWANCE
    server.disk.space_bytes += server.storage.reserve.missing_bytes
    server.resize()
    assert server.storage.shortage() == Shortage.NONE
    assert server.storage.reserve.size_bytes > 18 * MIB
