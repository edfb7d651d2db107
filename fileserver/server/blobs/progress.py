"""How far a server has got with fetching the blobs of a received snapshot, which can take hours."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final

from fileserver.model.blobs import BlobId
from raftnode.runtime import Say

LOG_EVERY_US: Final = 10_000_000


class FetchProgress:
    """Counts what is still missing, and logs that from time to time."""

    def __init__(self, missing: Collection[BlobId], total_bytes: int, now_us: Callable[[], int], say: Say) -> None:
        """``total_bytes`` includes the blobs that the server has already."""
        self.total_bytes: Final = total_bytes
        self.missing_bytes = sum(blob_id.size for blob_id in missing)
        self._missing_count = len(missing)
        self._now_us: Final = now_us
        self._say: Final = say
        self._logged_us = 0
        self._log()

    def note_done(self, blob_id: BlobId) -> None:
        """Note that a blob was fetched, or isn't waited for any more."""
        self._missing_count -= 1
        self.missing_bytes -= blob_id.size
        if self._now_us() >= self._logged_us + LOG_EVERY_US:
            self._log()

    def _log(self) -> None:
        self._logged_us = self._now_us()
        self._say("fetching content", files=self._missing_count, bytes=self.missing_bytes, total_bytes=self.total_bytes)
