"""Acquires a lock on behalf of an HTTP client, in turn with all other clients.

This follows the rules of :mod:`~fileserver.client.locks.contender`, but the waiters belong to different users, may
disconnect, and renew their leases themselves. An idempotency key covers only the change that takes the lock.
"""

from __future__ import annotations

import asyncio
import math
from contextlib import suppress
from http import HTTPStatus
from time import monotonic
from typing import Final, NamedTuple, TypeAlias

from fileserver.client.errors import (
    BadRequestError,
    ClientError,
    DeniedError,
    NoSuchFileError,
    NotAppliedError,
    OutcomeUnknownError,
    VersionError,
)
from fileserver.client.locks.contender import REPLY_SECONDS
from fileserver.client.locks.queue import Entry, Place
from fileserver.client.session import expect
from fileserver.gateway.http.messages import Request
from fileserver.gateway.rest.idempotency import KeyedUpstream, announce
from fileserver.gateway.rest.lock_lines import ENTRY_SECONDS, Line, Waiter
from fileserver.gateway.rest.lock_saved_places import SAVED_SECONDS, Claimant, SavedPlace, SavedPlaces
from fileserver.gateway.rest.outcomes import Outcome, Shape
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.answers import EventPage
from fileserver.model.commands import Cas, Delete, TouchVersion
from fileserver.model.content.contents import bytes_of, size_of
from fileserver.model.errors import Redirect
from fileserver.model.files import MICROSECONDS, Name
from fileserver.model.queries import Watch

ACQUIRED: Final = Outcome(Shape.TOKEN, HTTPStatus.CREATED)
_POLL_SECONDS: Final = 0.2
_SILENCE_SECONDS: Final = 1.5 * ENTRY_SECONDS
"""How long a line waits for the cluster. Its entries have expired by then, whatever `request_timeout` is."""
_WAITER_BYTES: Final = 32 * 1024


class _LineKey(NamedTuple):
    lock: Name
    is_queued: bool
    """False for those who wait outside the queue, because of a quota or a long path."""


Lines: TypeAlias = dict[_LineKey, Line]


