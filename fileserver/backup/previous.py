"""The content that a new backup can take from the previous one.

All backups share an unchanged file, so its rot would spoil them all. Each run therefore reads one part of the files.
A file's fingerprint decides its part, since that stays the same for as long as the file is linked.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from hashlib import blake2b
from typing import Final
from zlib import crc32

from fileserver.backup.manifest import Record
from fileserver.backup.sources import DamagedContent, DirectorySource
from fileserver.model.answers import FINGERPRINT_BYTES
from fileserver.model.queries import KNOWN_BYTES_MAX

_ENTRY_BYTES: Final = FINGERPRINT_BYTES + 8
_RUNS_TO_VERIFY_ALL: Final = 30


class Previous:
    """Finds the unedited files of a backup by their fingerprints, with 32 bytes of memory for each."""

    def __init__(self, source: DirectorySource, run: int, warn: Callable[[str], None]) -> None:
        """Look at every file, and verify the part that is due in the run with this number. Raises BadBackup."""
        self.source: Final = source
        self._entries: Final = defaultdict[bytes, bytearray](bytearray)
        """Fingerprints with the offsets of their records, by the first two characters."""
        self._placed: Final = defaultdict[bytes, bytearray](bytearray)
        """The results of `_placement`, by their first two bytes."""
        changed = 0
        for offset, record in source.manifest.records():
            fingerprint = record.fingerprint
            if not source.is_intact(record):
                changed += 1
            elif len(fingerprint) == FINGERPRINT_BYTES:
                try:
                    if (crc32(fingerprint) - run) % _RUNS_TO_VERIFY_ALL == 0:
                        source.verify_file(record)
                    self._entries[fingerprint[:2]] += fingerprint + offset.to_bytes(8)
                    placement = _placement(record)
                    self._placed[placement[:2]] += placement[2:]
                except DamagedContent as error:
                    warn(f"in the previous backup and all that share the file, {error}; the new one doesn't use it")
        if changed:
            warn(f"missing, edited or damaged files in the previous backup aren't used again: {changed:,}")

    def fingerprints(self) -> bytes:
        """Return as many fingerprints as a request can have, in order."""
        return b"".join(
            b"".join(sorted(each[at : at + FINGERPRINT_BYTES] for at in range(0, len(each), _ENTRY_BYTES)))
            for _, each in sorted(self._entries.items())
        )[:KNOWN_BYTES_MAX]

    def has(self, record: Record) -> bool:
        """Return whether the backup has the same content at the same path, with the same time."""
        placement = _placement(record)
        return placement[2:] in self._placed.get(placement[:2], b"")

    def find(self, fingerprint: bytes) -> Record | None:
        """Return the first record with a fingerprint."""
        entries = self._entries.get(fingerprint[:2])
        if entries is None:
            return None
        at = entries.find(fingerprint)
        if at < 0:
            return None
        return self.source.manifest.record_at(int.from_bytes(entries[at + FINGERPRINT_BYTES : at + _ENTRY_BYTES]))


def _placement(record: Record) -> bytes:
    return blake2b(b"%b %d %b" % (record.checksum, record.mtime_ns, record.path), digest_size=10).digest()
