"""Shrink the cache when memory gets short, and refuse changes that need memory before it runs out.

The cache of large content takes only what leaves the reserve and a margin free. Other servers on the machine see the
same free memory, so it grows by a part of that at a time.

Names and tiny files are always in memory, and every server has the same ones. A server that the kernel kills would
need as much memory to start again, and its clients would go on filling the next server. So while any server has little
memory left, clients of the cluster can only read, delete and touch files. Deletes under a retention rule take memory,
and so does bringing those files back. So reverts and restores may use most of the reserve, or a mistake would be final.
And such deletes of files on disk, which take the most, stop while there is still enough left to undo them, and to go on
writing afterwards. Once writes are refused, deleting and purging is the way out, so they may use half the reserve.

Memory of deleted files mostly stays with the process, which uses it again. So changes are accepted, however little the
machine has left, while the files take clearly less than they once did. That is only an estimate, so it holds only as
long as the free memory doesn't keep falling.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import attrs
import trio

from fileserver.host.process import heap, memory_shares
from fileserver.host.process.bursts import Bursts, Load
from fileserver.host.process.free_memory import FreeMemory, Memory
from fileserver.model.errors import NotApplied, Reason
from fileserver.model.health.memory import describe_use, is_low, memory_advice
from fileserver.model.health.status import MemoryUse
from fileserver.server.blobs.blob_store import BlobStore
from fileserver.server.blobs.states import BlobState
from fileserver.server.resources.memory_use import memory_use, resident_bytes
from fileserver.store.store import Store
from fileserver.store.tables.files.packed.pages import CorruptPage
from raftnode.eventloop.ticks import sleep_roughly

RECOVERY_FRACTION: Final = 1 / 4
"""The part of the reserve that a restore or a revert must leave free. Deleting and undeleting a small file takes about
a KiB, and the command that does it often runs on the same machine."""
KEPT_DELETES_FRACTION: Final = 1 / 2
"""The part of the reserve that deletes under a rule must leave free while other changes are refused."""
_UNDO_BYTES: Final = 2000
"""They also leave this much for each deleted file. Bringing back an S3 object takes four fifths of that, with its new
version and its change in the history."""
RESUME_FACTOR: Final = 9 / 8
RESUME_SECONDS: Final = 10
"""A refusal ends once this many reserves are free, or once the reserve itself has been free for this long."""
_TRIM_PAUSE_FACTOR: Final = 50
"""While memory is low, trimming the heap takes at most one part in this many of the time."""
_LOG_SECONDS: Final = 600
"""How often to repeat that memory is getting low."""
REUSABLE_FRACTION: Final = 15 / 16
"""The part of the most memory that files have taken which can surely be used again."""
TOLERATED_FRACTION: Final = 7 / 8
"""If the free memory falls to this part of what it was at the last refusal, memory evidently isn't being reused."""
CACHE_GROWTH_FRACTION: Final = 8
"""The cache may take an eighth of the spare memory between two checks."""
CACHE_SHRINK_BYTES_MAX: Final = 256 << 20
"""How much it gives up between two checks."""
RETURNED_BYTES_MIN: Final = 64 << 20
"""Unless memory is short, the cache has to shrink by this much before the memory goes back to the system."""
SHRINK_STEPS_MAX: Final = 50
"""How many calls of `Store.shrink` may delay the next check."""
CHECK_SECONDS_MIN: Final = 0.1
CHECK_SECONDS_MAX: Final = 1.0
SECONDS_PER_RESERVE: Final = 0.05
"""The next check is later the more memory is free, since each one costs as much as dozens of requests."""

_log = logging.getLogger(__name__)


