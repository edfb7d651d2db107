"""Rewrites the worst parts of patched files (:mod:`fileserver.store.commands.compaction`), one after the other.

Only the leader does so. The content goes through a staging, like that of any client.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from itertools import islice
from typing import Final

import attrs

from fileserver.model.access.users import BY_SERVER, Author
from fileserver.model.commands import Compact, Proposal, Result
from fileserver.model.content.blobs import BlobId, Extent
from fileserver.model.content.contents import Content, as_content, extents_of, pieces_of
from fileserver.model.errors import Error
from fileserver.model.files import COUNTER_BYTES_MAX, Name
from fileserver.server.service.accounting.tally import Tally
from fileserver.server.service.scheduler import Account
from fileserver.server.service.service import Service
from fileserver.store.commands.compaction import WINDOW_BYTES, describe, is_wasteful, window_with, worst_window
from fileserver.store.content.layout import Layout
from raftnode.runtime import Signal, outcome_of

POLL_US: Final = 250_000
BUSY_POLL_US: Final = 10_000
"""While files are being patched."""
_FILES_AT_ONCE: Final = 500
_AUTHOR: Final = Author(b"compaction", BY_SERVER)


@attrs.define(eq=False)
class _Upload:
    """The `Caller` of one proposal."""

    done: Signal
    keeps_access = False
    author: Author | None = _AUTHOR
    account: Account = attrs.Factory(Account)
    tally: Tally = attrs.Factory(lambda: Tally("compaction", ()))
    address: str = ""
    denied_clients: dict[bytes, None] = attrs.Factory(dict)
    screened_bytes: int = 0
    has_succeeded: bool = False
    bug: Exception | None = None

    def applied(self, proposals: Sequence[Proposal], results: Sequence[Result]) -> None:
        self.has_succeeded = isinstance(results[0], int)
        self.done.set()

    def failed(self, error: Error) -> None:
        self.done.set()

    def crashed(self, error: Exception) -> None:
        self.bug = error
        self.done.set()

    def note_back_pressure(self) -> None:
        """Do nothing: all content is there from the start, and there are no queries."""

    synchronized = resume = note_back_pressure


@attrs.frozen
class Compactor:
    """Runs on every server."""

    _service: Service
    _signal: Callable[[], Signal]
    _sleep: Callable[[int], Awaitable[None]]
    _is_leader: Callable[[], bool]
    """False while a new leader replays its log, since later entries may have freed the blobs that its files name."""

    async def run(self) -> None:
        """Look at the files that have changed again and again, until cancelled."""
        while True:
            pause_us = POLL_US
            store = self._service.store
            # The large files of release 0.2.0 look fragmented until they are sealed.
            is_sealed = store.sealer.next_number and not store.is_migrating
            may_compact = is_sealed and self._is_leader()
            if may_compact and (names := [*islice(store.table.reshaped, _FILES_AT_ONCE)]):
                pause_us = BUSY_POLL_US
                for name in self._service.scheduler.slice_of(names):
                    if not self._is_leader() or not await self._look_at(name):
                        pause_us = POLL_US
                        break
            await self._sleep(pause_us)

    async def _look_at(self, name: Name) -> bool:
        """Rewrite one window of a file if that is due. Return False if that has failed."""
        reshaped = self._service.store.table.reshaped
        reshaped.pop(name, None)
        layout = self._service.store.table.layouts.get(name)
        if layout is None or (start := self._due_window(name, layout)) is None:
            return True
        reshaped[name] = None  # After all others, so that no file holds up the rest.
        purges = self._service.store.purges.count
        if (content := await self._load(layout.slice(start, start + WINDOW_BYTES))) is None:
            return False
        upload = _Upload(self._signal())
        self._service.stagings.open(upload).propose(Proposal((Compact(name, start, describe(layout, start), content),)))
        del layout, content  # The old blobs and the copy can go while the upload lasts.
        await upload.done.wait()
        if upload.bug is not None:
            raise upload.bug
        if self._service.store.purges.count != purges:
            self._rewrite_again(name, start)
        return upload.has_succeeded

    def _rewrite_again(self, name: Name, start: int) -> None:
        """Mark a window whose new blob may have bytes that were overwritten and purged after they were read."""
        store = self._service.store
        if (layout := store.table.layouts.get(name)) is not None and start < layout.size:
            blobs = {extent.blob.id for extent in extents_of(layout.slice(start, start + WINDOW_BYTES))}
            store.sealer.table.purged.update(blobs & layout.partly_used.keys())

    def _due_window(self, name: Name, layout: Layout) -> int | None:
        store = self._service.store
        if layout.size <= COUNTER_BYTES_MAX and layout.unused_bytes:
            return 0  # It may be a counter, which ``incr`` can only read from memory.
        if (start := window_with(layout, store.sealer.table.purged)) is not None:
            return start
        # A file that was never edited shares its blobs with the files from which it was copied. But a copy or a
        # revert can have so many pieces that the first patch is refused.
        if (file := store.lookup(name)) is None or file.identity == file.version:
            return worst_window(layout) if is_wasteful(layout, shares_blobs=True) else None
        # Unused bytes count for quotas, and mustn't be what fills one. Kept versions would hold them anyway.
        unused_bytes = 0 if store.kept.rules.in_force(name) else layout.unused_bytes
        is_in_the_way = any(quota.is_exceeded_by(unused_bytes, 0) for quota in store.table.quotas.applying_to(name))
        return worst_window(layout) if is_in_the_way or is_wasteful(layout) else None

    async def _load(self, content: Content) -> Content | None:
        """Return content without extents; None if some of it can't be read. Each blob is read once."""
        spans: dict[BlobId, Extent] = {}
        for extent in (piece for piece in pieces_of(content) if isinstance(piece, Extent)):
            known = spans.get(extent.blob.id, extent)
            spans[extent.blob.id] = Extent(extent.blob, min(known.start, extent.start), max(known.end, extent.end))
        loaded: dict[BlobId, memoryview] = {}
        for blob_id, span in spans.items():
            pieces = span.from_memory() or await outcome_of(partial(self._service.load, span), self._signal())
            if pieces is None:
                return None
            loaded[blob_id] = memoryview(b"".join(pieces))
        parts: list[bytes | memoryview] = []
        for piece in pieces_of(content):
            if isinstance(piece, bytes):
                parts.append(piece)
            else:
                start = piece.start - spans[piece.blob.id].start
                parts.append(loaded[piece.blob.id][start : start + len(piece)])
        return as_content(b"".join(parts))
