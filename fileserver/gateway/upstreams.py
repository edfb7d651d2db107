"""An HTTP request reaches the server process through its *upstream*, which borrows the sessions of its sender.

A connection has one user's permissions, so each sender has connections of its own. An HTTP request counts once against
its user's limit, however many requests to the server it takes. So a sender has two sessions: the server counts every
request of the first, and none of the second.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple, Self, TypeAlias, TypeVar

from fileserver.client.errors import ClientError, NoSuchFileError, OutcomeUnknownError, ProtocolError
from fileserver.client.operating.members import relay
from fileserver.client.session import (
    Call,
    Channel,
    Download,
    Driver,
    PipeliningSession,
    Reply,
    Retry,
    Session,
    Upload,
    expect,
)
from fileserver.config import Address, ClusterConfig
from fileserver.gateway.asyncio_driver import AsyncioDriver
from fileserver.host.logs.file_trail import current_trail
from fileserver.model.access.users import NOT_SIGNED_IN, Author
from fileserver.model.admin import Top
from fileserver.model.answers import Details, EventContent, Status
from fileserver.model.commands import Command, Proposal
from fileserver.model.files import Name
from fileserver.model.health.status import ServerStatus
from fileserver.model.queries import GetRights, GetStatus, Info, Query, SignIn
from fileserver.protocol.requests import ActAs, Request

T = TypeVar("T")
Connect: TypeAlias = Callable[[str, bytes], Awaitable[Channel]]
"""Opens a connection to the server for a client with this address and certified user. Raises OSError."""
STATUS_SECONDS: Final = 2.0
_UNUSED_SECONDS: Final = 10.0
_SENDERS_MAX: Final = 64


class _OwnServer(Address):
    """What errors call the server. A private connection has no address."""

    def __str__(self) -> str:
        return "this server"


class _LocalSession(PipeliningSession):
    """A session with the server on this machine, where uploads don't compete for a network.

    Uploads can only share rounds and flushes if the server has them at the same time, each on its own connection.
    Medium files share them by travelling in one batch, so they gather while the previous one is in flight.
    """

    upload_connections = 16
    medium_connections = 1


class _LoggedSession(_LocalSession):
    """Adds the files of every call, download and upload to the trail of the HTTP request that has caused it."""

    async def perform(self, call: Call, timeout_seconds: float | None = None) -> Reply:
        """See `Session.perform`."""
        trail = current_trail.get()
        if trail is None:
            return await super().perform(call, timeout_seconds)
        try:
            reply = await super().perform(call, timeout_seconds)
        except (OutcomeUnknownError, ProtocolError, asyncio.CancelledError):
            trail.add(call.request)
            raise
        except ClientError:
            trail.add_refused(call.request)
            raise
        trail.add(call.request)
        answer: object = reply
        if isinstance(answer, Download):
            answer = answer.item
        if isinstance(answer, EventContent):
            trail.add_name(answer.event.name)
        return reply


class Principal(NamedTuple):
    """The sender whose permissions a session has."""

    address: str = ""
    certified_user: bytes = b""
    user: bytes = b""
    """Empty unless the gateway has verified that the sender is this user."""
    credential: int = NOT_SIGNED_IN
    sign_in: SignIn | None = None
    """A user and a token that the server has to verify."""


class _Sender:
    """The two sessions of one principal."""

    def __init__(
        self, connect: Connect, principal: Principal, timeout_seconds: float, retry: Retry, kind: type[_LocalSession]
    ) -> None:
        address, certified_user, user, credential, sign_in = principal
        driver = AsyncioDriver(partial(connect, address, certified_user))
        name = user or certified_user or address.encode()

        def new_session(*, is_counted: bool) -> PipeliningSession:
            act_as = ActAs(name or b"-", credential, is_counted)
            greeting: list[SignIn | ActAs] = [act_as] if sign_in is None else [sign_in, act_as]
            return kind(driver, [_OwnServer("server", 0)], timeout_seconds, retry=retry, greeting=greeting)

        self.counted: Final = new_session(is_counted=True)
        self.uncounted: Final = new_session(is_counted=False)
        self.credential: Final = credential
        self._user = (user or certified_user).decode("utf-8", "backslashreplace")
        self._claimed_user = None if sign_in is None else sign_in.name
        self.made_at: Final = time.monotonic()
        self.writer_at: int | None = None
        """The generation of the permissions in which the server has confirmed that the principal may write."""
        self.was_used = True
        self.is_retired = False

    def user(self) -> str:
        """Return the principal's user. A name beside a token counts only once the server has accepted that token."""
        if self._claimed_user and (self.counted.servers.has_greeted or self.uncounted.servers.has_greeted):
            self._user = self._claimed_user.decode("utf-8", "backslashreplace")
            self._claimed_user = None
        return self._user

    def retire(self) -> None:
        """Keep no idle connections from now on. Requests may still use the sessions, and call this again."""
        self.is_retired = True
        self.counted.close_idle()
        self.uncounted.close_idle()


