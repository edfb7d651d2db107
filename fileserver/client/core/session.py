"""Sends each request to one server after the other, until one of them replies.

`Session.perform` is the retry loop. Each `Session.attempt` ends in one of three ways:

* A reply, which is returned.
* A ClientError, such as a missing file or a wrong version. Any server would say the same, so it is raised.
  `_retryable_failure` handles the few exceptions to this rule.
* An AttemptError: the server is unreachable, silent, busy, full or without a leader, or it redirects. The request is
  sent again until :mod:`~fileserver.client.core.retries` gives up. That is safe even for a change that may have been
  applied, because the cluster recognises its id (:mod:`~fileserver.client.core.request_ids`).

A session with ``retry=False`` sends each request once. `Session.download` and `Session.upload` retry only until the
transfer has begun.

While requests are in progress, their connection belongs to them alone. If they are interrupted, for example by ^C, the
connection is closed, so a later request can't receive their replies.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from copy import copy
from functools import partial
from typing import Final, TypeAlias, TypeVar, cast

from fileserver.client.core.call import Call
from fileserver.client.core.connection import Connection
from fileserver.client.core.downloads import Download, pass_on
from fileserver.client.core.driver import Driver
from fileserver.client.core.failures import AttemptError, NoConnectionError, NoReplyError, TokenPendingError
from fileserver.client.core.messages import ERRORS, Reply, encode, name_file, status_in
from fileserver.client.core.retries import OnlyAttempt, Patience, Retries
from fileserver.client.core.servers import Auth, Servers
from fileserver.client.core.uploads import Upload
from fileserver.client.errors import (
    ClientError,
    DeniedError,
    GoneError,
    NoSuchFileError,
    NotAppliedError,
)
from fileserver.config import Address
from fileserver.model.access.users import Author
from fileserver.model.answers import DONE
from fileserver.model.commands import (
    Command,
    ImportFile,
    ImportVersion,
    Proposal,
    name_in,
)
from fileserver.model.errors import Error, Reason
from fileserver.model.queries import GetStatus, Query, Stat
from fileserver.protocol.requests import Request

T = TypeVar("T")
REPLACED: Final = "the cluster was restored or replaced"
_BROKEN: Final = (NoReplyError, NoConnectionError)
_TOKEN_PAUSE_SECONDS: Final = 0.1
_QUERIES_AT_ONCE: Final = 64
_IDLE_MAX: Final = 16
"""A connection that has carried a transfer is kept only if fewer than these are idle."""

Retry: TypeAlias = bool | Callable[[Error], bool]
"""Whether to send a request again if an attempt fails; or a function that decides this for each error of a server."""


class Session:
    """The connections of one client. Threads or tasks that share it have a connection each."""

    def __init__(
        self,
        driver: Driver,
        addresses: Sequence[Address],
        timeout_seconds: float,
        name: bytes = b"",
        auth: Auth | None = None,
        retry: Retry = True,
        greeting: Sequence[Request] = (),
    ) -> None:
        """``name`` is the author of changes in the history. Each connection begins with the ``greeting``."""
        self.driver: Final = driver
        self.servers: Final = Servers(driver, addresses, auth, greeting)
        self.timeout_seconds: Final = timeout_seconds
        self.name: Final = name
        self.held_locks: Final[dict[bytes, int]] = {}
        """The version of each lock or announcement of this client, so that it doesn't overwrite one by mistake."""
        self._author: Final = Author(name) if name else None
        self._retry: Final = retry
        self._patience: Final = Patience()
        self._idle: Final[list[Connection]] = []

    async def close(self) -> None:
        """Close the idle connections. A later request opens a new one."""
        self.close_idle()

    def call(self, request: Request, timeout_seconds: float | None = None) -> Awaitable[Reply]:
        """Return the reply to a request. Raises ClientError.

        With a ``timeout_seconds`` of its own, which can only shorten the session's, it never waits for other requests.
        """
        return self.perform(Call(request), timeout_seconds)

    def sleep(self, seconds: float) -> Awaitable[None]:
        """Pause between requests."""
        return self.driver.sleep(seconds)

    def call_urgently(self, request: Request, timeout_seconds: float) -> Awaitable[Reply]:
        """Like `call` with a timeout, for small requests of which there may be hundreds. They can share connections."""
        return self.perform(Call(request, is_urgent=True), timeout_seconds)

    async def perform(self, call: Call, timeout_seconds: float | None = None) -> Reply:
        """Make attempts until a request has a reply, and return that. Raises ClientError."""
        if self._author is not None and call.is_change and type(call.request) is Proposal:
            call.request.author = self._author
        if not self._retry:
            call.needs_identity = False
        seconds = self.timeout_seconds
        if timeout_seconds is not None:
            seconds = min(timeout_seconds, seconds)
        policy = Retries if self._retry else OnlyAttempt
        call.retries = policy(self.driver, self.servers.addresses, seconds, self._patience, call.is_long)
        may_be_queued = timeout_seconds is None or call.is_urgent
        while True:
            if may_be_queued:
                await self.submit(call)
            else:
                await self.attempt((call,), call.retries)
            if call.error is None:
                return call.reply
            error = call.error
            call.error = None
            failure = self._failure_to_retry(error, call)
            if isinstance(failure, TokenPendingError) and timeout_seconds is None:
                # The credentials limit this wait. Timing out sooner would make a mount discard its unsaved writes.
                await self.driver.sleep(_TOKEN_PAUSE_SECONDS)
                call.retries.restart()
            else:
                await self._pause_or_give_up(failure, call.retries)

    async def call_idempotent(self, commands: Sequence[Command]) -> Reply:
        """Make many changes in order, without waiting for each reply. Raises ClientError for the first that fails.

        The changes get no identity, and all are sent again if one gets no reply. So each must be idempotent.
        Only for a single change is the result its reply.
        """
        call = Call(Proposal((commands[0],)))
        call.needs_identity = False
        if len(commands) > 1:  # A `Call` for each would make a restore a quarter slower.
            call.is_long = True
            call.transfer = partial(_send_all, call, commands, self.name)
        return await self.perform(call)

    async def change_each(self, commands: Sequence[Command]) -> list[ClientError | None]:
        """Make small, independent changes exactly once each, and return the error of each, if any.

        They are sent together, so they share log entries. Unlike in a transaction, a refusal affects only one.
        """
        calls = [Call(Proposal((command,), author=self._author)) for command in commands]
        policy = Retries if self._retry else OnlyAttempt
        for call in calls:
            call.needs_identity = call.needs_identity and bool(self._retry)
            call.retries = policy(
                self.driver, self.servers.addresses, self.timeout_seconds, self._patience, call.is_long
            )
        errors: list[ClientError | None] = [None] * len(calls)
        pending = dict(enumerate(calls))
        while pending:
            batch = [*pending.values()]
            await self.attempt(batch, batch[0].retries)
            pauses = {}
            for position, call in pending.items():
                if call.error is None:
                    continue
                try:
                    pauses[position] = self._next_pause(self._failure_to_retry(call.error, call), call.retries)
                except ClientError as error:
                    errors[position] = error
                call.error = None
            pending = {position: calls[position] for position in pauses}
            if pending:
                await self.driver.sleep(max(pauses.values()))
        return errors

    async def ask_all(self, queries: Sequence[Query]) -> list[Reply | ClientError]:
        """Return the reply to each query or its refusal, without waiting for each. Raises NotAppliedError."""
        outcomes: list[Reply | ClientError] = []
        for start in range(0, len(queries), _QUERIES_AT_ONCE):
            calls = [*map(Call, queries[start : start + _QUERIES_AT_ONCE])]
            retries = Retries(self.driver, self.servers.addresses, self.timeout_seconds, self._patience, is_long=False)
            for call in calls:
                call.retries = retries
            await self.attempt(calls, retries)
            outcomes += [await self._outcome_of(call) for call in calls]
        return outcomes

    async def _outcome_of(self, call: Call) -> Reply | ClientError:
        """Return the reply or refusal for a query of `ask_all`. If it failed in its batch, send it again by itself."""
        if call.error is None:
            return call.reply
        if isinstance(call.error, NoSuchFileError):
            return call.error
        try:
            return await self.call(call.request)
        except (NoSuchFileError, GoneError, DeniedError) as refusal:
            return refusal

    async def download(self, query: Query) -> Download:
        """Begin to receive a reply that may be large or endless, on a connection of its own. Close the result.

        Servers are tried until one begins to reply. After that, the caller has to ask again for the rest.
        """
        begin = partial(Download.begin, query=query, silence_seconds=self.timeout_seconds, release=self.take_back)
        return await self.open(Call(query), begin)

    async def upload(
        self,
        commands: Sequence[Command],
        size_bytes: int | None,
        *,
        with_trailer: bool = False,
        author: Author | None = None,
        kind: Callable[..., Upload] = Upload,
        timeout_seconds: float | None = None,
    ) -> Upload:
        """Begin a change whose content is sent in pieces, on a connection of its own. Close the result.

        Servers are tried until one accepts the beginning. The content is sent only once.

        Args:
            commands: a transaction, whose last command gets the content.
            size_bytes: the size of the content; None if it is unknown.
            with_trailer: whether `Upload.commit` may add attributes.
            author: the author of the change, unless the session has a `name`.
            kind: creates the result, which may be of a subclass.
            timeout_seconds: how long to try to begin, if less than the session's timeout.
        """
        is_transaction = with_trailer or len(commands) > 1 or size_bytes is None
        call = Call(Proposal(tuple(commands), author=author, is_transaction=is_transaction))
        call.needs_identity = False

        async def begin(connection: Connection) -> Upload:
            if connection.status.role != "leader" and self._retry is True:
                await _look_first(connection, commands[-1], self.timeout_seconds / 2)
            connection.is_reusable = False
            upload = kind(connection, call, size_bytes, self.timeout_seconds, self.take_back)
            await upload.begin()
            return upload

        return await self.open(call, begin, timeout_seconds)

    def submit(self, call: Call) -> Awaitable[None]:
        """Make the next attempt at a request. Subclasses queue it, to send it together with others."""
        return self.attempt((call,), call.retries)

    async def attempt(self, calls: Sequence[Call], retries: Retries) -> None:
        """Send requests on one connection, and give each a reply or an error. Keep the connection if it still works."""
        first = calls[0]  # The calls of a batch are of one kind.
        connection = None
        if first.takes_idle and not retries.redirect:
            connection = self._take_idle()
        try:
            if connection is None:
                connection = await self.servers.connect(retries.redirect, retries.check_until)

            sendable = calls
            if self._retry and first.needs_leader and connection.needs_check(first):
                await self._check(connection, retries)
                sendable = _refuse_if_full(sendable, connection)
            if self.servers.breaks:
                sendable = _refuse_if_replaced(sendable, self.servers.breaks)
            if connection.token is not None:
                sendable = _refuse_if_token_changed(sendable, connection.token)

            is_streamed = first.transfer is not None or (first.is_long and first.is_change)
            if is_streamed and len(sendable) == len(calls) == 1:
                first.reply = await _stream(first, connection)
                if first.keeps_connection:
                    return
            else:
                await _exchange(sendable, connection, retries)
                if type(first.request) is GetStatus and first.error is None:
                    status = status_in(first.reply)
                    await self.servers.refuse_rival(status, connection, retries.check_until)
                    self.servers.learn_cluster(status, connection)
        except (AttemptError, ClientError) as failure:
            _fail_all(calls, connection, failure)
        except BaseException:
            if connection is not None:
                connection.close()
            raise
        self._release(connection, calls)

    async def open(
        self, call: Call, begin: Callable[[Connection], Awaitable[T]], timeout_seconds: float | None = None
    ) -> T:
        """Begin a long conversation, such as a watch, on a connection that belongs to the caller afterwards.

        Args:
            call: tells what the server has to be able to do.
            begin: is called for one server after the other, until it raises no AttemptError. Its result is returned.
                If it raises anything, the connection is closed.
            timeout_seconds: how long to try, if less than the session's timeout.
        """
        call.transfer = begin
        call.keeps_connection = True
        return cast("T", await self.perform(call, timeout_seconds))

    async def _check(self, connection: Connection, retries: Retries) -> None:
        """Raise AttemptError unless the server can execute requests. Learn the members from its status."""
        earlier = connection.status
        try:
            await connection.check(retries.check_until)
        except AttemptError:  # A server that has lost contact with the leader still knows where to find the others.
            if connection.status is not earlier:
                self.servers.learn_members(connection.status, connection)
            raise
        await self.servers.refuse_rival(connection.status, connection, retries.check_until)
        self.servers.learn_members(connection.status, connection)

    def _failure_to_retry(self, error: Exception, call: Call) -> AttemptError:
        """Like `_retryable_failure`, but also retry while the token is being rotated."""
        # Large content gets the same refusal for a revoked token as for a user without permissions. Only signing in
        # again tells the two apart.
        must_sign_in = isinstance(error, DeniedError) and error.reason is Reason.SIGN_IN_FIRST
        if must_sign_in and call.retries.token is not None and not call.retries.has_signed_in_again:
            call.retries.has_signed_in_again = True
            self.close_idle()
            return TokenPendingError(str(error))
        if self.servers.renew_token_after(error):
            self.close_idle()  # They are signed in with the old token.
            return TokenPendingError(str(error))
        return _retryable_failure(error, call)

    async def _pause_or_give_up(self, failure: AttemptError, retries: Retries) -> None:
        """Wait until the next attempt is due. Raise ClientError if there won't be one."""
        await self.driver.sleep(self._next_pause(failure, retries))

    def _next_pause(self, failure: AttemptError, retries: Retries) -> float:
        is_final = False
        if callable(self._retry) and failure.error is not None:
            is_final = not self._retry(failure.error)
        if failure.redirect is not None and self._retry and not is_final:
            self.servers.learn_redirect(failure.redirect)
        retries.servers = self.servers.addresses
        return retries.pause_after(failure, is_final=is_final)

    def _release(self, connection: Connection | None, calls: Sequence[Call]) -> None:
        """Keep a connection after an attempt, or close it and prefer other servers."""
        failure = None
        for call in calls:
            if isinstance(call.error, AttemptError):
                failure = call.error
                if connection is not None:
                    call.retries.extend(connection.stream.flow_seconds)
        if isinstance(failure, _BROKEN):
            self.close_idle()  # The idle connections may be broken as well.
        if connection is None:
            return
        if failure is None and connection.is_reusable:
            if not calls[0].is_long:
                self._patience.learn(connection.reply_seconds)
            self._idle.append(connection)
            return
        if failure is not None and failure.is_server_at_fault:
            self.servers.avoid(connection)
        connection.close()

    def take_back(self, connection: Connection, failure: AttemptError | None) -> None:
        """Keep a connection after a transfer, or close it and prefer other servers if the transfer has failed."""
        if failure is not None:
            self.servers.avoid(connection)
        if connection.is_reusable and len(self._idle) < _IDLE_MAX:
            self._idle.append(connection)
        else:
            connection.close()

    def _take_idle(self) -> Connection | None:
        """Return an idle connection that can still be used."""
        while self._idle:
            try:
                connection = self._idle.pop()
            except IndexError:  # Another thread has taken the last one.
                break
            if connection.replacements == self.servers.replacements and connection.is_usable():
                return connection
            connection.close()
        return None

    def close_idle(self) -> None:
        """Close the idle connections, without waiting for anything."""
        while self._idle:
            with suppress(IndexError):  # Another thread may take the last one.
                self._idle.pop().close()


