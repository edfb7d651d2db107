"""The replicated state: batches of sessions once and in order, cluster time, snapshots of all of it."""

from __future__ import annotations

from collections.abc import Iterator
from io import BytesIO

import cbor2
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftnode.cluster_id import PREDECESSORS_MAX
from raftnode.sessions.entries import (
    BadEntry,
    EntryKind,
    encode_batch,
    encode_open_session,
    encode_tick,
    encode_upgrade,
    version_of,
)
from raftnode.sessions.replica import BatchApplied, BatchOutOfSequence, Outcome, Replica, SessionOpened, SessionProgress
from raftnode.versions import FIRST_VERSION, ClusterVersion, ReleaseTooOld
from statemachine.interface.configuration import CONFIGURATION_KIND, Configuration
from tests.stage3_raftnode.node.machines import ListMachine


class Log:
    """A replica, and entries that are applied to it one after another."""

    def __init__(self, replica: Replica | None = None) -> None:
        self.machine = ListMachine()
        self.replica = replica or Replica(self.machine)

    def apply(self, entry: bytes) -> Outcome:
        return self.replica.apply(self.replica.applied_index + 1, entry)

    def open(self, server_id: int, nonce: int, stamp_us: int = 0) -> Outcome:
        return self.apply(encode_open_session(stamp_us, server_id, nonce, self.replica.session_number(server_id)))

    def batch(self, session: int, sequence: int, payload: bytes, acknowledged: int = 0, stamp_us: int = 0) -> Outcome:
        return self.apply(encode_batch(stamp_us, session, sequence, acknowledged, payload))


def copied(replica: Replica) -> Replica:
    """Another one, from a snapshot."""
    other = Replica(ListMachine(), replica.supported_version)
    other.machine.apply(0, 99, BytesIO(b"what was there before"))
    restore = other.begin_restore()
    for chunk in replica.snapshot():
        restore.feed(chunk)
    restore.finish()
    return other


def test_a_session_is_known_by_the_index_of_the_entry_that_opened_it() -> None:
    log = Log()
    log.apply(b"")
    assert log.open(3, 77) == SessionOpened(SessionProgress(2, 3, 77))
    assert log.replica.session_of(3) == SessionProgress(2, 3, 77)
    assert log.replica.session_of(4) is None


def test_milestones_fall_between_entries_every_few_seconds() -> None:
    log = Log()
    indexes = []
    log.replica.on_milestone = lambda: indexes.append(log.replica.applied_index)
    for seconds in (1, 2, 3, 4, 60):
        log.apply(encode_tick(seconds * 1_000_000))
    assert indexes == [2, 4]


def test_opening_again_with_the_same_nonce_changes_nothing() -> None:
    log = Log()
    log.open(3, 77)
    log.batch(1, 1, b"a")
    assert log.open(3, 77) is None
    assert log.batch(1, 2, b"b") == BatchApplied(1, 2, 2)


def test_an_entry_before_which_much_is_due_is_applied_in_several_goes() -> None:
    class SlowMachine(ListMachine):
        parts = 2

        def begin_to_advance(self, clock_us: int) -> bool:
            self.parts -= 1
            return self.parts < 0

    log = Log(Replica(SlowMachine()))
    log.open(3, 77)
    for _ in range(2):
        assert log.batch(1, 1, b"a", stamp_us=5) is None
        assert log.replica.is_halfway
        assert (log.replica.applied_index, log.replica.clock_us) == (1, 0), "nothing of the entry is to be seen"
    assert log.batch(1, 1, b"a", stamp_us=5) == BatchApplied(1, 1, 1)
    assert not log.replica.is_halfway


def test_a_batch_that_pauses_counts_once() -> None:
    class PausingMachine(ListMachine):
        pauses = 2

        def apply(self, *arguments):
            self.pauses -= 1
            return super().apply(*arguments) if self.pauses < 0 else None

    log, unpaused = Log(Replica(PausingMachine())), Log()
    log.open(3, 77)
    unpaused.open(3, 77)
    assert [log.batch(1, 1, b"a") for _ in range(3)] == [None, None, unpaused.batch(1, 1, b"a")]
    assert [*log.replica.snapshot()] == [*unpaused.replica.snapshot()]


