"""The part of a watch that runs on one connection: it fills a `Feed`, and checks that the server works.

A server that has nothing to say may be frozen, or cut off from the others. So it is regularly asked how far the watch
has come. Otherwise the history could also forget what comes after the last change that was of interest.

Each request has a callback for its reply, so all state is in the object and waiting can be cancelled at any point.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

from fileserver.client.core.connection import STATUS_SECONDS, Connection
from fileserver.client.core.failures import LateReplyError, NoReplyError
from fileserver.client.core.messages import encode, expect, successful
from fileserver.client.core.session import Session
from fileserver.client.errors import GoneError, ProtocolError
from fileserver.client.feed import Feed
from fileserver.model.answers import EventPage, Progress, Status, Watching
from fileserver.model.errors import Invalid
from fileserver.model.queries import GetProgress, GetStatus, Watch
from fileserver.protocol.reply_parser import Item
from fileserver.protocol.requests import Request, Unwatch


class Subscription:
    """A connection to a server that marks the ends of transactions."""

    def __init__(
        self,
        session: Session,
        connection: Connection,
        feed: Feed,
        prefix: bytes,
        patience_seconds: float,
        with_content: bool,
    ) -> None:
        """``patience_seconds`` is how long the server may be silent when it owes a reply."""
        self.connection: Final = connection
        self.has_begun = False
        """Whether the server has accepted the watch."""
        self.is_proven = False
        """Whether it has reported its progress."""
        self._driver: Final = session.driver
        self._servers: Final = session.servers
        self._feed: Final = feed
        self._prefix: Final = prefix
        self._patience_seconds: Final = patience_seconds
        self._with_content: Final = with_content
        self._unsent: Final[list[bytes]] = []
        self._is_sending = False
        self._expected: Final[deque[tuple[Request, Callable[[Item], object]]]] = deque()
        self._heard_at = self._checked_at = self._status_at = self._driver.now()
        self._asked_at = self._driver.lease_time()
        self._begin()

    def close(self) -> None:
        """Close the connection. This also wakes a thread that is waiting for the server."""
        if self.connection.is_ours:
            self.connection.stream.channel.shut_down()
        self.connection.close()

    async def receive(self, until: float, check_seconds: float) -> bool:
        """Handle what arrives next, and check the server at this interval. Return False if the time is up.

        Raises AttemptError and ClientError, after which the connection is useless.
        """
        stream, now = self.connection.stream, self._driver.now
        if not self._expected and (now() >= self._checked_at + check_seconds or self._needs_boundary):
            self._checked_at, self._asked_at = now(), self._driver.lease_time()
            self._check()
        await self._send()
        limit = self._heard_at + self._patience_seconds if self._expected else self._checked_at + check_seconds
        try:
            await stream.fill(min(until, limit) - now())
        except LateReplyError:
            if self._expected and now() >= limit:
                raise
            return now() < until
        self._heard_at = now()
        while (item := stream.reader.next_item()) is not None:
            self._handle(item)
        return now() < until or not stream.reader.is_idle

    async def _send(self) -> None:
        if self._is_sending:
            raise NoReplyError(f"{self.connection.server}: sending was interrupted")
        if self._unsent:
            self._is_sending = True
            await self.connection.stream.send(self._unsent, self._patience_seconds)
            self._is_sending, self._heard_at = False, self._driver.now()
            self._unsent.clear()

    def _request(self, request: Request, on_reply: Callable[[Item], object]) -> None:
        self._unsent.extend(encode(request))
        self._expected.append((request, on_reply))

    def _handle(self, item: Item) -> None:
        if type(item) is EventPage:
            self._add_events(item)
        elif type(item) is Invalid and self._expected and type(self._expected[0][0]) is GetProgress:
            pass  # A stopping server of release 0.2.0 denies that it is watching. The real reason follows.
        else:
            successful(item, self.connection.server)
            if not self._expected:
                raise ProtocolError(f"expected an event, got {type(item).__name__}")
            self._expected.popleft()[1](item)

    # What depends on the server's release

    @property
    def _needs_boundary(self) -> bool:
        return False

    def _begin(self) -> None:
        watch = Watch(self._feed.resume_after, self._prefix, self._with_content, with_commits=True)
        self._request(watch, self._on_watching)

    def _on_watching(self, reply: Item) -> None:
        self._feed.advance(expect(Watching, reply).after)
        self.has_begun = True

    def _add_events(self, page: EventPage) -> None:
        for event in page.events:
            self._feed.add(event)
        for version in page.commits:
            self._feed.commit(version)

    def _check(self) -> None:
        self._request(GetProgress(), self._on_progress)
        if self._checked_at >= self._status_at + STATUS_SECONDS:  # All servers that the client knows may be replaced.
            self._status_at = self._checked_at
            self._request(GetStatus(), self._on_status)

    def _on_progress(self, reply: Item) -> None:
        self._feed.commit(expect(Progress, reply).version, self._asked_at)
        self.is_proven = True

    def _on_status(self, reply: Item) -> None:
        self._servers.learn_members(expect(Status, reply).values, self.connection.server)


class LegacySubscription(Subscription):
    """A connection to a cluster of version 1, which doesn't say where transactions end.

    The cluster's latest version is always a boundary, and a watch that begins now reveals it. So this interrupts the
    real watch with such a probe, and then catches up with that version.
    """

    needs_age = False
    """Whether to probe at each check. Otherwise that is only done when a change is held back."""
    _is_probing = False
    _latest: int | None = None
    """The boundary that is being caught up with."""

    @property
    def _needs_boundary(self) -> bool:
        return self._feed.held is not None

    def _begin(self) -> None:
        self._request(Watch(None, self._prefix, with_content=False), self._on_latest)
        self._request(Unwatch(), self._resume)

    def _on_latest(self, reply: Item) -> None:
        self._is_probing, self._latest = True, expect(Watching, reply).after
        if self._feed.position is None:
            self._feed.advance(self._latest)
        elif self._feed.position > self._latest:  # The position stems from another cluster.
            raise GoneError(self._latest + 1)

    def _resume(self, _reply: Item) -> None:
        self._is_probing = False
        self._request(Watch(self._feed.position, self._prefix, self._with_content), self._on_watching)
        self._reach(self._feed.position or 0)

    def _on_watching(self, reply: Item) -> None:
        super()._on_watching(reply)
        self._catch_up()

    def _add_events(self, page: EventPage) -> None:
        if not self._is_probing:
            for event in page.events:
                self._reach(event.version - 1)
                self._feed.add(event)
                self._reach(event.version)

    def _check(self) -> None:
        self._request(GetProgress(), self._on_progress)
        if self.needs_age or self._needs_boundary:
            self._request(Unwatch(), lambda _: None)
            self._begin()

    def _on_progress(self, reply: Item) -> None:
        version = expect(Progress, reply).version
        self._feed.advance(version)
        self._reach(version)
        self._catch_up()
        self.is_proven = True

    def _catch_up(self) -> None:
        if self._latest is not None:
            self._request(GetProgress(), self._on_progress)

    def _reach(self, version: int) -> None:
        if self._latest is not None and version >= self._latest:
            self._feed.commit(self._latest, self._asked_at)
            self._latest = None
