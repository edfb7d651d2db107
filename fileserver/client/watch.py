"""Receives changes as they are made, from one server after the other.

A watch knows up to which version it has missed nothing, and continues there on another server if its own one fails.

A server that has nothing to say may be frozen, or cut off from the others. So after some silence it is asked how far
the watch has come. Otherwise the history could also forget what comes after the last change that was of interest.
"""

from __future__ import annotations

import math
import os
import time
from collections import deque
from collections.abc import Iterator, Sequence
from types import TracebackType
from typing import TYPE_CHECKING

from fileserver.client.bulk import BulkClient
from fileserver.client.changes import Change, watched
from fileserver.client.errors import GoneError, NotAppliedError
from fileserver.client.transport.connection import Connection
from fileserver.client.transport.failures import AttemptError, LateReplyError, NoReplyError
from fileserver.client.transport.messages import encode, expect, successful
from fileserver.client.transport.retries import Patience, Retries
from fileserver.client.transport.servers import Auth, Servers
from fileserver.config import Address
from fileserver.model import queries
from fileserver.model.answers import EventPage, Progress, Watching
from fileserver.model.contents import bytes_of
from fileserver.protocol.reply_parser import Item
from fileserver.protocol.requests import Request, Unwatch

if TYPE_CHECKING:
    from fileserver.client.transport.encryption import Tls

SILENCE_SECONDS = 3.0
"""After this time without a change, find out whether the server still works."""
_PATIENCE_SECONDS = 1.0
"""How long a server may take to reply. This doubles whenever one has taken longer."""
_PATIENCE_SECONDS_MAX = 20.0
_RECONNECT_SECONDS_MIN = 2.0
"""Try for at least this time to reach a server, even if the caller wants to wait less."""
_PAUSE_SECONDS = 0.5


class Watch(Iterator[Change]):
    """An iterator that waits for the next change. It ends when it is closed, which another thread may do."""

    def __init__(
        self,
        addresses: Sequence[Address],
        servers: Servers,
        timeout_seconds: float,
        prefix: bytes,
        after: int | None,
        tls: Tls | None = None,
        auth: Auth | None = None,
    ) -> None:
        """Begin to watch. Raises NotAppliedError if no server can be reached, and BadRequestError."""
        self._conversation: _Conversation | None = None
        self._is_closed = False
        self._addresses = addresses
        self._servers = servers
        self._tls = tls
        self._auth = auth
        self._timeout_seconds = timeout_seconds
        self._prefix = prefix
        self._after = after
        """Nothing up to this version was missed; None until the latest one is known."""
        self._received: deque[Change] = deque()
        self._patience_seconds = _PATIENCE_SECONDS
        try:
            self._connect(timeout_seconds)
        except GoneError:
            self._load_files()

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
        self._is_closed = True
        self._disconnect()

    def wait(self, seconds: float = math.inf) -> Change | None:
        """Return the next change; None if there is none within this time, or if the watch was closed.

        While no server can be reached, this goes on trying.
        """
        until = time.monotonic() + seconds
        while not self._received and not self._is_closed:
            try:
                if not self._receive(until):
                    return None
            except GoneError:
                self._disconnect()
                self._load_files()
            except AttemptError as failure:
                if isinstance(failure, LateReplyError):
                    self._patience_seconds = min(2 * self._patience_seconds, _PATIENCE_SECONDS_MAX)
                self._disconnect()
            except NotAppliedError:
                if time.monotonic() >= until:
                    return None
                time.sleep(_PAUSE_SECONDS)
            except BaseException:  # An interrupted conversation can't go on.
                self._disconnect()
                raise
        return None if self._is_closed else self._received.popleft()

    def _receive(self, until: float) -> bool:
        """Receive a change, or make sure that the server works. Return False if the time is up."""
        conversation = self._conversation
        if conversation is None or not conversation.is_ours:
            self._disconnect()
            self._connect(min(max(until - time.monotonic(), _RECONNECT_SECONDS_MIN), self._timeout_seconds))
            return True
        check_at = conversation.heard_at + SILENCE_SECONDS
        change = conversation.next_change(min(until, check_at) - time.monotonic())
        if change is not None:
            self._received.append(change)
            self._after = change.version
        elif time.monotonic() >= check_at:
            self._check(conversation)
        else:
            return False
        return True

    def _check(self, conversation: _Conversation) -> None:
        """Ask how far the watch has come."""
        changes, version = conversation.progress()
        self._received.extend(changes)
        self._after = version
        self._patience_seconds = max(self._patience_seconds / 2, _PATIENCE_SECONDS)

    def _connect(self, timeout_seconds: float) -> None:
        """Begin the watch on any server."""
        retries = Retries(self._addresses, timeout_seconds, Patience())
        redirect: Address | None = None
        while self._conversation is None and not self._is_closed:
            try:
                connection = self._servers.connect(redirect, retries.check_until)
                try:
                    connection.check_server(queries.Watch(), retries.check_until)
                    conversation = _Conversation(connection, self._patience_seconds)
                    if self._after is None:
                        self._after = conversation.latest_version()
                    conversation.watch(self._after, self._prefix)
                    self._conversation = conversation
                except AttemptError:
                    self._servers.avoid(connection)
                    raise
                finally:
                    if self._conversation is None:
                        connection.close()
            except AttemptError as failure:
                retries.pause_after(failure)
                redirect = failure.redirect
        if self._is_closed:
            self._disconnect()

    def _disconnect(self) -> None:
        conversation, self._conversation = self._conversation, None
        if conversation is not None:
            conversation.close()

    def _load_files(self) -> None:
        """Start with the files as they are now, because the history has forgotten what comes next.

        They are sorted by version. So if the caller stops in the middle and continues after the last version that it
        has seen, it misses nothing.
        """
        with BulkClient(self._addresses, self._timeout_seconds, self._tls, self._auth) as client:
            dump = client.dump(self._prefix)
            files = [
                Change(file.version, "write", name, bytes_of(file.content), file.exptime(0)) for name, file in dump
            ]
        files.sort(key=lambda file: file.version)
        self._received.extend([Change(0, "reset", b""), *files])
        self._after = dump.head.version


