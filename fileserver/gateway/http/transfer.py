"""One connection's slot in the `Lanes`, which its current request holds while it uploads or downloads a file.

A client that copies pipes downloads into uploads, so each lane may be blocked by the other's queue. Neither transfer is
then disconnected for stalling. A download keeps its slot, and an upload moves to the budget, which breaks the cycle.
"""

from __future__ import annotations

import asyncio
from typing import Final

from fileserver.gateway.http.budget import STREAM_BYTES, refusal
from fileserver.gateway.http.overload import Eviction, Overload
from fileserver.gateway.http.reservation import SMALL_BYTES_MAX, Reservation
from fileserver.gateway.http.slots import Lane, Lanes
from fileserver.gateway.http.wire import Wire

QUEUE_SECONDS: Final = 300
"""How long a transfer waits for a slot. Clients that are less patient disconnect and retry, just as after a refusal."""
STALL_SECONDS: Final = 10
"""While others wait for its slot, a client that moves no data for this long is disconnected."""
_STARVED_SECONDS: Final = 0.5
"""An upload that gets no content for this long may be waiting for a download."""


class Transfer:
    """Takes a slot for the request that is being answered, or waits for one."""

    def __init__(self, lanes: Lanes, wire: Wire, reservation: Reservation, overload: Overload) -> None:
        self.is_queued = False
        self.has_slot = False
        self.is_upload = False
        self._lanes: Final = lanes
        self._wire: Final = wire
        self._reservation: Final = reservation
        self._overload: Final = overload
        self._lane = lanes.large_downloads
        self._user = ""
        self._has_waited = False
        self._excused_at = 0.0  # When the download was last seen to be waiting for an upload.

    def try_download(self) -> bool:
        """See `Request.try_download`."""
        return self._try_take(self._lanes.large_downloads, is_upload=False)

    def try_upload(self, size_bytes: int) -> bool:
        """Take the slot for a body of this size if one is free now, and return whether the request has one."""
        lanes = self._lanes
        lane = lanes.large_uploads if size_bytes > SMALL_BYTES_MAX else lanes.medium_uploads
        return self._try_take(lane, is_upload=True)

    async def wait_to_download(self, size_bytes: int) -> None:
        """See `Request.wait_to_download`."""
        lanes = self._lanes
        lane = lanes.large_downloads if size_bytes > SMALL_BYTES_MAX else lanes.medium_downloads
        if not self._try_take(lane, is_upload=False):
            await self._wait()

    async def wait_to_upload(self, size_bytes: int) -> None:
        """Wait for the slot for a body of this size. Raises Problem if that takes too long."""
        if not self.try_upload(size_bytes):
            await self._wait()

    def release(self) -> None:
        """Let the next transfer begin."""
        self._has_waited = False
        if self.has_slot:
            self._give_back()

    def refuse_if_abandoned(self) -> None:
        """Raise Problem if an upload has had to wait, and its client has given up.

        The kernels may hold all of the content. Executing it minutes later would overwrite what the client wrote since.
        """
        if self._has_waited and self.is_upload and self._wire.has_client_closed():
            raise refusal()

    def tick(self, now: float) -> None:
        """Notice a client that has left the queue, and free the slot of one that has stalled if others need it."""
        if self.is_queued:
            if self.is_upload and self._wire.has_client_closed():
                self._wire.wake()
        elif self.is_upload:
            self._review_upload(now)
        else:
            self._review_download(now)

    def _try_take(self, lane: Lane, *, is_upload: bool) -> bool:
        if not self.has_slot:
            request = self._wire.request
            assert request is not None, "only a request transfers content"
            self._user = request.user()
            self._lane = lane
            self.is_upload = is_upload
            self.has_slot = lane.try_take(self._user)
        return self.has_slot

    async def _wait(self) -> None:
        """Queue for the slot that `_try_take` has just failed to get."""
        wire = self._wire
        if not self._lane.try_queue(self._user, self._grant):
            raise refusal()
        self._overload.count_delay(self._lane.kind)
        self.is_queued = True
        self._has_waited = True
        try:
            async with asyncio.timeout(QUEUE_SECONDS):
                while self.is_queued:
                    if wire.is_lost:
                        raise refusal()
                    self.refuse_if_abandoned()
                    await wire.next_event()
        except TimeoutError:
            raise refusal() from None
        finally:
            if self.is_queued:
                self.is_queued = False
                self._lane.leave_queue(self._user, self._grant)

    def _grant(self) -> None:
        self.is_queued = False
        self.has_slot = True
        self._wire.wake()

    def _review_upload(self, now: float) -> None:
        # The kernel's measure of silence would include the time in which the gateway itself didn't read.
        since = self._wire.awaits_body_since
        if since is None or now < since + _STARVED_SECONDS or not self._is_slot_needed():
            return
        may_need_download = self._waits_in(self._lanes.large_downloads, self._lanes.medium_downloads)
        if may_need_download and self._reservation.try_admit(STREAM_BYTES):
            self._give_back()
        elif now > since + STALL_SECONDS:
            self._evict()

    def _review_download(self, now: float) -> None:
        may_feed_upload = self._waits_in(self._lanes.large_uploads, self._lanes.medium_uploads)
        if may_feed_upload and not self._lane.has_waiters_besides(self._user):
            self._excused_at = now
        if now > self._excused_at + STALL_SECONDS and self._is_slot_needed():
            wire = self._wire
            if wire.has_unsent() and wire.is_silent_for(STALL_SECONDS * 1000):
                self._evict()

    def _waits_in(self, *lanes: Lane) -> bool:
        return any(each.has_waiters_of(self._user) for each in lanes)

    def _is_slot_needed(self) -> bool:
        return self._lane.has_waiters_of(self._user) or self._lane.has_waiters_besides(self._user)

    def _give_back(self) -> None:
        self.has_slot = False
        self._lane.give_back(self._user)

    def _evict(self) -> None:
        self._overload.count_eviction(Eviction.STALLED)
        self._give_back()
        self._wire.transport.abort()