def test_a_new_run_ends_the_servers_earlier_session() -> None:
    log = Log()
    log.open(3, 77)
    log.open(4, 77)
    log.batch(1, 1, b"a")
    assert log.open(3, 78) == SessionOpened(SessionProgress(4, 3, 78))
    assert log.machine.state.ended_sessions == [1]
    assert log.batch(1, 2, b"late") is None
    assert log.batch(2, 1, b"of the other server") == BatchApplied(2, 1, 2)
    assert log.batch(4, 1, b"b") == BatchApplied(4, 1, 3)
    assert log.machine.items == [b"a", b"of the other server", b"b"]


@pytest.mark.parametrize(
    ("sequence", "outcome"),
    [
        (1, None),
        (2, None),
        (3, BatchApplied(1, 3, 3)),
        (4, BatchOutOfSequence(1)),
        (9, BatchOutOfSequence(1)),
    ],
)
def test_only_the_next_batch_is_applied(sequence: int, outcome: Outcome) -> None:
    log = Log()
    log.open(3, 77)
    log.batch(1, 1, b"a")
    log.batch(1, 2, b"b")
    assert log.batch(1, sequence, b"c") == outcome
    assert len(log.machine.items) == (3 if sequence == 3 else 2)


def test_a_batch_of_an_unknown_session_is_never_applied() -> None:
    log = Log()
    assert log.batch(5, 1, b"a") is None
    assert log.machine.items == []


@pytest.mark.parametrize("replaced", [0, 1, 3])
def test_a_session_that_replaces_another_than_the_open_one_is_never_opened(replaced: int) -> None:
    """An earlier run asked for it, and the request came late."""
    log = Log()
    log.open(3, 77)
    log.open(3, 78)
    log.batch(2, 1, b"a")
    assert log.apply(encode_open_session(0, 3, 79, replaced)) is None
    assert log.batch(2, 2, b"b") == BatchApplied(2, 2, 2)


def test_earlier_versions_replaced_whatever_session_was_open() -> None:
    log = Log()
    log.open(3, 77)
    entry = bytes((EntryKind.EARLIER_OPEN_SESSION,)) + encode_open_session(0, 3, 78)[1:]
    assert log.apply(entry) == SessionOpened(SessionProgress(2, 3, 78))
    assert list(log.replica.sessions) == [2]
    assert log.apply(entry) is None


def test_results_are_kept_until_acknowledged() -> None:
    log = Log()
    log.open(3, 77)
    session = log.replica.sessions[1]
    for sequence, acknowledged, kept in [(1, 0, {1}), (2, 0, {1, 2}), (3, 2, {3}), (4, 2, {3, 4}), (5, 5, set())]:
        log.batch(1, sequence, b"%d" % sequence, acknowledged)
        assert set(session.results) == kept


def test_time_comes_in_the_entries_and_never_goes_back() -> None:
    log = Log()
    log.open(3, 77, stamp_us=100)
    assert log.batch(1, 1, b"in 50 due", stamp_us=90) == BatchApplied(1, 1, 150)
    assert log.replica.clock_us == 100
    log.apply(b"")
    log.apply(encode_tick(149))
    assert log.machine.items == []
    log.apply(encode_tick(150))
    assert log.machine.items == [b"due"]


@pytest.mark.parametrize(
    "entry",
    [
        encode_tick(20),
        encode_open_session(20, 3, 77),
        encode_open_session(20, 3, 78),
        encode_batch(20, 1, 1, 0, b"again"),
        encode_batch(20, 1, 5, 0, b"too early"),
        encode_batch(20, 99, 1, 0, b"of nobody"),
    ],
)
def test_time_passes_with_entries_that_do_nothing_else(entry: bytes) -> None:
    log = Log()
    log.open(3, 77)
    log.batch(1, 1, b"in 20 due")
    log.apply(entry)
    assert log.machine.items == [b"due"]


