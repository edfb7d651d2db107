"""Recognizes the clients that a cluster without users serves; see :mod:`fileserver.host.ports.perimeter`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

import attrs
import trio

from fileserver.host.ports.perimeter import MemberMachines
from fileserver.model.health.status import ServerStatus
from raftnode.eventloop.threads import run_in_thread


@attrs.define(eq=False)
class MemberFinder:
    """Finds out whether a client is on a member's machine, without blocking the event loop."""

    _status: Callable[[], Mapping[str, Any]]
    _nursery: trio.Nursery
    _machines: MemberMachines = attrs.field(factory=MemberMachines, init=False)
    _resolving: trio.Lock = attrs.field(factory=trio.Lock, init=False)

    def ask(self, address: str, done: Callable[[bool], None]) -> None:
        """Call ``done`` with the answer, later."""
        self._nursery.start_soon(self._answer, address, done)

    async def _answer(self, address: str, done: Callable[[bool], None]) -> None:
        if self._machines.is_stale_for(address):
            async with self._resolving:
                if self._machines.is_stale_for(address):
                    await run_in_thread(self._machines.resolve, ServerStatus.parse(self._status()))
        done(address in self._machines)
