"""The client for Trio and asyncio programs.

async with AsyncClient(["127.0.0.1:8080", "127.0.0.1:8081"]) as client:
    version = await client.write("greeting", b"hello")
    print((await client.read("greeting")).content)
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any

from fileserver.client.arguments import (
    Content,
    Seconds,
    ServerList,
    check_timeout,
    encode_client,
    encode_content,
    parse_servers,
)
from fileserver.client.async_lock import AsyncLeaderWatch, AsyncLock, AsyncLocks
from fileserver.client.core.pipelining import PipeliningSession
from fileserver.client.core.servers import Auth
from fileserver.client.dependents import Dependents
from fileserver.client.lock import Contenders
from fileserver.client.mirror import AsyncMirror
from fileserver.client.operations import DEFAULT_TIMEOUT_SECONDS, Operations, Scan
from fileserver.client.recipes.contender import Waiters
from fileserver.client.recipes.election import Observer
from fileserver.client.results import ListedFile
from fileserver.client.transactions import AsyncTransaction
from fileserver.client.watch import AsyncFollowing, AsyncWatch, Watcher

if TYPE_CHECKING:
    from fileserver.client.drivers.encryption import Tls
    from fileserver.client.users import AsyncUsers


class AsyncClient(Operations):
    """A client of one cluster, with the methods, results and exceptions of `Client`.

    Tasks can share it, and the requests of those in one event loop are pipelined on a few connections. Any call can be
    cancelled; a change may then be made or not.
    """

    def __init__(
        self,
        servers: ServerList,
        *,
        timeout_seconds: Seconds = DEFAULT_TIMEOUT_SECONDS,
        name: bytes | str = b"",
        tls: Tls | None = None,
        auth: Auth | None = None,
    ) -> None:
        """Connections are made when they are needed.

        Args:
            servers: the client addresses.
            timeout_seconds: how long to try before a request fails.
            name: says in the history who has made a change: up to 64 bytes, without white space.
            tls: a :class:`TlsFiles` or :class:`ssl.SSLContext`, if the servers use TLS.
            auth: a user and a token, if the cluster has users; or a function that returns these for an `Address`.
        """
        from fileserver.client.drivers.asynchronous import AnyioDriver  # noqa: PLC0415 - blocking programs needn't wait

        self._options: dict[str, Any] = {"timeout_seconds": timeout_seconds, "name": name, "tls": tls, "auth": auth}
        addresses, seconds = parse_servers(servers), check_timeout(timeout_seconds)
        author = encode_client(name) if name else b""
        super().__init__(PipeliningSession(AnyioDriver(tls), addresses, seconds, author, auth))
        self._waiters: Waiters = {}
        self._locks = AsyncLocks(self._session.driver)
        self._watches = Dependents[AsyncFollowing]()

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    def __reduce__(self) -> tuple[object, ...]:
        """Let other processes have a client like this one, with connections of its own."""
        return partial(type(self), self._session.servers.addresses, **self._options), ()

    async def close(self) -> None:
        """End this event loop's watches and locks, and close all idle connections. A later request opens a new one."""
        try:
            for watch in self._watches.members():
                if watch.is_at_home:
                    await watch.close()
            await self._locks.close()
        finally:
            await super().close()

    aclose = close
    """The name that ``contextlib.aclosing`` and Trio expect."""

    def scan(self, prefix: bytes | str = b"") -> AsyncIterator[ListedFile]:
        """Iterate over files with ``async for``, as `Client.scan` does."""
        return Scan(self._session, prefix)

    def transaction(self) -> AsyncTransaction:
        """Collect changes in ``async with``, as `Client.transaction` does. Collecting them needs no ``await``."""
        return AsyncTransaction(self._session)

    def watch(self, prefix: bytes | str = b"", *, after: int | None = None, with_content: bool = True) -> AsyncWatch:
        """Watch files as `Client.watch` does. Begin with ``async with``, and iterate with ``async for``."""
        watch = AsyncWatch(Watcher(self._session, prefix, after, with_content=with_content))
        self._watches.add(watch)
        return watch

    def mirror(self, prefix: bytes | str = b"") -> AsyncMirror:
        """Mirror files as `Client.mirror` does. ``async with`` loads them, and reading needs no ``await``."""
        return AsyncMirror(self._session, prefix)

    def lock(self, name: bytes | str, *, lease_seconds: Seconds = 10, wait_seconds: Seconds | None = None) -> AsyncLock:
        """Hold a lock in ``async with``, like `Client.lock`. Losing it cancels the block and raises LockLostError."""
        return AsyncLock(Contenders(self._session, self._waiters, name, None, lease_seconds, wait_seconds), self._locks)

    def election(
        self, name: bytes | str, value: Content, *, lease_seconds: Seconds = 10, wait_seconds: Seconds | None = None
    ) -> AsyncLock:
        """Lead in ``async with``, as `Client.election` does. Losing the lead is like losing a `lock`."""
        content = encode_content(value)
        return AsyncLock(
            Contenders(self._session, self._waiters, name, content, lease_seconds, wait_seconds), self._locks
        )

    def watch_leader(self, name: bytes | str) -> AsyncLeaderWatch:
        """Follow an election as `Client.watch_leader` does. Begin with ``async with``, and use ``async for``."""
        watch = AsyncLeaderWatch(Observer(self._session, name))
        self._watches.add(watch)
        return watch

    @property
    def users(self) -> AsyncUsers:
        """Where admins manage users and quotas."""
        from fileserver.client.users import AsyncUsers  # noqa: PLC0415 - it takes time, and few need it

        return AsyncUsers(self._session)
