"""Bugs in how content of medium size moves into blobs and back. These patch the product."""

from __future__ import annotations

from contextlib import AbstractContextManager
from unittest.mock import patch

from fileserver.server.blobs.blob_store import BlobStore
from fileserver.server.resources import sealing
from fileserver.store.commands.sealing import pack_ranges
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_MEDIUM = "medium=0.7 big=0 clients=2 users=0 files=3 think-us=300000 content-memory-bytes=0"


class SnapshotBeforeSealedFiles(BuggyServer):
    """A snapshot only names a thumbnail that isn't on disk yet, so a power cut loses the thumbnail."""

    conditions = f"{_MEDIUM} snapshot-log-bytes=330 fault-pause-us=1000000 faults=kill,slow-disk"
    seconds = 8

    def patched(self) -> AbstractContextManager[object]:
        """Don't wait for the blobs."""

        async def flush(_blobs: BlobStore) -> None:
            pass

        return patch.object(BlobStore, "flush", flush)


class UnsealedInWrongOrder(BuggyServer):
    """A moment after a patch, the bytes before and after it change places."""

    conditions = f"{_MEDIUM} faults=none edits=0.3"
    seconds = 8

    def patched(self) -> AbstractContextManager[object]:
        """Describe the ranges backwards."""
        return patch.object(sealing, "pack_ranges", lambda extents: pack_ranges(reversed(extents)))
