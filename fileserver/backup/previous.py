"""The content that a new backup can take from the previous one."""

from __future__ import annotations

import os
import stat
from collections import defaultdict
from typing import Final

from fileserver.backup.manifest import Record
from fileserver.backup.sources import DirectorySource
from fileserver.model.answers import FINGERPRINT_BYTES
from fileserver.model.queries import KNOWN_BYTES_MAX

_ENTRY_BYTES: Final = FINGERPRINT_BYTES + 8


class Previous:
    """Finds the unedited files of a backup by their fingerprints, with 24 bytes of memory for each."""

    def __init__(self, source: DirectorySource) -> None:
        """Look at every file. Raises BadBackup."""
        self.source: Final = source
        self.changed = 0
        """How many files are missing, edited or marked as damaged."""
        self._entries: Final = defaultdict[bytes, bytearray](bytearray)
        """Fingerprints with the offsets of their records, by the first two characters."""
        for offset, record in source.manifest.records():
            if not self.is_intact(record):
                self.changed += 1
            elif len(fingerprint := record.fingerprint) == FINGERPRINT_BYTES:
                self._entries[fingerprint[:2]] += fingerprint + offset.to_bytes(8)

    def is_intact(self, record: Record) -> bool:
        """Return whether a file still has the type, size and time with which it was saved."""
        try:
            found = os.lstat(record.path, dir_fd=self.source.descriptor)
        except OSError:
            return False
        return stat.S_ISREG(found.st_mode) and found.st_size == record.size and found.st_mtime_ns == record.mtime_ns

    def fingerprints(self) -> bytes:
        """Return as many fingerprints as a request can have, in order."""
        return b"".join(
            b"".join(sorted(each[at : at + FINGERPRINT_BYTES] for at in range(0, len(each), _ENTRY_BYTES)))
            for _, each in sorted(self._entries.items())
        )[:KNOWN_BYTES_MAX]

    def find(self, fingerprint: bytes) -> Record | None:
        """Return the first record with a fingerprint."""
        entries = self._entries.get(fingerprint[:2])
        if entries is None or (at := entries.find(fingerprint)) < 0:
            return None
        return self.source.manifest.record_at(int.from_bytes(entries[at + FINGERPRINT_BYTES : at + _ENTRY_BYTES]))
