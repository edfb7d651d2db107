"""A driver for the client that leaves it to the gateway how to reach the server."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

from fileserver.client import plain_asyncio
from fileserver.client.session import Channel, NoConnectionError
from fileserver.config import Address


class AsyncioDriver(plain_asyncio.AsyncioDriver):
    """A `Driver` for one server."""

    def __init__(self, open_channel: Callable[[], Awaitable[Channel]]) -> None:
        """``open_channel`` connects to the server, or raises OSError."""
        super().__init__()
        self._open_channel: Final = open_channel

    async def resolve(self, host: str, until: float) -> tuple[str, ...]:
        return (host,)

    async def connect(self, server: Address, endpoint: Address, until: float) -> Channel:
        try:
            return await self._open_channel()
        except OSError as error:
            raise NoConnectionError(str(error.strerror or error)) from error
