"""Connects the store to the replicated log.

A server that can't read a batch stops. If it skipped the batch, it would go on with other files than the rest.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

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
        self.upgrade: Final = store.upgrade
        self.begin_to_advance: Final = store.begin_to_advance
        self.advance: Final = store.advance
        self.end_session: Final = store.end_session
        self.next_deadline_us: Final = store.next_deadline_us
        self.snapshot: Final = store.snapshot
        self.unload: Final = store.unload
        self.begin_restore: Final = store.begin_restore
        self.results_to_keep: Final = without_large_content  # Large content would keep its blobs on disk.
        self.pack_results: Final = pack_results
        self.unpack_results: Final = unpack_results

    def apply(self, clock_us: int, session: int, payload: Payload) -> Sequence[Result] | None:
        """Run a batch and return its results, or None after a slice of a long batch. Raises BadEntry."""
        if payload.tell() == len(payload.getvalue()):  # It was withdrawn.
            self.store.advance(clock_us)
            return []
        try:
            return self.store.apply_slice(clock_us, session, payload)
        except BadBatch as error:
            raise BadEntry(f"a batch can't be read: {error}") from error
