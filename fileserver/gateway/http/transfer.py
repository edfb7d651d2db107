"""One connection's slot in the `Lanes`, which its current request holds while it uploads or downloads a file."""

from __future__ import annotations

import asyncio
from typing import Final

from fileserver.gateway.http.budget import refusal
from fileserver.gateway.http.overload import Eviction, Overload
from fileserver.gateway.http.reservation import SMALL_BYTES_MAX
from fileserver.gateway.http.slots import Lane, Lanes
from fileserver.gateway.http.wire import Wire

QUEUE_SECONDS: Final = 300
"""How long a transfer waits for a slot. Clients that are less patient disconnect and retry, just as after a refusal."""
STALL_SECONDS: Final = 10
"""While others wait for its slot, a client that moves no data for this long is disconnected."""


class Transfer:
    """Takes a slot for the request that is being answered, or waits for one."""

    def __init__(self, lanes: Lanes, wire: Wire, overload: Overload) -> None:
        self.is_queued = False
        self.has_slot = False
        self.is_upload = False
        self._lanes: Final = lanes
        self._wire: Final = wire
        self._overload: Final = overload
        self._lane = lanes.large_downloads
        self._user = ""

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
        if self.has_slot:
            self.has_slot = False
            self._lane.give_back(self._user)

    def tick(self, now: float) -> None:
        """Disconnect a client that has stalled, if others need its slot."""
        if self._is_slot_needed() and self._has_stalled(now):
            self._overload.count_eviction(Eviction.STALLED)
            self.release()
            self._wire.transport.abort()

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
        try:
            async with asyncio.timeout(QUEUE_SECONDS):
                while self.is_queued:
                    if wire.is_lost:
                        raise refusal()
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

    def _is_slot_needed(self) -> bool:
        if self._lane.has_waiters_besides(self._user):
            return True
        # A client that copies stops reading a download until the upload that it feeds gets a slot.
        uploads = (self._lanes.large_uploads, self._lanes.medium_uploads)
        may_feed_upload = not self.is_upload and any(each.has_waiters_of(self._user) for each in uploads)
        return self._lane.has_waiters_of(self._user) and not may_feed_upload

    def _has_stalled(self, now: float) -> bool:
        wire = self._wire
        if not self.is_upload:
            return wire.has_unsent() and wire.is_silent_for(STALL_SECONDS * 1000)
        # The kernel would count the time in which the gateway itself has stopped reading.
        since = wire.awaits_body_since
        return since is not None and now > since + STALL_SECONDS
