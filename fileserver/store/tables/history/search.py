"""Finds changes by name, and versions through the changes that replaced them. `name_index` makes both faster."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from fileserver.model.content.contents import size_of
from fileserver.model.events import EventKind
from fileserver.model.files import File, Name
from fileserver.store.tables.history.history import ALL_VERSIONS, History
from fileserver.store.tables.history.name_index import NameRange, chunk_of, name_range
from fileserver.store.tables.history.slots import OneChange

_SCANNED_SHARE: Final = 16
"""A search that covers at most this fraction of a chunk scans it instead of sorting it."""


def _within(history: History, versions: range, first: int) -> range:
    return range(max(versions.start, first), min(versions.stop, history.next_version))


def extend_index(history: History, versions: range = ALL_VERSIONS) -> bool:
    """Sort one more complete chunk of these versions. Return False if there is none."""
    chunk = history.index.first_missing(_within(history, versions, history.first_version))
    if chunk is None:
        return False
    history.index.add(chunk, history.names(chunk))
    return True


def find(
    history: History, wanted: NameRange, versions: range, *, reverse: bool = False
) -> Iterator[tuple[int, dict[int, Name]]]:
    """Search for changes in steps of at most one chunk.

    Each step yields the lowest version that it covered, and the names that it found, by ascending version.
    """
    low, high = wanted
    known = _within(history, versions, history.first_version)
    for part in history.index.parts(wanted, known, reverse=reverse):
        held = _within(history, part, history.first_version)  # The history may be trimmed between the steps.
        if not held:
            continue
        chunk = chunk_of(held.start)
        if _SCANNED_SHARE * len(held) > len(chunk):
            extend_index(history, chunk)
        found = history.index.look_up(wanted, held)
        if found is None:
            names = enumerate(history.names(held), held.start)
            found = {version: name for version, name in names if low <= name <= high}
        yield held.start, found


def changes_replacing(history: History, name: Name, version: int, among: range = ALL_VERSIONS) -> Iterator[int]:
    """Yield the changes that replaced or removed a version of a file, except those in emptied slots."""
    if not version:
        return
    later = _within(history, among, max(version, history.first_with_content))
    for part in history.index.parts(name_range(name), later):
        candidates = history.replaced.find(version, part)
        yield from (change for change in candidates if history.change(change).name == name)


def replaced_file(history: History, name: Name, version: int, among: range = ALL_VERSIONS) -> File | None:
    """Return a version whose own change lacks its content, if a later one replaced it; without details."""
    if not 0 < version < history.next_version or history.has_content(version):
        return None
    for change in changes_replacing(history, name, version, among):
        if change in history.replaced.in_lineages:
            lineage, size = history.replaced.in_lineages[change]
            content = history.lineages.slice(lineage, 0, size)
        else:
            content = history.replaced[change].content
            size = size_of(content or b"")
        slot, _ = history.slot_of(change)
        if isinstance(slot, OneChange) and slot.kind == EventKind.APPEND:  # The file still begins with that version.
            content = history.lineages.slice(slot.lineage, 0, slot.start)
            size = slot.start
        if content is not None:
            return File(version, 0, size, content)
    return None


def with_details(history: History, name: Name, file: File) -> File:
    """Add the date and attributes to a result of `History.file` or `replaced_file`."""
    change = next(changes_replacing(history, name, file.version), 0)
    return history.replaced.with_details(file, change)


def replaced_version(history: History, name: Name) -> int:
    """Return the version that a file had before ``first_with_content``, if it can still be read, or else 0."""
    version = history.replaced[_first_change_of(history, name)].version
    if version < history.first_with_content and replaced_file(history, name, version):
        return version
    return 0


def _first_change_of(history: History, name: Name) -> int:
    """Return a file's first change from ``first_with_content`` on, or 0. This can't pause, so it sorts no chunk."""
    versions = range(history.first_with_content, history.next_version)
    for part in history.index.parts(name_range(name), versions):
        names = history.names(part)
        if name in names:
            return part.start + names.index(name)
    return 0
