"""The blobs to get from other servers, and their waiters."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Final, NamedTuple

import attrs

from fileserver.model.content.blobs import BlobId
from fileserver.server.blobs.condition import Condition
from fileserver.server.blobs.messages import BUNDLE_LIMITS, Kind, fits_bundle
from raftnode.runtime import Runtime

FETCHERS: Final = 8
SPARE_FETCHERS: Final = 3
"""These work only while the others are all busy; see `FetchQueue.take_starved`."""
_SCAN_PAUSE_US: Final = 100_000


class FirstPeer(NamedTuple):
    """The server to ask first."""

    server: int
    has_vouched: bool = False
    """Whether it has sent an entry or a proposal that needs the blob, so that it must have had the blob."""


@attrs.define(eq=False)
class Fetch:
    """One attempt to get a blob."""

    blob_id: BlobId
    source: FirstPeer | None = None
    callbacks: list[Callable[[Fetch], None]] = attrs.field(factory=list)
    is_for_read: bool = False
    outcome: Kind = Kind.UNKNOWN
    """`BLOCKS` if this server has the blob now, and otherwise why not (:meth:`BlobExchange.fetch`)."""
    blocks: list[bytes] | None = None
    """The bytes, if they were fetched for a read although there is no room to save them."""

    @property
    def lane(self) -> int | str:
        """Groups the fetches that tend to stall together: uploads from one server, reads, or background work."""
        if self.source is not None:
            return self.source.server
        return "read" if self.is_for_read else "background"


class FetchQueue:
    """Has at most one `Fetch` for each blob, from `add` until `finish`."""

    def __init__(self, runtime: Runtime) -> None:
        self._waiting: Final[OrderedDict[BlobId, Fetch]] = OrderedDict()
        self._unawaited: Final[OrderedDict[BlobId, None]] = OrderedDict()
        """Repairs that no caller waits for. They go last, since a lost directory makes one of every blob."""
        self._small: Final[OrderedDict[BlobId, None]] = OrderedDict()
        """Such repairs of small blobs, which are tried in a bundle first."""
        self._has_small: Final = Condition(runtime)
        self._running: Final[dict[BlobId, Fetch]] = {}
        self._work: Final = Condition(runtime)
        self._congestion: Final = Condition(runtime)
        self._runtime: Final = runtime

    @property
    def unawaited(self) -> int:
        """How many queued attempts have no caller waiting."""
        return len(self._unawaited) + len(self._small)

    def add(
        self,
        blob_id: BlobId,
        done: Callable[[Fetch], None] | None = None,
        source: FirstPeer | None = None,
        *,
        is_for_read: bool = False,
    ) -> None:
        """Make one attempt to fetch a blob. It goes first if a caller waits for the outcome.

        A blob with a ``source`` belongs to an upload, and the store needn't know it yet. It keeps its place, unless an
        entry is waiting for it.
        """
        fetch = self._running.get(blob_id) or self._waiting.get(blob_id)
        if fetch is None and done is None:
            if fits_bundle(blob_id) and blob_id not in self._unawaited:
                self._small[blob_id] = None
                self._has_small.notify_all()
            else:
                self.add_unbundled(blob_id)
            return
        if fetch is None:
            self._unawaited.pop(blob_id, None)
            self._small.pop(blob_id, None)
            fetch = self._waiting[blob_id] = Fetch(blob_id)
            self._work.notify_all()
            self._wake_spares()
        fetch.is_for_read |= is_for_read
        if source is not None and (source.has_vouched or fetch.source is None):
            fetch.source = source
        if done is not None:
            fetch.callbacks.append(done)
            if (source is None or source.has_vouched) and blob_id in self._waiting:
                self._waiting.move_to_end(blob_id, last=False)

    def add_unbundled(self, blob_id: BlobId) -> None:
        """Make one attempt to fetch a blob by itself, after those that callers wait for."""
        if blob_id not in self._running and blob_id not in self._waiting:
            self._small.pop(blob_id, None)
            self._unawaited[blob_id] = None
            self._work.notify_all()

    async def take_bundle(self) -> list[BlobId]:
        """Wait for small blobs that no caller waits for. Pass those that the bundle lacks to `add_unbundled`."""
        await self._has_small.wait_for(lambda: self._small)
        ids = next(BUNDLE_LIMITS.split(self._small, lambda blob_id: blob_id.size))
        for blob_id in ids:
            del self._small[blob_id]
        return ids

    async def take(self) -> Fetch:
        """Wait for the next attempt to make."""
        await self._work.wait_for(lambda: self._waiting or self._unawaited)
        if self._waiting:
            _, fetch = self._waiting.popitem(last=False)
        else:
            blob_id, _ = self._unawaited.popitem(last=False)
            fetch = Fetch(blob_id)
        self._running[fetch.blob_id] = fetch
        self._wake_spares()
        return fetch

    async def take_starved(self) -> Fetch:
        """Wait until other lanes occupy all regular fetchers, and return an attempt that a caller is waiting for.

        Going first in the queue isn't enough, since running attempts can wait for a silent server for a minute.
        """
        while True:
            await self._congestion.wait_for(self._is_congested)
            served = {fetch.lane for fetch in self._running.values()}
            for blob_id, fetch in self._waiting.items():
                if fetch.lane not in served:
                    self._running[blob_id] = self._waiting.pop(blob_id)
                    return fetch
            await self._runtime.sleep(_SCAN_PAUSE_US)  # Scanning after every change would take quadratic time.

    def _is_congested(self) -> bool:
        return len(self._running) >= FETCHERS and bool(self._waiting)

    def _wake_spares(self) -> None:
        if self._is_congested():
            self._congestion.notify_all()

    def finish(self, fetch: Fetch) -> None:
        """Pass an attempt with its outcome to the callers that wait."""
        del self._running[fetch.blob_id]
        for done in fetch.callbacks:
            done(fetch)
