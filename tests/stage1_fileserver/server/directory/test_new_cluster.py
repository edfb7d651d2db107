"""A new cluster of one server's files, though the machine crashes while it is made."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest

from fileserver.config import Address
from fileserver.config.servers import server_at
from fileserver.model.commands import Proposal, Write
from fileserver.server.directory.new_cluster import make_new_cluster
from fileserver.server.directory.replay import replay
from fileserver.store.formats.batches import encode_batch
from fileserver.store.tables.imports import SKIPPED_VERSIONS
from lab.simulation.cluster.simulated_disk import SimulatedCrash, SimulatedDisk, Survival
from raftnode.sessions.entries import encode_batch as encode_entry
from raftnode.sessions.entries import encode_open_session
from raftnode.storage.log_format import StorageIdentity
from raftnode.storage.storage import Storage
from statemachine.interface.events import HardState, Stretch
from tests.stage3_raftnode.storage.storage_tools import small_segments

pytestmark = pytest.mark.full

IDENTITY = StorageIdentity("demo", 3)
SERVER = server_at(3, Address("127.0.0.1", 8082), has_memcached=False)
OLD_ID = 77


def disk_with_data(directory: Path, seed: int) -> SimulatedDisk:
    """Return the disk of server 3, which has one file."""
    disk = SimulatedDisk(seed)
    storage, _ = Storage.open(directory, IDENTITY, disk)
    batch = encode_batch([Proposal((Write(b"file", b"content"),))], cluster_version=1)
    entries = b"", encode_open_session(0, 3, OLD_ID, 0), encode_entry(0, 2, 1, 0, batch)
    storage.save(HardState(1, 2), [Stretch(1, 1, entries)])
    storage.close()
    return disk


def found(disk: SimulatedDisk, directory: Path) -> tuple[int, bool]:
    """Return the last version that a server starts with, and whether it belongs to a new cluster."""
    storage, recovered = Storage.open(directory, IDENTITY, disk)
    store, replica = replay(storage.snapshots, recovered.snapshot, recovered.stretches)
    storage.close()
    record = store.lookup(b"file")
    assert record is not None
    assert record.content == b"content"
    is_new = replica.cluster_id != OLD_ID
    assert (replica.members is not None and replica.members.voters == {3}) is is_new
    return store.version, is_new


@pytest.mark.parametrize("survival", Survival)
def test_a_crash_leaves_the_old_server_or_the_new_cluster(
    tmp_path: Path, survival: Survival, monkeypatch: pytest.MonkeyPatch
) -> None:
    small_segments(monkeypatch)
    outcomes = set()
    crashes = 0
    while True:
        disk = disk_with_data(tmp_path, seed=crashes)
        disk.crash_at_call = disk.call_count + crashes + 1
        try:
            make_new_cluster(disk, tmp_path, SERVER)
            break
        except SimulatedCrash:
            disk.power_cut(Random(crashes), survival)
        crashes += 1
        outcome = found(disk, tmp_path)
        assert outcome in ((1, False), (1 + SKIPPED_VERSIONS, True))
        outcomes.add(outcome)
        make_new_cluster(disk, tmp_path, SERVER)
        assert found(disk, tmp_path)[1]
    assert len(outcomes) == 2
    assert crashes > 10


@pytest.mark.parametrize(("term", "time_us"), [(1, 5_000_000), (9, 0)])
def test_the_time_goes_on_from_a_reading_of_the_same_term(tmp_path: Path, term: int, time_us: int) -> None:
    """Another leader's may be later than the log, and files would expire early."""
    disk = disk_with_data(tmp_path, seed=1)
    storage, _ = Storage.open(tmp_path, IDENTITY, disk)
    storage.save_clock(5_000_000, term)
    storage.close()
    make_new_cluster(disk, tmp_path, SERVER)
    storage, recovered = Storage.open(tmp_path, IDENTITY, disk)
    storage.close()
    assert recovered.clock_us == time_us
