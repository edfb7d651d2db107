"""The limits for a server's blobs."""

from __future__ import annotations

from typing import Final

import attrs

from fileserver.host.process import memory_shares

_UNSAVED_BYTES_MIN: Final = 8 << 20
_UNSAVED_BYTES_MAX: Final = memory_shares.UNSAVED_CONTENT.at_most


@attrs.frozen(slots=True, kw_only=True)
class BlobOptions:
    """Only the first is configurable. The simulator makes all of them tiny."""

    memory_bytes: int
    """How much memory the content of all files may take. What small files leave of it is the cache."""
    unsaved_bytes_max: int = _UNSAVED_BYTES_MAX
    """With more than this waiting to be written, the log and fetching slow down. With twice as much, applying waits."""
    written_at_once_bytes: int = 16 << 20
    """More than a follower gets between two saves of its log, so that slowing down is enough."""
    scrubbed_bytes_per_second: int = 16 << 20
    scrubbed_at_once_bytes: int = 16 << 20
    """The scrubber saves its position after reading this much."""
    scrub_period_us: int = 7 * 24 * 3600_000_000
    """How often all blobs are read back."""
    repair_pause_us: int = 10_000_000
    """How often to ask again for a blob that no other server could send."""

    @classmethod
    def within(cls, memory_bytes: int) -> BlobOptions:
        """Return options under which a small ``memory_bytes`` also limits the content that waits for a slow disk."""
        unsaved_bytes_max = min(max(memory_bytes, _UNSAVED_BYTES_MIN), _UNSAVED_BYTES_MAX)
        return cls(memory_bytes=memory_bytes, unsaved_bytes_max=unsaved_bytes_max)
