"""Bugs in how files are packed into pages. These patch the product."""

from __future__ import annotations

from contextlib import AbstractContextManager
from unittest.mock import patch

from fileserver.store.content.blob_table import BlobTable
from fileserver.store.tables.files import file_map
from fileserver.store.tables.files.packed.entries import decode_entry
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_PACKING = "packs-files=yes faults=none clients=3 users=0 files=8 think-us=100000"


class PackedFileLosesItsBlob(BuggyServer):
    """The content of a photo that nobody has used for a while is deleted from the disk."""

    conditions = f"{_PACKING} medium=0.7 content-memory-bytes=0 history-bytes=2000 history-changes=20"
    seconds = 8

    def patched(self) -> AbstractContextManager[object]:
        """Ignore the pins when a blob's object is freed."""
        return patch.object(BlobTable, "_is_pinned", lambda _table, _blob_id: False)


class PackedFileLosesItsDeadline(BuggyServer):
    """A session that nobody has used for a while appears to be permanent."""

    conditions = f"{_PACKING} expires=0.5"
    seconds = 8

    def patched(self) -> AbstractContextManager[object]:
        """Decode every deadline as 0."""

        def decode(*arguments):
            version, _, *others = decode_entry(*arguments)
            return version, 0, *others

        return patch.object(file_map, "decode_entry", decode)
