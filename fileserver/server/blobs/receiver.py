"""Gets the blobs of uploads onto this server's disk, and tells when they are flushed.

The receiver pulls the blobs, no faster than it saves them. So a slow server fills neither its own memory nor the
sender's, and only falls behind.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

import attrs

from fileserver.model.content.blobs import BlobId
from fileserver.server.blobs.fetch_queue import FetchQueue, FirstPeer
from fileserver.server.blobs.messages import Kind
from fileserver.server.blobs.states import BlobStates
from fileserver.server.blobs.writer import BlobWriter
from fileserver.store.store import Store


@attrs.define(eq=False)
class _Order:
    """The blobs that one caller still waits for."""

    unfetched: set[BlobId]
    unsaved: set[BlobId]
    source: FirstPeer
    arrived: Callable[[], None]
    done: Callable[[bool], None]


@attrs.define(eq=False)
class BlobReceiver:
    """Follows blobs through the fetcher and the writer."""

    _store: Store
    _states: BlobStates
    _fetches: FetchQueue
    _writer: BlobWriter

    def obtain(
        self,
        ids: Iterable[BlobId],
        source: FirstPeer,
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
            if self._states.has(blob_id):
                self._fetched(order, blob_id, Kind.BLOCKS)
            else:
                self._fetches.add(blob_id, lambda fetch: self._fetched(order, fetch.blob_id, fetch.outcome), source)

    def _is_settled(self, blob_id: BlobId) -> bool:
        return blob_id in self._states.saved or blob_id in self._states.gone or self._store.sealer.has_freed(blob_id)

    def _fetched(self, order: _Order, blob_id: BlobId, outcome: Kind) -> None:
        # Waiting for a blob that even the sender of its entry has lost would stop all other changes too.
        is_excused = outcome is Kind.GONE or (outcome is Kind.DAMAGED and order.source.has_vouched)
        if is_excused or outcome is Kind.BLOCKS:
            order.unfetched.remove(blob_id)
            if not order.unfetched:
                order.arrived()
        if blob_id in self._states.unsaved:
            self._writer.after_write(blob_id, partial(self._finish, order, blob_id))
        else:
            self._finish(order, blob_id, is_excused=is_excused)

    def _finish(self, order: _Order, blob_id: BlobId, *, is_excused: bool = False) -> None:
        if blob_id in order.unsaved:
            has_succeeded = is_excused or self._is_settled(blob_id)
            if has_succeeded:
                order.unsaved.remove(blob_id)
            else:
                order.unsaved.clear()  # One failure fails the whole order.
            if not order.unsaved:
                order.done(has_succeeded)
