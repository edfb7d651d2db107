"""Sends each request to one server after the other, until one of them replies.

A request that gets no reply is sent to another server, changes included: the cluster recognises them
(:mod:`~fileserver.client.core.identities`).

While requests are in progress, their connection belongs to them alone. If they are interrupted, for example by ^C, the
connection is closed, so a later request can't receive their replies.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from copy import copy
from typing import Final, TypeVar

from fileserver.client.core.call import Call
from fileserver.client.core.connection import Connection
from fileserver.client.core.driver import Driver
from fileserver.client.core.failures import AttemptError, BatchCutShortError, NoConnectionError, NoReplyError
from fileserver.client.core.messages import Reply
from fileserver.client.core.retries import Patience, Retries
from fileserver.client.core.servers import Auth, Servers
from fileserver.client.errors import NoSuchFileError
from fileserver.config import Address
from fileserver.model.commands import Proposal
from fileserver.model.users import Author
from fileserver.protocol.requests import Request

T = TypeVar("T")
_BROKEN: Final = (NoReplyError, NoConnectionError)


class Session:
    """The connections of one client. Threads or tasks that share it have a connection each."""

    def __init__(
        self,
        driver: Driver,
        addresses: Sequence[Address],
        timeout_seconds: float,
        name: bytes = b"",
        auth: Auth | None = None,
    ) -> None:
        """``name`` says in the history who has made a change."""
        self.driver: Final = driver
        self.servers: Final = Servers(driver, addresses, auth)
        self.timeout_seconds: Final = timeout_seconds
        self.name: Final = name
        self._author: Final = Author(name) if name else None
        self._patience: Final = Patience()
        self._idle: Final[list[Connection]] = []

    async def close(self) -> None:
        """Close the idle connections. A later request opens a new one."""
        self._close_idle()

    def call(self, request: Request, timeout_seconds: float | None = None) -> Awaitable[Reply]:
        """Return the reply to a request. Raises ClientError.

        With a ``timeout_seconds`` of its own, which can only shorten the session's, it never waits for other requests.
        """
        return self.perform(Call(request), timeout_seconds)

    def call_urgently(self, request: Request, timeout_seconds: float) -> Awaitable[Reply]:
        """Like `call` with a timeout, for small requests of which there may be hundreds. They can share connections."""
        return self.perform(Call(request, is_urgent=True), timeout_seconds)

    async def perform(self, call: Call, timeout_seconds: float | None = None) -> Reply:
        """Make attempts until a request has a reply, and return that. Raises ClientError."""
        if self._author is not None and call.is_change and type(call.request) is Proposal:
            call.request.author = self._author
        retries = call.retries = self._retries(timeout_seconds, self._patience, call.is_long)
        while True:
            await (self.submit(call) if timeout_seconds is None or call.is_urgent else self.attempt((call,), retries))
            if call.error is None:
                return call.reply
            error, call.error, call.refusal = call.error, None, None
            if not isinstance(error, AttemptError):
                if not retries.doubts(error):
                    raise _with_name(error, call.request)
                error = AttemptError(str(error))
            await self._pause_after(error, retries)

    def submit(self, call: Call) -> Awaitable[None]:
        """Make the next attempt at a request."""
        return self.attempt((call,), call.retries)

    async def attempt(self, calls: Sequence[Call], retries: Retries) -> None:
        """Send requests on one connection, and give each a reply or an error. Keep the connection if it still works."""
        connection = None if retries.redirect else self._take_idle()
        try:
            if connection is None:
                connection = await self.servers.connect(retries.redirect, retries.check_until)
            sent = calls
            if calls[0].needs_leader and connection.needs_check(calls[0]):
                await self._check(connection, retries)
                for call in calls:
                    call.error = connection.lack_of_space(call)
                sent = [call for call in calls if call.error is None]
            silence_seconds = retries.silence_seconds
            is_transfer = retries.is_long or calls[0].sink is not None
            connection.stream.stall_seconds_max = retries.left_seconds / 2 if is_transfer else 0.0
            await connection.exchange(
                sent, silence_seconds, retries.left_seconds if retries.is_long else silence_seconds
            )
        except AttemptError as failure:
            for call in calls:
                call.error = failure if len(calls) == 1 else copy(failure)
        except BaseException:
            if connection is not None:
                connection.close()
            raise
        self._release(connection, calls)

    async def open(
        self,
        example: Request,
        begin: Callable[[Connection], Awaitable[T]],
        timeout_seconds: float | None = None,
        connection: Connection | None = None,
    ) -> T:
        """Begin a long conversation, such as a watch, on a connection that belongs to the caller afterwards.

        Args:
            example: tells what the server has to be able to do.
            begin: is called for one server after the other, until it raises no AttemptError. Its result is returned.
                If it raises anything, the connection is closed.
            timeout_seconds: how long to try, if less than the session's timeout.
            connection: one to try first.
        """
        retries = self._retries(timeout_seconds, Patience(), is_long=False)
        while True:
            try:
                if connection is None:
                    connection = await self.servers.connect(retries.redirect, retries.check_until)
                    await self._check(connection, retries)
                    if lack_of_space := connection.lack_of_space(Call(example)):
                        raise lack_of_space
                connection.stream.flow_seconds = 0.0
                return await begin(connection)
            except BaseException as error:
                if connection is not None:
                    connection.close()
                if not isinstance(error, AttemptError):
                    raise
                if connection is not None and error.redirect is None:
                    self.servers.avoid(connection)
                    retries.extend(connection.stream.flow_seconds)
                connection = None
                await self._pause_after(error, retries)

    def _retries(self, timeout_seconds: float | None, patience: Patience, is_long: bool) -> Retries:
        seconds = self.timeout_seconds if timeout_seconds is None else min(timeout_seconds, self.timeout_seconds)
        return Retries(self.driver, self.servers.addresses, seconds, patience, is_long)

    async def _check(self, connection: Connection, retries: Retries) -> None:
        try:
            await connection.check(retries.check_until)
        finally:  # A server that has lost contact with the leader still knows where to find the others.
            self.servers.learn_members(connection.status, connection.server)

    async def _pause_after(self, failure: AttemptError, retries: Retries) -> None:
        if failure.redirect is not None:
            self.servers.learn_redirect(failure.redirect)
        retries.servers = self.servers.addresses
        await self.driver.sleep(retries.pause_after(failure))

    def _release(self, connection: Connection | None, calls: Sequence[Call]) -> None:
        """Keep a connection after an attempt, or close it and prefer other servers."""
        failure = None
        for call in calls:
            if isinstance(call.error, AttemptError):
                failure = call.error
                call.retries.extend(0 if connection is None else connection.stream.flow_seconds)
        if isinstance(failure, _BROKEN):
            self._close_idle()  # They may be broken as well.
        if connection is None:
            return
        if failure is None and connection.is_reusable:
            if not calls[0].is_long:
                self._patience.learn(connection.reply_seconds)
            self._idle.append(connection)
            return
        if failure is not None and failure.redirect is None and not isinstance(failure, BatchCutShortError):
            self.servers.avoid(connection)
        connection.close()

    def _take_idle(self) -> Connection | None:
        """Return an idle connection that can still be used."""
        while self._idle:
            try:
                connection = self._idle.pop()
            except IndexError:  # Another thread has taken the last one.
                break
            if connection.is_usable():
                return connection
            connection.close()
        return None

    def _close_idle(self) -> None:
        while self._idle:
            with suppress(IndexError):  # Another thread may take the last one.
                self._idle.pop().close()


def _with_name(error: Exception, request: Request) -> Exception:
    """Say which file is missing. The server does that only in transactions."""
    if not isinstance(error, NoSuchFileError) or (isinstance(request, Proposal) and request.is_transaction):
        return error
    name = getattr(request.commands[0] if isinstance(request, Proposal) else request, "name", b"")
    text = name.decode("utf-8", "replace")
    return NoSuchFileError(f"{error}: {text}", text)
