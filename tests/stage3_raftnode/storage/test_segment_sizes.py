"""Segments grow, or all have the requested size."""

import pytest

from lab.simulation.cluster.simulated_disk import SimulatedDisk
from raftnode.storage.segments import SIZE_BYTES_MIN
from raftnode.storage.storage import Storage
from statemachine.interface.events import HardState
from tests.stage3_raftnode.storage.storage_tools import (
    DIRECTORY,
    IDENTITY,
    log_names,
    opened,
    recover,
    state_of,
    stretch,
)


@pytest.mark.parametrize(("segment_bytes", "files"), [(None, 1), (1_000, 10), (4_000, 2)])
def test_segments_have_the_requested_size(segment_bytes: int | None, files: int) -> None:
    disk = SimulatedDisk()
    entries = tuple((index, 1, b"%100d" % index) for index in range(1, 41))
    for begin in (0, 20):
        # The size also applies after reopening the log.
        storage, _ = Storage.open(DIRECTORY, IDENTITY, disk, segment_bytes=segment_bytes)
        for index, term, entry in entries[begin : begin + 20]:
            storage.prepare_next()
            storage.save(HardState(1, None), (stretch(index, term, entry),))
        disk.process_killed()
    names = log_names(disk)
    sizes = {len(disk.content(DIRECTORY / name)) for name in names}
    assert sizes == {segment_bytes or SIZE_BYTES_MIN}
    assert len(names) == files
    assert state_of(recover(disk)) == (HardState(1, None), None, entries)


def test_clean_restarts_need_no_new_segments() -> None:
    """Only new entries do. Otherwise a server with few changes would collect files for months."""
    disk = SimulatedDisk()
    entries = tuple((index, 1, b"%100d" % index) for index in range(1, 41))
    for index, term, entry in entries:
        with opened(disk) as (storage, _):
            storage.save(HardState(1, None), (stretch(index, term, entry),))
            storage.prepare_next()
    assert len(log_names(disk)) == 1
    assert state_of(recover(disk)) == (HardState(1, None), None, entries)
    with opened(disk) as (storage, _):
        for index in range(41, 3_000):
            storage.save(None, (stretch(index, 1, b"%100d" % index),))
            if storage.needs_next:
                storage.prepare_next()
        assert len(log_names(disk)) == 2
