"""One connection's share of the `UnauthenticatedBudget`, until one of its requests is authenticated."""

from __future__ import annotations

from collections.abc import Callable
from http import HTTPStatus
from time import monotonic
from typing import Final

import attrs

from fileserver.gateway.http.reservation import Reservation
from fileserver.gateway.http.wire import NO_DEADLINE, Phase, Wire
from fileserver.host.http.errors import Problem
from fileserver.host.ports.unauthenticated import UnauthenticatedBudget, gateway_bytes_max

PLAIN_BYTES: Final = 16 * 1024
TLS_BYTES: Final = 320 * 1024
"""What an idle connection takes. uvloop allocates 256 KiB for TLS, which a limit counts even while it is untouched."""
_TLS_GROWTH_FACTOR: Final = 2
_TLS_GROWTH_BYTES_MAX: Final = 512 * 1024
NEWCOMER_BYTES: Final = 1 << 20
"""About what a TLS connection takes if it begins with an upload."""
_SLOW_SIGN_IN_SECONDS: Final = 1.0


@attrs.frozen
class Unauthenticated:
    """What the unauthenticated connections of all ports have in common."""

    are_limited: Callable[[], object] = lambda: False
    """Returns whether clients have to sign in before they may write. Otherwise no connection is limited."""
    budget: UnauthenticatedBudget = attrs.field(factory=lambda: UnauthenticatedBudget(gateway_bytes_max()))


@attrs.define(eq=False)
class UnauthenticatedShare:
    """Charges a connection's buffers, and limits how long it may take to send a body."""

    _unauthenticated: Unauthenticated
    _wire: Wire
    _reservation: Reservation
    _cancel_request: Callable[[], object]
    _received_bytes: int = attrs.field(default=0, init=False)
    """Since the last answer."""
    _received_bytes_max: int = attrs.field(default=0, init=False)
    _request_began_at: float = attrs.field(default=0.0, init=False)
    _has_signed_in: bool = attrs.field(default=False, init=False)

    @property
    def is_identified(self) -> bool:
        """Whether the connection has signed in, or no longer needs to."""
        wire = self._wire
        has_user = wire.has_user or (wire.request is not None and bool(wire.request.user()))
        return has_user or not self._unauthenticated.are_limited()

    def open(self) -> None:
        """Charge a new connection."""
        self.charge()
        self._unauthenticated.budget.add_newcomer(self._evict)

    def charge(self, received_bytes: int = 0) -> None:
        """Account for new input. This may evict any unauthenticated connection, including this one."""
        wire = self._wire
        if wire.is_lost or self.is_identified:
            self.release()
            return
        self._received_bytes += received_bytes
        self._received_bytes_max = max(self._received_bytes_max, self._received_bytes)
        size_bytes = wire.parser.held_bytes
        if wire.is_encrypted:  # OpenSSL's buffers never shrink.
            size_bytes += TLS_BYTES + min(_TLS_GROWTH_FACTOR * self._received_bytes_max, _TLS_GROWTH_BYTES_MAX)
        else:
            size_bytes += PLAIN_BYTES
        self._unauthenticated.budget.hold(self._evict, size_bytes)

    def release(self) -> None:
        """Return everything to the budget. The next charge makes this the newest connection."""
        budget = self._unauthenticated.budget
        budget.release(self._evict)
        if self.is_identified and not self._has_signed_in:
            self._has_signed_in = True
            budget.note_sign_in()

    def end_request(self) -> None:
        """Let the connection outlast idle ones. Its next request reuses the TLS buffers."""
        self._received_bytes = 0
        self.release()
        self.charge()

    def begin_request(self) -> None:
        """Start the deadline for a body."""
        self._request_began_at = monotonic()

    def tick(self, now: float, seconds_max: float) -> None:
        """Follow a long request, and refuse a body that is awaited for ``seconds_max``, however steadily it arrives."""
        wire = self._wire
        if self.is_identified:
            self.release()
            return
        if wire.phase is Phase.STREAMING:
            self._unauthenticated.budget.remove_newcomer(self._evict)
        if self._awaits_sign_in() and now > self._request_began_at + _SLOW_SIGN_IN_SECONDS:
            self._unauthenticated.budget.renew(self._evict)  # The delay is the server's, perhaps because of a flood.
        awaits_body = wire.phase is Phase.ANSWERING and wire.deadline != NO_DEADLINE
        if awaits_body and now > self._request_began_at + seconds_max:
            why = f"the body didn't arrive within {seconds_max:g} s; sign in if you need longer"
            wire.refuse_input(Problem(HTTPStatus.REQUEST_TIMEOUT, why))

    def _awaits_sign_in(self) -> bool:
        """Return whether the client has sent credentials, and the next step is the server's."""
        wire = self._wire
        has_credentials = wire.request is not None and "authorization" in wire.request.headers
        return has_credentials and wire.phase is Phase.ANSWERING and wire.deadline == NO_DEADLINE

    def _evict(self) -> None:
        wire = self._wire
        if self.is_identified or self._reservation.admitted_bytes:  # Public downloads are in the budget for transfers.
            return
        wire.transport.abort()
        # The request changes nothing, and one with a wrong token would keep its buffers for two more seconds.
        if wire.request is not None:
            self._cancel_request()
