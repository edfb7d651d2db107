"""Receives changes as they are made, from one server after the other.

A watch knows up to which version it has missed nothing (:mod:`~fileserver.client.watches.feed`), and continues there
on another server if its own one fails (:mod:`~fileserver.client.watches.subscription`). If it can't, it says so with a
``reset``.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import suppress
from functools import partial
from os import PathLike
from typing import Final

from fileserver.client.arguments import AnyName, Seconds, check_version, check_wait, encode_prefix
from fileserver.client.core.call import Call
from fileserver.client.core.connection import Connection
from fileserver.client.core.driver import run
from fileserver.client.core.failures import AttemptError, LateReplyError, TrustWarning
from fileserver.client.core.messages import expect, files_in
from fileserver.client.core.session import Session
from fileserver.client.errors import ClientError, DeniedError, GoneError, NotAppliedError
from fileserver.client.results import Change, drained
from fileserver.client.streaming.single_reader import SingleReader
from fileserver.client.watches.feed import Feed
from fileserver.client.watches.following import AsyncFollowing, Following
from fileserver.client.watches.subscription import Dialogue, Stage, Subscription
from fileserver.model import queries
from fileserver.model.answers import DumpHead
from fileserver.model.files import File, Name

SILENCE_SECONDS = 3.0
"""How often to find out whether the server still works."""
_PATIENCE_SECONDS = 1.0
"""How long a server may take to reply. This doubles whenever one has taken longer."""
_PATIENCE_SECONDS_MAX = 20.0
_RECONNECT_SECONDS_MIN = 2.0
"""Try for at least this time to reach a server, even if the caller wants to wait less."""
_PAUSE_SECONDS = 0.5


class Watcher:
    """The changes of the files with one prefix. Cancelling a wait loses none."""

    def __init__(
        self,
        session: Session,
        prefix: AnyName,
        after: int | None,
        *,
        confirm_seconds: float = math.inf,
        with_content: bool = True,
        borrows_connection: bool = False,
        on_load: Callable[[Iterator[tuple[Name, File]]], None] | None = None,
    ) -> None:
        """``confirm_seconds`` says how often to renew the feed's ``confirmed_at``, if that is needed.

        Unless ``with_content``, changes may lack their content, and no files follow a ``reset``. With
        ``borrows_connection``, the watch takes an idle connection of the session, which `end` returns. ``on_load``
        gets the files of each ``reset`` instead of the feed, which saves creating and sorting a change for each.
        """
        self._subscription: Subscription | None = None
        self._is_closed = False
        self.driver: Final = session.driver
        self._session: Final = session
        self._now: Final = session.driver.now
        self._prefix: Final = encode_prefix(prefix)
        self._is_path: Final = isinstance(prefix, PathLike)
        self._confirm_seconds: Final = confirm_seconds
        self._with_content: Final = with_content
        self._borrows_connection: Final = borrows_connection
        self._on_load: Final = on_load
        self._trust_warning: Final = TrustWarning()
        self._patience_seconds = _PATIENCE_SECONDS
        self.replacements = session.servers.replacements
        """The session's count for the cluster that the feed follows. A ``reset`` comes with each change of it."""
        self.feed: Final = Feed(None if after is None else check_version(after))
        self.is_loaded = True
        """False if the next connection has to start over with a ``reset``, instead of resuming."""
        self.disconnections = 0
        """How many connections the watch has lost or closed."""
        self.load_seconds = 0.0
        """How long the last successful attempt to load the files took."""

    @property
    def version(self) -> int:
        """The version after which a new watch would continue this one."""
        if self.feed.taken_version is None:
            raise RuntimeError("the watch hasn't begun: use it in `async with`")
        return self.feed.taken_version

    async def start(self, timeout_seconds: float | None = None) -> None:
        """Begin to watch. Raises NotAppliedError if no server can be reached, and BadRequestError."""
        if self._is_path:
            from fileserver.client.guesses.targets import refuse_existing_file  # noqa: PLC0415 - few calls need it

            await refuse_existing_file(self._session, self._prefix)
        try:
            await self._connect(timeout_seconds)
        except GoneError:
            self.reload()
            with suppress(GoneError):  # The next wait deals with it.
                await self._connect(timeout_seconds)

    def close(self) -> None:
        """End the watch. If a thread or task waits for the next change, it gets none."""
        self._is_closed = True
        self._disconnect()

    async def end(self) -> None:
        """Like `close`, but leave a working connection to the session. Nobody may be waiting for a change."""
        self._is_closed = True
        subscription, self._subscription = self._subscription, None  # From here on, `close` can't reach it.
        if subscription is None:
            return
        try:
            if subscription.connection.is_ours:
                with suppress(AttemptError, ClientError):
                    await subscription.end(self._now() + _PATIENCE_SECONDS)
        finally:
            self._session.take_back(subscription.connection, None)

    def reload(self) -> None:
        """Continue with a ``reset`` and the files as they are then."""
        self.is_loaded = False
        self._disconnect()

    def confirm_soon(self) -> None:
        """Make the next `receive` renew the feed's ``confirmed_at``, without waiting for the interval."""
        if self._subscription is not None:
            self._subscription.check_soon()

    async def wait(self, seconds: Seconds = math.inf) -> Change | None:
        """Return the next change; None if there is none within this time, or if the watch was closed."""
        if await self._wait_until(lambda: self.feed.changes, seconds):
            return self.feed.take()
        return None

    async def wait_for_transaction(self, seconds: Seconds = math.inf) -> tuple[Change, ...] | None:
        """Return the changes up to the next one that ends a transaction. Otherwise this is like `wait`."""
        if await self._wait_until(lambda: self.feed.transactions, seconds):
            return self.feed.take_transaction()
        return None

    async def _wait_until(self, condition: Callable[[], object], seconds: Seconds) -> bool:
        until = self._now() + check_wait("seconds", seconds)
        has_time = True
        while has_time and not condition() and not self._is_closed:
            has_time = await self.receive(until)
        return bool(condition()) and not self._is_closed

    async def receive(self, until: float = math.inf) -> bool:
        """Add what arrives next to the feed, or connect to a server. Return False if the time is up."""
        subscription = self._subscription
        try:
            is_current = self.replacements == self._session.servers.replacements
            if subscription is not None and subscription.connection.is_ours and is_current:
                return await self._receive(subscription, until)
            self._disconnect()
            await self._connect(max(until - self._now(), _RECONNECT_SECONDS_MIN))
        except GoneError:
            self.reload()
        except AttemptError as failure:  # The next call resumes on another server.
            assert subscription is not None, "the session deals with failures while connecting"
            if not self._is_closed:
                self._session.servers.avoid(subscription.connection)
            if failure.redirect is not None:
                self._session.servers.learn_redirect(failure.redirect)
        except DeniedError as error:
            if not self._session.servers.renew_token_after(error):
                raise
        except NotAppliedError as error:  # No server is available. Unlike a request, a watch outlasts an outage.
            self._trust_warning.log_if_untrusted(error)
            await self.driver.sleep(min(_PAUSE_SECONDS, max(until - self._now(), 0)))
            return self._now() < until
        return True

    async def _receive(self, subscription: Subscription, until: float) -> bool:
        """Receive on one connection, and adapt the timeout to the server's speed. Disconnect after an error."""
        was_proven = subscription.stage is Stage.PROVEN
        try:
            has_time = await subscription.receive(until, min(SILENCE_SECONDS, self._confirm_seconds))
        except BaseException as error:
            is_cancellation = not self.driver.is_blocking and not isinstance(error, Exception | KeyboardInterrupt)
            if is_cancellation:  # Unlike a signal, it comes only at an `await`, where no bytes are lost.
                raise
            if isinstance(error, LateReplyError):
                self._patience_seconds = min(2 * self._patience_seconds, _PATIENCE_SECONDS_MAX)
            self._disconnect()
            raise
        if subscription.stage is Stage.PROVEN and not was_proven:
            self._patience_seconds = max(self._patience_seconds / 2, _PATIENCE_SECONDS)
        return has_time

    async def _connect(self, timeout_seconds: float | None) -> None:
        """Begin the watch on any server.

        Another thread or task may call `close` meanwhile, and find no subscription to close yet. So this checks again
        at the end.
        """
        call = Call(queries.Watch())
        call.takes_idle = self._borrows_connection
        try:
            await self._session.open(call, self._begin, timeout_seconds)
        except BaseException:
            self._disconnect()
            raise
        if self._is_closed:
            self._disconnect()

    async def _begin(self, connection: Connection) -> None:
        if self._is_closed:
            connection.close()
            return
        is_other_cluster = self.replacements != connection.replacements
        if is_other_cluster and self.feed.resume_after is not None:
            self.is_loaded = False  # The new cluster may lack changes that the program has seen.
        self.replacements = connection.replacements
        if not self.is_loaded:
            await self._load_files(connection)
        dialogue = Dialogue(self.driver, connection, self._patience_seconds)
        subscription = Subscription(self._session, dialogue, self.feed, self._prefix, self._with_content)
        self._subscription = subscription
        while subscription.stage is Stage.REQUESTED:
            await self._receive(subscription, math.inf)

    async def _load_files(self, connection: Connection) -> None:
        session = self._session
        asked_at = self.driver.lease_time()
        if not self._with_content:
            self.feed.restart()
            self.is_loaded = True
            return
        silence_seconds = min(SILENCE_SECONDS + self._patience_seconds, session.timeout_seconds)
        reply = await connection.request(queries.Dump(self._prefix), silence_seconds, session.timeout_seconds)
        items = expect(list, reply)
        version = expect(DumpHead, items[0]).version
        files = files_in(items[1:])
        items.clear()  # Otherwise the pages would keep the files alive.
        if self._on_load is not None:
            self._on_load(drained(files))  # This leaves none for the feed.
        self.feed.reset(drained(files), version, asked_at)
        self.is_loaded = True
        self.load_seconds = session.driver.lease_time() - asked_at

    def _disconnect(self) -> None:
        subscription, self._subscription = self._subscription, None
        if subscription is not None:
            self.disconnections += 1
            subscription.close()


