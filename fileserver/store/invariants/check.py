"""Checks all invariants of a store.

The tables update their totals, digests, indexes and deadline queues with each change. Comparing servers can't reveal a
mistake there, because all of them make it. So these checks derive each value again, from scratch.

They change nothing, not even a cache or the meter, so a simulation takes the same course with and without them. They
go through the whole store without a pause, so a running server never calls them.
"""

from __future__ import annotations

from fileserver.store.invariants import small_tables
from fileserver.store.invariants.content import check_blobs
from fileserver.store.invariants.files import check_files
from fileserver.store.invariants.history import check_history
from fileserver.store.invariants.kept import check_kept
from fileserver.store.invariants.net import check_net
from fileserver.store.invariants.quotas import check_quotas
from fileserver.store.invariants.violation import require_equal
from fileserver.store.state import State


def check_invariants(state: State) -> None:
    """Check a store between two batches. Raises `BrokenInvariant`."""
    check_files(state.table)
    require_equal("the history's next version", state.history.next_version, state.version + 1)
    check_history(state.history)
    check_kept(state.kept)
    check_net(state)
    small_tables.check_uploads(state.multipart)
    small_tables.check_stagings(state.stagings)
    small_tables.check_locks(state.locks)
    small_tables.check_clients(state.clients)
    small_tables.check_users(state.users)
    small_tables.check_buckets(state.buckets)
    # These rely on the indexes that were checked above.
    check_quotas(state)
    check_blobs(state)
