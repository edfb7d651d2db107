"""Bugs in how the members of a cluster change."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import ClassVar

from statemachine.interface.configuration import Configuration
from statemachine.interface.events import Event
from statemachine.interface.ready import Ready
from statemachine.roles.leader.leadership import Leadership
from statemachine.roles.leader.membership import Membership
from tests.stage5_evidence.planted.buggy_server import BuggyServer

CONDITIONS = "faults=members,kill,partition fault-pause-us=500000 servers=5"


class _BadMembership(Membership):
    """A leader's part that changes the members in a wrong way."""


class _MembershipBug(BuggyServer):
    conditions = CONDITIONS
    part: ClassVar[type[Membership]]

    def steps(self, event: Event) -> Iterable[Event]:
        """Exchange the leader's part that changes the members."""
        state = self.node.raft._state  # noqa: SLF001
        if isinstance(state, Leadership):
            state._membership.__class__ = self.part  # noqa: SLF001
        return (event,)


class _Hasty(_BadMembership):
    _is_committed = True  # type: ignore[assignment]


class MembersChangedTooEarly(_MembershipBug):
    """A new leader changes the members without knowing of its predecessor's change, and two majorities decide."""

    known_from = "Ongaro 2015 (raft-dev)"
    part = _Hasty


class _Direct(_BadMembership):
    def advance(self) -> None:
        """Let the new voters decide alone at once."""
        present = self._raft.configuration
        if not present.is_settled and self._is_committed:
            self._append(present.joint().final())


class MembersChangedWithoutJointConsensus(_MembershipBug):
    """Majorities of the old and the new servers decide differently."""

    known_from = "thesis, figure 4.1"
    part = _Direct


class _OneMajority(Configuration):
    """Counts the old and the new voters together."""

    __slots__ = ()

    def is_quorum(self, servers: Collection[int]) -> bool:
        """Return whether these are a majority of all."""
        return 2 * len(self.electors.intersection(servers)) > len(self.electors)

    def quorum_value(self, values: Mapping[int, int]) -> int:
        """Return what a majority of all has reached."""
        return sorted([values.get(each, 0) for each in self.electors])[(len(self.electors) - 1) // 2]


class OldAndNewMembersCountedTogether(BuggyServer):
    """While the members change, a majority of all servers decides, not one of the old and one of the new ones."""

    conditions = CONDITIONS

    def steps(self, event: Event) -> Iterable[Event]:
        """Exchange the way in which majorities are counted."""
        object.__setattr__(self.node.raft.configuration, "__class__", _OneMajority)
        return (event,)


class _LearnersCount(Configuration):
    """Counts every server that receives the log."""

    __slots__ = ()

    def quorum_value(self, values: Mapping[int, int]) -> int:
        """Return what as many servers have reached as there would have to be voters."""
        needed = len(self.voters) // 2 + 1
        return sorted([values.get(each, 0) for each in self.members], reverse=True)[needed - 1]


class LearnersCountAsVoters(BuggyServer):
    """Changes are acknowledged that only servers without a vote have, and lost with the next leader."""

    conditions = CONDITIONS

    def steps(self, event: Event) -> Iterable[Event]:
        """Exchange the way in which acknowledgements are counted."""
        object.__setattr__(self.node.raft.configuration, "__class__", _LearnersCount)
        return (event,)


class _Repeated(_BadMembership):
    def why_no_change(self, target: Configuration) -> str | None:
        """Find no reason."""
        return None


class MembersChangedDuringAChange(_MembershipBug):
    """A second change begins before the first is complete, and two majorities decide."""

    part = _Repeated
    first_seed = 6


class MembersUsedWhenCommitted(BuggyServer):
    """A server that has new members in its log still lets the old ones decide."""

    known_from = "thesis, 4.1"
    conditions = "faults=members,partition fault-pause-us=200000"

    def drained(self, ready: Ready) -> Ready:
        """Return to the members that are committed."""
        self.node.raft.configuration = self.node.raft.committed_configuration
        return ready


class MembersForgottenAtRestart(BuggyServer):
    """A restarted server counts votes of the cluster's first members."""

    conditions = CONDITIONS

    def start(self) -> None:
        """Use the members from the configuration."""
        super().start()
        if self.up:
            self.node.raft.configuration = self.node.options.configuration


class MembersMissingInSnapshots(BuggyServer):
    """A restarted server counts votes of servers that have left."""

    first_seed = 11
    conditions = f"{CONDITIONS} snapshot-log-bytes=70"

    def start(self) -> None:
        """Leave the members out of snapshots."""
        super().start()
        if self.up:
            replica = self.node.replica
            snapshot = replica.snapshot

            def without_members() -> object:
                members, replica.members = replica.members, None
                try:
                    return snapshot()
                finally:
                    replica.members = members

            replica.snapshot = without_members  # type: ignore[method-assign, assignment]


class MembersKeptAfterTruncation(BuggyServer):
    """A server goes on with members that were never agreed on."""

    conditions = "faults=members,partition fault-pause-us=300000 servers=5 think-us=100000"
    first_seed = 7

    def start(self) -> None:
        """Let a truncated log leave the members as they are."""
        super().start()
        if self.up:
            raft = self.node.raft
            truncate = raft.truncate_log

            def keep_members(last_index: int) -> None:
                configuration = raft.configuration
                truncate(last_index)
                raft.configuration = configuration

            raft.truncate_log = keep_members  # type: ignore[method-assign]