def _retryable_failure(error: Exception, call: Call) -> AttemptError:
    """Return an attempt's error as a failure that may be retried. Raise the error for the caller if it is final."""
    if isinstance(error, AttemptError):
        return error
    if not isinstance(error, ClientError):
        raise error
    if isinstance(error, DeniedError) and call.retries.maybe_applied:
        # DeniedError promises that nothing was changed. But an earlier attempt may have been applied before the token
        # was revoked, so the caller has to get OutcomeUnknownError.
        raise AttemptError(f"its repetition was refused: {error}", maybe_applied=True).final() from error
    if not call.retries.may_succeed_elsewhere(error):
        raise name_file(error, call.request)
    failure = AttemptError(str(error))
    failure.error = error.error
    return failure


def _refuse_if_full(calls: Sequence[Call], connection: Connection) -> list[Call]:
    """Fail the changes for which the server lacks disk space or memory, and return the other calls."""
    for call in calls:
        call.error = connection.lack_of_space(call)
    return [call for call in calls if call.error is None]


def _refuse_if_replaced(calls: Sequence[Call], breaks: int) -> list[Call]:
    """Fail the calls whose versions come from a cluster that has been replaced, and return the others."""
    for call in calls:
        if call.breaks is not None and call.breaks != breaks:
            call.error = NotAppliedError(REPLACED)
    return [call for call in calls if call.error is None]


