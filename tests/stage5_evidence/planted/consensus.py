"""Bugs in how the node and the Raft core work together."""

from __future__ import annotations

from collections.abc import Iterable

from attrs import evolve

from statemachine.interface.events import Event, HardState, Persisted, ReadBarrier, Timeout
from statemachine.interface.ready import BarrierConfirmed, Ready
from tests.stage5_evidence.planted.buggy_server import BuggyServer


class AcknowledgedBeforeSaved(BuggyServer):
    """After a power cut, acknowledged changes are gone."""

    known_from = "nodedb#161"
    conditions = "faults=power-cut"

    def drained(self, ready: Ready) -> Ready:
        """Let messages go that should wait for the disk."""
        ready.messages += ready.messages_after_save
        ready.messages_after_save = []
        return ready


class LeaderCountsUnsavedEntries(BuggyServer):
    """The leader's disk fails while it writes a change that was acknowledged already, and the change is lost."""

    first_seed = 4
    known_from = "canonical/raft#320"
    conditions = "faults=slow-disk,power-cut fault-pause-us=500000 think-us=50000"

    def drained(self, ready: Ready) -> Ready:
        """Report a save before it has begun."""
        if ready.stretches:
            last = ready.stretches[-1]
            self.node.raft.step(Persisted(last.term, last.last_index, ready.hard_state), self.clock.now_us())
        return ready


class _HardStateBug(BuggyServer):
    """A server that saves another term or vote than it should."""

    _meant: tuple[HardState, HardState] | None = None

    def saved_instead(self, state: HardState) -> HardState:
        """Return what is saved instead of that."""
        raise NotImplementedError

    def drained(self, ready: Ready) -> Ready:
        """Exchange what is to be saved."""
        if ready.hard_state is not None:
            saved = self.saved_instead(ready.hard_state)
            self._meant = saved, ready.hard_state
            ready.hard_state = saved
        return ready

    def steps(self, event: Event) -> Iterable[Event]:
        """Report that everything was saved as it should."""
        if isinstance(event, Persisted) and self._meant is not None and event.hard_state == self._meant[0]:
            event = evolve(event, hard_state=self._meant[1])
        return (event,)


class VoteNotSaved(_HardStateBug):
    """A restarted server votes twice in one term, two leaders serve it, and changes are lost."""

    known_from = "PySyncObj#84, tikv#1610"
    conditions = "faults=kill,kill-all fault-pause-us=1000000"

    def saved_instead(self, state: HardState) -> HardState:
        """Forget the vote."""
        return evolve(state, voted_for=None)


class TermNotSaved(_HardStateBug):
    """After a restart of all servers, terms begin anew and acknowledged changes are overwritten."""

    known_from = "PySyncObj#201"
    conditions = "faults=kill,kill-all fault-pause-us=1000000"

    def saved_instead(self, state: HardState) -> HardState:
        """Save the term before."""
        return evolve(state, current_term=max(state.current_term - 1, 0), voted_for=None)


class BarrierReleasedEarly(BuggyServer):
    """A leader that was cut off answers reads with old contents."""

    known_from = "tikv#964, etcd#6005"
    conditions = (
        "faults=partition,one-way,hand-over fault-pause-us=500000 delay-us-min=10000 delay-us-max=30000 "
        "clients=6 think-us=100000 patience-us=300000 weights=8,0,3,0,0,0,0 files=1 users=0 past=0.0 transactions=0.0"
    )

    def __init__(self, *arguments: object) -> None:
        """Begin without barriers."""
        super().__init__(*arguments)  # type: ignore[arg-type]
        self._asked: list[int] = []
        self._released: set[int] = set()

    def steps(self, event: Event) -> Iterable[Event]:
        """Remember each barrier that is asked for."""
        if isinstance(event, ReadBarrier) and self.node.raft.is_leader:
            self._asked.append(event.barrier)
        return (event,)

    def drained(self, ready: Ready) -> Ready:
        """Confirm it before any other server has answered."""
        ready.barriers = [each for each in ready.barriers if each.barrier not in self._released]
        ready.barriers_failed = [each for each in ready.barriers_failed if each not in self._released]
        new = [each for each in self._asked if all(each != confirmed.barrier for confirmed in ready.barriers)]
        ready.barriers += [BarrierConfirmed(each, self.node.raft.commit_index) for each in new]
        self._released.update(new)
        self._asked.clear()
        return ready


class AnswerConfirmsLaterBarriers(BuggyServer):
    """A read misses an acknowledged change, because it takes the answer to an earlier read that was still in flight."""

    known_from = "tikv#7971"
    conditions = (
        "faults=none servers=5 delay-us-min=1000 delay-us-max=30000 clients=12 think-us=20000 "
        "weights=8,0,3,0,0,0,0 files=1 users=0 past=0.0 transactions=0.0"
    )
    seconds = 5
    _latest_barrier = 0

    def steps(self, event: Event) -> Iterable[Event]:
        """Remember the latest barrier."""
        if isinstance(event, ReadBarrier):
            self._latest_barrier = event.barrier
        return (event,)

    def drained(self, ready: Ready) -> Ready:
        """Credit each answer to that barrier, which is harmless unless barriers overlap."""
        ready.barriers = [BarrierConfirmed(self._latest_barrier, each.read_index) for each in ready.barriers]
        return ready


class TimeoutIgnored(BuggyServer):
    """When the leader dies, nobody takes over."""

    conditions = "faults=kill"

    def steps(self, event: Event) -> Iterable[Event]:
        """Ignore timeouts once the first leader is known."""
        raft = self.node.raft
        return () if isinstance(event, Timeout) and raft.current_term > 1 and not raft.is_leader else (event,)
