"""One loop that waits for everything that keeps a server busy: clients, other servers, and the node's deadline.

A Trio task per socket would be woken once per message, and each message would get a turn of the node to itself. The
loop instead takes everything that is ready, hands it to the socket's handler, and then lets the node take
one turn for all of it. So work gathers into batches by itself as load grows.

Trio's other tasks run when the loop has nothing to do, and at least every `SHARE_US` while it is busy. In a server, the
loop blocks in its own poller until they need to run (:mod:`raftnode.eventloop.other_tasks`). Under any other clock than
a server's it waits through Trio, because mock clocks and tests have to see that all tasks are blocked.
"""

from __future__ import annotations

import logging
import os
import select
from collections.abc import Callable
from typing import Final, TypeAlias

import trio

from raftnode.eventloop.clock import WakingClock
from raftnode.eventloop.other_tasks import OtherTasks, trio_descriptor
from raftnode.eventloop.polling import READABLE, Poller, make_poller
from raftnode.eventloop.workers import Workers

_log: Final = logging.getLogger(__name__)
SHARE_US: Final = 1_000
"""How long the loop works before it lets Trio's other tasks run."""
CHECK_US: Final = 5_000
_READY_MAX: Final = 128
"""How many sockets are served before the node's next turn."""

Serve: TypeAlias = Callable[[], None]
"""Take what a socket has. Must not wait."""
ServeClients: TypeAlias = Callable[[list[tuple[int, int]]], None]
"""Take what these descriptors have; each comes with what it is ready for. Must not wait."""


def _no_turn() -> None:
    """Do nothing: there is no node."""


def _never() -> int:
    """Return a time that never comes."""
    return 1 << 62


_give_way: Callable[[], None] = getattr(os, "sched_yield", _no_turn)
"""Let other processes have this processor core if they wait for it."""


class EventLoop:
    """See the module's docstring."""

    def __init__(self, now_us: Callable[[], int]) -> None:
        """Prepare the poller. ``now_us`` reads Trio's clock in microseconds."""
        self.poller: Final[Poller] = make_poller()
        """Client sockets are registered here directly."""
        self.now_us: Final = now_us
        self.between_turns: Callable[[], None] = _no_turn
        """Called in a server after each turn that ends at least `CHECK_US` after the last call."""
        self._links: dict[int, Serve] = {}
        self._serve_clients: ServeClients | None = None
        self._is_woken = False
        self._is_crowded = False
        """Whether several clients were ready together when clients were last served."""
        self._sleep: trio.CancelScope | None = None
        self.workers: Final = Workers()
        self.add(self.workers.fileno(), self.workers.run_callbacks)

    def add(self, fd: int, serve: Serve) -> None:
        """Call ``serve`` whenever the descriptor is readable. Raises OSError if the system can't watch one more."""
        self.poller.register(fd, READABLE)
        self._links[fd] = serve

    def remove(self, fd: int) -> None:
        """Stop watching a descriptor that was added."""
        del self._links[fd]
        self.poller.unregister(fd)

    def serve_clients(self, serve: ServeClients | None) -> None:
        """Call ``serve`` with all ready descriptors that weren't added one by one; with None, nobody.

        They may include one that has just been unregistered.
        """
        self._serve_clients = serve

    def wake(self) -> None:
        """Take a turn soon. May be called from a turn and from any task of the same thread."""
        self._is_woken = True
        if self._sleep is not None:
            self._sleep.cancel()

    def close(self) -> None:
        """Close the poller."""
        self.poller.close()
        self.workers.close()

    async def run(self, turn: Callable[[], None] = _no_turn, deadline_us: Callable[[], int] = _never) -> None:
        """Serve sockets until cancelled, and take a turn whenever woken or when ``deadline_us`` has come."""
        is_server = isinstance(trio.lowlevel.current_clock(), WakingClock)
        descriptor = trio_descriptor() if is_server else None
        if descriptor is None:
            if is_server and hasattr(select, "epoll"):
                _log.warning("requests take more processor time", extra={"why": "Trio's epoll wasn't found"})
            await self._run_in_trio(turn, deadline_us)
            return
        others = OtherTasks(self.now_us)
        trio.lowlevel.add_instrument(others)
        self.add(descriptor, others.io_is_ready)
        try:
            await trio.lowlevel.checkpoint()  # For tasks that were scheduled before the instrument was added.
            await self._run_blocking(turn, deadline_us, others)
        finally:
            self.remove(descriptor)
            trio.lowlevel.remove_instrument(others)

    async def _run_blocking(self, turn: Callable[[], None], deadline_us: Callable[[], int], others: OtherTasks) -> None:
        """Wait in the loop's own poller, and let other tasks run only when they have something to do."""
        shared_us = 0
        checked_us = 0
        now_us = self.now_us()
        while True:
            if now_us >= checked_us + CHECK_US:
                checked_us = now_us
                self.between_turns()
                for worker in self.workers.running:
                    worker.let_catch_up()
            due_us = deadline_us()
            if self._is_crowded:
                # The last turn may have woken clients and servers on this machine, and what they send now shares the
                # next turn. A lone client has nothing to share, and would only lose its place to other programs.
                _give_way()
                now_us = self.now_us()
            wait_us = 0 if self._is_woken else min(due_us, others.due_us) - now_us
            ready = self.poller.poll(wait_us / 1e6 if wait_us > 0 else 0, _READY_MAX)
            self._serve(ready)
            trio_events = 1 if others.has_io else 0  # Trio's own epoll is among the ready descriptors.
            has_turned = self._turn_if_due(turn, due_us)
            is_busy = has_turned or len(ready) > trio_events
            now_us = self.now_us()
            may_share = not is_busy or now_us >= shared_us + SHARE_US
            if may_share and now_us >= others.due_us:
                await others.run()
                shared_us = now_us = self.now_us()

    async def _run_in_trio(self, turn: Callable[[], None], deadline_us: Callable[[], int]) -> None:
        """Wait through Trio's scheduler."""
        shared_us = 0
        while True:
            if self.now_us() >= shared_us + SHARE_US:
                await trio.lowlevel.checkpoint()
                for worker in self.workers.running:
                    worker.let_catch_up()
                shared_us = self.now_us()
            due_us = deadline_us()
            ready = self.poller.poll(0, _READY_MAX)
            if not ready and not self._is_woken and self.now_us() < due_us:
                with trio.move_on_at(due_us / 1e6) as self._sleep:
                    await trio.lowlevel.wait_readable(self.poller.fileno())
                self._sleep = None
                shared_us = self.now_us()
                ready = self.poller.poll(0, _READY_MAX)
            self._serve(ready)
            self._turn_if_due(turn, due_us)

    def _turn_if_due(self, turn: Callable[[], None], due_us: int) -> bool:
        if not self._is_woken and self.now_us() < due_us:
            return False
        self._is_woken = False
        turn()
        return True

    def _serve(self, ready: list[tuple[int, int]]) -> None:
        clients = []
        for event in ready:
            fd, _ = event
            serve = self._links.get(fd)
            if serve is None:
                clients.append(event)
            else:
                serve()
        if clients and self._serve_clients is not None:
            self._is_crowded = len(clients) > 1
            self._serve_clients(clients)