class Watch(Following, Iterator[Change]):
    """An iterator that waits for the next change. It ends when it is closed, which another thread may do."""

    def __init__(self, watcher: Watcher) -> None:
        """Begin to watch. Raises NotAppliedError if no server can be reached, and BadRequestError."""
        super().__init__(watcher.close)
        self._core = watcher
        self._reader = SingleReader(watcher.driver, "watch")
        run(watcher.start())

    @property
    def version(self) -> int:
        """The version to resume from: pass it as ``after`` to get the changes that this watch hasn't returned.

        It advances with the last change of each transaction, and during waits even if the prefix is quiet.
        """
        return self._core.version

    def __next__(self) -> Change:
        change = self.wait()
        if change is None:
            raise StopIteration
        return change

    def wait(self, seconds: Seconds = math.inf) -> Change | None:
        """Return the next change; None if there is none within this time, or if the watch was closed.

        While no server can be reached, this goes on trying.
        """
        with self._reader:
            return run(self._core.wait(seconds))

    def wait_for_transaction(self, seconds: Seconds = math.inf) -> tuple[Change, ...] | None:
        """Return the changes up to the next one that ends a transaction. Otherwise this is like `wait`."""
        with self._reader:
            return run(self._core.wait_for_transaction(seconds))

    def transactions(self) -> Iterator[tuple[Change, ...]]:
        """Iterate over whole transactions."""
        return iter(self.wait_for_transaction, None)