@pytest.mark.parametrize("entry", [b"?", CONFIGURATION_KIND + b"{}"])
def test_an_entry_that_cannot_be_read_is_not_passed_over(entry: bytes) -> None:
    log = Log()
    with pytest.raises(BadEntry):
        log.apply(entry)
    assert log.replica.applied_index == 0


def test_entries_are_applied_in_order_each_once() -> None:
    log = Log()
    log.apply(b"")
    for index in (0, 1, 3):
        with pytest.raises(AssertionError):
            log.replica.apply(index, b"")


# Snapshots


def test_a_snapshot_has_sessions_with_their_results() -> None:
    log = Log()
    log.open(3, 77, stamp_us=5)
    log.open(4, 78)
    for sequence in (1, 2, 3):
        log.batch(1, sequence, b"%d" % sequence, acknowledged=1)
    other = copied(log.replica)
    assert (other.applied_index, other.clock_us) == (5, 5)
    assert other.sessions == log.replica.sessions
    assert list(other.sessions[1].results.items()) == [(2, 2), (3, 3)]
    continued = Log(other)
    assert continued.batch(1, 3, b"again") is None
    assert continued.batch(1, 4, b"4", acknowledged=3) == BatchApplied(1, 4, 4)
    assert set(other.sessions[1].results) == {4}


def test_a_snapshot_is_of_its_moment() -> None:
    log = Log()
    log.open(3, 77)
    log.batch(1, 1, b"a")
    chunks = log.replica.snapshot()
    log.batch(1, 2, b"b")
    log.open(3, 78)
    other = Replica(ListMachine())
    restore = other.begin_restore()
    for chunk in chunks:
        restore.feed(chunk)
    restore.finish()
    assert other.applied_index == 2
    assert other.sessions[1].sequence == 1


@pytest.mark.parametrize("drawn", [1, 2, 3])
def test_a_snapshot_that_is_closed_closes_the_machines(drawn: int) -> None:
    """Also when nothing of the machine's has been drawn yet."""
    log = Log()
    log.machine.state.items = [b"%d" % number for number in range(100)]
    chunks = log.replica.snapshot()
    for _ in range(drawn):
        next(chunks)
    assert log.machine.snapshots_open == 1
    getattr(chunks, "close")()  # noqa: B009 - an Iterator need not have one
    assert log.machine.snapshots_open == 0


def test_the_history_tells_logs_apart_that_differ_in_a_batch() -> None:
    logs = [Log(), Log(), Log(), Log()]
    for log in logs:
        log.open(3, 77)
    long = bytes(100_000)
    for log, end in zip(logs, (b"one", b"one", b"two", b"one"), strict=True):
        log.batch(1, 1, long + end)
        log.apply(encode_tick(log.replica.applied_index))
    logs[3].batch(1, 2, b"another")
    histories = [log.replica.history for log in logs]
    assert histories[0] == histories[1]
    assert len(set(histories)) == 3


def test_the_cluster_id_is_the_nonce_of_the_first_session() -> None:
    log = Log()
    assert log.replica.cluster_id == 0
    log.open(3, 77)
    log.open(4, 78)
    log.open(3, 79)
    assert (log.replica.cluster_id, copied(log.replica).cluster_id) == (77, 77)


def test_a_new_cluster_has_an_id_of_its_own_and_no_sessions() -> None:
    log = Log()
    log.open(3, 77)
    log.batch(1, 1, b"kept")
    log.replica.begin_new_cluster(9, Configuration([3]), 88)
    replica = copied(log.replica)
    assert (replica.applied_index, replica.cluster_id, replica.members) == (9, 88, Configuration([3]))
    assert not replica.sessions
    assert log.machine.state.ended_sessions == [1]