class _Conversation:
    """A connection on which a server sends changes. All methods can raise AttemptError and ProtocolError."""

    def __init__(self, connection: Connection, patience_seconds: float) -> None:
        self.heard_at = time.monotonic()
        """When the server last sent something."""
        self._server = connection.server
        self._stream = connection.detach()
        self._patience_seconds = patience_seconds
        self._process_id = os.getpid()

    @property
    def is_ours(self) -> bool:
        """Whether it belongs to this process, and not to its parent."""
        return self._process_id == os.getpid()

    def close(self) -> None:
        """Close the connection. This also wakes a thread that is waiting for the server."""
        if self.is_ours:
            self._stream.shut_down()
        self._stream.close()

    def watch(self, after: int, prefix: bytes) -> None:
        """Begin a watch. Raises GoneError."""
        self._send(queries.Watch(after, prefix))
        expect(Watching, self._receive(self._patience_seconds))

    def next_change(self, seconds: float) -> Change | None:
        """Return the next change; None if none begins to arrive within this time."""
        try:
            return watched(expect(EventPage, self._receive(seconds)).events[0])
        except LateReplyError:
            return None

    def progress(self) -> tuple[list[Change], int]:
        """Return the changes that were in flight, and the version up to which nothing was missed."""
        self._send(queries.GetProgress())
        changes: list[Change] = []
        while isinstance(reply := self._receive(self._patience_seconds), EventPage):
            changes += map(watched, reply.events)
        return changes, expect(Progress, reply).version

    def latest_version(self) -> int:
        """Return the last version that the cluster has given out."""
        self._send(queries.Watch(), Unwatch())
        version = expect(Watching, self._receive(self._patience_seconds)).after
        while isinstance(self._receive(self._patience_seconds), EventPage):
            pass
        return version

    def _send(self, *requests: Request) -> None:
        try:
            self._stream.send([piece for each in requests for piece in encode(each)], self._patience_seconds)
        except OSError as error:
            raise NoReplyError(f"{self._server}: {error.strerror or error}") from error

    def _receive(self, seconds: float) -> Item:
        """Return the next event or reply. Raises LateReplyError if none begins within this time."""
        has_begun = False
        try:
            self._stream.wait_for_reply(seconds)
            has_begun, self.heard_at = True, time.monotonic()
            return successful(self._stream.receive(_PATIENCE_SECONDS_MAX), self._server)
        except OSError as error:
            kind = LateReplyError if isinstance(error, TimeoutError) and not has_begun else NoReplyError
            raise kind(f"{self._server}: {error.strerror or error}") from error
