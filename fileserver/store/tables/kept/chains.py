"""The weight of each file's *chain*: the reverse deltas since its last whole version.

Reading the oldest of these versions goes through the whole chain, so every patch has to ask for its weight. The weights
follow from the rows, and are only cached here.
"""

from __future__ import annotations

import attrs

from fileserver.model.files import VERSION_MAX, Name
from fileserver.store.content.reverse_deltas import weight_of
from fileserver.store.tables.kept.row import EDITED, HAS_CONTENT, KEPT, Row
from fileserver.store.tables.kept.row_index import RowIndex


@attrs.define(eq=False, repr=False)
class Chains:
    """The chains that have been asked for, as long as they have records."""

    by_name: dict[Name, tuple[int, int]] = attrs.field(factory=dict)
    """The id of the whole version before the chain, or else 0, and the weight."""

    def weight(self, name: Name, index: RowIndex) -> int:
        """Return the total weight of a file's chain."""
        if name in self.by_name:
            _, weight = self.by_name[name]
            return weight
        whole = index.rows_of(name, mask=HAS_CONTENT, reverse=True)
        after = next((row.id for row in whole if row.flags & KEPT), 0)
        records, _ = index.contents_of(name, after, VERSION_MAX, EDITED)
        weight = sum(map(weight_of, records))
        if weight:
            self.by_name[name] = after, weight
        return weight

    def count(self, row: Row, sign: int) -> None:
        """Note that a kept version of a file in `by_name` is added (1) or removed (-1)."""
        after, weight = self.by_name[row.name]
        if row.id < after or not row.flags & (EDITED | HAS_CONTENT):
            return
        if row.flags & EDITED:
            weight += sign * weight_of(row.content)
        else:
            weight = 0  # A whole version moves the start of the chain, so it has to be weighed again.
        if weight:
            self.by_name[row.name] = after, weight
        else:
            del self.by_name[row.name]