def _refuse_if_token_changed(calls: Sequence[Call], token: str) -> list[Call]:
    """Fail the changes that may have been applied under another token, and return the other calls.

    The cluster remembers request ids per token, so it would apply such a change a second time.
    """
    for call in calls:
        if call.retries.maybe_applied and call.retries.token != token:
            call.error = AttemptError("the token was rotated before a reply arrived", maybe_applied=True).final()
        call.retries.token = token
    return [call for call in calls if call.error is None]


def _exchange(calls: Sequence[Call], connection: Connection, retries: Retries) -> Awaitable[None]:
    """Send requests whole, and receive their replies. Long requests get more time while the server stays alive."""
    silence_seconds = retries.silence_seconds
    if retries.is_long and calls:  # The client may have refused them all, for example because disks are full.
        reply_seconds = retries.left_seconds
        connection.stream.stall_seconds_max = reply_seconds / 2  # Leave time for another server.
        reply_seconds = max(reply_seconds, connection.listing_seconds(calls[0].request))
    else:
        reply_seconds = silence_seconds
        connection.stream.stall_seconds_max = 0.0
    return connection.exchange(calls, silence_seconds, reply_seconds, retries.deadline)


def _stream(call: Call, connection: Connection) -> Awaitable[Reply]:
    """Run a call's own transfer, or upload the large content that it holds in memory."""
    connection.is_reusable = False  # Until the transfer is complete.
    connection.stream.flow_seconds = 0.0
    if call.keeps_connection:
        connection.stream.stall_seconds_max = 0.0
    else:
        connection.stream.stall_seconds_max = call.retries.left_seconds / 2
    if call.transfer is not None:
        return call.transfer(connection)
    return Upload(connection, call, call.file_bytes, call.retries.silence_seconds, pass_on).send_whole()


