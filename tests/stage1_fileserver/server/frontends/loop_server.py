"""A client loop on a port of its own. Its clients are tasks of the same thread, which run while it waits."""

from __future__ import annotations

import socket
from collections.abc import Callable
from contextlib import closing
from typing import Final

import trio
import trio.testing

from fileserver.host.ports.binding import listen
from fileserver.host.ports.tls_acceptor import TlsPort
from fileserver.server.alone import AloneBackend
from fileserver.server.frontends.client_loop import ClientLoop
from fileserver.server.frontends.limits import Limits
from fileserver.server.service.service import Service
from raftnode.eventloop.loop import EventLoop
from raftnode.node.trio_runtime import monotonic_us
from tests.support.fake_backend import ManualBackend
from tests.support.protocol_client import ProtocolClient, connect

STOPPING: Final = b"ERR_INTERNAL not applied: the server is stopping; try another one\r\n"
_NEVER_US: Final = 2**62


class Server:
    """A server that answers by itself, or through a backend that the test controls."""

    def __init__(
        self,
        limits: Limits,
        manual: ManualBackend | None = None,
        *,
        listener: socket.socket | None = None,
        tls: TlsPort | None = None,
        free_bytes: int | None = None,
    ) -> None:
        self.event_loop: Final = EventLoop(monotonic_us)
        now_us, wake = self.event_loop.now_us, self.event_loop.wake
        if manual is not None:
            manual.wake = wake
        self.backend: Final = manual or AloneBackend(now_us, wake)
        self.listener: Final = listener or listen("127.0.0.1", 0)[0]
        self.port: Final[int] = self.listener.getsockname()[1]
        service = Service(
            self.backend, now_us, wake, staging_memory_bytes=limits.staging_memory_bytes, free_bytes=lambda: free_bytes
        )
        ports = {self.listener.fileno(): tls} if tls else None
        self.loop: Final = ClientLoop(service, [self.listener], self.event_loop, limits, tls=ports)

    def limit_buffers(self, size: int, *options: int) -> None:
        """Limit what the system buffers for each connection; ``options`` are ``SO_SNDBUF`` and ``SO_RCVBUF``."""
        for option in options:
            self.listener.setsockopt(socket.SOL_SOCKET, option, size)

    async def start(self, nursery: trio.Nursery) -> Server:
        """Serve until the nursery is cancelled."""
        await nursery.start(self._serve)
        return self

    async def _serve(self, task_status: trio.TaskStatus[None]) -> None:
        with closing(self.event_loop):
            async with trio.open_nursery() as nursery:
                await nursery.start(self.loop.run)
                if isinstance(self.backend, AloneBackend):
                    nursery.start_soon(self.loop.run_loop, self.backend.turn, self.backend.deadline_us)
                else:
                    nursery.start_soon(self.loop.run_loop, lambda: None, lambda: _NEVER_US)
                task_status.started()

    async def connect(self, receive_buffer_bytes: int | None = None) -> ProtocolClient:
        return await connect(self.port, receive_buffer_bytes)

    async def receive_all(self) -> None:
        """Wait until the server has received whatever clients have sent, as far as it wants to."""
        await trio.testing.wait_all_tasks_blocked(0.01)
        assert self.event_loop.poller.poll(0, 10) == []

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait until the condition holds."""
        with trio.fail_after(30):
            while not condition():  # noqa: ASYNC110 - it comes about in sockets, which tell no one
                await trio.sleep(0.001)
