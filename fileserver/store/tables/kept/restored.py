"""Lets quotas count content once, however often a revert brings it back.

A revert shares the content of an earlier version of the same name. Both rows get the same `Row.content_id`, and so do
those of further reverts to either. Each row's content is charged as usual: to the row, to its file, or to whatever an
append, a patch or a rename has made of it. Quotas then get a *discount* of its size for each such row but one. So it
doesn't matter in which order the rows are removed, and the last one pays in full.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from itertools import compress

import attrs

from fileserver.model.files import Name
from fileserver.store.tables.kept.leaf import Leaf
from fileserver.store.tables.kept.row import Row
from fileserver.store.tables.sharded_dict import ShardedDict


@attrs.define(eq=False)
class RestoredContents:
    """Counts the rows that share each content. That follows from the rows alone, so snapshots don't have it."""

    rows: ShardedDict[tuple[Name, int, int], int] = attrs.Factory(ShardedDict)
    """By name, content id and size."""

    def count(self, row: Row, sign: int) -> int:
        """Add a row (1) or remove it (-1), and return by how many bytes that changes the discount."""
        key = row.name, row.content_id, row.size
        before = self.rows.get(key, 0)
        after = before + sign
        if after:
            self.rows[key] = after
        else:
            del self.rows[key]
        return sign * row.size if before and after else 0

    def is_shared(self, row: Row) -> bool:
        """Return whether another row has the same content, so that removing this one frees nothing."""
        return self.rows.get((row.name, row.content_id, row.size), 0) > 1


def discount_in(leaves: Iterable[Leaf]) -> int:
    """Return the discount for some leaves, which must have all rows of their names."""
    rows = Counter[tuple[Name, int, int]]()
    for leaf in leaves:
        if leaf.content_ids:
            keys = zip(leaf.names, leaf.content_ids, leaf.column("size"), strict=True)
            rows.update(compress(keys, leaf.content_ids))
    return sum(size * (count - 1) for (_, _, size), count in rows.items())
