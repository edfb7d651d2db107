"""One connection's slot in the `TransferLimiters`, which its current request holds during an upload or download.

Slots are priced for fast clients, but slow ones would hold them longest. And a transfer may be stalled only because
another of the same client is waiting: the client pipes downloads into uploads, or opens many downloads before it reads
any. So a transfer that keeps waiting for its client moves from its slot to the `Budget`, which lets the next one begin.
It is disconnected only if the budget has no room, and it moves no data at all.
"""

from __future__ import annotations

import asyncio
from typing import Final

from fileserver.gateway.http.budget import STREAM_BYTES, refusal
from fileserver.gateway.http.overload import Eviction, Overload
from fileserver.gateway.http.reservation import SMALL_BYTES_MAX, Reservation
from fileserver.gateway.http.transfer_limiter import TransferLimiter, TransferLimiters
from fileserver.gateway.http.wire import Wire

QUEUE_SECONDS: Final = 300
"""How long a transfer waits for a slot. Clients that are less patient disconnect and retry, just as after a refusal."""
STALL_SECONDS: Final = 10
"""While others wait for its slot, a client that moves no data for this long is disconnected."""
_SLOW_SECONDS: Final = 0.6
"""A transfer is slow if every tick of this period has found it waiting for its client."""
_SLOW_DOWNLOAD_BYTES: Final = 2 * STREAM_BYTES


class Transfer:
    """Takes a slot for the request that is being answered, or waits for one."""

    def __init__(self, limiters: TransferLimiters, wire: Wire, reservation: Reservation, overload: Overload) -> None:
        self.is_queued = False
        self.has_slot = False
        self.is_upload = False
        self._limiters: Final = limiters
        self._wire: Final = wire
        self._reservation: Final = reservation
        self._overload: Final = overload
        self._limiter = limiters.large_downloads
        self._user = ""
        self._has_waited = False
        self._slow_since: float | None = None
        self._excused_at = 0.0  # When the download was last seen to be waiting for an upload.

    def try_download(self) -> bool:
        """See `Request.try_download`."""
        return self._try_take(self._limiters.large_downloads, is_upload=False)

    def try_upload(self, size_bytes: int) -> bool:
        """Take the slot for a body of this size if one is free now, and return whether the request has one."""
        limiters = self._limiters
        limiter = limiters.large_uploads if size_bytes > SMALL_BYTES_MAX else limiters.medium_uploads
        return self._try_take(limiter, is_upload=True)

    async def wait_to_download(self, size_bytes: int) -> None:
        """See `Request.wait_to_download`."""
        limiters = self._limiters
        limiter = limiters.large_downloads if size_bytes > SMALL_BYTES_MAX else limiters.medium_downloads
        if not self._try_take(limiter, is_upload=False):
            await self._wait()

    async def wait_to_upload(self, size_bytes: int) -> None:
        """Wait for the slot for a body of this size. Raises Problem if that takes too long."""
        if self.try_upload(size_bytes):
            return
        # A large upload makes the kernel grow its socket's buffer to megabytes, for good. The connection's next upload
        # would fill that while it waits, and control groups of version 2 count it as ours. A new socket takes 128 KiB.
        if size_bytes > SMALL_BYTES_MAX:
            self._wire.must_close = True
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
        """Notice a client that has left the queue, and free the slot of a slow one if others need it."""
        if self.is_queued:
            if self.is_upload and self._wire.has_client_closed():
                self._wire.wake()
            return
        if not self.is_upload and self._may_feed_upload():
            self._excused_at = now

        wire = self._wire
        waits_for_client = wire.awaits_body_since is not None if self.is_upload else wire.has_unsent()
        if not waits_for_client:
            self._slow_since = None
        elif self._slow_since is None:
            self._slow_since = now
        elif now > self._slow_since + _SLOW_SECONDS and self._is_slot_needed():
            self._yield_slot(now)

    def _try_take(self, limiter: TransferLimiter, *, is_upload: bool) -> bool:
        if not self.has_slot:
            request = self._wire.request
            assert request is not None, "only a request transfers content"
            self._user = request.user()
            self._limiter = limiter
            self.is_upload = is_upload
            self.has_slot = limiter.try_take(self._user)
        return self.has_slot

    async def _wait(self) -> None:
        """Queue for the slot that `_try_take` has just failed to get."""
        wire = self._wire
        if not self._limiter.try_queue(self._user, self._grant):
            raise refusal()
        self._overload.count_delay(self._limiter.kind)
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
                self._limiter.leave_queue(self._user, self._grant)

    def _grant(self) -> None:
        self.is_queued = False
        self.has_slot = True
        self._wire.wake()

    def _yield_slot(self, now: float) -> None:
        size_bytes = STREAM_BYTES if self.is_upload else _SLOW_DOWNLOAD_BYTES
        if self._reservation.try_admit(size_bytes):
            self._give_back()
        elif self._has_stalled(now):
            self._overload.count_eviction(Eviction.STALLED)
            self._give_back()
            self._wire.transport.abort()

    def _has_stalled(self, now: float) -> bool:
        wire = self._wire
        if wire.awaits_body_since is not None:
            # The kernel's measure of silence would include the time in which the gateway itself didn't read.
            return now > wire.awaits_body_since + STALL_SECONDS
        return now > self._excused_at + STALL_SECONDS and wire.is_silent_for(STALL_SECONDS)

    def _may_feed_upload(self) -> bool:
        """Return whether a download's user has uploads waiting, and no other user needs its slot."""
        uploads = (self._limiters.large_uploads, self._limiters.medium_uploads)
        has_waiting_uploads = any(each.has_waiters_of(self._user) for each in uploads)
        return has_waiting_uploads and not self._limiter.has_waiters_besides(self._user)

    def _is_slot_needed(self) -> bool:
        return self._limiter.has_waiters_of(self._user) or self._limiter.has_waiters_besides(self._user)

    def _give_back(self) -> None:
        self.has_slot = False
        self._slow_since = None
        self._limiter.give_back(self._user)
