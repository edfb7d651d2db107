"""A client for whole clusters: reads dumps as they arrive, and sends many changes at once.

Its memory doesn't depend on how many files there are or how large they are. `bin/fs` uses it to back up, restore
and copy clusters.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Final, TypeVar

from fileserver.client.arguments import ServerList, check_timeout, encode_prefix, parse_servers
from fileserver.client.core.connection import Connection
from fileserver.client.core.driver import run
from fileserver.client.core.failures import AttemptError, NoReplyError, RefusedForSpaceError
from fileserver.client.core.messages import encode, expect, successful
from fileserver.client.core.servers import Auth
from fileserver.client.core.session import Session
from fileserver.client.drivers.blocking import BlockingDriver
from fileserver.client.errors import BadRequestError, NoSuchFileError, NotAppliedError, VersionError
from fileserver.model import queries
from fileserver.model.answers import Contents, Done, DumpHead, FilePage, LostFile, Status
from fileserver.model.commands import BeginImport, Command, EndImport, ImportFile, Proposal, name_in
from fileserver.model.contents import bytes_of
from fileserver.model.files import File, Name
from fileserver.model.names import path_of
from fileserver.model.values import replace
from fileserver.model.versions import REAL_FILES_SINCE, SALVAGE_SINCE
from fileserver.protocol.encoder import encode_end, encode_line
from fileserver.protocol.reply_parser import End, Item, Streamed
from fileserver.protocol.requests import Request

if TYPE_CHECKING:
    from fileserver.client.drivers.encryption import Tls

_REPLICATED_BYTES_PER_SECOND: Final = 2 << 20
"""How fast a slow cluster replicates large content."""
COLLECTED_BYTES_MAX: Final = 64 << 20
"""Content up to this size is held in memory, so that it can be sent again if a server fails."""
_UPGRADE_SECONDS: Final = 10.0
_POLL_SECONDS: Final = 0.05

Result = TypeVar("Result")


class Dump:
    """The files of a cluster as they were at one version. Their deadlines count from the start of the dump."""

    def __init__(self, receive: Callable[[], Item]) -> None:
        """Read the head. ``receive`` returns the next item from a server or a backup; its errors are passed on."""
        self.head: Final = expect(DumpHead, receive())
        self.lost: Final[list[Name]] = []
        """The files so far that are left out because no server could read them. The head counts them."""
        self._receive: Final = receive
        self._left_bytes = 0

    def receive(self) -> Item:
        """Return the next files, the next piece of content, or the end."""
        while True:
            item = self._receive()
            if type(item) is LostFile:
                self.lost.append(item.name)
            elif type(item) is not FilePage or item.files:
                return item

    def __iter__(self) -> Iterator[tuple[Name, File]]:
        """Yield the files in order of name. Content beyond `COLLECTED_BYTES_MAX` is left out; see `pieces`."""
        while not isinstance(item := self.receive(), End):
            if not isinstance(item, Streamed):
                yield from expect(FilePage, item).files
                continue
            ((name, file),), self._left_bytes = expect(FilePage, item.item).files, item.size_bytes
            yield name, file if file.size > COLLECTED_BYTES_MAX else file._replace(content=tuple(self.pieces()))
            for _ in self.pieces():  # The caller has skipped it.
                pass

    def pieces(self) -> Iterator[bytes]:
        """Yield the content that was left out of the last file."""
        while self._left_bytes:
            piece = expect(bytes, self.receive())
            self._left_bytes -= len(piece)
            yield piece


class Interrupted(AttemptError, NotAppliedError):
    """A server refused a request, or stopped in the middle of a dump."""


class _InterruptedForSpace(Interrupted, RefusedForSpaceError):
    """A server has no room for a change, which therefore isn't repeated for long."""


