"""Receives changes as they are made, from one server after the other.

A watch knows up to which version it has missed nothing, and continues there on another server if its own one fails.

A server that has nothing to say may be frozen, or cut off from the others. So after some silence it is asked how far
the watch has come. Otherwise the history could also forget what comes after the last change that was of interest.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import closing
from types import TracebackType

from fileserver.client.arguments import check_version, encode_prefix
from fileserver.client.core.connection import Connection
from fileserver.client.core.failures import AttemptError, LateReplyError, NoReplyError
from fileserver.client.core.messages import Reply, encode, expect, successful
from fileserver.client.core.session import Session
from fileserver.client.drivers.blocking import blocking, run
from fileserver.client.errors import GoneError, NotAppliedError
from fileserver.client.results import Change, watched
from fileserver.model import queries
from fileserver.model.answers import DumpHead, EventPage, FilePage, Progress, Watching
from fileserver.model.contents import bytes_of
from fileserver.protocol.reply_parser import Item
from fileserver.protocol.requests import Request, Unwatch

SILENCE_SECONDS = 3.0
"""After this time without a change, find out whether the server still works."""
_PATIENCE_SECONDS = 1.0
"""How long a server may take to reply. This doubles whenever one has taken longer."""
_PATIENCE_SECONDS_MAX = 20.0
_RECONNECT_SECONDS_MIN = 2.0
"""Try for at least this time to reach a server, even if the caller wants to wait less."""
_PAUSE_SECONDS = 0.5


class Watcher:
    """The changes of the files with one prefix."""

    def __init__(self, session: Session, prefix: bytes | str, after: int | None) -> None:
        self._conversation: _Conversation | None = None
        self._is_closed = False
        self._session = session
        self._now = session.driver.now
        self._prefix = encode_prefix(prefix)
        self._after = None if after is None else check_version(after)
        """Nothing up to this version was missed; None until the latest one is known."""
        self._received: deque[Change] = deque()
        self._patience_seconds = _PATIENCE_SECONDS

    async def start(self, timeout_seconds: float | None = None) -> None:
        """Begin to watch. Raises NotAppliedError if no server can be reached, and BadRequestError."""
        try:
            await self._connect(timeout_seconds)
        except GoneError:
            await self._load_files()

    def close(self) -> None:
        """End the watch. If a thread or task waits for the next change, it gets none."""
        self._is_closed = True
        self._disconnect()

    async def wait(self, seconds: float = math.inf) -> Change | None:
        """Return the next change; None if there is none within this time, or if the watch was closed.

        While no server can be reached, this goes on trying.
        """
        until = self._now() + seconds
        while not self._received and not self._is_closed:
            try:
                try:
                    if not await self._receive(until):
                        return None
                except GoneError:
                    self._disconnect()
                    await self._load_files()
            except AttemptError as failure:
                if isinstance(failure, LateReplyError):
                    self._patience_seconds = min(2 * self._patience_seconds, _PATIENCE_SECONDS_MAX)
                self._disconnect()
            except NotAppliedError:
                if self._now() >= until:
                    return None
                await self._session.driver.sleep(_PAUSE_SECONDS)
            except BaseException:  # An interrupted conversation can't go on.
                self._disconnect()
                raise
        return None if self._is_closed else self._received.popleft()

    async def _receive(self, until: float) -> bool:
        """Receive a change, or make sure that the server works. Return False if the time is up."""
        conversation = self._conversation
        if conversation is None or not conversation.connection.is_ours:
            self._disconnect()
            await self._connect(max(until - self._now(), _RECONNECT_SECONDS_MIN))
            return True
        check_at = conversation.heard_at + SILENCE_SECONDS
        change = await conversation.next_change(min(until, check_at) - self._now())
        if change is not None:
            self._received.append(change)
            self._after = change.version
        elif self._now() >= check_at:
            changes, self._after = await conversation.progress()
            self._received.extend(changes)
            self._patience_seconds = max(self._patience_seconds / 2, _PATIENCE_SECONDS)
        else:
            return False
        return True

    async def _connect(self, timeout_seconds: float | None) -> None:
        """Begin the watch on any server."""
        self._conversation = await self._session.open(queries.Watch(), self._begin, timeout_seconds)
        if self._is_closed:
            self._disconnect()

    async def _begin(self, connection: Connection) -> _Conversation:
        conversation = _Conversation(connection, self._now, self._patience_seconds)
        if self._after is None:
            self._after = await conversation.latest_version()
        await conversation.watch(self._after, self._prefix)
        return conversation

    def _disconnect(self) -> None:
        conversation, self._conversation = self._conversation, None
        if conversation is not None:
            conversation.close()

    async def _load_files(self) -> None:
        """Start with the files as they are now, because the history has forgotten what comes next.

        They are sorted by version. So if the caller stops in the middle and continues after the last version that it
        has seen, it misses nothing.
        """
        query, seconds = queries.Dump(self._prefix), self._session.timeout_seconds

        async def dump(connection: Connection) -> Reply:
            with closing(connection):
                return await connection.request(query, seconds, seconds)

        head, *pages = expect(list, await self._session.open(query, dump))
        files = [
            Change(file.version, "write", name, bytes_of(file.content), file.exptime(0))
            for page in pages
            for name, file in expect(FilePage, page).files
        ]
        files.sort(key=lambda file: file.version)
        self._received.extend([Change(0, "reset", b""), *files])
        self._after = expect(DumpHead, head).version


class Watch(Iterator[Change]):
    """An iterator that waits for the next change. It ends when it is closed, which another thread may do."""

    def __init__(self, watcher: Watcher, timeout_seconds: float | None = None) -> None:
        """Begin to watch. Raises NotAppliedError if no server can be reached, and BadRequestError."""
        self._core = watcher
        run(watcher.start(timeout_seconds))

    def __enter__(self) -> Watch:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def __del__(self) -> None:
        self.close()

    def __next__(self) -> Change:
        change = self.wait()
        if change is None:
            raise StopIteration
        return change

    def close(self) -> None:
        """End the watch. If a thread waits for the next change, it gets none."""
        self._core.close()

    wait = blocking(Watcher.wait)


class AsyncWatch:
    """An async iterator that waits for the next change. It ends when it is closed, which another task may do."""

    def __init__(self, watcher: Watcher) -> None:
        self._core = watcher

    async def __aenter__(self) -> AsyncWatch:
        """Begin to watch. Raises NotAppliedError if no server can be reached, and BadRequestError."""
        await self._core.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    def __aiter__(self) -> AsyncWatch:
        return self

    async def __anext__(self) -> Change:
        change = await self.wait()
        if change is None:
            raise StopAsyncIteration
        return change

    async def close(self) -> None:
        """End the watch. If a task waits for the next change, it gets none."""
        self._core.close()

    async def wait(self, seconds: float = math.inf) -> Change | None:
        """Return the next change; None if there is none within this time, or if the watch was closed."""
        return await self._core.wait(seconds)


class _Conversation:
    """A connection on which a server sends changes. All methods can raise AttemptError and ProtocolError."""

    def __init__(self, connection: Connection, now: Callable[[], float], patience_seconds: float) -> None:
        self.connection = connection
        self.heard_at = now()
        """When the server last sent something."""
        self._now = now
        self._stream = connection.stream
        self._patience_seconds = patience_seconds

    def close(self) -> None:
        """Close the connection. This also wakes a thread that is waiting for the server."""
        if self.connection.is_ours:
            self._stream.channel.shut_down()
        self.connection.close()

    async def watch(self, after: int, prefix: bytes) -> None:
        """Begin a watch. Raises GoneError."""
        await self._send(queries.Watch(after, prefix))
        expect(Watching, await self._receive(self._patience_seconds))

    async def next_change(self, seconds: float) -> Change | None:
        """Return the next change; None if none begins to arrive within this time."""
        try:
            return watched(expect(EventPage, await self._receive(seconds)).events[0])
        except LateReplyError:
            return None

    async def progress(self) -> tuple[list[Change], int]:
        """Return the changes that were in flight, and the version up to which nothing was missed."""
        await self._send(queries.GetProgress())
        changes: list[Change] = []
        while isinstance(reply := await self._receive(self._patience_seconds), EventPage):
            changes += map(watched, reply.events)
        return changes, expect(Progress, reply).version

    async def latest_version(self) -> int:
        """Return the last version that the cluster has given out."""
        await self._send(queries.Watch(), Unwatch())
        version = expect(Watching, await self._receive(self._patience_seconds)).after
        while isinstance(await self._receive(self._patience_seconds), EventPage):
            pass
        return version

    async def _send(self, *requests: Request) -> None:
        await self._stream.send([piece for each in requests for piece in encode(each)], self._patience_seconds)

    async def _receive(self, seconds: float) -> Item:
        """Return the next event or reply. Raises LateReplyError if none begins within this time."""
        if self._stream.reader.is_idle:
            await self._stream.fill(seconds)
        self.heard_at = self._now()
        try:
            return successful(await self._stream.receive(_PATIENCE_SECONDS_MAX), self.connection.server)
        except LateReplyError as error:
            raise NoReplyError(str(error)) from error
