"""Proposes the removal of whatever the rules say is due (:mod:`fileserver.store.queries.due`).

Only the leader searches. A search that finds nothing takes a few percent of its time, however large the store is, so
with a million files under rules, a version can outlast its limit by an hour.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Final

import attrs

from fileserver.model.commands import Proposal, RemoveDue
from fileserver.model.users import BY_SERVER, Author
from fileserver.server.resources.cluster_date import ClusterDate
from fileserver.server.resources.own_batches import execute_batch
from fileserver.server.service.scheduler import Scheduler
from fileserver.server.service.service import Service
from fileserver.store.formats.batches import encode_batch
from fileserver.store.queries.due import Due
from fileserver.store.store import Store
from raftnode.node.node import Node
from raftnode.runtime import Runtime

LOOK_US: Final = 500_000
REMOVED_AT_ONCE: Final = 100
"""Removing this many takes about 5 ms."""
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
    _clock_us: Callable[[], int]
    _date: ClusterDate

    async def run(self) -> None:
        """Search again and again, until cancelled."""
        while True:
            await self._sleep(LOOK_US)
            rules = self._store.kept.rules
            if (rules.by_prefix or rules.lifecycles) and self._store.unfinished_import is None and self._is_leader():
                await self._search()

    async def _may_search(self) -> bool:
        while self._store.is_halfway:  # The files and their kept versions may not match.
            await self._sleep(PAUSE_US)
        return self._is_leader()

    async def _search(self) -> None:
        store = self._store
        due = Due(store, self._clock_us(), self._date.passed_us())
        units = due.commands()
        while await self._may_search() and (found := self._scheduler.take(units)):
            for commands in _batches([*filter(None, found)]):
                proposals = [Proposal((command,), author=_AUTHOR) for command in commands]
                await self._execute(encode_batch(proposals, store.cluster_version, date_us=self._date.read_us()))
            if not any(found):
                await self._sleep(PAUSE_US)
            due.clock_us, due.date_us = self._clock_us(), self._date.passed_us()


def _batches(commands: list[RemoveDue]) -> Iterator[list[RemoveDue]]:
    """Divide commands into entries. A command that dissolves a rule removes hundreds of rows, so it ends its entry."""
    batch = []
    for command in commands:
        batch.append(command)
        if len(batch) == REMOVED_AT_ONCE or not (command.version or command.upload) or command is commands[-1]:
            yield batch
            batch = []


def pruner_for(service: Service, node: Node, runtime: Runtime, date: ClusterDate) -> Pruner:
    """Return the pruner of a server in a cluster."""
    execute = partial(execute_batch, node, runtime)
    return Pruner(
        service.store, service.scheduler, execute, runtime.sleep, lambda: node.raft.is_leader, service.clock_us, date
    )
