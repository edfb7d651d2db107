"""Exchanges digests with the other servers, to notice if they differ (:mod:`fileserver.server.backend.differences`).

Digests can only be compared at equal log indexes. Idle servers are all at the same one. Busy servers rarely are, so
each also reports its last few milestones (:attr:`raftnode.sessions.replica.Replica.on_milestone`). Nothing is written
to the log.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from typing import Final

from fileserver.build import build_id
from fileserver.model.versions import PREVIOUS_VERSION
from fileserver.server.backend.differences import (
    REFUSAL_KIND,
    REPORT_KIND,
    Differences,
    DigestReport,
    Digests,
    can_outvote,
)
from fileserver.store.store import Store
from raftnode.attachments import ApplicationMessage
from raftnode.node.node import Node
from raftnode.runtime import Runtime

REPORT_US: Final = 2_000_000
LAST_REPORT_US: Final = 200_000
"""How long an outvoted server waits for its last report to leave."""
MILESTONES_KEPT: Final = 8


class DigestExchange:
    """Compares this server with the others."""

    def __init__(self, store: Store, node: Node, runtime: Runtime) -> None:
        """Begin to record milestones, and to receive reports."""
        self._store = store
        self._node = node
        self._runtime = runtime
        self._build = build_id().encode()
        self._milestones: deque[tuple[int, Digests]] = deque(maxlen=MILESTONES_KEPT)
        self._differences = Differences()
        node.replica.on_milestone = self._record_milestone
        node.receivers[REPORT_KIND] = self._receive
        node.receivers[REFUSAL_KIND] = lambda sender, _message: self._differences.note_conflict(sender)
        # Until an older cluster has been upgraded, its release must still be able to read the clock's file.
        node.commit_guard.is_saving = lambda: node.replica.version.number >= PREVIOUS_VERSION

    def status(self) -> list[Mapping[str, object]]:
        """Return the members that differed from this server when the two last had an index in common."""
        return self._differences.status(self._node.raft.configuration.members)

    async def run_until_outvoted(self) -> None:
        """Report to the other members, and return once a majority turns out to have applied another log."""
        while True:
            await self._runtime.sleep(REPORT_US)
            self._send_report()
            self._report_conflict()
            if self._is_outvoted():
                await self._runtime.sleep(LAST_REPORT_US)
                return

    def _is_outvoted(self) -> bool:
        raft = self._node.raft
        conflict = self._node.commit_guard.conflict
        if conflict is not None and conflict.is_settled:
            return can_outvote(raft.configuration.electors - {raft.server_id}, raft.configuration)
        return self._differences.is_outvoted(raft.configuration)

    def _report_conflict(self) -> None:
        conflict = self._node.commit_guard.conflict
        if conflict is not None and conflict.is_settled:
            self._differences.note_conflict(conflict.leader_id)
            self._node.send(conflict.leader_id, ApplicationMessage(REFUSAL_KIND, ()))

    def _send_report(self) -> None:
        report = self._report()
        if not report.points:
            return
        message = ApplicationMessage(REPORT_KIND, (report.encode(),))
        raft = self._node.raft
        for server_id in sorted(raft.configuration.members - {raft.server_id}):
            self._node.send(server_id, message)

    def _receive(self, sender: int, message: ApplicationMessage) -> None:
        if message.strings and (theirs := DigestReport.decode(message.strings[0])):
            self._differences.compare(self._report(), sender, theirs)

    def _record_milestone(self) -> None:
        self._milestones.extend(self._current_point().items())

    def _report(self) -> DigestReport:
        return DigestReport(self._node.replica.cluster_id, self._build, dict(self._milestones) | self._current_point())

    def _current_point(self) -> dict[int, Digests]:
        """Return the digests at the applied index, unless that is in an older release's log or half applied."""
        replica = self._node.replica
        if replica.version.number < PREVIOUS_VERSION or replica.is_halfway or self._store.is_unloaded:
            return {}
        return {replica.applied_index: Digests(replica.history, bytes.fromhex(self._store.state_hash()))}
