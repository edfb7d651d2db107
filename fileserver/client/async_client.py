"""The client for Trio and asyncio programs.

async with AsyncClient(["127.0.0.1:8080", "127.0.0.1:8081"]) as client:
    version = await client.write("greeting", b"hello")
    print((await client.read("greeting")).content)
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from functools import partial
from typing import TYPE_CHECKING, TypeVar

from fileserver.client.arguments import (
    AnyName,
    AnyPath,
    Content,
    Seconds,
    ServerList,
    When,
    encode_content,
    encode_prefix,
)
from fileserver.client.core.servers import Auth
from fileserver.client.dependents import Dependents
from fileserver.client.dump import AsyncDump
from fileserver.client.locks.announcement import AsyncAnnouncement
from fileserver.client.locks.async_lock import AsyncHeldLock, AsyncLeaderWatch, AsyncLock, AsyncLocks
from fileserver.client.locks.campaign import Campaign
from fileserver.client.locks.contender import Contender, Terms, Waiters
from fileserver.client.locks.election import Observer
from fileserver.client.locks.fence import Fence
from fileserver.client.operations import Operations, Scan
from fileserver.client.options import DEFAULT_TIMEOUT_SECONDS, ClientOptions
from fileserver.client.results import ListedFile, Summary
from fileserver.client.transactions import AsyncTransaction
from fileserver.client.watches.following import AsyncFollowing
from fileserver.client.watches.mirror import AsyncMirror
from fileserver.client.watches.watch import AsyncWatch, Watcher

if TYPE_CHECKING:
    from fileserver.client.access.users import AsyncUsers
    from fileserver.client.drivers.encryption import Tls

T = TypeVar("T")


class AsyncClient(Operations):
    """A client of one cluster, with the methods, results and exceptions of `Client`.

    Tasks can share it, and the requests of those in one event loop are pipelined on a few connections. Any call can be
    cancelled; a change may then be made or not.
    """

    def __init__(
        self,
        servers: ServerList | None = None,
        *,
        timeout_seconds: Seconds = DEFAULT_TIMEOUT_SECONDS,
        name: bytes | str = b"",
        tls: Tls | None = None,
        auth: Auth | None = None,
        retry: bool = True,
    ) -> None:
        """Take the arguments of `Client`. Connections are made when they are needed."""
        self._options = ClientOptions.checked(servers, timeout_seconds, name, tls, auth, retry)
        super().__init__(self._options.async_session())
        self._waiters: Waiters = {}
        self._locks = AsyncLocks(self.session.driver)
        self._watches = Dependents[AsyncFollowing]()
        self._campaigns = Dependents[Campaign]()

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __reduce__(self) -> tuple[object, ...]:
        """Let other processes have a client like this one, with connections of its own."""
        return partial(type(self), **self._current_options()._asdict()), ()

    async def close(self) -> None:
        """End this event loop's watches, locks and campaigns, and close idle connections. Later requests reconnect."""
        try:
            for campaign in self._campaigns.members():
                campaign.close()
            for watch in self._watches.members():
                if watch.is_at_home:
                    await watch.close()
            await self._locks.close()
        finally:
            await super().close()

    aclose = close
    """The name that ``contextlib.aclosing`` and Trio expect."""

    def scan(self, prefix: AnyName = b"") -> AsyncIterator[ListedFile]:
        """Iterate over files with ``async for``, as `Client.scan` does."""
        return Scan(self, prefix)

    def dump(self, prefix: AnyName = b"") -> AsyncDump:
        """Stream files as `Client.dump` does. Begin with ``async with``, and iterate with ``async for``."""
        return AsyncDump(self.session, prefix)

    async def put(
        self,
        local: AnyPath,
        path: AnyName | None = None,
        *,
        delete: bool = False,
        exclude: str | Iterable[str] = (),
        dry_run: bool = False,
        force: bool = False,
        allow_loss: bool = False,
    ) -> Summary:
        """Upload a file or directory as `Client.put` does. Cancelling this leaves no file half written."""
        from fileserver.client.transfer import methods  # noqa: PLC0415 - it takes time, and few need it

        job = methods.Job(self._current_options(), delete, exclude, dry_run, force, allow_loss=allow_loss)
        return await methods.await_in_thread(job.put, local, path)

    async def revert_all(
        self,
        prefix: AnyName,
        at: When,
        *,
        exclude: str | Iterable[str] = (),
        skip_unknown: bool = False,
        allow_loss: bool = False,
        lock: AsyncHeldLock | None = None,
    ) -> int:
        """Make the files with a prefix what they were then, as `Client.revert_all` does."""
        from fileserver.client.undo import reverting  # noqa: PLC0415 - it takes time, and few need it

        return await reverting.revert_for_user(
            self.session, encode_prefix(prefix), at, exclude, lock, skips_unknown=skip_unknown, allows_loss=allow_loss
        )

    async def get(
        self,
        path: AnyName,
        local: AnyPath | None = None,
        *,
        delete: bool = False,
        exclude: str | Iterable[str] = (),
        dry_run: bool = False,
        force: bool = False,
        all_links: bool = False,
        at: When | None = None,
        skip_unknown: bool = False,
        allow_loss: bool = False,
    ) -> Summary:
        """Download a file or folder as `Client.get` does. Cancelling this leaves no file half written."""
        from fileserver.client.transfer import methods  # noqa: PLC0415 - it takes time, and few need it

        job = methods.Job(
            self._current_options(), delete, exclude, dry_run, force, all_links, skip_unknown, allow_loss=allow_loss
        )
        return await methods.await_in_thread(job.get, path, local, at)

    def transaction(self, *, lock: AsyncHeldLock | None = None) -> AsyncTransaction:
        """Collect changes in ``async with``, as `Client.transaction` does. Collecting them needs no ``await``."""
        if lock is None:
            return AsyncTransaction(self.session)
        return AsyncTransaction(self.session, Fence(self.session, lock))

    def watch(self, prefix: AnyName = b"", *, after: int | None = None, with_content: bool = True) -> AsyncWatch:
        """Watch files as `Client.watch` does. Begin with ``async with``, and iterate with ``async for``."""
        watch = AsyncWatch(Watcher(self.session, prefix, after, with_content=with_content))
        self._watches.add(watch)
        return watch

    def mirror(self, prefix: AnyName = b"") -> AsyncMirror:
        """Mirror files as `Client.mirror` does. ``async with`` loads them, and reading needs no ``await``."""
        return AsyncMirror(self.session, prefix)

    def lock(self, name: AnyName, *, lease_seconds: Seconds = 10, wait_seconds: Seconds | None = None) -> AsyncLock:
        """Hold a lock in ``async with``, like `Client.lock`. Losing it cancels the block and raises LockLostError."""
        terms = Terms.checked(name, None, lease_seconds, wait_seconds)
        return AsyncLock(partial(Contender, self.session, terms, self._waiters), self._locks)

    def election(
        self, name: AnyName, value: Content, *, lease_seconds: Seconds = 10, wait_seconds: Seconds | None = None
    ) -> AsyncLock:
        """Lead in ``async with``, as `Client.election` does. Losing the lead is like losing a `lock`."""
        terms = Terms.checked(name, encode_content(value), lease_seconds, wait_seconds)
        return AsyncLock(partial(Contender, self.session, terms, self._waiters), self._locks)

    async def campaign(
        self,
        name: AnyName,
        value: Content,
        function: Callable[[AsyncHeldLock], Awaitable[T]],
        *,
        lease_seconds: Seconds = 10,
    ) -> T:
        """Await ``function(term)`` whenever this client leads, like `Client.campaign`. A lost term cancels it."""
        terms = Terms.checked(name, encode_content(value), lease_seconds, None)
        campaign = Campaign(self.session, terms, self._waiters)
        self._campaigns.add(campaign)
        return await campaign.run_async(AsyncLock(campaign.new_contender, self._locks), function)

    def announce(self, name: AnyName, content: Content, *, lease_seconds: Seconds = 10) -> AsyncAnnouncement:
        """Keep a file in existence during ``async with``, like `Client.announce`."""
        return AsyncAnnouncement(self.session, Terms.checked(name, encode_content(content), lease_seconds, None))

    def watch_leader(self, name: AnyName) -> AsyncLeaderWatch:
        """Follow an election as `Client.watch_leader` does. Begin with ``async with``, and use ``async for``."""
        watch = AsyncLeaderWatch(Observer(self.session, name))
        self._watches.add(watch)
        return watch

    def _current_options(self) -> ClientOptions:
        """Return the options with the servers that are known by now."""
        return self._options._replace(servers=self.session.servers.known)

    @property
    def users(self) -> AsyncUsers:
        """Where admins manage users and quotas."""
        from fileserver.client.access.users import AsyncUsers  # noqa: PLC0415 - it takes time, and few need it

        return AsyncUsers(self.session)