def test_a_new_cluster_names_its_latest_predecessors() -> None:
    replica = Log().replica
    replica.begin_new_cluster(1, Configuration([3]), 1)
    assert copied(replica).predecessors == ()
    for cluster_id in range(2, PREDECESSORS_MAX + 3):
        replica = copied(replica)
        replica.begin_new_cluster(cluster_id, Configuration([3]), cluster_id)
    assert copied(replica).predecessors == tuple(range(PREDECESSORS_MAX + 1, 1, -1))


@pytest.mark.parametrize(("version", "forgotten"), [(FIRST_VERSION, []), (ClusterVersion(2, "0.3.0"), [2])])
def test_a_removed_server_loses_what_it_has_staged(version: ClusterVersion, forgotten: list[int]) -> None:
    """Its session stays open, since it may still run."""
    machine = ListMachine()
    log = Log(Replica(machine, supported_version=2))
    log.replica.upgrade(version)
    log.open(3, 77)
    log.open(4, 78)
    log.apply(Configuration([3]).encode())
    assert machine.state.ended_sessions == forgotten
    assert log.batch(2, 1, b"a") == BatchApplied(2, 1, 1)


def test_batches_of_earlier_versions_are_applied_and_no_part_of_the_history() -> None:
    """Servers may have them in a snapshot of that version, where there is no history."""
    log = Log()
    log.open(3, 77)
    entry = encode_batch(0, 1, 1, 0, b"a")
    assert log.apply(bytes((EntryKind.EARLIER_BATCH,)) + entry[1:]) == BatchApplied(1, 1, 1)
    assert log.replica.history == 0
    head = cbor2.dumps([2, 0, [[1, 3, 77, 1, [[1, b"1"]]]]])
    other = Replica(ListMachine())
    restore = other.begin_restore()
    for chunk in (head, *log.machine.snapshot()):
        restore.feed(chunk)
    restore.finish()
    assert (other.history, other.cluster_id, other.sessions) == (0, 0, log.replica.sessions)


class PlainMachine(ListMachine):
    """One whose snapshots can't be closed."""

    def snapshot(self) -> Iterator[bytes]:
        return iter(list(super().snapshot()))


def test_a_machine_whose_snapshots_need_no_closing() -> None:
    machine = PlainMachine()
    machine.apply(0, 1, BytesIO(b"a"))
    other = copied(Replica(machine))
    assert isinstance(other.machine, ListMachine)
    assert other.machine.items == [b"a"]


@pytest.mark.parametrize(
    "head",
    [
        b"",
        b"\xff",
        cbor2.dumps(5),
        cbor2.dumps([1, 2]),
        cbor2.dumps([1, 2, 3]),
        cbor2.dumps([1, 2, [[1, 2]]]),
        cbor2.dumps([1, 2, [[1, 2, 3, 4, [[1, b"no number"]]]]]),
        cbor2.dumps(["1", 2, []]),
        cbor2.dumps([1, 2.5, []]),
        cbor2.dumps([True, 2, []]),
        cbor2.dumps([1, 2, [[False, 2, 3, 4, []]]]),
        cbor2.dumps([1, -2, []]),
        cbor2.dumps([1, 2**63, []]),
        cbor2.dumps([2**70, 2, []]),
        cbor2.dumps([1, 2, [[1, 2, 3, cbor2.undefined, []]]]),
        cbor2.dumps([1, 2, [[1, 2, 3, 4, [[-1, b"\x01"]]]]]),
        cbor2.dumps([1, 2, [[1, 2, 3, 4, [[1, [[[]]]]]]]]),
    ],
)
def test_a_head_that_cannot_be_read(head: bytes) -> None:
    log = Log()
    log.open(3, 77)
    with pytest.raises(ValueError, match=r"."):
        log.replica.begin_restore().feed(head)
    assert log.replica.applied_index == 1
    assert set(log.replica.sessions) == {1}


def test_nothing_is_no_snapshot() -> None:
    with pytest.raises(ValueError, match="is empty"):
        Replica(ListMachine()).begin_restore().finish()


