"""The clients, each of which sends one request at a time, to one server after the other, and records everything.

An operation begins just before its first byte is sent, and ends just after its whole reply has arrived. Without a
reply, nobody knows whether a change was made. Such an operation stays open, and its client goes on under a new number.
A request that couldn't be sent, because no server accepts the connection, isn't recorded.

A pacer starts operations at a steady rate. After a time when the cluster couldn't answer, it catches up, so that the
average rate is as asked for.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Callable, Sequence
from http import HTTPStatus

import attrs
import h11
import trio

from fileserver.config import Address
from lab.linearizability.history import Action, Operation, Outcome, Refused, S3Action
from lab.replies import BadReply, ReplyBuffer
from lab.torture.s3_wire import S3Wire
from lab.torture.wire import encode, outcome_of
from lab.torture.workload import Workload

REPLY_SECONDS = 2.5
"""A client that waits longer gives up; the outcome of its change is unknown."""
CONNECT_SECONDS = 1.0
BACK_OFF_SECONDS = 0.05
OPERATIONS_A_STAY = 150
"""After this many operations, a client goes to the next server."""
_RECEIVE_BYTES = 64 * 1024


def now_us() -> int:
    """Return the time of the history's clock, which is this process's monotonic clock."""
    return round(trio.current_time() * 1e6)


@attrs.define(slots=True, eq=False)
class Record:
    """Everything that clients have seen."""

    operations: list[Operation] = attrs.Factory(list)
    counts: Counter[tuple[str, str]] = attrs.Factory(Counter)
    """The number of operations by kind of request and outcome."""
    bad_replies: list[str] = attrs.Factory(list)
    """Replies that don't fit the request."""
    by_server: Counter[int] = attrs.Factory(Counter)
    """The number of operations with a reply, by the position of the server."""
    numbers: itertools.count[int] = attrs.Factory(lambda: itertools.count(1))
    """Numbers for new clients."""

    def add(self, operation: Operation, kind: str = "") -> None:
        """Record an operation. Unless it has a ``kind``, it is counted under the name of its action."""
        self.operations.append(operation)
        outcome = "unknown" if operation.outcome is None else type(operation.outcome).__name__.lower()
        action = operation.action
        is_conditional = isinstance(action, S3Action) and action.expected is not None
        name = "conditional " * is_conditional + type(action).__name__.lower()
        self.counts[kind or name, outcome] += 1

    @property
    def answered(self) -> int:
        """The number of operations whose outcome is known and that weren't refused."""
        return sum(count for (_, outcome), count in self.counts.items() if outcome not in {"unknown", "refused"})

    @property
    def unknown(self) -> int:
        """The number of operations whose outcome is unknown."""
        return sum(count for (_, outcome), count in self.counts.items() if outcome == "unknown")


class Pacer:
    """Starts operations at a steady rate, and catches up after a pause."""

    def __init__(self, rate: float) -> None:
        self._rate = rate
        self._started_at = trio.current_time()
        self._given = 0

    async def permission(self) -> None:
        """Wait until the next operation may begin."""
        due_at = self._started_at + self._given / self._rate
        self._given += 1
        if due_at > trio.current_time():
            await trio.sleep_until(due_at)

    def give_back(self) -> None:
        """Allow another operation to replace one that led to nothing."""
        self._given -= 1


class Lost(Exception):
    """The connection is lost."""


class Connection:
    """A connection to a server's client port, for one request at a time."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream
        self._buffer = ReplyBuffer()

    async def ask(self, file: str, action: Action) -> Outcome | None:
        """Send a request and return the outcome; None if it is unknown.

        Raises:
            Lost: the connection ended without a reply.
            BadReply: the reply doesn't fit the request.
        """
        assert not isinstance(action, S3Action)
        try:
            await self._stream.send_all(encode(file, action))
            while (reply := self._buffer.next()) is None:
                piece = await self._stream.receive_some(_RECEIVE_BYTES)
                if not piece:
                    raise Lost
                self._buffer.feed(bytes(piece))
        except (OSError, trio.BrokenResourceError) as error:
            raise Lost from error
        return outcome_of(action, reply)


class HttpConnection:
    """An HTTP connection, for one request at a time."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream
        self._http = h11.Connection(h11.CLIENT)

    async def exchange(self, request: Sequence[h11.Event]) -> tuple[h11.Response, bytes]:
        """Send a request and return the response. Raises Lost and BadReply."""
        events: list[object] = []
        try:
            if self._http.our_state is not h11.IDLE:
                self._http.start_next_cycle()  # This fails if the last response has closed the connection.
            await self._stream.send_all(b"".join(self._http.send(event) or b"" for event in request))
            while True:
                event = self._http.next_event()
                if isinstance(event, h11.EndOfMessage):
                    break
                if event is not h11.NEED_DATA:
                    events.append(event)
                elif piece := await self._stream.receive_some(_RECEIVE_BYTES):
                    self._http.receive_data(bytes(piece))
                else:
                    raise Lost
        except (OSError, trio.BrokenResourceError, h11.LocalProtocolError) as error:
            raise Lost from error
        except h11.RemoteProtocolError as error:
            raise BadReply(str(error)) from error
        (head,) = (event for event in events if isinstance(event, h11.Response))
        return head, b"".join(event.data for event in events if isinstance(event, h11.Data))


