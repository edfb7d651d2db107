"""One connection to a server: sends requests of the line protocol and receives their replies."""

from __future__ import annotations

import math
import os
import socket
import time
from typing import TYPE_CHECKING

from fileserver.client.errors import BadRequestError, ClientError, DeniedError, ProtocolError
from fileserver.client.transport.failures import (
    AttemptError,
    LateReplyError,
    NoConnectionError,
    NoReplyError,
    NotAServerError,
    OutOfSpaceError,
)
from fileserver.client.transport.identities import Identities
from fileserver.client.transport.messages import (
    Reply,
    earlier_replies,
    encode,
    expect,
    is_change,
    is_long,
    needs_memory,
    successful,
)
from fileserver.client.transport.stream import Stream, socket_timeout
from fileserver.config import Address
from fileserver.model.answers import EventPage, FilePage, Status
from fileserver.model.commands import Proposal
from fileserver.model.queries import GetStatus, SignIn
from fileserver.protocol.reply_parser import End, Item
from fileserver.protocol.requests import Request
from raftnode.network.sockets.tcp import refuse_self_connection

if TYPE_CHECKING:
    from fileserver.client.transport.encryption import Encryption

RECENT_SECONDS = 1.0
"""A server that has replied this recently is taken to be working."""
_REFUSAL_SECONDS = 0.05
"""How long to wait for the reason if the server closes the connection while a request is being sent."""
_ELECTION_SECONDS = 3.0
"""A server that knows no leader for longer is cut off from the others."""
_SIGN_IN_SECONDS = 5.0
"""How long a server may take to refuse a token. It waits on purpose."""
_PARTS_OF_LISTINGS = (FilePage, EventPage, End)


