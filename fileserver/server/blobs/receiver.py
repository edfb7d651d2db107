"""Gets the blobs of uploads onto this server's disk, and tells when they are flushed.

The receiver pulls the blobs, no faster than it saves them. So a slow server fills neither its own memory nor the
sender's, and only falls behind.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable
from functools import partial

import attrs

from fileserver.model.blobs import BlobId
from fileserver.server.blobs.exchange import Source
from fileserver.server.blobs.fetcher import BlobFetcher
from fileserver.server.blobs.messages import Kind
from fileserver.server.blobs.writer import BlobWriter
from fileserver.store.store import Store


@attrs.define(eq=False)
class _Order:
    """The blobs that one caller still waits for."""

    unfetched: set[BlobId]
    unsaved: set[BlobId]
    source: Source
    arrived: Callable[[], None]
    done: Callable[[bool], None]


@attrs.define(eq=False)
class BlobReceiver:
    """Connects the fetcher to the writer, which has to call `settle`."""

    _store: Store
    _fetcher: BlobFetcher
    _writer: BlobWriter
    _gone: Container[BlobId]
    _writing: dict[BlobId, list[_Order]] = attrs.field(factory=dict, init=False)

    def obtain(
        self,
        ids: Iterable[BlobId],
        source: Source,
        done: Callable[[bool], None],
        arrived: Callable[[], None] = lambda: None,
    ) -> None:
        """Make one attempt to get blobs, and call ``done`` now or later: with True if each is flushed or not needed.

        Call ``arrived`` before that, as soon as other servers can fetch them from this one.
        """
        missing = [blob_id for blob_id in dict.fromkeys(ids) if not self._is_settled(blob_id)]
        if not missing:
            arrived()
            done(True)
            return
        order = _Order({*missing}, {*missing}, source, arrived, done)
        for blob_id in missing:
            if self._writer.has(blob_id):
                self._fetched(order, blob_id, Kind.BLOCKS)
            else:
                self._fetcher.add(blob_id, partial(self._fetched, order, blob_id), source)

    def settle(self, blob_id: BlobId) -> None:
        """Note that the writer is done with a blob."""
        for order in self._writing.pop(blob_id, ()):
            self._finish(order, blob_id, has_succeeded=self._is_settled(blob_id))

    def _is_settled(self, blob_id: BlobId) -> bool:
        return blob_id in self._writer.saved or blob_id in self._gone or self._store.sealer.has_freed(blob_id)

    def _fetched(self, order: _Order, blob_id: BlobId, outcome: Kind) -> None:
        # Waiting for a blob that even the sender of its entry has lost would stop all other changes too.
        is_excused = outcome is Kind.GONE or (outcome is Kind.DAMAGED and order.source.has_vouched)
        if is_excused or outcome is Kind.BLOCKS:
            order.unfetched.remove(blob_id)
            if not order.unfetched:
                order.arrived()
        if blob_id in self._writer.unsaved:
            self._writing.setdefault(blob_id, []).append(order)
        else:
            self._finish(order, blob_id, has_succeeded=is_excused or self._is_settled(blob_id))

    def _finish(self, order: _Order, blob_id: BlobId, *, has_succeeded: bool) -> None:
        if blob_id in order.unsaved:
            order.unsaved -= {blob_id} if has_succeeded else {*order.unsaved}
            if not order.unsaved:
                order.done(has_succeeded)