def test_a_snapshot_that_is_cut_off_changes_nothing() -> None:
    log = Log()
    log.machine.state.items = [b"%d" % number for number in range(100)]
    *chunks, _ = log.replica.snapshot()
    other = Replica(ListMachine())
    restore = other.begin_restore()
    for chunk in chunks:
        restore.feed(chunk)
    with pytest.raises(ValueError, match="cut off"):
        restore.finish()
    assert other.applied_index == 0


ENTRIES = st.one_of(
    st.just(b""),
    st.builds(encode_tick, st.integers(0, 50)),
    st.builds(encode_open_session, st.integers(0, 50), st.integers(1, 3), st.integers(1, 2)),
    st.builds(
        encode_batch, st.integers(0, 50), st.integers(1, 8), st.integers(1, 4), st.integers(0, 3), st.binary(max_size=2)
    ),
)


@given(st.lists(ENTRIES), st.integers(0, 50))
def test_a_replica_from_a_snapshot_goes_on_as_the_one_that_was_there_all_the_time(
    entries: list[bytes], taken_at: int
) -> None:
    log = Log()
    for entry in entries[:taken_at]:
        log.apply(entry)
    other = Log(copied(log.replica))
    for entry in entries[taken_at:]:
        assert other.apply(entry) == log.apply(entry)
    assert isinstance(other.replica.machine, ListMachine)
    assert other.replica.machine.state == log.machine.state
    assert other.replica.sessions == log.replica.sessions
    assert other.replica.clock_us == log.replica.clock_us
    assert other.replica.history == log.replica.history


@given(st.lists(ENTRIES))
def test_sessions_are_one_a_server_and_their_batches_without_gaps(entries: list[bytes]) -> None:
    log = Log()
    applied: dict[int, list[int]] = {}
    for entry in entries:
        outcome = log.apply(entry)
        if isinstance(outcome, BatchApplied):
            applied.setdefault(outcome.session, []).append(outcome.sequence)
        servers = [session.server_id for session in log.replica.sessions.values()]
        assert len(set(servers)) == len(servers)
    for sequences in applied.values():
        assert sequences == list(range(1, len(sequences) + 1))


def test_the_cluster_version_only_rises_and_is_part_of_snapshots() -> None:
    log = Log(Replica(ListMachine(), supported_version=3))
    for version in (ClusterVersion(3, "0.4.0"), ClusterVersion(2, "0.3.0")):
        log.apply(encode_upgrade(version))
    for replica in (log.replica, copied(log.replica)):
        assert (replica.version, replica.machine.cluster_version) == ((3, "0.4.0"), 3)
    assert version_of(encode_tick(1)) == FIRST_VERSION


def test_a_higher_cluster_version_than_the_supported_one_names_the_release() -> None:
    entry = encode_upgrade(ClusterVersion(2, "0.3.0"))
    newer, older = Log(Replica(ListMachine(), supported_version=2)), Log()
    newer.apply(entry)
    with pytest.raises(ReleaseTooOld, match=r"upgrade it to release 0\.3\.0"):
        older.apply(entry)
    with pytest.raises(ReleaseTooOld, match=r"upgrade it to release 0\.3\.0"):
        older.replica.begin_restore().feed(next(newer.replica.snapshot()))
    assert older.replica.applied_index == 0


def test_a_snapshot_says_when_the_members_changed() -> None:
    log = Log(Replica(ListMachine(), 2))
    log.apply(encode_upgrade(ClusterVersion(2, "two")))
    assert copied(log.replica).members_index == 0
    log.apply(Configuration({1, 2}).encode())
    log.apply(b"")
    assert copied(log.replica).members_index == 2


def test_an_upgrade_ends_the_doubt_about_the_members_of_an_older_snapshot() -> None:
    log = Log(Replica(ListMachine(), 2))
    log.apply(Configuration({1, 2}).encode())
    log.apply(b"")
    logs = log, Log(copied(log.replica))
    assert [each.replica.members_index for each in logs] == [1, 2]
    for each in logs:
        each.apply(encode_upgrade(ClusterVersion(2, "two")))
    assert [each.replica.members_index for each in logs] == [3, 3]
