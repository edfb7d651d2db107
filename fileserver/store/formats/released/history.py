"""The history of releases before 0.4.0, which had large content in slots and among the replaced content."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from fileserver.model.content.contents import Content, size_of
from fileserver.model.files import Name
from fileserver.store.tables.history import trimming
from fileserver.store.tables.history.history import History
from fileserver.store.tables.history.lineages import Lineage
from fileserver.store.tables.history.slots import CHANGE_BYTES


def name_and_numbers(fields: Sequence[Any]) -> tuple[Name | None, Sequence[int]]:
    """Split a ``LINEAGE`` chunk, which ended with a name if a file still had the lineage."""
    return (fields[-1], fields[:-1]) if isinstance(fields[-1], bytes) else (None, fields)


def adopt_written(history: History, name: Name, content: Content, end: int, *, is_shared: bool) -> int:
    """Give the large content of the next slot a lineage, and return its number."""
    owner = name if is_shared and name not in history.lineages.current else None
    return history.lineages.add(Lineage(content, end, end, history.next_version, owner))


def adopt_replaced(history: History, change: int, version: int, content: Content) -> None:
    """Give a lineage to the large content that a change has replaced."""
    lineages = history.lineages
    size = size_of(content)
    number = history.lineage_of(version) or lineages.add(Lineage(content, size, size, change, None))
    lineages.replace(number, lineages.by_number[number]._replace(last_version=change))
    history.replaced.in_lineages[change] = number, size


def forget_removed_blobs(history: History) -> None:
    """After a log of release 0.3.0, drop the large content beyond its single budget: those blobs were removed."""
    free_bytes = history.limit_bytes
    version = history.next_version
    while history.lineages.large_bytes and version > history.first_with_content:
        version -= 1
        free_bytes -= CHANGE_BYTES + history.change(version).size
        if free_bytes < 0:
            trimming.trim_large(history.lineages, history.limit_bytes, version)
            return