class S3Connection(HttpConnection):
    """A connection to a server's S3 port, for one request at a time."""

    def __init__(self, stream: trio.SocketStream, wire: S3Wire) -> None:
        super().__init__(stream)
        self._wire = wire

    async def ask(self, file: str, action: Action) -> Outcome | None:
        """Send a request and return the outcome; None if it is unknown. Raises Lost and BadReply."""
        assert isinstance(action, S3Action)
        head, body = await self.exchange(self._wire.encode(file, action))
        return self._wire.outcome_of(action, head, body)

    async def create_bucket(self, name: str) -> bool:
        """Create a bucket, and return whether it is known to exist."""
        request = h11.Request(method="PUT", target=f"/{name}", headers=[("Host", "localhost")])
        try:
            head, body = await self.exchange([request, h11.EndOfMessage()])
        except Lost:
            return False
        return head.status_code == HTTPStatus.OK or b"BucketAlreadyOwnedByYou" in body


class Client:
    """A client that goes from server to server."""

    def __init__(self, record: Record, servers: Sequence[Address], first: int, s3: S3Wire | None = None) -> None:
        """Begin with the server at position ``first``. With ``s3``, the addresses are those of S3 ports."""
        self._s3 = s3
        self._record = record
        self._servers = servers
        self._position = first % len(servers)
        self._number = next(record.numbers)

    async def work(self, workload: Workload, pacer: Pacer, is_over: Callable[[], bool]) -> None:
        """Send requests of the workload until ``is_over()``. Always wait for the request that is in flight."""
        while not is_over():
            address = self._servers[self._position]
            stream = await connect(address)
            if stream is None:
                await trio.sleep(BACK_OFF_SECONDS)
            else:
                try:
                    await self._stay(stream, workload, pacer, is_over)
                finally:
                    await trio.aclose_forcefully(stream)
            self._position = (self._position + 1) % len(self._servers)

    async def _stay(
        self, stream: trio.SocketStream, workload: Workload, pacer: Pacer, is_over: Callable[[], bool]
    ) -> None:
        """Send requests to one server, for a while or until something goes wrong."""
        connection = self.connection(stream)
        for _ in range(OPERATIONS_A_STAY):
            await pacer.permission()
            if is_over():
                return
            file, action = workload.draw(for_s3=self._s3 is not None)
            operation = await self.perform(connection, file, action)
            workload.note(operation)
            if operation.outcome is None:
                pacer.give_back()
                return
            if isinstance(operation.outcome, Refused):
                pacer.give_back()
                await trio.sleep(BACK_OFF_SECONDS)
                return

    def connection(self, stream: trio.SocketStream) -> Connection | S3Connection:
        """Return a connection with this client's protocol."""
        return Connection(stream) if self._s3 is None else S3Connection(stream, self._s3)

    async def perform(self, connection: Connection | S3Connection, file: str, action: Action) -> Operation:
        """Perform one operation and record it."""
        outcome: Outcome | None = None
        called_us = now_us()
        with trio.move_on_after(REPLY_SECONDS):
            try:
                outcome = await connection.ask(file, action)
            except Lost:
                pass
            except BadReply as error:
                self._record.bad_replies.append(f"{file}: {error}")
        if outcome is None:
            operation = Operation(self._number, file, action, called_us)
            self._number = next(self._record.numbers)
        else:
            operation = Operation(self._number, file, action, called_us, now_us(), outcome)
            self._record.by_server[self._position] += 1
        self._record.add(operation)
        return operation


async def connect(address: Address) -> trio.SocketStream | None:
    """Connect to a server; return None if that fails."""
    with trio.move_on_after(CONNECT_SECONDS):
        try:
            return await trio.open_tcp_stream(address.host, address.port)
        except OSError:
            return None
    return None
