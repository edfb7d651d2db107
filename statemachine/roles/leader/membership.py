"""The leader's part in changing the members (thesis 4).

:class:`~statemachine.interface.configuration.Configuration` has the steps. The leader takes each one when the one
before is committed and its condition holds. The log says how far a change has got, so the next leader goes on with it.

A leader that is to lose its vote hands over to one of the new voters before the last step, so that it doesn't have to
manage a cluster that it isn't a member of (4.2.2).
"""

from __future__ import annotations

from collections.abc import Collection

import attrs

from statemachine.interface.configuration import Configuration
from statemachine.interface.messages import ServerId
from statemachine.roles.leader.replication import Replication
from statemachine.state.core import Core

VOTERS_MAX = 9
"""With more voters, changes get slower and hardly any safer."""


class Membership:
    """One leader's work on the members."""

    def __init__(self, raft: Core, replication: Replication) -> None:
        """Go on with the change that the log has, if any."""
        self._raft = raft
        self._replication = replication

    def why_no_change(self, target: Configuration) -> str | None:
        """Return why a change can't begin now; None if it can."""
        present = self._raft.configuration
        if not self._is_committed:
            return "the last change of the members isn't committed yet: try again in a moment"
        if present.outgoing:
            return "another change of the members is under way: wait for its end"
        if target == attrs.evolve(present.joint().final(), addresses=present.addresses):
            return "these are the members already"
        if len(target.voters) > VOTERS_MAX and len(target.voters) > len(present.voters):
            return f"{len(target.voters)} voting members are more than {VOTERS_MAX}: let others join without a vote"
        expected = self._running | (target.voters - present.voters)
        if not target.is_quorum(expected):
            silent = sorted(target.voters - expected)
            return (
                f"only {len(target.voters) - len(silent)} of the {len(target.voters)} voting members would be running, "
                f"which is no majority: start or replace {_servers(silent)} first"
            )
        return None

    def change(self, target: Configuration) -> None:
        """Begin a change that :meth:`why_no_change` allows."""
        self._append(self._raft.configuration.towards(target))

    @property
    def _is_committed(self) -> bool:
        """Whether the next configuration may be appended.

        An entry of this term must be committed, too. Otherwise an earlier leader may have appended another
        configuration that this one doesn't know of, and the two need not have a majority in common (Ongaro's message
        "bug in single-server membership changes" to raft-dev, 2015).
        """
        return self._raft.configuration_index <= self._raft.commit_index and self._raft.committed_in_term

    @property
    def _running(self) -> frozenset[ServerId]:
        replication = self._replication
        connected = (server for server in replication.answering() if replication.progress[server].is_connected)
        return frozenset({self._raft.server_id, *connected})

    @property
    def is_at_rest(self) -> bool:
        """Whether there is nothing to do."""
        return self._raft.configuration.is_settled and self._raft.server_id in self._raft.configuration.voters

    @property
    def must_hand_over(self) -> bool:
        """Whether one of the new voters has to lead from now on."""
        present = self._raft.configuration
        has_begun = bool(present.outgoing) or present.is_settled
        return has_begun and self._raft.server_id not in present.voters and self._is_committed

    def advance(self) -> None:
        """Take the next step of a change if it is time."""
        present = self._raft.configuration
        if present.is_settled or not self._is_committed:
            return
        if not present.outgoing:
            joining = present.wanted - present.voters
            running = self._running
            joint = present.joint()
            if joining <= running and joint.is_quorum(running) and all(map(self._replication.is_close, joining)):
                self._append(joint)
        elif self._raft.server_id in present.voters:
            self._append(present.final())

    def _append(self, configuration: Configuration) -> None:
        entry = configuration.encode()
        self._raft.append_to_log(self._raft.current_term, (entry,))
        self._replication.appended(len(entry))


def _servers(servers: Collection[ServerId]) -> str:
    return " and ".join(f"server {server}" for server in servers)