class AsyncWatch(AsyncFollowing):
    """An async iterator that waits for the next change. It ends when it is closed, which another task may do."""

    def __init__(self, watcher: Watcher) -> None:
        super().__init__(watcher.driver, watcher.start, watcher.close)
        self._core = watcher

    @property
    def version(self) -> int:
        """The version to resume from; see `Watch.version`."""
        return self._core.version

    async def __anext__(self) -> Change:
        change = await self.wait()
        if change is None:
            raise StopAsyncIteration
        return change

    async def wait(self, seconds: Seconds = math.inf) -> Change | None:
        """Return the next change; None if there is none within this time, or if the watch was closed."""
        return await self._step(partial(self._core.wait, seconds))

    async def wait_for_transaction(self, seconds: Seconds = math.inf) -> tuple[Change, ...] | None:
        """Return the changes of the next transaction, as `Watch.wait_for_transaction` does."""
        return await self._step(partial(self._core.wait_for_transaction, seconds))

    def transactions(self) -> AsyncIterator[tuple[Change, ...]]:
        """Iterate over whole transactions with ``async for``."""
        return _Transactions(aiter(self))


class _Transactions(AsyncIterator[tuple[Change, ...]]):
    """Unlike an async generator, this can continue after a cancellation."""

    def __init__(self, watch: AsyncWatch) -> None:
        self._watch = watch

    async def __anext__(self) -> tuple[Change, ...]:
        changes = await self._watch.wait_for_transaction()
        if changes is None:
            raise StopAsyncIteration
        return changes
