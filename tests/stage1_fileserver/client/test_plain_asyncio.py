"""The driver that the mount uses on asyncio's own event loop."""

from __future__ import annotations

import asyncio
import socket
import ssl

import pytest

from fileserver.client.core.failures import NoConnectionError, NotAServerError
from fileserver.client.plain_asyncio import AsyncioDriver
from fileserver.config import Address


class RememberingContext(ssl.SSLContext):
    descriptor: int

    def wrap_socket(self, sock, *arguments, **options):
        self.descriptor = sock.fileno()
        return super().wrap_socket(sock, *arguments, **options)


@pytest.mark.parametrize(
    ("ending", "error"),
    [("refused", NotAServerError), ("timed out", NoConnectionError), ("cancelled", asyncio.CancelledError)],
)
def test_the_loop_forgets_the_socket_of_a_failed_handshake(ending: str, error: type[BaseException]) -> None:
    """Otherwise the next connection with the same descriptor is never woken, or uvloop aborts the process."""

    async def fail(listener: socket.socket) -> None:
        loop, context = asyncio.get_running_loop(), RememberingContext(ssl.PROTOCOL_TLS_CLIENT)
        driver, server = AsyncioDriver(context), Address(*listener.getsockname())
        seconds = 0.05 if ending == "timed out" else 60
        connecting = asyncio.create_task(driver.connect(server, server, driver.now() + seconds))
        accepted, _ = await loop.sock_accept(listener)
        with accepted:
            await loop.sock_recv(accepted, 1)
            if ending == "refused":
                accepted.send(b"this isn't TLS\r\n")
            elif ending == "cancelled":
                connecting.cancel()
            with pytest.raises(error):
                await connecting
        assert not loop.remove_reader(context.descriptor)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        asyncio.run(fail(listener))