class Connection:
    """An open connection. After any error except NoSuchFileError and VersionError it must be closed."""

    def __init__(self, server: Address, endpoint: Address, until: float, encryption: Encryption | None = None) -> None:
        """Connect to ``endpoint``, the IP address and port of a server. Raises NoConnectionError, NotAServerError."""
        self.server = server
        self.endpoint = endpoint
        self.reply_seconds = 0.0
        """How long the last reply took to begin."""
        self._process_id = os.getpid()
        self._identities = Identities()
        self._last_reply_at = -math.inf
        try:
            self._socket = socket.create_connection(
                (endpoint.host, endpoint.port), timeout=socket_timeout(until - time.monotonic())
            )
            refuse_self_connection(self._socket)
            self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        except OSError as error:
            raise NoConnectionError(str(error.strerror or error)) from error
        self._encryption = encryption
        if encryption is not None:
            self._socket = encryption.begin(self._socket, server)
        self._stream = Stream(self._socket)

    def sign_in(self, user: str, token: str, until: float) -> None:
        """Make the requests that follow as this user. Raises AttemptError, DeniedError."""
        credentials = [f"{each}".encode() for each in (user, token)]
        if any(each.split() != [each] for each in credentials):
            raise DeniedError("the user and the token can't be empty or contain white space")
        self.request(SignIn(*credentials), until - time.monotonic(), _SIGN_IN_SECONDS)

    def close(self) -> None:
        """Close the connection."""
        self._stream.close()

    def detach(self) -> Stream:
        """Return the stream, which is the caller's from now on."""
        return self._stream

    @property
    def flow_seconds(self) -> float:
        """How long content has flowed in either direction for the last request."""
        return self._stream.flow_seconds

    def is_usable(self) -> bool:
        """Return whether another request can be sent on this connection.

        It can't if the server has closed the connection, or if it belongs to the parent of this process.
        """
        return self._process_id == os.getpid() and self._stream.is_quiet

    def request(self, request: Request, silence_seconds: float, reply_seconds: float) -> Reply:
        """Send a request and return its reply.

        The server may be silent for ``silence_seconds``. If it still works then, its reply may take up to
        ``reply_seconds``.

        Raises:
            AttemptError: it can be sent again.
            ClientError: the server replied with an error.
        """
        self._stream.flow_seconds = 0
        changes = is_change(request)
        if changes and type(request) is Proposal and request.once is None:
            request.once = self._identities.next()
        try:
            self._stream.send(encode(request), silence_seconds)
        except OSError as error:  # the server can't carry out an incomplete request
            raise self._why_sending_failed(request, error) from error
        try:
            for _ in range(earlier_replies(request)):
                self._receive_reply(reply_seconds, silence_seconds)
            return self._receive_reply(reply_seconds, silence_seconds)
        except OSError as error:
            kind = LateReplyError if isinstance(error, TimeoutError) else NoReplyError
            raise kind(f"{self.server}: {error.strerror or error}", maybe_applied=changes) from error
        except AttemptError as refusal:
            refusal.maybe_applied &= changes
            raise

    def check_server(self, request: Request, until: float) -> None:
        """Ask whether the server can carry out a request, unless it is short and the server has just replied.

        A server may accept connections although it is frozen or cut off from the others. Large content would be sent
        to it for nothing; and if the others are down, the outcome of a change would stay unknown.

        Raises:
            AttemptError: it can't, or it doesn't reply in time.
        """
        if time.monotonic() < self._last_reply_at + RECENT_SECONDS and not is_long(request):
            return
        seconds = until - time.monotonic()
        try:
            status = expect(Status, self.request(GetStatus(), seconds, seconds)).values
        except LateReplyError as error:
            raise NoReplyError(str(error)) from error
        except BadRequestError as error:  # The server has explained what is wrong.
            raise NotAServerError(f"{self.server}: {error}") from error
        except ClientError as error:
            raise NotAServerError(f"{self.server} isn't the client port of a server: {error}") from error
        if "leader" in status and status["leader"] is None:
            why = status.get("failure") or "no leader is known: is a majority of the servers running?"
            raise AttemptError(f"{self.server}: {why}")
        if is_change(request) and status.get("read_only"):
            raise OutOfSpaceError(f"{self.server}: not applied: disks are full; make room, and try again")
        if needs_memory(request) and status.get("memory_full"):
            raise OutOfSpaceError(f"{self.server}: not applied: memory is nearly full: delete files, or add memory")

    def _why_sending_failed(self, request: Request, error: OSError) -> Exception:
        """Return the server's reason for closing the connection, if it gave one."""
        try:
            for _ in range(earlier_replies(request) + 1):
                self._receive_reply(_REFUSAL_SECONDS, _REFUSAL_SECONDS)
        except (OSError, ProtocolError):
            return NoReplyError(f"{self.server}: {error.strerror or error}")
        except AttemptError as refusal:
            refusal.maybe_applied = False
            return refusal
        except ClientError as refusal:
            return refusal
        return ProtocolError(f"{self.server}: the server replied before it had the whole request")

    def _receive_reply(self, reply_seconds: float, silence_seconds: float) -> Reply:
        """Receive one reply. An error reply is raised as an exception."""
        sent_at = time.monotonic()
        self._wait_for_reply(reply_seconds, silence_seconds)
        self._last_reply_at = time.monotonic()
        self.reply_seconds = self._last_reply_at - sent_at
        item = successful(self._stream.receive(silence_seconds), self.server)
        if not isinstance(item, _PARTS_OF_LISTINGS):
            return item
        pages: list[Item] = []
        while not isinstance(item, End):
            pages.append(item)
            item = self._stream.receive(silence_seconds)
        return pages

    def _wait_for_reply(self, reply_seconds: float, silence_seconds: float) -> None:
        """Wait until a reply begins. While it is late, look whether the server still works."""
        sent_at = led_at = time.monotonic()
        while True:
            try:
                return self._stream.wait_for_reply(silence_seconds)
            except TimeoutError:
                if time.monotonic() >= sent_at + reply_seconds:
                    raise
            except OSError as error:
                if self._encryption is not None and (refusal := self._encryption.refusal(error, self.server)):
                    raise refusal from error
                raise
            if self._has_leader(silence_seconds):
                led_at = time.monotonic()
            elif time.monotonic() >= led_at + _ELECTION_SECONDS:
                raise TimeoutError("the server is cut off from the others")

    def _has_leader(self, seconds: float) -> bool:
        """Ask on another connection whether the server knows a leader. Raises TimeoutError if it doesn't reply."""
        until = time.monotonic() + seconds
        try:
            other = Connection(self.server, self.endpoint, until, self._encryption)
            try:
                other.check_server(GetStatus(), until)
            finally:
                other.close()
        except (NoConnectionError, NoReplyError) as error:
            raise TimeoutError(str(error)) from error
        except AttemptError:
            return False
        return True
