"""The invariants of quotas, which count files, kept versions and unfinished uploads."""

from __future__ import annotations

from collections import Counter

from fileserver.model.names import end_of_prefix
from fileserver.model.quotas import Quota
from fileserver.store.invariants.violation import require_equal, require_same_entries, require_same_order
from fileserver.store.state import State
from fileserver.store.tables import multipart_table
from fileserver.store.tables.kept.restored import discount_in
from fileserver.store.tables.kept.row import BARE, KEPT


def check_quotas(state: State) -> None:
    """Check the index of the quotas, and the usage of each."""
    table = state.table.quotas
    require_same_order("the quotas' prefixes", table.prefixes, sorted(table.by_prefix))
    require_same_entries("the lengths of the quotas' prefixes", table._lengths, Counter(map(len, table.by_prefix)))
    require_equal("the quotas' digest", table.digest, sum(map(table.fingerprint, table.by_prefix.values())))
    for quota in table.by_prefix.values():
        _check_usage(state, quota)


def _check_usage(state: State, quota: Quota) -> None:
    files = unused = 0
    used_bytes = sum(state.table.files.sizes_between(quota.prefix, end_of_prefix(quota.prefix)))
    for name in state.table.names_with(quota.prefix):
        files += 1
        unused += state.table.unused.get(name, 0)
    for row in state.kept.index.rows_with(quota.prefix, KEPT | BARE):
        files += 1
        used_bytes += row.charged_bytes
    used_bytes -= discount_in(state.kept.index.leaves_with(quota.prefix))
    for upload in state.multipart.scan((quota.prefix,)):
        files += upload.files
        used_bytes += upload.size
        unused += multipart_table._unused_in(upload)
    if not state.table.quotas.counts_unused:
        unused = 0
    require_equal(f"the files of the quota {quota.prefix!r}", quota.used_files, files)
    require_equal(f"the bytes of the quota {quota.prefix!r}", quota.used_bytes, used_bytes)
    require_equal(f"the unused bytes of the quota {quota.prefix!r}", quota.unused_bytes, unused)