def _fail_all(calls: Sequence[Call], connection: Connection | None, failure: Exception) -> None:
    """Fail a whole attempt. Each call gets an exception of its own, because its task modifies and raises it."""
    if connection is not None:
        connection.is_reusable = False
    for call in calls:
        call.error = failure if len(calls) == 1 else copy(failure)


async def _send_all(call: Call, commands: Sequence[Command], author: bytes, connection: Connection) -> Reply:
    """Make one attempt at `Session.call_idempotent`. A command that is refused becomes the call's request."""
    stream = connection.stream
    seconds = call.retries.left_seconds
    introduction = connection.introduction(author)
    unanswered = list(commands)
    if introduction:  # It gets a reply too, which counts for the first command.
        unanswered.insert(0, commands[0])
    try:
        with suppress(NoReplyError):  # The server's reply, or the lack of one, tells why.
            await stream.send(introduction + [each for one in commands for each in encode(Proposal((one,)))], seconds)
        for command in unanswered:
            if (reply := stream.next_item()) is None:
                reply = await stream.receive(seconds)
            if type(reply) in ERRORS:
                call.request = Proposal((command,))
                raise connection.exception_for(reply)
    except NoReplyError as failure:
        failure.maybe_applied = True
        raise
    connection.is_reusable = True
    return DONE


async def _look_first(connection: Connection, command: Command, seconds: float) -> None:
    """Ask for a file's metadata, so that a redirect to the leader doesn't come after the content."""
    if not isinstance(command, ImportFile | ImportVersion):  # Nothing can be read during an import.
        with suppress(NoSuchFileError):
            await connection.request(Stat(name_in(command)), seconds, 0)