class Upstream:
    """The server as one HTTP request sees it. Its methods raise ClientError. Close it at the end."""

    __slots__ = ("_download", "_next", "_sender", "author", "blob_directory", "credential", "user")

    def __init__(self, sender: _Sender, blob_directory: Path | None) -> None:
        self.blob_directory: Final = blob_directory
        self.author: Author | None = None
        """The author of the changes, if the sender has named one. The name of a user takes precedence."""
        self.user: Final = sender.user
        self.credential: Final = sender.credential
        """The credential of the sender's `Principal`."""
        self._sender: Final = sender
        self._next: Session = sender.counted
        self._download: Download | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End the download, if there is one."""
        if self._download is not None:
            self._download.close()
        if self._sender.is_retired:
            self._sender.retire()

    @property
    def driver(self) -> Driver:
        """See `Session.driver`."""
        return self._next.driver

    def auxiliary(self) -> Upstream:
        """Return another upstream of this request, which has no idempotency key and isn't counted. Close it too."""
        other = Upstream(self._sender, self.blob_directory)
        other.author = self.author
        other._next = self._sender.uncounted
        return other

    def is_known_writer(self, generation: int | None) -> bool:
        """Return whether everybody may write, or `confirm_writer` has succeeded in this generation of permissions."""
        return generation is not None and generation in (0, self._sender.writer_at)

    async def confirm_writer(self, generation: int | None) -> bool:
        """Ask whether the sender may write anything. This doesn't count as a request."""
        is_writer = bool(expect(Status, await self._sender.uncounted.call(GetRights())).values["write"])
        if is_writer:
            self._sender.writer_at = generation
        return is_writer

    async def sign_in(self) -> None:
        """Let the server verify the sender's token, if any, so that `user` is known. This counts as no request."""
        await self._sender.uncounted.call(GetRights())

    def forget_writer(self) -> None:
        """Ask again next time. A token with an overlap expires without a new generation."""
        self._sender.writer_at = None

    def call(self, request: Request, timeout_seconds: float | None = None) -> Awaitable[Reply]:
        """See `Session.call`."""
        if self.author is not None and type(request) is Proposal:
            request.author = self.author
        return self._session().call(request, timeout_seconds)

    def sleep(self, seconds: float) -> Awaitable[None]:
        """See `Session.sleep`."""
        return self._next.sleep(seconds)

    async def ask(self, request: Request, kind: type[T]) -> T:
        """Return the reply to a request, which must have this type."""
        return expect(kind, await self.call(request))

    async def lookup(self, name: Name, *, is_replaced: bool = False) -> Details | None:
        """Return a file's details; None if it doesn't exist."""
        try:
            return expect(Details, await self.call(Info(name, is_replaced)))
        except NoSuchFileError:
            return None

    def change(self, *commands: Command) -> Awaitable[Reply]:
        """Execute one command, or several as a transaction."""
        return self.call(Proposal(commands, is_transaction=len(commands) > 1))

    async def download(self, query: Query) -> Download:
        """See `Session.download`. The result lasts until the next one, or until the response has been sent."""
        if self._download is not None:
            self._download.close()
        self._download = await self._session().download(query)
        return self._download

    def upload(self, commands: Sequence[Command], size: int | None, *, with_trailer: bool = False) -> Awaitable[Upload]:
        """See `Session.upload`."""
        return self._session().upload(commands, size, with_trailer=with_trailer, author=self.author)

    def _session(self) -> Session:
        session = self._next
        self._next = self._sender.uncounted
        return session


