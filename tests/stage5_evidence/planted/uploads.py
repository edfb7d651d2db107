"""Bugs in how the blobs of uploads are replicated beside the log. All of these patch the product."""

# ruff: noqa: SLF001 - the bugs are inside private methods

from __future__ import annotations

from contextlib import AbstractContextManager
from unittest.mock import patch

from fileserver.server.blobs.messages import Kind
from fileserver.server.blobs.receiver import BlobReceiver
from fileserver.server.blobs.writer import BlobWriter
from fileserver.server.service import batches
from fileserver.server.service.uploads.staging import Stagings
from fileserver.store.tables.files.file_table import FileTable
from fileserver.store.tables.staging_table import StagingTable
from raftnode.node.entry_gate import EntryGate
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_UPLOADS = (
    "big=0.6 watchers=0 past=0 transactions=0 history-bytes=2000 history-changes=20 "
    "weights=0,1,6,0,0,0,0 content-memory-bytes=0 blob-bytes=131072 unsaved-bytes=67108864 written-bytes=16777216 "
    "scrub-rate=1073741824 scrub-bytes=1073741824 scrub-pause-us=2000000 repair-pause-us=3000000"
)
_USUAL = f"{_UPLOADS} clients=3 users=0 files=20"


class _UploadBug(BuggyServer):
    seconds = 5


class EntrySavedBeforeItsBlob(_UploadBug):
    """A follower counts towards the majority for a large file that it doesn't have."""

    conditions = f"{_USUAL} faults=kill fault-pause-us=500000"

    def patched(self) -> AbstractContextManager[object]:
        """Hold no entries."""
        return patch.object(EntryGate, "admit", lambda _gate, message, _reading_us: message)


class BlobAcknowledgedUnflushed(_UploadBug):
    """An upload succeeds while a majority has its content only in memory."""

    conditions = f"{_USUAL} faults=slow-disk fault-pause-us=500000"

    def patched(self) -> AbstractContextManager[object]:
        """Take a blob for saved as soon as it has arrived."""
        is_settled = BlobReceiver._is_settled
        return patch.object(BlobReceiver, "_is_settled", lambda it, blob: it._states.has(blob) or is_settled(it, blob))


class UnansweredFetchExcused(_UploadBug):
    """A lost message makes a server go without a large file."""

    conditions = f"{_USUAL} faults=partition loss=0.1"

    def patched(self) -> AbstractContextManager[object]:
        """Take no answer for "deleted"."""
        fetched = BlobReceiver._fetched

        def lenient(receiver, order, blob_id, outcome) -> None:
            fetched(receiver, order, blob_id, Kind.GONE if outcome is Kind.UNKNOWN else outcome)

        return patch.object(BlobReceiver, "_fetched", lenient)


class EarlyBlobReleased(_UploadBug):
    """A server removes the content of an upload that has arrived before the entry that reserves it."""

    conditions = f"{_USUAL} faults=none"

    def patched(self) -> AbstractContextManager[object]:
        """Take every file for garbage that the store doesn't refer to."""

        def find_garbage(writer: BlobWriter) -> None:
            while writer._unused:
                writer._garbage.setdefault(writer._unused.pop(), writer._node.raft.commit_index)

        return patch.object(BlobWriter, "_find_garbage", find_garbage)


class ProposalNamesOnlyItsLastBlob(_UploadBug):
    """Servers save a large file although they have only its end."""

    conditions = f"{_USUAL} faults=none"

    def patched(self) -> AbstractContextManager[object]:
        """Leave out the others."""
        with_blobs = batches.with_blobs
        return patch.object(batches, "with_blobs", lambda ids, batch: with_blobs(ids[-1:], batch))


class PromiseOutlastsItsUpload(_UploadBug):
    """A finished file still counts as an upload, so servers that lack its content never report that."""

    conditions = f"{_USUAL} faults=none"

    def patched(self) -> AbstractContextManager[object]:
        """Keep the promises."""
        take = StagingTable.take

        def keeping(table: StagingTable, session: int, staging: int):
            table.reservations.pop((session, staging), None)
            return take(table, session, staging)

        return patch.object(StagingTable, "take", keeping)


class UploadWindowLeaks(_UploadBug):
    """After some uploads, a server accepts no more."""

    conditions = f"{_USUAL} faults=none"

    def patched(self) -> AbstractContextManager[object]:
        """Release a byte too few."""
        end_travel = Stagings.end_travel
        return patch.object(Stagings, "end_travel", lambda stagings, size: end_travel(stagings, max(size - 1, 0)))


class RangesHoldMoreThanTheirQuota(_UploadBug):
    """Tiny copies of large files fill the disks, whatever the quota is."""

    conditions = f"{_UPLOADS} faults=none files=1 clients=1 users=1 uploaders=4 think-us=50000"
    seconds = 10

    def patched(self) -> AbstractContextManager[object]:
        """Count only the bytes of the range."""
        return patch.object(FileTable, "set_layout", lambda _table, _name, _layout: None)