class BulkClient:
    """A client of one cluster. All requests can raise NotAppliedError, BadRequestError and ProtocolError."""

    def __init__(
        self, servers: ServerList, timeout_seconds: float, tls: Tls | None = None, auth: Auth | None = None
    ) -> None:
        addresses, seconds = parse_servers(servers), check_timeout(timeout_seconds)
        self._session = Session(BlockingDriver(tls), addresses, seconds, auth=auth)
        self._connection: Connection | None = None

    def __enter__(self) -> BulkClient:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection. A later request opens a new one."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def dump(self, prefix: bytes = b"") -> Dump:
        """Return the files whose names begin with ``prefix``. Read all of them before the next request.

        They have dates and attributes if the cluster has these. Reading them raises Interrupted
        if the server stops before the end.
        """
        return self._dump(queries.Dump(encode_prefix(prefix)))

    def backup(self) -> Dump:
        """Return all files together with the users and quotas. Only admins of all files may do this."""
        return self._dump(queries.Dump(with_settings=True))

    def listing(self, prefix: bytes = b"", *, with_details: bool = False) -> Iterator[FilePage]:
        """Yield the files whose names begin with ``prefix``, without their content, while they arrive.

        As with `dump`, read all of them before the next request.
        """
        query = queries.ListFiles(encode_prefix(prefix), with_details=with_details)
        return self._call(query, lambda conversation: conversation.listing(query))

    def change(self, commands: Sequence[Command]) -> bool:
        """Send one or more commands together, and return whether all found the versions that they require.

        If some get no reply, all are sent again. So each must have the same effect if it is executed twice.
        """
        return self._call(Proposal((commands[0],)), lambda conversation: conversation.change(commands))

    def stream(self, command: Command, size_bytes: int, pieces: Iterable[bytes]) -> bool:
        """Send a command with content that can be read only once, and return whether it found the required version.

        Raises Interrupted if the server fails after the content has begun. The change may have been made then.
        """
        conversation = self._call(Proposal((command,)), lambda conversation: conversation.ready_for(command))
        try:
            return conversation.stream(command, size_bytes, pieces)
        except BaseException as error:
            if isinstance(error, Interrupted) and self._connection is not None:
                self._session.servers.avoid(self._connection)
                if error.redirect is not None:
                    self._session.servers.learn_redirect(error.redirect)
            self.close()
            raise

    def read(self, name: Name, version: int) -> Iterator[bytes]:
        """Yield the content of a version in pieces. Raises NoSuchFileError and GoneError before the first one."""
        query = queries.Read(name, version)
        return self._call(query, lambda conversation: conversation.read(query))

    def cluster_version(self) -> int:
        """Return the cluster version. That of a new cluster rises shortly after its start, so wait a little."""
        deadline = time.monotonic() + _UPGRADE_SECONDS
        while True:
            status = self._call(queries.GetStatus(), _Conversation.status)
            version = int(status.get("cluster_version", 1))
            if version == status.get("supported_version", 1) or time.monotonic() > deadline:
                return version
            time.sleep(_POLL_SECONDS)

    def _dump(self, query: queries.Dump) -> Dump:
        return self._call(query, lambda conversation: conversation.dump(query))

    def _call(self, example: Request, ask: Callable[[_Conversation], Result]) -> Result:
        """Ask one server after the other. ``example`` tells what a server has to be able to do."""

        async def begin(connection: Connection) -> Result:
            result = ask(_Conversation(connection, self._session.timeout_seconds))
            self._connection = connection
            return result

        connection, self._connection = self._connection, None
        return run(self._session.open(example, begin, connection=connection))