async def content_of(download: Download, beginning: bytes = b"") -> AsyncGenerator[bytes, None]:
    """Yield what has been read already, and then the content of a download."""
    if beginning:
        yield beginning
        del beginning  # Otherwise it would stay in memory for the whole download.
    while piece := await download.read():
        yield piece


class Upstreams:
    """Keeps the sessions of an API's recent senders."""

    def __init__(
        self, config: ClusterConfig, connect: Connect, timeout_seconds: float, retry: Retry, blob_directory: Path | None
    ) -> None:
        """``blob_directory`` has the server's large content; None if it has no disk."""
        self._blob_directory: Final = blob_directory
        kind = _LoggedSession if config.access_log else _LocalSession
        self._new_sender: Final = partial(_Sender, connect, timeout_seconds=timeout_seconds, retry=retry, kind=kind)
        self._senders: Final[dict[Principal, _Sender]] = {}
        # The server must not close an idle connection at the moment when a request is sent on it.
        self._age_max: Final = config.idle_timeout_us / 2e6 or float("inf")
        self._timer: asyncio.TimerHandle | None = None

    def open(self, principal: Principal, *, is_fresh: bool = False) -> Upstream:
        """Return the upstream for one HTTP request. With ``is_fresh`` it has new connections, and so signs in again."""
        sender = self._senders.pop(principal, None)
        if sender is not None and (is_fresh or time.monotonic() > sender.made_at + self._age_max):
            sender.retire()
        if sender is None or sender.is_retired:
            sender = self._new_sender(principal)
        self._senders[principal] = sender  # Reinserting it keeps the least recently used sender first.
        sender.was_used = True
        if len(self._senders) > _SENDERS_MAX:
            self._senders.pop(next(iter(self._senders))).retire()
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_UNUSED_SECONDS, self._retire_unused)
        return Upstream(sender, self._blob_directory)

    async def status(self) -> ServerStatus | None:
        """Return the server's status; None if it doesn't send one soon."""
        with self.open(Principal()) as upstream:
            found = (await ask_status(upstream))["status"]
        return None if found is None else ServerStatus.parse(found)

    def close(self) -> None:
        """Close the idle connections of all senders."""
        while self._senders:
            _, sender = self._senders.popitem()
            sender.retire()

    def _retire_unused(self) -> None:
        for principal, sender in [*self._senders.items()]:
            if not sender.was_used:
                self._senders.pop(principal).retire()
            sender.was_used = False
        self._timer = None
        if self._senders:
            self._timer = asyncio.get_running_loop().call_later(_UNUSED_SECONDS, self._retire_unused)


async def ask_member(upstream: Upstream, server_id: int, request: GetStatus | Top) -> Mapping[str, Any] | str | None:
    """Return another member's answer, or why it is missing; None if the server can't relay the request."""
    try:
        reply = await relay(partial(upstream.call, timeout_seconds=2 * STATUS_SECONDS), server_id, request)
        return None if reply is None else expect(Status, reply).values
    except ClientError as error:
        return str(error)


async def ask_status(session: Session | Upstream) -> dict[str, Any]:
    """Return a server's ``status``, or None for it and ``why`` the server didn't send one."""
    try:
        async with asyncio.timeout(STATUS_SECONDS):
            return {"status": expect(Status, await session.call(GetStatus())).values}
    except TimeoutError:
        return {"status": None, "why": f"no answer within {STATUS_SECONDS:g} s"}
    except ClientError as error:
        return {"status": None, "why": "it can't be reached" if error.error is None else str(error)}
