"""An index of kept versions by the identity of their file, which finds them from the file's later names.

The store has one for all versions that a rename has ended (:mod:`fileserver.store.tables.kept.former_names`), and one
for those that cost nothing, because their content is charged under its new name. When that name gives the content up,
the old name's version has to be charged instead, or renames could fill the disks beyond any quota.
"""

from __future__ import annotations

from bisect import bisect_left, insort

import attrs

from fileserver.model.files import File, Name
from fileserver.store.tables.kept.row import Row
from fileserver.store.tables.sharded_dict import ShardedDict


@attrs.define(eq=False)
class RenamedVersions:
    """An index that follows from the rows alone, so snapshots don't have it."""

    by_identity: ShardedDict[int, list[tuple[int, Name]]] = attrs.Factory(ShardedDict)
    """The ids and names, oldest first."""
    versions: int = 0
    """How many there are. Every removal asks, and `by_identity` would go through all of its shards."""

    def count(self, row: Row, sign: int) -> None:
        """Add a row (1), or remove it (-1)."""
        self.versions += sign
        identity = row.identity
        key = row.id, row.name
        keys = self.by_identity.setdefault(identity, [])
        if sign > 0:
            insort(keys, key)
        elif len(keys) > 1:
            del keys[bisect_left(keys, key)]
        else:
            del self.by_identity[identity]

    def before(self, version: File) -> tuple[int, Name] | None:
        """Return the id and the name of the last one from which a version descends."""
        keys = self.by_identity.get(version.identity, [])
        place = bisect_left(keys, (version.version, b""))
        return keys[place - 1] if place else None

    def after(self, row: Row) -> tuple[int, Name] | None:
        """Return the id and the name of the first one that descends from a kept version."""
        keys = self.by_identity.get(row.identity, [])
        place = bisect_left(keys, (row.id + 1, b""))
        return keys[place] if place < len(keys) else None
