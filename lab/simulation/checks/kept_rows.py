"""Compares the rules and kept versions of a server with the model's. Functions raise :class:`Violation`."""

from __future__ import annotations

from itertools import zip_longest

from fileserver.model.keeping.kept import UNRECORDED, VersionKind, exptime_for
from fileserver.store.store import Store
from fileserver.store.tables.kept.row import (
    BARE,
    DELETED_AFTER_RENAME,
    KEPT,
    NULL,
    PAST,
    RENAMED_AWAY,
    RENAMED_OVER,
    TOMBSTONE,
    Row,
)
from lab.simulation.checks.blobs import BlobBytes
from lab.simulation.checks.kept import Entry, KeptModel, Rule, joined_gaps
from lab.simulation.checks.requests import Violation


def check_rules(server_id: int, store: Store, model: KeptModel) -> None:
    """Compare the rules, what they claim to know, and the number of rows."""
    rule_set = store.kept.rules.rule_set()
    rules = {
        it.prefix: Rule(it.state, it.age_us, it.versions, it.known_since.version, it.ended) for it in rule_set.rules
    }
    if rules != model.rules:
        raise Violation(f"server {server_id} has the rules {rules}, and they should be {model.rules}")
    for rule in rule_set.rules:
        if rule.protection != (protection := model.protections.of(rule.prefix)):
            raise Violation(f"server {server_id} has the rule {rule}, whose protection should be {protection}")
    gaps = [(name, start.version, end.version) for name, (start, end) in rule_set.gaps]
    if joined_gaps(gaps) != joined_gaps(model.gaps):
        raise Violation(f"server {server_id} has the gaps {gaps}, and they should be {sorted(model.gaps)}")
    if store.kept.rows != (rows := sum(map(len, model.entries.values()))):
        raise Violation(f"server {server_id} has {store.kept.rows} versions under rules, and it should be {rows}")


def check_rows(server_id: int, store: Store, model: KeptModel, blob_bytes: BlobBytes) -> None:
    """Compare each version and tombstone, with its content."""
    found = (_found(row, store, blob_bytes) for row in store.kept.index.all_rows())
    for own, expected in zip_longest(found, (_expected(*each) for each in model.under(b""))):
        if own != expected:
            raise Violation(f"server {server_id} keeps {own!r:.600}, and it should be {expected!r:.600}")


def _found(row: Row, store: Store, blob_bytes: BlobBytes) -> tuple[object, ...]:
    kind = {KEPT: VersionKind.KEPT, TOMBSTONE: VersionKind.TOMBSTONE}.get(row.flags & PAST, VersionKind.CURRENT)
    is_null = bool(row.flags & NULL)
    is_bare = bool(row.flags & BARE)
    numbers = (
        row.id,
        row.version,
        row.since,
        is_null,
        row.client,
        row.until,
        row.until_clock_us,
        is_bare,
        row.protection,
    )
    if kind is not VersionKind.KEPT:
        return row.name, kind, *numbers
    file = store.kept.file_of(row)
    ttl = None if row.ttl_seconds == UNRECORDED else exptime_for(row.ttl_seconds)
    end = (
        ttl,
        row.rename in (RENAMED_AWAY, RENAMED_OVER),
        row.rename == RENAMED_OVER,
        row.rename == DELETED_AFTER_RENAME,
    )
    return row.name, kind, *numbers, *end, file.modified_us, file.attributes, file.origin, blob_bytes.of(file.content)


def _expected(name: bytes, entry: Entry) -> tuple[object, ...]:
    head = (name, *entry[: Entry._fields.index("file")], entry.protection)
    file = entry.file
    if file is None:
        return head
    end = entry.ttl, entry.has_moved, entry.has_saved, entry.is_discarded
    return *head, *end, file.modified_us, *file.details, file.content