class _Conversation:
    """A connection to one server."""

    def __init__(self, connection: Connection, timeout_seconds: float) -> None:
        self._stream = connection.stream
        self._server = connection.server
        self._has_details = connection.status.get("supported_version", 1) >= REAL_FILES_SINCE
        self._can_salvage = connection.status.get("supported_version", 1) >= SALVAGE_SINCE
        self._timeout_seconds = self._reply_seconds = timeout_seconds

    def status(self) -> Mapping[str, Any]:
        """Ask for the status."""
        self._send(encode(queries.GetStatus()))
        return expect(Status, self._receive()).values

    def ready_for(self, command: Command) -> _Conversation:
        """Return this conversation if its server still replies, and doesn't redirect to the leader."""
        if isinstance(command, ImportFile):  # Nothing can be read during an import.
            self.status()
        else:
            self._send(encode(queries.Stat(name_in(command))))
            with suppress(NoSuchFileError):
                self._receive()
        return self

    def read(self, query: queries.Read) -> Iterator[bytes]:
        """Ask for a file, and wait until the reply begins."""

        def pieces(left_bytes: int) -> Iterator[bytes]:
            while left_bytes:
                piece = expect(bytes, self._receive(whole=False))
                left_bytes -= len(piece)
                yield piece

        self._send(encode(query))
        if isinstance(item := self._receive(whole=False), Streamed):
            return pieces(item.size_bytes)
        return iter((bytes_of(expect(Contents, item).file.content),))

    def dump(self, query: queries.Dump) -> Dump:
        """Ask for a dump, with dates and attributes if the server knows of them, and wait for its head."""
        large_file = b""

        def receive() -> Item:
            nonlocal large_file
            try:
                item = self._receive(whole=False)
            except Interrupted as error:
                if large_file:  # In the middle of content, closing the connection is all that a server can do.
                    path = path_of(large_file).decode(errors="replace")
                    error.args = (f"{error} while sending {path}; bin/fs verify shows whether that is damaged",)
                raise
            if type(item) is not bytes:
                large_file = expect(FilePage, item.item).files[0][0] if isinstance(item, Streamed) else b""
            return item

        self._send(encode(replace(query, with_details=self._has_details, skips_lost=self._can_salvage)))
        return Dump(receive)

    def listing(self, query: queries.ListFiles) -> Iterator[FilePage]:
        """Ask for a list, and wait for its first page."""
        self._send(encode(query))
        pages = _pages(self._receive)
        return chain([*islice(pages, 1)], pages)

    def change(self, commands: Sequence[Command]) -> bool:
        """Send commands, and return whether all found the versions that they require."""
        self._send([piece for each in commands for piece in encode(Proposal((each,)))])
        return self._receive_results(commands)

    def stream(self, command: Command, size_bytes: int, pieces: Iterable[bytes]) -> bool:
        """Send a command with this content, and return whether it found the version that it requires."""
        proposal = Proposal((command,))
        for piece in chain((encode_line(proposal, size_bytes),), pieces, encode_end(proposal)):
            if not self._stream.channel.is_quiet() or not self._send((piece,)):  # The server has refused it.
                try:
                    return self._receive_results((command,))
                finally:
                    self._stream.channel.shut_down()  # The next request would be taken for the rest of the content.
        self._reply_seconds += min(size_bytes, COLLECTED_BYTES_MAX) / _REPLICATED_BYTES_PER_SECOND
        return self._receive_results((command,))

    def _receive_results(self, commands: Sequence[Command]) -> bool:
        all_found = True
        for command in commands:
            try:
                if not isinstance(reply := self._receive(), Done):
                    expect(int, reply)
            except (NoSuchFileError, VersionError):
                all_found = False
            except BadRequestError as error:
                subject = b"restore" if isinstance(command, BeginImport | EndImport) else name_in(command)
                raise type(error)(f"{subject.decode('utf-8', 'replace')}: {error}") from None
        return all_found

    def _send(self, pieces: Sequence[bytes]) -> bool:
        """Send all pieces, and return whether the server took them. If not, its reply or the lack of one tells why.

        The cluster may need some time for large content before it replies.
        """
        self._reply_seconds = self._timeout_seconds
        with suppress(NoReplyError):
            run(self._stream.send(pieces, self._timeout_seconds))
            self._reply_seconds += sum(map(len, pieces)) / _REPLICATED_BYTES_PER_SECOND
            return True
        return False

    def _receive(self, *, whole: bool = True) -> Item:
        try:
            if (item := self._stream.reader.next_item(whole)) is None:
                item = run(self._stream.receive(self._reply_seconds, whole))
            return successful(item, self._server)
        except AttemptError as error:
            kind = _InterruptedForSpace if isinstance(error, RefusedForSpaceError) else Interrupted
            raise kind(str(error), pause_seconds=error.pause_seconds, redirect=error.redirect) from None


def _pages(receive: Callable[[], Item]) -> Iterator[FilePage]:
    while not isinstance(item := receive(), End):
        yield expect(FilePage, item)
