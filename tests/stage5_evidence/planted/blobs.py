"""Bugs in how large content is saved, cached, removed and repaired. Most of these patch the product."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from unittest.mock import patch

from fileserver.model.content.blobs import Blob, Extent
from fileserver.server.blobs import directory
from fileserver.server.blobs.blob_store import BlobStore
from fileserver.server.blobs.directory import DIRECTORY_NAME, BlobDirectory
from fileserver.server.blobs.messages import Kind, decode
from fileserver.server.blobs.scrubber import Scrubber
from fileserver.server.blobs.states import Trigger
from fileserver.server.blobs.writer import BlobWriter
from fileserver.server.directory.new_cluster import NewCluster
from fileserver.store.formats.survey import SnapshotSurvey
from lab.simulation.cluster.blob_files import WatchedDirectory
from lab.simulation.cluster.disks import TimedDisk
from raftnode.attachments import ApplicationMessage
from raftnode.buffers import Chunk
from raftnode.network.codec import PeerMessage
from raftnode.storage.filesystem import OpenMode, write_all
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_LARGE = (
    "big=0.4 clients=2 users=0 watchers=0 past=0 transactions=0 history-bytes=2000 history-changes=20 "
    "content-memory-bytes=0 blob-bytes=4194304 unsaved-bytes=67108864 written-bytes=16777216 "
    "scrub-rate=1073741824 scrub-bytes=1073741824 scrub-pause-us=2000000 repair-pause-us=300000"
)
_SNAPSHOTS = f"{_LARGE} snapshot-log-bytes=330 fault-pause-us=1000000 faults=kill"
_APPENDS = "weights=1,0,0,0,1,8,0 files=2 think-us=100000"
"""Only appends make blobs that are in the log before they are on disk."""
_ROT = f"{_LARGE} faults=content-rot fault-pause-us=100000"
_SLOW_DISKS = f"{_LARGE} snapshot-log-bytes=330 faults=slow-disk"


class _BlobBug(BuggyServer):
    seconds = 8
    first_seed = 2


class SnapshotBeforeItsBlobs(_BlobBug):
    """A snapshot replaces the log before its large files are on disk, so a power cut loses them."""

    conditions = f"{_SNAPSHOTS},slow-disk {_APPENDS}"

    def patched(self) -> AbstractContextManager[object]:
        """Don't wait for them."""

        async def flush(_blobs: BlobStore) -> None:
            pass

        return patch.object(BlobStore, "flush", flush)


class BlobDirectoryNotFlushed(_BlobBug):
    """After a power cut, large files are missing."""

    conditions = _SNAPSHOTS

    class Disk(TimedDisk):
        """Never flushes the directory of the blobs."""

        def flush_directory(self, path: Path) -> None:
            """Flush other directories."""
            if path.name != DIRECTORY_NAME:
                super().flush_directory(path)

    make_disk = staticmethod(Disk)


class BlobRenamedUnflushed(_BlobBug):
    """After a power cut, large files are empty or torn."""

    conditions = _SNAPSHOTS

    class Disk(TimedDisk):
        """Doesn't flush the files of blobs."""

        def append(self, handle: int, buffers: Sequence[Chunk], offset: int, *, zeros_after: int = 0) -> None:
            """Only write what ends with a blob's footer."""
            if bytes(buffers[-1][:7]) == b"QuintBl":
                write_all(self, handle, buffers, offset, flush=False)
            else:
                super().append(handle, buffers, offset, zeros_after=zeros_after)

    make_disk = staticmethod(Disk)


class SnapshotInstalledWithoutBlobs(_BlobBug):
    """A server counts towards the majority for large files that it doesn't have."""

    conditions = _SNAPSHOTS

    def patched(self) -> AbstractContextManager[object]:
        """Fetch nothing."""

        async def fetch(_blobs: BlobStore, _survey: SnapshotSurvey) -> bool:
            return True

        return patch.object(BlobStore, "fetch", fetch)


class BlobRemovedBeforeLogIsSaved(_BlobBug):
    """After a power cut, a server has a large file again, but not its content."""

    conditions = _SLOW_DISKS

    def patched(self) -> AbstractContextManager[object]:
        """Take every committed entry for saved."""
        return patch.object(BlobWriter, "_is_saved", lambda _writer, _index: True)


