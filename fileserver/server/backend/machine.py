"""Connects the store to the replicated log.

A server that can't read a batch stops. If it skipped the batch, it would go on with other files than the rest.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

import attrs

from fileserver.model.commands import Result
from fileserver.model.versions import FIRST_RELEASES, PREVIOUS_VERSION, SUPPORTED_VERSION
from fileserver.store.formats.batches import BadBatch, Payload
from fileserver.store.formats.results import pack_results, unpack_results, without_large_content
from fileserver.store.formats.snapshot import StoreRestore
from fileserver.store.store import Store
from raftnode.sessions.entries import BadEntry
from raftnode.versions import ClusterVersion

SUPPORTED: Final = ClusterVersion(SUPPORTED_VERSION, FIRST_RELEASES[SUPPORTED_VERSION])
PREVIOUS: Final = ClusterVersion(PREVIOUS_VERSION, FIRST_RELEASES[PREVIOUS_VERSION])


@attrs.frozen(slots=True)
class StoreMachine:
    """The store as a state machine: implements :class:`raftnode.sessions.replica.Machine`."""

    store: Store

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

    def begin_to_advance(self, clock_us: int) -> bool:
        """Expire some files if many are due by ``clock_us``; return False if this has to be called again."""
        return self.store.begin_to_advance(clock_us)

    def advance(self, clock_us: int) -> None:
        """Advance the clock; files that are due expire."""
        self.store.advance(clock_us)

    def end_session(self, session: int) -> None:
        """Drop the unfinished stagings of a session."""
        self.store.end_session(session)

    def next_deadline_us(self) -> int | None:
        """Return when the next file expires."""
        return self.store.next_deadline_us()

    def results_to_keep(self, results: Sequence[Result]) -> Sequence[Result]:
        """Return the results of a batch without large content, which would keep its blobs on disk."""
        return without_large_content(results)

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
        """Free the files in steps, to make room for those of a snapshot."""
        return self.store.unload()

    def begin_restore(self) -> StoreRestore:
        """Start to replace the state by a snapshot."""
        return self.store.begin_restore()
