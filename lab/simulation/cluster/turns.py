"""Taking a node's turns in a task of its own, where no event loop does it."""

from __future__ import annotations

from collections.abc import Callable

from raftnode.runtime import Runtime


class Turns:
    """Take a turn whenever something has happened or the node's deadline has come.

    :class:`raftnode.eventloop.loop.EventLoop` does the same for a server, together with waiting for its sockets.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._work = runtime.signal()

    def wake(self) -> None:
        """Take a turn soon."""
        self._work.set()

    async def run(self, turn: Callable[[], None], deadline_us: Callable[[], int]) -> None:
        """Take turns until cancelled."""
        while True:
            await self._runtime.wait_until(self._work, deadline_us())
            self._work = self._runtime.signal()
            turn()
