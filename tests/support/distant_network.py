"""A relay with the latency of the Internet, for hundreds of connections. On loopback, they would hardly overlap."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from itertools import cycle
from threading import Thread
from typing import Final

_DELAY_SECONDS: Final = 0.05
_PIECE_BYTES: Final = 256 * 1024


class DistantNetwork:
    """Leads each connection to the next of some ports on loopback, as a load balancer does."""

    def __init__(self, ports: Sequence[int]) -> None:
        self.port = 0
        self.connections_max = 0
        """The most connections that were open at once."""
        self._connections = 0
        self._ports = cycle(ports)

    async def relay(self, near_reader: asyncio.StreamReader, near_writer: asyncio.StreamWriter) -> None:
        self._connections += 1
        self.connections_max = max(self.connections_max, self._connections)
        with suppress(OSError, asyncio.CancelledError), closing(near_writer):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", next(self._ports))
            await asyncio.gather(_forward(near_reader, far_writer), _forward(far_reader, near_writer))
        self._connections -= 1


async def _forward(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError), closing(writer):
        while piece := await reader.read(_PIECE_BYTES):
            await asyncio.sleep(_DELAY_SECONDS)
            writer.write(piece)
            await writer.drain()


@contextmanager
def distant_network(ports: Sequence[int]) -> Iterator[DistantNetwork]:
    """Run the relay in a thread. Enter this before Playwright, which occupies the caller's event loop."""
    network = DistantNetwork(ports)
    with asyncio.Runner() as runner:
        listener = runner.run(asyncio.start_server(network.relay, "127.0.0.1", 0, backlog=4096))
        network.port = listener.sockets[0].getsockname()[1]
        loop = runner.get_loop()
        thread = Thread(target=loop.run_forever)
        thread.start()
        try:
            yield network
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            listener.close()
