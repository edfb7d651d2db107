"""A blocking client that knows several servers and switches to another one when a server fails.

    with Client(["127.0.0.1:8080", "127.0.0.1:8081"]) as client:
        version = client.write("greeting", b"hello")
        print(client.read("greeting").content)

A request that gets no reply is sent to another server, changes included: the cluster recognises them
(:mod:`~fileserver.client.transport.identities`).

While a request is in progress, its connection belongs to it alone. If the request is interrupted, for example by ^C,
the connection is closed, so the next request can't receive its reply. Threads that share a client have a connection
each.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any

import attrs

from fileserver.client.arguments import (
    Content,
    ServerList,
    append_command,
    cas_command,
    check_timeout,
    check_version,
    delete_command,
    encode_client,
    encode_name,
    encode_prefix,
    parse_servers,
    touch_command,
    whole_number,
    write_command,
)
from fileserver.client.changes import LoggedChange, logged
from fileserver.client.errors import ClientError, NoSuchFileError, VersionError
from fileserver.client.lock import Lock, LockClient
from fileserver.client.transactions import Transaction
from fileserver.client.transport.connection import Connection
from fileserver.client.transport.failures import AttemptError, NoConnectionError, NoReplyError
from fileserver.client.transport.messages import Reply, expect, is_change, is_long
from fileserver.client.transport.retries import Patience, Retries
from fileserver.client.transport.servers import Auth, Servers
from fileserver.client.watch import Watch
from fileserver.config import Address
from fileserver.model.answers import Contents, EventPage, FilePage, Metadata, Status
from fileserver.model.commands import Checkpoint, Command, Proposal
from fileserver.model.contents import bytes_of
from fileserver.model.files import MICROSECONDS
from fileserver.model.queries import ChangeMembers, Compare, GetStatus, ListFiles, Log, MoveLeader, Read, Stat
from fileserver.model.users import Author
from fileserver.protocol.requests import Request

if TYPE_CHECKING:
    from fileserver.client.transport.encryption import Tls
    from fileserver.client.users import Users

DEFAULT_TIMEOUT_SECONDS = 20.0
"""Longer than a server's own request_timeout, because its error says more than a timeout here."""


_LEARNING_SECONDS = 2.0


@attrs.frozen(slots=True)
class File:
    """A file, or what is known about it."""

    version: int
    size_bytes: int
    expires_in_seconds: int
    """Rounded up; 0 if the file never expires."""
    content: bytes = b""
    """Empty in the result of `stat`."""


@attrs.frozen(slots=True)
class ListedFile:
    """An entry in the result of `list`."""

    name: bytes
    version: int
    size_bytes: int
    expires_in_seconds: int

    @property
    def text_name(self) -> str:
        """The name as text. Names are always valid UTF-8."""
        return self.name.decode()


