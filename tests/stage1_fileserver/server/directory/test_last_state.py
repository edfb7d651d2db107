"""The record of a clean shutdown only ever stops a server whose replay has really diverged."""

from __future__ import annotations

from pathlib import Path

import pytest

from fileserver.server.backend.machine import StoreMachine
from fileserver.server.directory import last_state
from fileserver.server.directory.last_state import LAST_STATE_NAME, LastState, ReplayDiverged
from fileserver.store.store import Store
from raftnode.sessions.replica import Replica


def state_at(index: int, *, version: int = 5, cluster_id: int = 77) -> tuple[Store, Replica]:
    store = Store()
    store.version = version
    replica = Replica(StoreMachine(store))
    replica.applied_index = index
    replica.cluster_id = cluster_id
    return store, replica


@pytest.fixture
def recorded(tmp_path: Path) -> LastState:
    last_state.record(tmp_path, *state_at(10))
    found = last_state.read(tmp_path)
    assert found is not None
    return found


def test_another_result_at_the_same_position_is_refused(recorded):
    recorded.require_same(*state_at(10))
    with pytest.raises(ReplayDiverged, match=r"entry 10, .* reaches version 4 .* had reached version 5"):
        recorded.require_same(*state_at(10, version=4))


@pytest.mark.parametrize("field", ["cluster_id", "applied_index", "history", "clock_us"])
def test_other_entries_may_have_another_result(recorded, field):
    store, replica = state_at(10, version=4)
    setattr(replica, field, 123)
    recorded.require_same(store, replica)


def test_damage_never_yields_another_record(tmp_path, recorded):
    path = tmp_path / LAST_STATE_NAME
    intact = path.read_bytes()
    for offset, byte in enumerate(intact):
        flipped = intact[:offset] + bytes([byte ^ 1]) + intact[offset + 1 :]
        for damaged in (intact[:offset], flipped):
            path.unlink()
            path.write_bytes(damaged)
            assert last_state.read(tmp_path) in (None, recorded)


@pytest.mark.parametrize(("index", "cluster_id"), [(0, 0), (9, 77)])
def test_a_shutdown_before_the_end_of_the_replay_keeps_the_record(tmp_path, recorded, index, cluster_id):
    last_state.record(tmp_path, *state_at(index, cluster_id=cluster_id))
    assert last_state.read(tmp_path) == recorded


@pytest.mark.parametrize(("index", "cluster_id"), [(11, 77), (3, 78)])
def test_a_later_state_or_a_new_cluster_replaces_the_record(tmp_path, recorded, index, cluster_id):
    last_state.record(tmp_path, *state_at(index, cluster_id=cluster_id))
    assert last_state.read(tmp_path) not in (None, recorded)


def test_a_shutdown_halfway_through_an_entry_keeps_the_record(tmp_path, recorded):
    store, replica = state_at(20)
    replica.is_halfway = True
    last_state.record(tmp_path, store, replica)
    assert last_state.read(tmp_path) == recorded


def test_a_shutdown_while_a_snapshot_is_installed_keeps_the_record(tmp_path, recorded):
    store, replica = state_at(20)
    store.unload()
    last_state.record(tmp_path, store, replica)
    assert last_state.read(tmp_path) == recorded


def test_a_failed_write_only_logs_a_warning(tmp_path, caplog):
    (tmp_path / LAST_STATE_NAME).mkdir()
    last_state.record(tmp_path, *state_at(20))
    assert "wasn't recorded" in caplog.text
    assert last_state.read(tmp_path) is None
