"""The life cycle of an HTTP/1.1 connection: admit it, answer its requests in order, time it out, and close it.

Start reading at `Connection._serve`. Each module in this list uses only those below it:

* ``responder`` runs the API for one request, and sends the response
* ``body_reader`` and ``streaming`` move the bodies of requests and responses
* ``unauthenticated`` limits a connection until it has signed in
* ``reservation`` charges the connection's buffers to the memory budget
* ``wire`` wraps the socket, and holds the state that the others share
"""

from __future__ import annotations

import asyncio
import logging
from http import HTTPStatus
from time import monotonic
from typing import Final, cast

import attrs

from fileserver.gateway.http.body_reader import BodyReader
from fileserver.gateway.http.budget import Budget, is_spare, refusal
from fileserver.gateway.http.ledger import Ledger
from fileserver.gateway.http.messages import Api
from fileserver.gateway.http.metrics import RequestCounts
from fileserver.gateway.http.reservation import Reservation
from fileserver.gateway.http.responder import Responder
from fileserver.gateway.http.tls import Handshake
from fileserver.gateway.http.turns import Turns
from fileserver.gateway.http.unauthenticated import Unauthenticated, UnauthenticatedShare
from fileserver.gateway.http.wire import NO_DEADLINE, Phase, Wire
from fileserver.host.http.errors import Problem
from fileserver.host.http.limits import LINGER_SECONDS, REQUEST_SECONDS, ConnectionLimits
from fileserver.host.http.probes import NEEDS_HTTPS
from fileserver.host.ports.listeners import other_machine

_log: Final = logging.getLogger(__name__)


@attrs.define(eq=False)
class Shared:
    """What all connections of a port have in common."""

    api: Api
    limits: ConnectionLimits
    counts: RequestCounts
    ledger: Ledger
    budget: Budget = attrs.field(factory=Budget)
    """The memory budget, which all ports of a process share."""
    turns: Turns = attrs.field(factory=Turns)
    """Divides the event loop's time among the connections of all ports."""
    probes: frozenset[bytes] = frozenset()
    """The paths whose requests neither queue nor are refused for lack of room."""
    unauthenticated: Unauthenticated = attrs.field(factory=Unauthenticated)
    connections: set[Connection] = attrs.field(factory=set)
    """The connections that are open, or whose last request is still being executed."""
    idle: dict[Connection, None] = attrs.field(factory=dict)
    """The connections that wait for a request to begin, oldest first."""
    idle_tls_bytes: int = 0
    """The grown TLS buffers of all waiting connections."""
    in_head: dict[Connection, None] = attrs.field(factory=dict)
    """Connections with an incomplete head. A separate limit keeps idle connections from displacing them."""


