"""Proposes the removal of whatever the rules say is due (:mod:`fileserver.store.queries.due`).

Only the leader searches, and it rests until something can be due. A search that finds nothing takes a few percent of
its time, however large the store is.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

import attrs

from fileserver.model.access.users import BY_SERVER, Author
from fileserver.model.commands import Delete, Proposal, RemoveDue
from fileserver.server.resources.cluster_date import ClusterDate
from fileserver.server.resources.own_batches import execute_batch
from fileserver.server.service.kept_deletes import keeps_blobs
from fileserver.server.service.scheduler import Scheduler
from fileserver.server.service.service import Service
from fileserver.store.formats.batches import encode_batch
from fileserver.store.queries.due import Due
from fileserver.store.store import Store
from raftnode.node.node import Node
from raftnode.runtime import Runtime

POLL_US: Final = 500_000
PAUSE_US: Final = 100_000
_AUTHOR: Final = Author(b"lifecycle", BY_SERVER)


@attrs.frozen
class Pruner:
    """Runs on every server."""

    _store: Store
    _scheduler: Scheduler
    _execute: Callable[[bytes], Awaitable[object]]
    """Returns once a batch has been applied."""
    _sleep: Callable[[int], Awaitable[None]]
    _is_leader: Callable[[], bool]
    """False while a new leader replays its log, since a search would hold blobs whose files are already removed."""
    _clock_us: Callable[[], int]
    _date: ClusterDate
    _refuses_kept_deletes: Callable[[], bool] = lambda: False

    async def run(self) -> None:
        """Search whenever something can be due, until cancelled."""
        due = None
        while True:
            await self._sleep(POLL_US)
            rules = self._store.kept.rules
            due = due or Due(self._store, 0, 0)
            has_rules = (rules.by_prefix or rules.lifecycles) and self._store.unfinished_import is None
            if not (has_rules and self._is_leader() and await self._search(due)):
                due = None

    async def _may_search(self) -> bool:
        while self._store.is_halfway:  # The files and their kept versions may not match.
            await self._sleep(PAUSE_US)
        return self._is_leader()

    async def _search(self, due: Due) -> bool:
        """Remove what is due. Return False if anything may be left, so that the next search has to cover everything."""
        store = self._store
        units = due.commands()
        is_complete = True
        while await self._may_search():
            due.clock_us = self._clock_us()
            due.date_us = self._date.passed_us()
            if not (found := self._scheduler.take(units)):
                return is_complete
            findings = [*filter(None, found)]
            if self._refuses_kept_deletes():
                affordable = [each for each in findings if not self._keeps_blob(each)]
                is_complete &= len(affordable) == len(findings)
                findings = affordable
            for commands in due.entries(findings):
                proposals = [Proposal((command,), author=_AUTHOR) for command in commands]
                await self._execute(encode_batch(proposals, store.cluster_version, date_us=self._date.read_us()))
                is_complete &= store.clock_us >= due.clock_us and store.date_us >= due.date_us
            if not findings:
                await self._sleep(PAUSE_US)
        return False

    def _keeps_blob(self, finding: RemoveDue) -> bool:
        """Return whether a finding turns a current file on disk into a kept version, which takes more memory."""
        file = self._store.lookup(finding.name)
        return file is not None and file.version == finding.version and keeps_blobs(self._store, [Delete(finding.name)])


def pruner_for(service: Service, node: Node, runtime: Runtime, date: ClusterDate) -> Pruner:
    """Return the pruner of a server in a cluster."""

    def is_leader() -> bool:
        # Until the others have reported their clocks, a batch would carry this server's date, which may be wrong.
        return node.is_up_to_date_leader and date.is_known

    execute = partial(execute_batch, node, runtime)
    functions = execute, runtime.sleep, is_leader, service.clock_us
    return Pruner(service.store, service.scheduler, *functions, date, service.refuses_kept_deletes)