class Client:
    """A client of one cluster, given the client addresses of some of its servers.

    An address is text such as ``"127.0.0.1:8080"`` or an :class:`Address`. Text can also list several, separated by
    commas.

    All requests can raise BadRequestError, NotAppliedError and ProtocolError. Those that change a file can also raise
    OutcomeUnknownError.
    """

    def __init__(
        self,
        servers: ServerList,
        *,
        timeout_seconds: float = DEFAULT_TIMEOUT_SECONDS,
        name: bytes | str = b"",
        tls: Tls | None = None,
        auth: Auth | None = None,
    ) -> None:
        """Connections are made when they are needed.

        Args:
            servers: the client addresses.
            timeout_seconds: how long to try before a request fails.
            name: says in the history who has made a change: up to 64 bytes, without white space.
            tls: a :class:`TlsFiles` or :class:`ssl.SSLContext`, if the servers use TLS.
            auth: a user and a token, if the cluster has users; or a function that returns these for an `Address`.
        """
        self._addresses = parse_servers(servers)
        self._timeout_seconds = check_timeout(timeout_seconds)
        self._name = encode_client(name) if name else b""
        self._author = Author(self._name) if name else None
        self._tls = tls
        self._auth = auth
        self._servers = Servers(self._addresses, tls, auth)
        self._patience = Patience()
        self._idle: list[Connection] = []

    def __enter__(self) -> Client:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def __reduce__(self) -> tuple[object, ...]:
        """Let other processes have a client like this one, with connections of its own."""
        return partial(type(self), self._addresses, timeout_seconds=self._timeout_seconds, **self._options), ()

    @property
    def _options(self) -> dict[str, Any]:
        """How other clients like this one connect."""
        return {"name": self._name, "tls": self._tls, "auth": self._auth}

    def close(self) -> None:
        """Close all idle connections. A later request opens a new one."""
        while self._idle:
            with suppress(IndexError):  # Another thread may take the last one.
                self._idle.pop().close()

    def read(self, name: bytes | str, *, version: int | None = None) -> File:
        """Return a file with its content; with ``version``, as that change left it.

        Raises:
            NoSuchFileError: there is no such file, or that change belongs to another file or deleted this one.
            GoneError: the cluster no longer remembers that version.
        """
        query = Read(encode_name(name), None if version is None else check_version(version))
        file = expect(Contents, self._call(query)).file
        return File(file.version, file.size, file.deadline_us // MICROSECONDS, bytes_of(file.content))

    def stat(self, name: bytes | str) -> File:
        """Return a file without its content. Raises NoSuchFileError."""
        file = expect(Metadata, self._call(Stat(encode_name(name)))).file
        return File(file.version, file.size, file.deadline_us // MICROSECONDS)

    def write(self, name: bytes | str, content: Content, *, expires_in_seconds: int = 0) -> int:
        """Create or replace a file and return its version."""
        return self._change(write_command(name, content, expires_in_seconds))

    def cas(self, name: bytes | str, version: int, content: Content, *, expires_in_seconds: int = 0) -> int:
        """Replace a file if it has the given version, and return the new one. Version 0 means: if there is no file.

        Raises:
            VersionError: the file has another version.
            NoSuchFileError: there is no file, and ``version`` isn't 0.
        """
        return self._change(cas_command(name, version, content, expires_in_seconds))

    def append(self, name: bytes | str, content: Content, *, expires_in_seconds: int | None = None) -> int:
        """Add to the end of a file, creating it if necessary, and return its version.

        Without ``expires_in_seconds`` the file's expiry stays the same; 0 means never.
        """
        return self._change(append_command(name, content, expires_in_seconds))

    def delete(self, name: bytes | str, version: int | None = None) -> None:
        """Delete a file; with ``version``, only if the file has it.

        Raises:
            VersionError: the file has another version.
            NoSuchFileError: there is no such file.
        """
        self._call(Proposal((delete_command(name, version),)))

    def touch(self, name: bytes | str, expires_in_seconds: int) -> int:
        """Set when a file expires, 0 for never, and return its version. Raises NoSuchFileError."""
        return self._change(touch_command(name, expires_in_seconds))

    def list(self, prefix: bytes | str = b"") -> tuple[ListedFile, ...]:
        """Return the files whose names start with a prefix, sorted by name."""
        return tuple(
            ListedFile(name, version, size_bytes, deadline_us // MICROSECONDS)
            for page in expect(list, self._call(ListFiles(encode_prefix(prefix))))
            for name, (version, deadline_us, size_bytes, _, _) in expect(FilePage, page).files
        )

    def update(self, name: bytes | str, function: Callable[[bytes], Content]) -> int:
        """Replace a file's content with the function's result for it, and return the new version.

        The function gets ``b""`` if there is no such file. It is called again if somebody else changes the file
        meanwhile. When the file expires stays the same.
        """
        while True:
            try:
                file = self.read(name)
            except NoSuchFileError:
                file = File(0, 0, 0)
            content = function(file.content)
            with suppress(VersionError, NoSuchFileError):
                return self.cas(name, file.version, content, expires_in_seconds=file.expires_in_seconds)

    def transaction(self) -> Transaction:
        """Return a context manager that collects changes, and makes all of them at one instant at the end.

        Raises:
            VersionError: a file had another version, so nothing was changed. Its ``name`` says which.
            NoSuchFileError: a file was missing, so nothing was changed.
        """
        return Transaction(self._call)

    def log(
        self, prefix: bytes | str = b"", *, since: int | None = None, until: int | None = None
    ) -> tuple[LoggedChange, ...]:
        """Return the changes of files whose names start with a prefix, oldest first.

        These are all that the cluster remembers, or those from version ``since`` to ``until``. Raises GoneError if it
        has forgotten some of those.
        """
        pages = expect(
            list, self._call(Log(check_version(since or 0), check_version(until or 0), encode_prefix(prefix)))
        )
        return tuple(logged(event) for page in pages for event in expect(EventPage, page).events)

    def watch(self, prefix: bytes | str = b"", *, after: int | None = None) -> Watch:
        """Return an iterator over the changes of files whose names start with a prefix: none missing, none repeated.

        It waits for the next change, and switches to another server when its own one fails. It begins after version
        ``after``, or now.

        If the cluster no longer remembers what comes next, there is a change ``reset``, which means: forget what you
        know. The files as they are now follow, each as a ``write``, and then new changes.
        """
        encoded = encode_prefix(prefix)
        start = None if after is None else check_version(after)
        return Watch(self._addresses, self._servers, self._timeout_seconds, encoded, start, self._tls, self._auth)

    def lock(self, name: bytes | str, *, lease_seconds: int = 10, wait_seconds: float | None = None) -> Lock:
        """Return a context manager that holds a lock, which is a file of this name.

        The ``with`` statement waits for the lock, or raises LockHeldError after ``wait_seconds``. It gives a
        :class:`HeldLock`. If this program ends or is cut off, others can have the lock after ``lease_seconds``.

        Raises:
            LockLostError: at the end, the lock wasn't held any more.
        """
        if whole_number("expires_in_seconds", lease_seconds) < 1:
            raise ValueError(f"lease_seconds must be 1 or more, not {lease_seconds}")
        if wait_seconds is not None and math.isnan(wait_seconds):
            raise ValueError("wait_seconds must be a number or None, not nan")
        return Lock(self._for_lock, encode_name(name), lease_seconds, wait_seconds)

    def _for_lock(self, timeout_seconds: float) -> LockClient:
        """Return this client, or a copy of it if its timeout is longer than ``timeout_seconds``."""
        if timeout_seconds >= self._timeout_seconds:
            return LockClient(self._call, self.watch, close=lambda: None)
        copy = Client(self._addresses, timeout_seconds=timeout_seconds, **self._options)
        return LockClient(copy._call, copy.watch, copy.close)

    @property
    def users(self) -> Users:
        """Where admins manage users and quotas."""
        from fileserver.client.users import Users  # noqa: PLC0415 - it takes time, and few need it

        return Users(self._call)

    def status(self) -> dict[str, Any]:
        """Return the status of any one of the servers."""
        return dict(expect(Status, self._call(GetStatus(), needs_leader=False)).values)

    def change_members(self, members_index: int, document: str) -> None:
        """Begin to change the servers of the cluster; `bin/fs members` does this.

        Args:
            members_index: the value of the present members in the status.
            document: the new ones as JSON; see :mod:`fileserver.cluster.members`.

        Raises:
            VersionError: the members have changed meanwhile.
        """
        self._call(ChangeMembers(members_index, document.encode()))

    def move_leader(self, server_id: int) -> None:
        """Begin to let this server lead; `bin/fs leader --to` does this. The status tells when it does."""
        self._call(MoveLeader(server_id))

    def checkpoint(self, name: str) -> None:
        """Let all servers hash what they have now; `bin/fs verify` does this. Their status has the digests."""
        self._call(Proposal((Checkpoint(encode_client(name)),)))

    def compare(self, checkpoint: str, digest: str) -> None:
        """Tell a server the digest of most servers. If its own is another one, it stops."""
        self._call(Compare(encode_client(checkpoint), digest.encode()))

    def _change(self, command: Command) -> int:
        """Send a command whose result is the file's version."""
        return expect(int, self._call(Proposal((command,))))

    def _call(self, request: Request, *, needs_leader: bool = True) -> Reply:
        """Send a request to one server after the other, until one of them replies."""
        if self._author is not None and type(request) is Proposal and is_change(request):
            request.author = self._author
        retries = Retries(self._addresses, self._timeout_seconds, self._patience, is_long=is_long(request))
        redirect: Address | None = None
        while True:
            try:
                return self._attempt(request, retries, redirect, needs_leader=needs_leader)
            except AttemptError as failure:
                if isinstance(failure, NoReplyError | NoConnectionError):
                    self.close()  # Idle connections may be broken as well.
                retries.pause_after(failure)
                redirect = failure.redirect
                if redirect is not None and redirect not in self._addresses:
                    self._learn_servers(redirect)
            except NoSuchFileError as error:
                if isinstance(request, Proposal) and request.is_transaction:
                    raise
                name = getattr(request.commands[0] if isinstance(request, Proposal) else request, "name", b"")
                raise NoSuchFileError(f"{error}: {name.decode('utf-8', 'replace')}") from None

    def _learn_servers(self, server: Address) -> None:
        """Add the servers of the cluster that one knows. A server that leaves the cluster redirects to another."""
        found = [server]
        with Client([server], timeout_seconds=_LEARNING_SECONDS, **self._options) as client, suppress(ClientError):
            found += [Address.parse(each["client"]) for each in client.status().get("servers", ())]
        self._addresses = tuple(dict.fromkeys([*self._addresses, *found]))
        self._servers.replace(self._addresses)

    def _attempt(self, request: Request, retries: Retries, redirect: Address | None, *, needs_leader: bool) -> Reply:
        """Send a request on one connection, and keep the connection if it can be used again."""
        check_until = retries.check_until
        connection = (None if redirect else self._take_idle()) or self._servers.connect(redirect, check_until)
        is_reusable = False
        try:
            if needs_leader:
                connection.check_server(request, check_until)
            reply = connection.request(request, retries.silence_seconds, retries.reply_seconds)
            is_reusable = True
        except (NoSuchFileError, VersionError):
            is_reusable = True
            raise
        except AttemptError as failure:
            retries.extend(connection.flow_seconds)
            if failure.redirect is None:
                self._servers.avoid(connection)
            raise
        finally:
            if is_reusable:
                if not retries.is_long:
                    self._patience.learn(connection.reply_seconds)
                self._idle.append(connection)
            else:
                connection.close()
        return reply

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
