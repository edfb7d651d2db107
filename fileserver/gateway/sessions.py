"""The sessions through which S3 requests reach this gateway's own server, one for each sender."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextvars import ContextVar
from typing import Final, NamedTuple, TypeVar

from fileserver.client.core.call import Call
from fileserver.client.core.connection import Connection
from fileserver.client.core.driver import Channel
from fileserver.client.core.failures import AttemptError, NoConnectionError
from fileserver.client.core.messages import Reply
from fileserver.client.core.pipelining import PipeliningSession
from fileserver.client.core.retries import Retries
from fileserver.client.errors import BadRequestError, NotAppliedError, OutcomeUnknownError
from fileserver.config import Address
from fileserver.gateway.asyncio_driver import AsyncioDriver
from fileserver.gateway.line_client import Connect, Requester
from fileserver.gateway.s3.errors import S3Error
from fileserver.model.errors import Busy, Reason
from fileserver.model.users import NOT_SIGNED_IN
from fileserver.protocol.requests import ActAs, Request

T = TypeVar("T")
_SERVER: Final = Address("server", 0)
_IDLE_SECONDS: Final = 10.0
_SESSIONS_MAX: Final = 64
_is_counted: Final = ContextVar("is_counted", default=False)
"""Whether the S3 request that this task handles has been counted against its user's limit."""


class RedirectedError(NotAppliedError):
    """This server doesn't lead, and is configured not to forward requests."""

    def __init__(self, leader: Address) -> None:
        super().__init__(f"this server doesn't forward requests, and the leader has the client address {leader}")
        self.leader: Final = leader


class Identity(NamedTuple):
    """Whose rights a session has."""

    address: str = ""
    certified_user: bytes = b""
    user: bytes = b""
    """Empty unless the sender has proved to be this user."""
    credential: int = NOT_SIGNED_IN


class _PrivateDriver(AsyncioDriver):
    """Connects to the own server, whichever is asked for."""

    def __init__(self, connect: Connect, identity: Identity, *, is_counted: bool) -> None:
        super().__init__()
        address, certified_user, user, credential = identity
        self._connect: Final = connect
        self._requester: Final = Requester(address, certified_user)
        self._act_as: Final = ActAs(user or certified_user or address.encode() or b"-", credential, is_counted)

    async def resolve(self, host: str, _until: float) -> tuple[str, ...]:
        return (host,)

    async def connect(self, server: Address, endpoint: Address, until: float) -> Channel:
        try:
            channel = await self._connect(self._requester)
        except OSError as error:
            raise NoConnectionError(str(error.strerror or error)) from error
        try:
            await Connection(self, channel, server, endpoint).request(self._act_as, until - self.now(), 0)
        except BaseException:
            channel.close()
            raise
        return channel


class _PrivateSession(PipeliningSession):
    """A session that can be given up while requests still use it."""

    is_retired = False

    def retire(self) -> None:
        """Keep no idle connections from now on."""
        self.is_retired = True
        self.close_idle()

    async def attempt(self, calls: Sequence[Call], retries: Retries) -> None:
        await super().attempt(calls, retries)
        if self.is_retired:
            self.close_idle()

    async def _pause_after(self, failure: AttemptError, retries: Retries) -> None:
        """Give up at a redirect, since private connections lead only to this server."""
        if failure.redirect is None:
            await super()._pause_after(failure, retries)
        elif retries.maybe_applied:
            raise OutcomeUnknownError("the change got no reply, and this server no longer leads")
        else:
            raise RedirectedError(failure.redirect)


class _SenderSession(_PrivateSession):
    """Sends the first request for each S3 request on connections where it counts, and the rest on others."""

    def __init__(self, connect: Connect, identity: Identity, timeout_seconds: float) -> None:
        super().__init__(_PrivateDriver(connect, identity, is_counted=True), [_SERVER], timeout_seconds, retry=bool)
        driver = _PrivateDriver(connect, identity, is_counted=False)
        self._uncounted: Final = _PrivateSession(driver, [_SERVER], timeout_seconds, retry=bool)
        self.was_used = True

    def retire(self) -> None:
        super().retire()
        self._uncounted.retire()

    async def perform(self, call: Call, timeout_seconds: float | None = None) -> Reply:
        try:
            return await super().perform(call, timeout_seconds)
        except BadRequestError as error:
            # A server can refuse a repetition without recognizing it, for example if the key was replaced meanwhile.
            if call.retries.maybe_applied:
                raise OutcomeUnknownError(
                    f"the change got no reply, and its repetition was refused: {error}"
                ) from error
            raise

    async def open(
        self,
        example: Request,
        begin: Callable[[Connection], Awaitable[T]],
        timeout_seconds: float | None = None,
        connection: Connection | None = None,
        *,
        takes_idle: bool = False,
    ) -> T:
        """Begin a transfer. It is never the first request for an S3 request, so it doesn't count."""
        return await self._uncounted.open(example, begin, timeout_seconds, connection, takes_idle=takes_idle)

    def _take_back(self, connection: Connection, failure: AttemptError | None) -> None:
        connection.close()

    def submit(self, call: Call) -> Awaitable[None]:
        self.was_used = True
        return self._uncounted.submit(call) if _is_counted.get() else self._submit_first(call)

    async def _submit_first(self, call: Call) -> None:
        await super().submit(call)
        if isinstance(refusal := getattr(call.error, "error", None), Busy) and refusal.reason is Reason.RATE_LIMIT:
            raise S3Error("SlowDown", f"Send fewer requests: {refusal.message}.")
        _is_counted.set(True)


class Sessions:
    """Keeps the sessions of recent senders."""

    def __init__(self, connect: Connect, timeout_seconds: float) -> None:
        self._connect: Final = connect
        self._timeout_seconds: Final = timeout_seconds
        self._sessions: Final[dict[Identity, _SenderSession]] = {}
        self._timer: asyncio.TimerHandle | None = None

    def for_request(self, identity: Identity) -> PipeliningSession:
        """Return the session for a new S3 request, which the calling task handles."""
        _is_counted.set(False)
        session = self._sessions.pop(identity, None) or _SenderSession(self._connect, identity, self._timeout_seconds)
        self._sessions[identity] = session  # The least recently used one comes first.
        if len(self._sessions) > _SESSIONS_MAX:
            self._sessions.pop(next(iter(self._sessions))).retire()
        self._timer = self._timer or asyncio.get_running_loop().call_later(_IDLE_SECONDS, self._retire_idle)
        return session

    def _retire_idle(self) -> None:
        for identity, session in [*self._sessions.items()]:
            if not session.was_used:
                self._sessions.pop(identity).retire()
            session.was_used = False
        self._timer = (
            asyncio.get_running_loop().call_later(_IDLE_SECONDS, self._retire_idle) if self._sessions else None
        )