@attrs.define
class MemoryWatch:
    """Knows whether there is memory for more files, as long as `watch` runs."""

    _clock: Callable[[], float] = time.monotonic
    gateway_pid: Callable[[], int | None] = attrs.field(default=lambda: None, init=False)
    """Returns the gateway's process id while it runs. The owner sets this."""
    refusal: NotApplied | None = attrs.field(default=None, init=False)
    """The answer to changes while there is too little memory, else None."""
    has_room_for_recovery: bool = attrs.field(default=True, init=False)
    """Whether reverts and restores may go on, even if other changes are refused."""
    free_bytes: int | None = attrs.field(default=None, init=False)
    """How much memory was free or cache at the last check; None if that isn't known."""
    reserve_bytes: int | None = attrs.field(default=None, init=False)
    """How much has to stay free."""
    _measure: Callable[[], object] = attrs.field(default=lambda: None, init=False)
    _measure_use: Callable[[], MemoryUse | None] = attrs.field(default=lambda: None, init=False)
    _short_at: float = attrs.field(default=-math.inf, init=False)
    """When less than the reserve was last seen to be free."""
    _logged_at: float = attrs.field(default=-math.inf, init=False)
    _trim_at: float = attrs.field(default=-math.inf, init=False)
    _most_bytes: int = attrs.field(default=0, init=False)
    """The most memory that the files have taken."""
    _reusable_bytes: float = attrs.field(default=0, init=False)
    """What the files have given back to the process since then, as after a purge."""
    _trusted_free_bytes: int | None = attrs.field(default=None, init=False)
    """The free memory at the last refusal; None unless memory has been short since."""
    _most_cached_bytes: int = attrs.field(default=0, init=False)
    """The largest size of the cache since memory was last returned to the system."""

    async def watch(self, store: Store, blobs: BlobStore | None = None) -> None:
        """Check the memory regularly until cancelled. Return if this system doesn't provide the numbers.

        Without ``blobs``, the server has no disk, and keeps all content in memory.
        """
        try:
            free = FreeMemory()
        except OSError as error:
            _log.warning("not watching how much memory is left", extra={"why": str(error)})
            return

        def cached_bytes() -> int:
            return 0 if blobs is None else leaving_bytes(blobs)

        def measure() -> tuple[Memory, float]:
            memory = free.read()
            reserve_bytes = memory_shares.reserve_bytes(memory.total_bytes)
            if self._trim_if_low(memory.free_bytes + cached_bytes(), reserve_bytes):
                memory = free.read()
            files_bytes = resident_bytes(store, has_disk=blobs is not None)
            return memory, self.update(memory, files_bytes, cached_bytes())

        def measure_use() -> MemoryUse:
            return memory_use(store, free.read(), cached_bytes(), self.gateway_pid(), has_disk=blobs is not None)

        self._measure = measure
        self._measure_use = measure_use
        reserves = 0.0
        bursts = Bursts()
        while True:
            if bursts.look() is Load.BURST_ENDED:  # Trimming a large heap would stall requests, so wait for a pause.
                heap.return_to_system()
                bursts.skip()
            # Reading fails while too many files are open, for example.
            with suppress(OSError):
                memory, reserves = measure()
                if blobs is not None:
                    await self._resize_cache(blobs, memory)
            if self.refusal is not None:
                await _shrink(store)
            await sleep_roughly(min(max(SECONDS_PER_RESERVE * reserves, CHECK_SECONDS_MIN), CHECK_SECONDS_MAX))

    def check(self) -> None:
        """Bring `refusal` up to date now. Do nothing unless `watch` has begun and the memory can be measured."""
        with suppress(OSError):
            self._measure()

    def refuses_kept_deletes(self, deleted_files: int) -> bool:
        """Return whether the rest of the memory is needed to bring back this many files that rules have kept."""
        if self.free_bytes is None or self.reserve_bytes is None:
            return False
        if self.refusal is not None:
            spare_bytes = self.free_bytes - KEPT_DELETES_FRACTION * self.reserve_bytes
        else:
            spare_bytes = max(self.free_bytes - self.reserve_bytes, 0) + self._reusable_bytes
        return spare_bytes < deleted_files * _UNDO_BYTES

    def use_if_low(self) -> MemoryUse | None:
        """Return what takes the memory; None while there is plenty, or if that can't be measured."""
        if self.refusal is not None or is_low(self.free_bytes, self.reserve_bytes):
            with suppress(OSError):
                return self._measure_use()
        return None

    def _trim_if_low(self, free_bytes: int, reserve_bytes: int) -> bool:
        """Give the heap's free pages back, so that they cause no warning or refusal. Return whether it was tried."""
        began_at = self._clock()
        if not is_low(free_bytes, reserve_bytes) or began_at < self._trim_at:
            return False
        heap.return_to_system()
        self._trim_at = began_at + _TRIM_PAUSE_FACTOR * (self._clock() - began_at)
        return True

    async def _resize_cache(self, blobs: BlobStore, memory: Memory) -> None:
        """Adapt the cache to the free memory, and to what small files have left of its budget."""
        cache = blobs.cache
        self._most_cached_bytes = max(self._most_cached_bytes, cache.size_bytes)
        cache.bytes_max = cache_bytes_max(memory, cache.size_bytes)
        is_short = cache.bytes_max < cache.size_bytes
        while not cache.trim():
            await trio.lowlevel.checkpoint()
        if is_short or self._most_cached_bytes - cache.size_bytes >= RETURNED_BYTES_MIN:
            self._most_cached_bytes = cache.size_bytes
            heap.return_to_system()

    def update(self, memory: Memory, files_bytes: int, cached_bytes: int = 0) -> float:
        """Decide whether to refuse changes, and return how many times the reserve is free.

        Args:
            memory: what the system has.
            files_bytes: what files take that have to stay in memory.
            cached_bytes: what the cache takes, which it can give up.
        """
        reserve_bytes = memory_shares.reserve_bytes(memory.total_bytes)
        self.free_bytes = memory.free_bytes + cached_bytes
        self.reserve_bytes = reserve_bytes
        self._most_bytes = max(self._most_bytes, files_bytes)
        is_short = self._is_short(self.free_bytes, reserve_bytes)
        if self.free_bytes < TOLERATED_FRACTION * (self._trusted_free_bytes or reserve_bytes):
            self._most_bytes = files_bytes
        self._reusable_bytes = max(REUSABLE_FRACTION * self._most_bytes - files_bytes, 0)
        is_full = is_short and not self._reusable_bytes
        if is_full or not is_short:
            self._trusted_free_bytes = max(self.free_bytes, 1) if is_full else None
        self.has_room_for_recovery = not is_full or self.free_bytes >= RECOVERY_FRACTION * reserve_bytes

        was_full = self.refusal is not None
        self.refusal = NotApplied(Reason.MEMORY_FULL) if is_full else None
        if is_full != was_full:
            self._report("memory is short" if is_full else "there is memory again")
        elif not is_full and is_low(self.free_bytes, reserve_bytes) and self._clock() > self._logged_at + _LOG_SECONDS:
            self._report("memory is getting low")
        return memory.free_bytes / reserve_bytes

    def _is_short(self, free_bytes: int, reserve_bytes: int) -> bool:
        """Return whether too little is free. A refusal outlasts small fluctuations, so that it doesn't flap."""
        now = self._clock()
        if free_bytes < reserve_bytes:
            self._short_at = now
            return True
        is_barely_enough = free_bytes < RESUME_FACTOR * reserve_bytes
        return self.refusal is not None and is_barely_enough and now < self._short_at + RESUME_SECONDS

    def _report(self, event: str) -> None:
        self._logged_at = self._clock()
        details: dict[str, object] = {"free": self.free_bytes, "reserve": self.reserve_bytes}
        use = self.use_if_low()
        if use is not None:
            details |= {"use": describe_use(use), "advice": memory_advice(use)}
        _log.warning(event, extra=details)


async def _shrink(store: Store) -> None:
    """Let deletes of packed files free memory, and keep reads and touches from using up the reserve."""
    try:
        for _ in range(SHRINK_STEPS_MAX):
            if store.shrink():
                return
            await trio.lowlevel.checkpoint()
    except CorruptPage:
        store.on_corrupt_page()


def leaving_bytes(blobs: BlobStore) -> int:
    """Return the content that can leave memory. A slow or full disk only delays that, and the backlog is limited."""
    return blobs.cache.size_bytes + blobs.states.size_bytes[BlobState.UNSAVED]


def cache_bytes_max(memory: Memory, cached_bytes: int) -> int:
    """Return how large a cache of this size may be until the next check."""
    margin_bytes = memory_shares.CACHE_MARGIN.of(memory.total_bytes)
    spare_bytes = memory.free_bytes - memory_shares.reserve_bytes(memory.total_bytes) - margin_bytes
    if spare_bytes >= 0:
        return cached_bytes + spare_bytes // CACHE_GROWTH_FRACTION
    return max(cached_bytes - min(-spare_bytes, CACHE_SHRINK_BYTES_MAX), 0)