class LockAttempt:
    """One request for a lock."""

    def __init__(
        self, request: Request, upstream: Upstream, lines: Lines, saved_places: SavedPlaces | None, creation: Cas
    ) -> None:
        """``creation`` creates the lock's file. All attempts of a gateway share the ``lines`` and ``saved_places``.

        Without ``saved_places``, the request starts at the back, and gives up its place when its time is up.
        """
        assert request.peer is not None, "the HTTP server provides it"
        self._request: Final = request
        self._peer: Final = request.peer
        self._upstream: Final = upstream
        self._unkeyed: Final = upstream.auxiliary()
        request.cleanups.append(self._unkeyed.close)
        self._lines: Final = lines
        self._saved_places: Final = saved_places
        self._creation: Final = creation
        self._name: Final = creation.name
        self._place: Final = Place(upstream.driver, self._unkeyed.call, creation.name, ENTRY_SECONDS)
        self._waiter: Final = Waiter(self._place)
        self._deadline = 0.0
        self._obstacle = creation.name
        """The file that has to disappear next: an entry ahead in the queue, or the lock."""
        self._watching: asyncio.Task[None] | None = None

    async def acquire(self, wait_seconds: int) -> int | None:
        """Return the token, or None if the time is up. Raises Problem and ClientError."""
        self._deadline = monotonic() + wait_seconds
        token = None
        if not await self._is_held() and not await self._has_waiters():
            token = await self._take()
        if token is not None or not wait_seconds:
            return token
        if isinstance(self._upstream, KeyedUpstream):
            await self._upstream.find_receipt()  # Otherwise a repetition would wait for its own lock.
            return await self._wait()
        token = await self._wait()
        if token is not None and self._peer.has_eof:  # Without a key, nobody can ever learn this token.
            with suppress(ClientError):
                await self._unkeyed.change(Delete(self._name, token))
            raise _interrupted()
        return token

    async def _wait(self) -> int | None:
        self._request.admit(_WAITER_BYTES + size_of(self._creation.content))
        token = None
        try:
            await self._claim_saved_place()
            while token is None and monotonic() < self._deadline:
                if self._lacks_entry():
                    await self._place.join()
                if not self._place.is_possible:
                    token = await self._take()  # If a permission is missing, this reports it without waiting.
                if token is None:
                    token = await self._wait_in_line()
            if token is None:
                await self._save_place()
            return token
        finally:
            self._stop_watching()
            with suppress(TimeoutError):  # The entry will expire.
                async with asyncio.timeout(REPLY_SECONDS):
                    await self._place.leave()

    async def _claim_saved_place(self) -> None:
        if self._saved_places is None:
            return
        saved = self._saved_places.claim(self._claimant())
        if saved is None:
            return
        self._place.entry = saved.entry.name
        self._place.version = saved.entry.version
        self._waiter.arrival = saved.arrival
        await self._place.renew()

    async def _save_place(self) -> None:
        """Leave the entry to the client's next request. Without one, the entry expires soon."""
        if self._saved_places is None or not self._place.version or self._is_closing():
            return
        entry = Entry(self._place.version, self._place.entry)
        with suppress(ClientError, TimeoutError):
            async with asyncio.timeout(REPLY_SECONDS):
                await self._unkeyed.change(TouchVersion(entry.name, SAVED_SECONDS, entry.version))
            self._saved_places.add(self._claimant(), SavedPlace(entry, self._waiter.arrival))
            self._place.forget()

    def _claimant(self) -> Claimant:
        return Claimant(self._name, self._request.user(), self._request.address, bytes_of(self._creation.content))

    async def _wait_in_line(self) -> int | None:
        """Return the token; None if the time is up, or the entry in the queue is lost."""
        waiter = self._waiter
        key = _LineKey(self._name, self._place.is_possible)
        if key not in self._lines:
            self._lines[key] = Line()
        line = self._lines[key]
        line.add(waiter)
        try:
            while monotonic() < self._deadline and not self._lacks_entry():
                if waiter.failure is not None:
                    raise waiter.failure
                if self._is_closing():
                    raise _interrupted()
                # Reset before reading, so that a change right after the read still ends the sleep.
                waiter.woken = asyncio.get_running_loop().create_future()
                if waiter.must_renew:
                    waiter.must_renew = False
                    await self._place.renew()
                elif line.first is not waiter:
                    self._stop_watching()  # An earlier arrival may have taken over.
                    await self._sleep_until(self._deadline)
                elif token := await self._advance(line):
                    return token
            return None
        finally:
            line.remove(waiter)
            if line.first is None:
                del self._lines[key]

    async def _advance(self, line: Line) -> int | None:
        """Take the lock if it is this request's turn. Otherwise wait until that may have changed."""
        try:
            is_free = await self._may_take(line)
        except (NotAppliedError, OutcomeUnknownError) as error:
            if isinstance(error.error, Redirect) or line.has_expired:
                line.dismiss(error)
                raise
            await self._sleep_until(monotonic() + _POLL_SECONDS)  # An election mustn't cost anybody's place.
            if monotonic() >= self._deadline:
                raise
            return None
        if self._waiter.must_renew or self._is_closing() or line.first is not self._waiter:  # Reading takes time.
            return None
        if is_free and (token := await self._take()):
            return token
        if self._watching is None:
            self._watching = asyncio.create_task(self._watch())
        await self._sleep_until(min(line.renew_at, self._deadline))
        return None

    async def _may_take(self, line: Line) -> bool:
        try:
            async with asyncio.timeout(_SILENCE_SECONDS):
                return await self._is_turn(line) and not await self._is_held()
        except TimeoutError:
            why = f"the cluster hasn't answered for {_SILENCE_SECONDS:g} s; ask another server for the lock"
            raise NotAppliedError(why) from None

    async def _is_turn(self, line: Line) -> bool:
        """Return whether nobody is queued ahead of the line. Keep its entries alive, and note the obstacle."""
        while True:
            if monotonic() >= line.renew_at:
                await line.renew(self._unkeyed)
            ahead = await line.predecessor(self._place)
            if ahead is None:
                self._obstacle = self._name
                return True
            self._obstacle = ahead.name
            if await self._is_queued(ahead):
                return False
            line.forget(ahead.version)

    async def _take(self) -> int | None:
        """Take the lock if it is free, and leave the queue at that instant."""
        leaving = [Delete(self._place.entry)] if self._place.version else []
        announce(self._upstream, ACQUIRED)
        try:
            token = expect(int, await self._upstream.change(*leaving, self._creation))
        except VersionError:
            return None
        except NoSuchFileError:  # The entry has expired, but it is still this request's turn.
            self._place.forget()
            return await self._take()
        except BadRequestError as error:
            if isinstance(error, DeniedError) or leaving:
                raise
            if await self._has_waiters() or await self._is_held():  # Rivals may have used up a quota.
                return None
            raise
        self._place.forget()
        return token

    async def _is_held(self) -> bool:
        details = await self._upstream.lookup(self._name)
        if details is not None and not details.file.deadline_us:  # A 409 would make the client retry forever.
            why = "this isn't a lock but a file that never expires; give the lock a path of its own"
            raise Problem(HTTPStatus.BAD_REQUEST, why)
        return details is not None

    async def _has_waiters(self) -> bool:
        if _LineKey(self._name, is_queued=True) in self._lines:
            return True
        return bool(await self._place.entries())

    async def _is_queued(self, entry: Entry) -> bool:
        details = await self._upstream.lookup(entry.name)
        return details is not None and details.file.version == entry.version

    def _lacks_entry(self) -> bool:
        return self._place.is_possible and not self._place.version

    def _is_closing(self) -> bool:
        return self._peer.has_eof or self._peer.must_close

    async def _sleep_until(self, until: float) -> None:
        if self._is_closing():
            return
        began_at = monotonic()
        events = self._waiter.woken, self._peer.next_event()
        await asyncio.wait(events, timeout=until - began_at, return_when=asyncio.FIRST_COMPLETED)
        self._request.paused_us += int((monotonic() - began_at) * MICROSECONDS)

    def _stop_watching(self) -> None:
        if self._watching is not None:
            self._watching.cancel()
            self._watching = None

    async def _watch(self) -> None:
        """Wake the request whenever its obstacle changes. Poll if the server keeps no history, or the watch fails."""
        with suppress(ClientError), self._upstream.auxiliary() as upstream:
            watch = await upstream.download(Watch(None, self._name, with_content=False))
            self._waiter.wake()  # The obstacle may have disappeared before the watch began.
            try:
                while True:
                    page = expect(EventPage, await watch.receive(math.inf))
                    if any(event.name == self._obstacle for event in page.events):
                        self._waiter.wake()
            except asyncio.CancelledError:
                with suppress(ClientError, TimeoutError):  # This keeps the connection for the next waiter.
                    async with asyncio.timeout(REPLY_SECONDS):
                        await watch.unwatch()
                raise
        while True:
            self._waiter.wake()
            await asyncio.sleep(_POLL_SECONDS)


def _interrupted() -> Problem:
    why = "the lock wasn't acquired: the server is stopping, or the client has closed its side of the connection"
    return Problem(HTTPStatus.SERVICE_UNAVAILABLE, why, {"Retry-After": "1"})
