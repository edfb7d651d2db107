"""The invariants of kept versions and their retention rules."""

from __future__ import annotations

from collections import Counter
from itertools import pairwise

from fileserver.model.files import Name
from fileserver.model.names import path_of
from fileserver.store.invariants.content import check_sealable
from fileserver.store.invariants.violation import require, require_equal, require_same_entries, require_same_order
from fileserver.store.tables.kept import version_table
from fileserver.store.tables.kept.chains import Chains
from fileserver.store.tables.kept.renamed import RenamedVersions
from fileserver.store.tables.kept.row import HAS_CONTENT, KEPT, TOMBSTONE, Row
from fileserver.store.tables.kept.row_index import RowIndex
from fileserver.store.tables.kept.rule_table import RuleTable
from fileserver.store.tables.kept.version_table import VersionTable


def check_kept(table: VersionTable) -> None:
    """Check everything that is derived from the rows and the rules."""
    _check_leaves(table.index)
    _check_order(table.index)
    _check_totals(table)
    _check_renamed(table)
    restored = Counter((row.name, row.content_id, row.size) for row in table.index.all_rows() if row.content_id)
    require_same_entries("the index of restored contents", table._restored.rows, restored)
    _check_rules(table.rules)
    for name, (_, weight) in table._chains.by_name.items():
        require_equal(f"the weight of the reverse deltas of {name!r}", weight, Chains().weight(name, table.index))
    check_sealable(table.sealable, (((row.name, row.id), row.content) for row in table.index.rows_with(b"", KEPT)))


def _key(row: Row) -> tuple[bytes, Name, int]:
    return path_of(row.name), row.name, row.id


def _check_leaves(index: RowIndex) -> None:
    require_same_order("the bounds of the row index", index._bounds, (_key(leaf.row(0)) for leaf in index._leaves[1:]))
    for leaf in index._leaves:
        rebuilt = leaf.part(0, len(leaf.names))
        require_equal("the kept versions of a leaf", leaf.kept, rebuilt.kept)
        require_equal("the charged bytes of a leaf", leaf.charged_bytes, rebuilt.charged_bytes)
        if leaf.cached_outline is not None:
            require_equal("the outline of a leaf", leaf.cached_outline, rebuilt.outline())
        require(leaf.newest >= rebuilt.newest, "the row index overlooks a change")
        require(rebuilt.is_plain or not leaf.is_plain, "the row index overlooks an escape")


def _check_order(index: RowIndex) -> None:
    for row, following in pairwise(index.all_rows()):
        require(_key(row) < _key(following), f"the rows of {row.name!r} are out of order")


def _check_totals(table: VersionTable) -> None:
    rows = tombstones = name_bytes = versions = charged_bytes = resident_bytes = ropes = digest = 0
    for row in table.index.all_rows():
        rows += 1
        tombstones += bool(row.flags & TOMBSTONE)
        name_bytes += len(row.name)
        digest += row.version * 256 + row.flags + (row.until << 72)
        if row.flags & KEPT:
            versions += 1
            charged_bytes += row.charged_bytes
            resident_bytes += version_table._memory_of(row.content)
            ropes += isinstance(row.content, tuple)
    require_equal("the number of rows", table.rows, rows)
    require_equal("the number of tombstones", table.tombstones, tombstones)
    require_equal("the length of the rows' names", table.name_bytes, name_bytes)
    require_equal("the number of kept versions", table.versions, versions)
    require_equal("the charged bytes of kept versions", table.charged_bytes, charged_bytes)
    require_equal("the memory of kept versions", table.resident_bytes, resident_bytes)
    require_equal("the number of kept ropes", table.ropes, ropes)
    require_equal("the rows' digest", table.digest, digest)


def _check_renamed(table: VersionTable) -> None:
    free = []
    ended_by_rename = []
    for row in table.index.rows_with(b"", KEPT):
        if row.flags & HAS_CONTENT and row.size and not row.charged_bytes:
            free.append(row)
        if row.rename:
            ended_by_rename.append(row)
    _check_by_identity("renamed versions", table._renamed, free)
    _check_by_identity("former names", table.former_names.renamed, ended_by_rename)


def _check_by_identity(what: str, index: RenamedVersions, rows: list[Row]) -> None:
    expected: dict[int, list[tuple[int, Name]]] = {}
    for row in rows:
        expected.setdefault(row.file().identity, []).append((row.id, row.name))
    in_order = {identity: sorted(keys) for identity, keys in expected.items()}
    require_same_entries(f"the index of {what}", index.by_identity, in_order)
    require_equal(f"the number of {what}", index.versions, len(rows))


def _check_rules(rules: RuleTable) -> None:
    prefixes = sorted(rules.by_prefix)
    require_same_order("the rules' prefixes", rules._prefixes, prefixes)
    require(set(map(len, prefixes)) <= set(rules._lengths), "the length of a rule's prefix isn't indexed")
    protections = {prefix: rule.protection for prefix, rule in rules.by_prefix.items()}
    protected = {
        prefix for prefix, protection in protections.items() if protection.is_locked or protection.has_object_lock
    }
    require_equal("the protecting rules", rules.protected, protected)
    require_equal(
        "the default retentions", rules.with_defaults, {it for it in protected if protections[it].default_days}
    )
    roots: list[Name] = []
    for prefix in prefixes:
        if not roots or not prefix.startswith(roots[-1]):
            roots.append(prefix)
    require_same_order("the outermost rules", rules._roots, roots)
