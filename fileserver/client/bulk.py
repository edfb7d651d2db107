"""A client for whole clusters: reads dumps as they arrive, and sends many changes at once.

Its memory doesn't depend on how many files there are. `bin/fs` uses it to back up, restore and copy clusters.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain, islice
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, TypeVar

from fileserver.client.arguments import ServerList, check_timeout, encode_prefix, parse_servers
from fileserver.client.core.connection import Connection
from fileserver.client.core.failures import AttemptError, NoReplyError
from fileserver.client.core.messages import encode, expect, successful
from fileserver.client.core.servers import Auth
from fileserver.client.core.session import Session
from fileserver.client.drivers.blocking import BlockingDriver, run
from fileserver.client.errors import BadRequestError, NoSuchFileError, NotAppliedError, VersionError
from fileserver.model import queries
from fileserver.model.answers import Done, DumpHead, FilePage, Status
from fileserver.model.commands import BeginImport, Command, EndImport, Proposal, name_in
from fileserver.model.files import File, Name
from fileserver.model.values import replace
from fileserver.model.versions import REAL_FILES_SINCE
from fileserver.protocol.reply_parser import End, Item
from fileserver.protocol.requests import Request

if TYPE_CHECKING:
    from fileserver.client.drivers.encryption import Tls

_REPLICATED_BYTES_PER_SECOND: Final = 2 << 20
"""How fast a slow cluster replicates large content."""
_UPGRADE_SECONDS: Final = 10.0
_POLL_SECONDS: Final = 0.05

Result = TypeVar("Result")


class Dump:
    """The files of a cluster as they were at one version. Their deadlines count from the start of the dump."""

    def __init__(self, receive: Callable[[], Item]) -> None:
        """Read the head. ``receive`` returns the next item from a server or a backup; its errors are passed on."""
        self.head: Final = expect(DumpHead, receive())
        self.receive: Final = receive

    def __iter__(self) -> Iterator[tuple[Name, File]]:
        """Yield the files in order of name."""
        return chain.from_iterable(map(attrgetter("files"), _pages(self.receive)))


class Interrupted(AttemptError, NotAppliedError):
    """A server refused a request, or stopped in the middle of a dump."""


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
        """Return all files together with the users and quotas. Only admins of all files may do this.

        Read the dump with its ``receive``: large content comes in pieces, so that memory doesn't depend on its size.
        """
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
        self._timeout_seconds = self._reply_seconds = timeout_seconds

    def status(self) -> Mapping[str, Any]:
        """Ask for the status."""
        self._send(encode(queries.GetStatus()))
        return expect(Status, self._receive()).values

    def dump(self, query: queries.Dump) -> Dump:
        """Ask for a dump, with dates and attributes if the server knows of them, and wait for its head."""
        self._send(encode(replace(query, with_details=self._has_details)))
        return Dump(partial(self._receive, whole=not query.with_settings))

    def listing(self, query: queries.ListFiles) -> Iterator[FilePage]:
        """Ask for a list, and wait for its first page."""
        self._send(encode(query))
        pages = _pages(self._receive)
        return chain([*islice(pages, 1)], pages)

    def change(self, commands: Sequence[Command]) -> bool:
        """Send commands, and return whether all found the versions that they require."""
        self._send([piece for each in commands for piece in encode(Proposal((each,)))])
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

    def _send(self, pieces: Sequence[bytes]) -> None:
        """Send all pieces. If the server doesn't take them, its reply or the lack of one tells why.

        The cluster may need some time for large content before it replies.
        """
        self._reply_seconds = self._timeout_seconds
        with suppress(NoReplyError):
            run(self._stream.send(pieces, self._timeout_seconds))
            self._reply_seconds += sum(map(len, pieces)) / _REPLICATED_BYTES_PER_SECOND

    def _receive(self, *, whole: bool = True) -> Item:
        try:
            if (item := self._stream.reader.next_item(whole)) is None:
                item = run(self._stream.receive(self._reply_seconds, whole))
            return successful(item, self._server)
        except AttemptError as error:
            raise Interrupted(str(error), pause_seconds=error.pause_seconds, redirect=error.redirect) from None


def _pages(receive: Callable[[], Item]) -> Iterator[FilePage]:
    while not isinstance(item := receive(), End):
        yield expect(FilePage, item)
        del item  # Large content is dropped before the next is received.
