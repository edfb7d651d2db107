"""Exchanges reports about wall clocks with the other servers, and logs when this server's clock is wrong."""

from __future__ import annotations

from typing import Final

import attrs

from fileserver.model.files import MICROSECONDS
from fileserver.model.health.skew import describe_skew
from fileserver.server.resources.cluster_date import ClusterDate
from raftnode.network.date_report import DateReport
from raftnode.node.node import Node
from raftnode.runtime import Runtime, Say

REPORT_US: Final = 1_000_000


@attrs.define(eq=False)
class DateExchange:
    """Keeps a `ClusterDate` up to date."""

    _date: ClusterDate
    _node: Node
    _runtime: Runtime
    _session: int = attrs.field(default=0, init=False)

    def __attrs_post_init__(self) -> None:
        self._node.on_date_report = self._receive
        # Reporting at once lets servers know the date by the time that they have elected a leader.
        self._node.on_connected.append(self._report_to)

    def batch_date_us(self) -> int:
        """Return the date for a batch, or 0 if it isn't known. The store then goes on from the last date."""
        if (session := self._node.submissions.session) != self._session:
            self._session = session
            self.update()  # A server with a session has applied the log, which rules out earlier dates.
        return self._date.read_us() if session and self._date.is_known else 0

    def update(self) -> DateReport:
        """Compare the clocks now."""
        raft = self._node.raft
        return self._date.update(raft.server_id, raft.configuration.electors, raft.leader_id)

    async def run(self, say: Say) -> None:
        """Ask for the reports that are needed, until cancelled."""
        raft = self._node.raft
        was_wrong = False
        while True:
            await self._runtime.sleep(REPORT_US)
            own = self.update()
            for server_id in sorted(raft.configuration.members - {raft.server_id}):
                if self._date.needs_report(server_id):
                    self._node.send(server_id, DateReport(own.own_us, own.agreed_us, wants_answer=True))
            why = describe_skew(self._date.skew_us() / MICROSECONDS)
            if why and not was_wrong:
                say("clock skew", why=f"this server's clock is {why}: check the machine's time synchronization")
            elif was_wrong and not why:
                say("this server's clock agrees with the cluster's date again")
            was_wrong = bool(why)

    def _report_to(self, server_id: int) -> None:
        self._node.send(server_id, self.update())

    def _receive(self, server_id: int, report: DateReport) -> None:
        self._date.hear(server_id, report)
        own = self.update()
        if report.wants_answer:
            self._node.send(server_id, own)