class Connection(asyncio.Protocol):
    """A connection, with one task that answers its requests. Its port calls `tick` regularly."""

    _task: asyncio.Task[None]

    def __init__(self, shared: Shared, handshake: Handshake | None = None) -> None:
        self._shared: Final = shared
        self._handshake: Final = handshake
        self._wire: Final = Wire(shared.probes)
        self._reservation: Final = Reservation(shared.budget, self._wire)
        self._responder: Final = Responder(
            wire=self._wire,
            reservation=self._reservation,
            bodies=BodyReader(self._wire, self._reservation, shared.limits),
            api=shared.api,
            counts=shared.counts,
            ledger=shared.ledger,
            port_connections=shared.connections,
        )
        self._share: UnauthenticatedShare | None = None
        self._machine = ""  # The client's address, unless it is local. Only other machines have a connection limit.
        self._has_slot = False  # The connection counts towards that limit. Without a slot, requests are rejected.
        self._is_spare = False  # File descriptors are running out, so the connection may only serve one probe.

    # Called by the transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See asyncio.Protocol."""
        shared = self._shared
        if self._handshake is not None:
            self._handshake.end()
            if self._handshake.lacks_tls:
                self._wire.refuse_input(Problem(HTTPStatus.BAD_REQUEST, NEEDS_HTTPS))
        self._wire.attach(cast("asyncio.Transport", transport), shared.limits.unread_seconds)
        client = transport.get_extra_info("socket")
        self._machine = other_machine(client)
        self._take_slot()
        self._is_spare = is_spare(client.fileno())
        shared.connections.add(self)
        self._task = asyncio.create_task(self._take_turns())
        if self._wire.certified_user:
            shared.unauthenticated.budget.note_sign_in()
        elif shared.unauthenticated.are_limited():
            self._share = UnauthenticatedShare(shared.unauthenticated, self._wire, self._reservation, self._task.cancel)
            self._share.open()

    def data_received(self, data: bytes) -> None:
        """See asyncio.Protocol."""
        wire = self._wire
        parser = wire.parser
        was_in_head = parser.is_in_head
        wire.uncounted_bytes += len(data)
        wire.parse(data)
        # A waiting task restarts its deadline when it wakes. So only the first piece of an incomplete head wakes it,
        # or a client could keep the connection forever by sending one byte at a time.
        has_begun_head = parser.is_in_head and not was_in_head
        if parser.requests or parser.failure or has_begun_head:
            wire.wake()
        if self._share is not None:
            self._share.charge(len(data))

    def eof_received(self) -> bool:
        """Keep answering a client that has half-closed, as ``nc -N`` does. TLS transports don't support that."""
        wire = self._wire
        wire.has_eof = True
        if wire.phase is Phase.STREAMING:  # The client may also be gone, which looks the same.
            wire.deadline = monotonic() + REQUEST_SECONDS
        wire.wake()
        return not wire.is_encrypted

    def connection_lost(self, exc: Exception | None) -> None:
        """Let the current request finish, but not its response: a watch may have nothing to send for a long time."""
        wire = self._wire
        wire.has_eof = True
        wire.is_lost = True
        wire.must_close = True
        wire.is_writable = True  # The task mustn't wait for a `resume_writing` that will never come.
        wire.wake()
        if wire.phase is Phase.STREAMING:
            self._task.cancel()
        elif wire.phase is Phase.CLOSING:
            self._unregister()

    def pause_writing(self) -> None:
        """See asyncio.Protocol."""
        self._wire.is_writable = False
        self._reservation.stall()

    def resume_writing(self) -> None:
        """See asyncio.Protocol."""
        self._wire.is_writable = True
        self._wire.wake()

    # Called by the port and by other connections

    def tick(self, now: float) -> None:
        """Update the accounting of a running transfer, and enforce the deadline."""
        wire = self._wire
        if self._reservation.admitted_bytes or self._reservation.stalled_bytes:
            self._reservation.review()
        if wire.phase is Phase.CLOSING and wire.is_encrypted and wire.is_delivering():
            wire.deadline = monotonic() + self._shared.limits.closing_seconds
        if now >= wire.deadline:
            self._time_out()
        elif self._share is not None:
            self._share.tick(now, self._shared.limits.unauthenticated_body_seconds)
        self._responder.count_transfer()

    def is_delivering(self) -> bool:
        """Return whether a response is still in flight."""
        return self._wire.is_delivering()

    def displace(self) -> None:
        """Stop waiting for a request, because too many newer connections are waiting."""
        parser = self._wire.parser
        if parser.is_in_head:
            why = "too many connections are in the middle of a request's head; send the request again"
            self._wire.refuse_input(Problem(HTTPStatus.SERVICE_UNAVAILABLE, why, {"Retry-After": "1"}))
        elif not parser.requests:  # A request may have arrived in this turn of the loop, before the task could run.
            self.shut_down()

    def yield_slot(self, machine: str) -> bool:
        """Abort the connection if it occupies a slot of this machine and is half-closed; return whether it was.

        A client ends a watch by closing its socket, and may reconnect at once. The old connection mustn't lock it out.
        """
        if not (self._wire.has_eof and self._has_slot and self._machine == machine):
            return False
        self._release_slot()
        self._wire.transport.abort()
        return True

    def shut_down(self) -> asyncio.Task[None]:
        """Close after the current response; return the task that ends then."""
        self._wire.must_close = True
        self._wire.wake()
        return self._task

    # The task

    async def _take_turns(self) -> None:
        await self._shared.turns.pace(self._serve(), self._kind_of_work)

    def _kind_of_work(self) -> Phase | None:
        """Return which queue the task joins when the event loop is busy; None for a probe, which never waits."""
        if self._wire.is_probe():
            return None
        return self._wire.phase

    async def _serve(self) -> None:
        """Answer the requests in order, then report any invalid input behind them, or else wait for more."""
        wire = self._wire
        parser = wire.parser
        try:
            while not wire.must_close:
                if parser.requests:
                    rejection = None
                    if self._is_spare or not self._has_slot:
                        wire.must_close = True
                        rejection = self._rejection()
                    if self._share is not None:
                        self._share.begin_request()
                    # The request stays queued until it is answered, which limits how far the parser reads ahead.
                    await self._responder.answer(parser.requests[0], rejection)
                    parser.requests.popleft()
                    if self._share is not None:
                        self._review_share(self._share)
                    if parser.unparsed or not wire.is_reading:
                        wire.parse()
                    if parser.requests:
                        await asyncio.sleep(0)  # A pipeline of requests that are refused at once mustn't block others.
                elif parser.failure:
                    await self._responder.report_failure(parser.failure)
                elif wire.has_eof:
                    break
                else:
                    buffer_bytes = wire.tls_buffer_bytes
                    self._shared.idle_tls_bytes += buffer_bytes
                    queue = self._begin_waiting()
                    try:
                        await wire.next_event()
                    finally:
                        queue.pop(self, None)
                        self._shared.idle_tls_bytes -= buffer_bytes
        except asyncio.CancelledError:
            pass  # The task would keep the traceback, and with it the response's content, in a cycle.
        except Exception:  # noqa: BLE001 - only this connection ends
            _log.exception("can't send an HTTP response")
            wire.transport.abort()
        finally:
            self._close()

    def _review_share(self, share: UnauthenticatedShare) -> None:
        """Account for an answer, and stop limiting the connection if it has signed in."""
        share.end_request()
        if share.is_identified:
            self._share = None

    def _rejection(self) -> Problem | None:
        """Return why a connection that is over a limit can't serve its request; None if it can after all."""
        if not self._has_slot:
            return self._shared.limits.too_many()
        if self._wire.is_probe():
            return None
        return refusal()

    def _begin_waiting(self) -> dict[Connection, None]:
        """Start the deadline, join one of the queues of waiting connections, and return that queue."""
        wire = self._wire
        limits = self._shared.limits
        if wire.parser.is_in_head:
            queue = self._shared.in_head
            seconds = limits.head_seconds
        else:
            queue = self._shared.idle
            seconds = self._idle_seconds()
        if self._is_spare or not self._has_slot:
            seconds = LINGER_SECONDS
        if len(queue) >= limits.waiting_max:
            oldest = next(iter(queue))
            del queue[oldest]
            oldest.displace()
        queue[self] = None
        wire.phase = Phase.WAITING
        wire.deadline = monotonic() + seconds
        return queue

    # Timeouts and closing

    def _idle_seconds(self) -> float:
        """Return how long to wait for a request. Buffers beyond the port's memory limit aren't kept for long."""
        shared = self._shared
        if self._wire.tls_buffer_bytes and shared.idle_tls_bytes > shared.budget.idle_bytes_per_port:
            return min(shared.limits.idle_seconds, shared.limits.head_seconds)
        return shared.limits.idle_seconds

    def _time_out(self) -> None:
        wire = self._wire
        limits = self._shared.limits
        match wire.phase:
            case Phase.WAITING:
                if wire.parser.is_in_head:
                    why = f"the request didn't arrive within {limits.head_seconds:g} s"
                    wire.refuse_input(Problem(HTTPStatus.REQUEST_TIMEOUT, why))
                elif wire.is_delivering():  # The client isn't idle, and may send another request after this response.
                    wire.deadline = monotonic() + self._idle_seconds()
                else:
                    self.shut_down()
            case Phase.ANSWERING:
                seconds = limits.body_seconds
                why = f"nothing was changed: the content is incomplete, and nothing came for {seconds:g} s"
                wire.refuse_input(Problem(HTTPStatus.REQUEST_TIMEOUT, why))
            case Phase.STREAMING:
                wire.transport.close()
            case Phase.CLOSING:
                wire.transport.abort()

    def _close(self) -> None:
        """Close once everything is sent. The kernel drops the connection earlier if the client stops reading."""
        wire = self._wire
        wire.phase = Phase.CLOSING
        if wire.is_encrypted:
            wire.deadline = monotonic() + self._shared.limits.closing_seconds
        else:
            wire.deadline = NO_DEADLINE
        if wire.is_lost:
            self._unregister()
        elif not (wire.is_encrypted and wire.is_delivering()):  # TLS buffers are too large to go uncounted.
            self._release_slot()
        wire.transport.close()

    def _unregister(self) -> None:
        """Release everything, once both the task and the transport have finished.

        They finish in either order: a request keeps running after its client has left, and the transport keeps sending
        after the task has ended. Whichever of `_close` and `connection_lost` runs second calls this.
        """
        self._shared.connections.remove(self)
        self._reservation.release()
        if self._share is not None:
            self._share.release()
        self._release_slot()

    # The limit on connections per machine

    def _take_slot(self) -> None:
        shared = self._shared
        if shared.limits.is_full(self._machine):
            has_freed_slot = any(each.yield_slot(self._machine) for each in shared.connections)
            if not has_freed_slot:
                return
        shared.limits.add(self._machine)
        self._has_slot = True

    def _release_slot(self) -> None:
        if self._has_slot:
            self._has_slot = False
            self._shared.limits.remove(self._machine)
