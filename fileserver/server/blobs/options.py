"""The limits for a server's blobs."""

from __future__ import annotations

import attrs


@attrs.frozen(slots=True, kw_only=True)
class BlobOptions:
    """Only the first is configurable. The simulator makes all of them tiny."""

    memory_bytes: int
    """How much memory the content of all files may take. What small files leave of it is the cache."""
    unsaved_bytes_max: int = 64 << 20
    """With more than this waiting to be written, the log and fetching slow down. With twice as much, applying waits."""
    written_at_once_bytes: int = 16 << 20
    """More than a follower gets between two saves of its log, so that slowing down is enough."""
    scrubbed_bytes_per_second: int = 16 << 20
    scrubbed_at_once_bytes: int = 6 << 30
    """A round of the scrubber begins no further slice after reading this much."""
    scrub_pause_us: int = 3600_000_000
    """The time between the end of one round and the next."""
    repair_pause_us: int = 10_000_000
    """How often to ask again for a blob that no other server could send."""
