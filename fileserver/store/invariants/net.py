"""The invariants of the safety net."""

from __future__ import annotations

from itertools import chain, pairwise

from fileserver.model.files import NO_FILE, Name, as_file
from fileserver.model.keeping.safety_net import NetSize
from fileserver.store.invariants.kept import check_kept
from fileserver.store.invariants.violation import require, require_equal
from fileserver.store.state import State
from fileserver.store.tables.kept.row import CURRENT
from fileserver.store.tables.net.rows import sizes_in


def check_net(state: State) -> None:
    """Check the rows, their size, the creations and the cache of skipped files."""
    net = state.net
    table = net.rows
    check_kept(table)
    require(bool(net.age_us) or not table.rows, "the safety net is off, but has rows")
    for resource, field in enumerate(NetSize._fields):
        total = sum(sum(sizes_in(leaf, resource)) for leaf in table.index.leaves_with(b""))
        require_equal(f"the safety net's {field}", table.size[resource], total)
    for row in table.index.rows_with(b"", CURRENT):
        require_equal(f"the net's current version of {row.name!r}", row.version, _version_of(state, row.name))
    edges = chain.from_iterable(zip(table.creations.starts, table.creations.ends, strict=True))
    require(all(left <= right for left, right in pairwise(edges)), "the creations are out of order")
    for name in net.skipped_names:
        version = _version_of(state, name)
        is_recorded = table.find(name, version) or table.creations.find(version)
        is_skipped = net.covers(name) and version > net.settled.version and not is_recorded
        require(is_skipped, f"the net hasn't skipped the last change of {name!r}")


def _version_of(state: State, name: Name) -> int:
    (stored,) = state.table.files.get_all([name], NO_FILE)  # This leaves the cache of packed files alone.
    return as_file(stored).version
