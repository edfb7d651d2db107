"""Connects the store to the replicated log.

A server that can't read a batch stops. If it skipped the batch, it would go on with other files than the rest.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from fileserver.model.commands import Result
from fileserver.model.versions import (
    FIRST_RELEASES,
    PREVIOUS_VERSION,
    RELEASED_VERSION,
    SUPPORTED_VERSION,
    UNRELEASED_VARIABLE,
)
from fileserver.store.formats.batches import BadBatch, Payload
from fileserver.store.formats.results import pack_results, unpack_results, without_large_content
from fileserver.store.formats.snapshot import StoreRestore
from fileserver.store.store import Store
from raftnode.sessions.entries import BadEntry
from raftnode.versions import ClusterVersion


def _with_release(number: int) -> ClusterVersion:
    """Pair a version with its release, which servers that lack the version quote when they refuse to run."""
    release = FIRST_RELEASES[number]
    if number > RELEASED_VERSION:
        release += f" (unreleased; needs {UNRELEASED_VARIABLE}=1)"
    return ClusterVersion(number, release)


PREVIOUS: Final = _with_release(PREVIOUS_VERSION)
RELEASED: Final = _with_release(RELEASED_VERSION)
SUPPORTED: Final = _with_release(SUPPORTED_VERSION)


def served_versions(highest: int) -> tuple[ClusterVersion, ...]:
    """Return the cluster versions in which a server serves, oldest first."""
    return tuple(_with_release(number) for number in range(PREVIOUS_VERSION, highest + 1))


class StoreMachine:
    """The store as a state machine: implements :class:`raftnode.sessions.replica.Machine`."""

    def __init__(self, store: Store) -> None:
        self.store: Final = store
        # These three run for every log entry, so they are bound directly instead of through a forwarding method.
        self.begin_to_advance: Final = store.begin_to_advance
        """Expire some files if many are due by the given time; return False if this has to be called again."""
        self.next_deadline_us: Final = store.next_deadline_us
        """Return when the next file expires."""
        self.results_to_keep: Final = without_large_content
        """Return the results of a batch without large content, which would keep its blobs on disk."""

    def apply(self, clock_us: int, session: int, payload: Payload) -> Sequence[Result] | None:
        """Run a batch and return its results, or None after a slice of a long batch. Raises BadEntry."""
        if payload.tell() == len(payload.getvalue()):  # It was withdrawn.
            self.store.advance(clock_us)
            return []
        try:
            return self.store.apply_slice(clock_us, session, payload)
        except BadBatch as error:
            raise BadEntry(f"a batch can't be read: {error}") from error

    def upgrade(self, cluster_version: int) -> None:
        """Use a higher cluster version from now on."""
        self.store.upgrade(cluster_version)

    def advance(self, clock_us: int) -> None:
        """Advance the clock; files that are due expire."""
        self.store.advance(clock_us)

    def end_session(self, session: int) -> None:
        """Drop the unfinished stagings of a session."""
        self.store.end_session(session)

    def pack_results(self, results: Any) -> bytes:
        """Encode the results of a batch."""
        return pack_results(results)

    def unpack_results(self, packed: bytes) -> Sequence[Result]:
        """Decode results (:mod:`fileserver.store.formats.results`)."""
        return unpack_results(packed)

    def snapshot(self) -> Iterator[bytes]:
        """Return the current state in chunks."""
        return self.store.snapshot()

    def unload(self) -> Iterator[None]:
        """Free the files in steps, so that those of a snapshot fit into memory."""
        return self.store.unload()

    def begin_restore(self) -> StoreRestore:
        """Start to replace the state by a snapshot."""
        return self.store.begin_restore()