class BlobRemovedUnderReader(_BlobBug):
    """A download breaks off when someone replaces the file."""

    conditions = f"{_LARGE} faults=slow-disk files=1 weights=6,0,6,0,0,0,0 think-us=50000"

    def start(self) -> None:
        """Remove a blob that no file has any more, although a reply is about to read it."""
        super().start()
        read_files, files = self.blobs.reader.read_files, self.blob_files

        async def unpinned(extents: Sequence[Extent], *mode: OpenMode) -> list[dict[int, bytes] | None]:
            for blob in (extent.blob for extent in extents):
                if not self.cluster.blobs.is_needed(blob.id) and files.is_intact(blob.id):
                    BlobDirectory(self.disk, self.directory, self.storage.health).remove([blob.id])
            return await read_files(extents, *mode)

        self.blobs.reader.read_files = unpinned


class CatchingUpStartsOver(_BlobBug):
    """A server that restarts while it catches up fetches all large files again."""

    conditions = f"{_LARGE} faults=kill"

    def start(self) -> None:
        """Remove the files that the snapshot doesn't name."""
        super().start()
        if self.up:
            writer, table = self.blobs.writer, self.store.sealer.table
            ahead = sorted(blob_id for blob_id in self.blobs.states.saved if table.get(blob_id) is None)
            WatchedDirectory(self).remove(ahead)
            for blob_id in ahead:
                writer.apply(Trigger.DROPPED, blob_id)


class BlocksNotChecked(_BlobBug):
    """Clients get content that has rotted on disk."""

    conditions = _ROT

    def patched(self) -> AbstractContextManager[object]:
        """Check only the footer."""
        check = directory.check_blocks
        return patch.object(directory, "check_blocks", lambda blob_id, footer, _blocks: check(blob_id, footer, {}))


class UnsavedBlobEvicted(_BlobBug):
    """Short of memory, a server drops a large file before it is on disk."""

    conditions = f"{_LARGE} faults=none"
    crashes_with = ("KeyError",)

    def patched(self) -> AbstractContextManager[object]:
        """Put new blobs into the cache at once."""
        add = BlobWriter.add

        def caching(writer: BlobWriter, blob: Blob) -> None:
            add(writer, blob)
            if writer is self.blobs.writer:
                self.blobs.cache.add(blob)

        return patch.object(BlobWriter, "add", caching)


class FutureBlobCalledGone(_BlobBug):
    """A server that is behind says that a large file was deleted, so another one gives up repairing it."""

    conditions = f"{_SNAPSHOTS},kill,partition servers=5 loss=0.05"

    def sends(self, message: PeerMessage) -> Iterable[PeerMessage]:
        """Say "gone" instead of "unknown"."""
        if isinstance(message, ApplicationMessage) and message.kind == Kind.UNKNOWN:
            return (decode(message)._replace(kind=Kind.GONE).encode(),)
        return (message,)


class NextBlobNumberForgotten(_BlobBug):
    """After a restart, a server gives large files other names than the rest, and can't repair them."""

    conditions = _SNAPSHOTS

    def start(self) -> None:
        """Begin at 1 again."""
        super().start()
        sealer = self.store.sealer
        if self.up and sealer.next_number:
            sealer.next_number = 1


class BlobsLostInRecovery(_BlobBug):
    """A recovered cluster lacks the large files that were only in the log."""

    conditions = f"{_LARGE} faults=recovery,full-disk,slow-disk fault-pause-us=1000000 {_APPENDS}"
    crashes_with = ("BlobDamaged",)
    first_seed = 38

    def make_new_cluster(self) -> NewCluster:
        """Write no blobs."""
        with patch.object(BlobDirectory, "write"):
            return super().make_new_cluster()


class FreedBlobsKept(_BlobBug):
    """Deleting large files frees no space."""

    conditions = f"{_LARGE} faults=none"
    seconds = 3

    def patched(self) -> AbstractContextManager[object]:
        """Remove nothing."""
        return patch.object(BlobDirectory, "remove", lambda _directory, _ids: None)


class ScrubberIdle(_BlobBug):
    """Files that nobody reads rot on one server after the other, until no copy is left."""

    conditions = f"{_ROT} weights=0,1,6,0,0,0,0 files=20"
    seconds = 3

    def patched(self) -> AbstractContextManager[object]:
        """Check nothing."""

        async def run(_scrubber: Scrubber) -> None:
            pass

        return patch.object(Scrubber, "run", run)


class DamageNotRepairedOnRead(_BlobBug):
    """A read fails because one disk is damaged, although other servers have the file."""

    conditions = _ROT

    def patched(self) -> AbstractContextManager[object]:
        """Don't wait for the repair."""
        return patch.object(BlobStore, "_fetch_unless_read", lambda _blobs, _extent, done, pieces: done(pieces))
