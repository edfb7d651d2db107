"""The part of a watch that runs on one connection: it fills a `Feed`, and checks that the server works.

A server that has nothing to say may be frozen, or cut off from the others. So it is regularly asked how far the watch
has come. Otherwise the history could also forget what comes after the last change that was of interest.

Each request has a callback for its reply, so all state is in the object and waiting can be cancelled at any point.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable
from enum import IntEnum
from functools import partial
from typing import Final

from fileserver.client.core.connection import STATUS_SECONDS, Connection
from fileserver.client.core.driver import Driver
from fileserver.client.core.failures import LateReplyError, NoReplyError
from fileserver.client.core.messages import encode, expect, status_in
from fileserver.client.core.session import Session
from fileserver.client.errors import ProtocolError
from fileserver.client.watches.feed import Feed
from fileserver.model.answers import Done, EventPage, Watching, WatchProgress
from fileserver.model.queries import GetProgress, GetStatus, Watch
from fileserver.protocol.reply_parser import Item
from fileserver.protocol.requests import Request, Unwatch


class Stage(IntEnum):
    """How far a subscription has come. It never goes back."""

    REQUESTED = 0
    ACCEPTED = 1
    """The server has begun the watch."""
    PROVEN = 2
    """The server has also reported its progress, so it isn't cut off from the others."""


class Dialogue:
    """The requests on a watch's connection. Their replies arrive in order, among the events."""

    def __init__(self, driver: Driver, connection: Connection, patience_seconds: float) -> None:
        """``patience_seconds`` is how long the server may be silent when it owes a reply."""
        self.connection: Final = connection
        self.expected: Final[deque[Callable[[Item], object]]] = deque()
        """The callback for each reply that the server owes, oldest first."""
        self._now: Final = driver.now
        self._patience_seconds: Final = patience_seconds
        self._unsent: Final[list[bytes]] = []
        self._is_sending = False
        """Stays True if sending is cancelled. The server may then have half of a request."""
        self._heard_at = driver.now()

    def request(self, request: Request, on_reply: Callable[[Item], object]) -> None:
        """Have the next `exchange` send a request."""
        self._unsent.extend(encode(request))
        self.expected.append(on_reply)

    async def exchange(self, until: float, idle_until: float) -> bool:
        """Send the requests, and return whether bytes arrive in time. ``idle_until`` applies if no reply is owed."""
        stream = self.connection.stream
        if self._is_sending:
            raise NoReplyError(f"{self.connection.server}: sending was interrupted")
        if self._unsent:
            self._is_sending = True
            await stream.send(self._unsent, self._patience_seconds)
            self._is_sending = False
            self._heard_at = self._now()
            self._unsent.clear()
        limit = self._heard_at + self._patience_seconds if self.expected else idle_until
        try:
            await stream.fill(min(until, limit) - self._now())
        except LateReplyError:
            if self.expected and self._now() >= limit:
                raise
            return False
        self._heard_at = self._now()
        return True


class Subscription:
    """A watch on one connection."""

    def __init__(self, session: Session, dialogue: Dialogue, feed: Feed, prefix: bytes, with_content: bool) -> None:
        self.connection: Final = dialogue.connection
        self.stage = Stage.REQUESTED
        self._session: Final = session
        self._dialogue: Final = dialogue
        self._feed: Final = feed
        self._checked_at = self._status_at = session.driver.now()
        self._is_check_requested = False
        self._asked_at = session.driver.lease_time()
        """When the last check began. Its reply proves that the feed had every change up to then."""
        query = Watch(
            feed.resume_after, prefix, with_content, with_commits=True, with_amendments=feed.amendments is not None
        )
        dialogue.request(query, self._on_watching)

    def close(self) -> None:
        """Close the connection. This also wakes a thread that is waiting for the server."""
        if self.connection.is_ours:
            self.connection.stream.channel.shut_down()
        self.connection.close()

    async def end(self, until: float) -> None:
        """End the watch. The connection is reusable if the server confirms that in time. Raises like `receive`."""
        self._dialogue.request(Unwatch(), partial(expect, Done))
        while self._dialogue.expected and self._session.driver.now() < until:
            await self.receive(until, math.inf)
        self.connection.is_reusable = not self._dialogue.expected

    def check_soon(self) -> None:
        """Check the server as soon as no reply is outstanding."""
        self._is_check_requested = True

    async def receive(self, until: float, check_seconds: float) -> bool:
        """Handle what arrives next, and check the server at this interval. Return False if the time is up.

        Raises AttemptError and ClientError, after which the connection is useless.
        """
        stream = self.connection.stream
        driver = self._session.driver
        if not self._dialogue.expected and (
            self._is_check_requested or driver.now() >= self._checked_at + check_seconds
        ):
            self._is_check_requested = False
            self._checked_at = driver.now()
            self._asked_at = driver.lease_time()
            self._check()
        if not await self._dialogue.exchange(until, self._checked_at + check_seconds):
            return driver.now() < until
        while (item := stream.next_item()) is not None:
            self._handle(item)
        return driver.now() < until or not stream.parser.is_idle

    def _handle(self, item: Item) -> None:
        expected = self._dialogue.expected
        if type(item) is EventPage:
            self._add_events(item)
        else:
            self.connection.raise_if_error(item)
            if not expected:
                raise ProtocolError(f"expected an event, got {type(item).__name__}")
            on_reply = expected.popleft()
            on_reply(item)

    def _on_watching(self, reply: Item) -> None:
        self._feed.advance(expect(Watching, reply).after)
        self.stage = Stage.ACCEPTED

    def _add_events(self, page: EventPage) -> None:
        if self._feed.amendments is not None:
            self._feed.amendments += page.amendments
        for event in page.events:
            self._feed.add(event)
        for version in page.commits:
            self._feed.commit(version)

    def _check(self) -> None:
        self._dialogue.request(GetProgress(), self._on_progress)
        if self._checked_at >= self._status_at + STATUS_SECONDS:  # All servers that the client knows may be replaced.
            self._status_at = self._checked_at
            self._dialogue.request(GetStatus(), self._on_status)

    def _on_progress(self, reply: Item) -> None:
        self._feed.commit(expect(WatchProgress, reply).version, self._asked_at)
        self.stage = Stage.PROVEN

    def _on_status(self, reply: Item) -> None:
        self._session.servers.learn_members(status_in(reply), self.connection)
