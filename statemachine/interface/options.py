"""Times and limits of a Raft server."""

from __future__ import annotations

import attrs


@attrs.frozen(slots=True, kw_only=True)
class Options:
    """Times are in microseconds; the defaults are those of a cluster file."""

    election_timeout_us_min: int = 300_000
    election_timeout_us_max: int = 600_000
    """A follower that hears nothing for a random time between these two campaigns (thesis 3.4)."""
    heartbeat_us: int = 60_000
    append_bytes_max: int = 1 << 20
    """Limit for the entries of one AppendEntries; a larger entry goes alone."""
    inflight_bytes_max: int = 8 << 20
    """Entries sent to one follower and not yet acknowledged."""
    inflight_messages_max: int = 256
    snapshot_chunk_bytes: int = 240 << 10
    inflight_chunks_max: int = 8
    """Chunks of a snapshot sent to one follower and not yet acknowledged."""
    majority_first: bool = True
    """While busy, serve only the followers at once that a majority needs, and the others with the next heartbeat."""
    busy_round_us: int = 2_000
    """A leader is busy while its rounds of reads and writes are less than this far apart on average.

    After a short round of writes that no other overlapped, the distance counts from its end.
    """
    withheld_bytes_max: int = 64 << 10
    """With this many bytes of entries withheld, all followers are served. They have to be in memory still."""
    may_found: bool = True
    """Whether a server with an empty disk may help to start a new cluster. Otherwise it only joins an existing one."""

    def __attrs_post_init__(self) -> None:
        """Check the times.

        Raises:
            ValueError: The range of election timeouts is empty, or a heartbeat doesn't fit into it.
        """
        if not 0 < self.election_timeout_us_min <= self.election_timeout_us_max:
            raise ValueError(
                f"the range of election timeouts is empty: "
                f"{self.election_timeout_us_min} to {self.election_timeout_us_max} us"
            )
        if not 0 < self.heartbeat_us < self.election_timeout_us_min:
            raise ValueError(
                f"the heartbeat interval ({self.heartbeat_us} us) must be shorter than "
                f"the election timeout ({self.election_timeout_us_min} us)"
            )
