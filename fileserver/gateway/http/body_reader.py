"""Passes request bodies from the parser to the API, at the API's pace."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from time import monotonic
from typing import Final

from fileserver.gateway.http.budget import STREAM_BYTES
from fileserver.gateway.http.messages import IncompleteBody
from fileserver.gateway.http.reservation import SMALL_BYTES_MAX, Reservation
from fileserver.gateway.http.wire import NO_DEADLINE, Wire
from fileserver.host.http.errors import Problem
from fileserver.host.http.heads import Body
from fileserver.host.http.limits import LINGER_SECONDS, UNAUTHENTICATED_BYTES_MAX, ConnectionLimits

CONTINUE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"
GRACE_SECONDS: Final = 0.005
"""Most clients send a body right behind its head, but in several pieces."""


class BodyReader:
    """Reads the request bodies of one connection."""

    def __init__(self, wire: Wire, reservation: Reservation, limits: ConnectionLimits) -> None:
        self.waited_us = 0
        """The total time spent waiting for the client."""
        self._wire: Final = wire
        self._reservation: Final = reservation
        self._limits: Final = limits

    async def receive(self, body: Body) -> bytes:
        """See `Request.receive`."""
        wire = self._wire
        body.is_wanted = True
        # Admission comes before 100 Continue, so that a client isn't invited to send a body that is then refused.
        if not body.is_complete and not self._reservation.admitted_bytes:
            missing_bytes = body.missing_bytes or STREAM_BYTES  # Assume that a chunked body is large.
            size_bytes = body.size_bytes + missing_bytes
            if size_bytes > SMALL_BYTES_MAX:
                self._reservation.admit(min(size_bytes, STREAM_BYTES))
        if body.awaits_continue:
            body.awaits_continue = False
            wire.write(CONTINUE)

        while not body.size_bytes:
            if body.is_complete:
                return b""
            if wire.parser.failure:
                raise wire.parser.failure
            if wire.has_eof:
                raise IncompleteBody
            began = monotonic()
            wire.deadline = began + self._limits.body_seconds
            try:
                await wire.next_event()
            finally:
                wire.deadline = NO_DEADLINE
                self.waited_us += int((monotonic() - began) * 1e6)

        data = b"".join(body.pieces)  # A copy costs less than passing each piece through the API.
        body.pieces = []
        body.size_bytes = 0
        if not wire.is_reading:
            wire.parse()
        return data

    async def arrives_soon(self, body: Body) -> bool:
        """See `Request.arrives_soon`."""
        if body.awaits_continue or not 0 < body.missing_bytes <= SMALL_BYTES_MAX - body.size_bytes:
            return body.is_complete
        is_over = False

        def end_grace() -> None:
            nonlocal is_over
            is_over = True
            self._wire.wake()

        began = monotonic()
        timer = asyncio.get_running_loop().call_later(GRACE_SECONDS, end_grace)  # Much cheaper than `asyncio.timeout`.
        while not (body.is_complete or is_over):
            await self._wire.next_event()
        timer.cancel()
        self.waited_us += int((monotonic() - began) * 1e6)
        return body.is_complete

    async def skip_if_small(self, body: Body) -> None:
        """Try to discard a body that the API hasn't read, so that the connection can carry another request."""
        if body.awaits_continue or body.missing_bytes > UNAUTHENTICATED_BYTES_MAX:
            return
        skipped_bytes = 0
        with suppress(TimeoutError, Problem):
            async with asyncio.timeout(LINGER_SECONDS):
                while skipped_bytes <= UNAUTHENTICATED_BYTES_MAX:
                    data = await self.receive(body)
                    if not data:
                        break
                    skipped_bytes += len(data)
