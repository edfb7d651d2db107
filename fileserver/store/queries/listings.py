"""Lists of versions. The iterators show one instant, and yield None for a step that has found nothing to list.

Only versions that leave the history meanwhile can be missing, since a copy of the history would cost more than a list.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import closing
from functools import partial
from heapq import merge
from itertools import chain, groupby, takewhile
from operator import itemgetter
from typing import Final

from fileserver.model.events import EventKind
from fileserver.model.files import FOLDER, File, Name
from fileserver.model.keeping.kept import LATEST_ID, NULL_ID, UNRECORDED, Version, VersionKind
from fileserver.model.names import path_of, path_ranges
from fileserver.model.queries import ListAllVersions
from fileserver.store.queries.past import after_entry, folder_of
from fileserver.store.state import State
from fileserver.store.tables.history import search
from fileserver.store.tables.history.history import History
from fileserver.store.tables.history.name_index import name_range
from fileserver.store.tables.kept.row import CURRENT, KEPT, NULL, PAST, Row
from fileserver.store.tables.kept.row_index import RowIndex
from fileserver.store.tables.purges import Purges

_FILES_AT_ONCE: Final = 50


def _version_of(row: Row, current: File | None = None) -> Version:
    """Describe a row. ``current`` is the file if the row is current."""
    if current is not None:
        kind = VersionKind.CURRENT
        file = current
    elif row.flags & KEPT:
        kind = VersionKind.KEPT
        file = row.file()
    else:
        kind = VersionKind.TOMBSTONE
        file = row.file()._replace(modified_us=row.since_us)
    since_us = row.since_us if row.since_us > file.modified_us else 0
    is_null = bool(row.flags & NULL)
    is_latest = not row.until
    return Version(
        row.name,
        kind,
        file,
        row.id,
        row.client,
        is_null,
        is_latest,
        row.until_us,
        since_us=since_us,
        ttl_seconds=row.ttl_seconds if row.flags & KEPT else UNRECORDED,
        protection=row.protection,
    )


def _versions_of(index: RowIndex, name: Name, current: File | None, last: int) -> Iterator[Version]:
    """Yield the current version, the kept ones and the tombstones up to an id, newest first."""
    if current is not None:
        row = index.row_of(name, current)
        if row.id <= last:
            yield _version_of(row, current)
    for row in index.rows_of(name, last=last, mask=PAST, reverse=True):
        version = _version_of(row)
        if current is not None and version.is_latest:  # A lock has no row, so it doesn't end the tombstone.
            version = version._replace(is_latest=False)
        yield version


def find_version(state: State, name: Name, wanted: int) -> Version | None:
    """Return the version or tombstone with an id or a version, `NULL_ID` or `LATEST_ID`."""
    index = state.kept.index
    current = state.table.get(name)
    if current is not None:
        own = index.row_of(name, current)
        if wanted in (LATEST_ID, own.id, own.version) or (wanted == NULL_ID and own.flags & NULL):
            return _version_of(own, current)
    if wanted == LATEST_ID:
        last = index.last_of(name)
        row = last if last is not None and not last.until else None
    elif wanted == NULL_ID:
        row = index.next_of(name, mask=NULL)
    else:
        row = state.kept.find(name, wanted)
    return None if row is None or row.flags & CURRENT else _version_of(row)


def readable_versions(state: State, name: Name, before: int) -> Iterator[Version | None]:
    """Yield the versions of a file below a number, with those that only the history has, newest first."""
    index = state.kept.index.copy()
    lasting = _versions_of(index, name, state.table.get(name), before - 1)
    numbered = ((each.file.version, each) for each in lasting if each.file.version < before)
    recent = _recent_versions(state.history, state.purges, name, before)
    deletion = None
    for _, group in groupby(merge(numbered, recent, key=itemgetter(0), reverse=True), itemgetter(0)):
        found = [each for _, each in group if each is not None]
        if not found or (found[0].kind is VersionKind.RECENT and _is_id(index, found[0])):
            yield None
        elif found[0].kind is VersionKind.RECENT_DELETION:
            deletion = found[0]  # A deletion is of no use unless an older version can be read.
        else:
            if deletion is not None:
                yield deletion
            deletion = None
            yield found[0]._replace(client=found[0].client or found[-1].client)  # The file may be older than its rule.


def _is_id(index: RowIndex, version: Version) -> bool:
    """Return whether a version has become current again, and so is listed under a later number."""
    return any(index.rows_of(version.name, version.id, version.id))


def _recent_versions(history: History, purges: Purges, name: Name, before: int) -> Iterator[tuple[int, Version | None]]:
    def is_purged(version: int) -> bool:
        return version in history.purged or purges.covers(name, version)

    def recent(version: int, replacing: int, client: bytes = b"", clock_us: int = 0) -> Version | None:
        found = history.file(version) or search.replaced_file(history, name, version, range(replacing, replacing + 1))
        if found is None:
            return None
        file = history.replaced.with_details(File(version, 0, found.size, b""), replacing)
        return Version(name, VersionKind.RECENT, file, version, client, clock_us=clock_us)

    oldest = 0  # The oldest change so far that has its content.
    wanted = name_range(name)
    end = history.next_version
    lowest = min(before, history.first_version)  # A version that leaves the history later may be listed by then.
    for start, found in search.find(history, wanted, range(max(before, history.first_with_content), end)):
        if oldest := next(iter(found), 0):
            break
        yield start, None
    for start, found in search.find(history, wanted, range(min(before, end)), reverse=True):
        for version in takewhile(lambda each: each >= history.first_version, reversed(found)):
            # Nobody has seen a version that its own transaction has replaced, and an undo must not stop there.
            is_transient = 0 < oldest <= history.transactions.end_of(version)
            replacing = oldest
            event = history.change(version)
            if version >= history.first_with_content:
                oldest = version
            if is_transient or is_purged(version):
                yield version, None
            elif event.kind in (EventKind.DELETE, EventKind.EXPIRE):
                kind = VersionKind.RECENT_DELETION
                file = File(version, 0, 0, b"")
                yield version, Version(name, kind, file, version, event.client, clock_us=event.clock_us)
            else:
                yield version, recent(version, replacing, event.client, event.clock_us)
        yield start, None
    version = history.replaced[oldest].version
    if 0 < version < lowest and not is_purged(version):
        yield version, recent(version, oldest)


def all_versions(
    state: State, prefixes: tuple[Name, ...], query: ListAllVersions, start: Name
) -> Generator[Version | None, None, None]:
    """Yield the versions and tombstones of many files, by path from ``start`` on, and then newest first."""
    index = state.kept.index.copy()
    parent = query.prefix if query.with_folders else None
    with closing(state.table.view_by_path(prefixes, start)) as view:
        read = view.next_slice if parent is None else partial(view.next_entries, prefix=parent)
        files = chain.from_iterable(iter(partial(read, _FILES_AT_ONCE), []))
        with_rows = merge(*(_entries(index, prefix, path_of(start), parent) for prefix in prefixes), key=_path)
        for name, group in groupby(merge(files, with_rows, key=_path), itemgetter(0)):
            _, current = next(group)  # The merge is stable, so the file comes before the entry for its rows.
            if current is FOLDER:
                yield Version(name, VersionKind.FOLDER, FOLDER, 0)
            elif not query.only_deleted:
                last = query.before - 1 if name == start else state.version
                yield from _versions_of(index, name, current, last)
                yield None
            else:
                newest = None if current else next(index.rows_of(name, mask=KEPT, reverse=True), None)
                yield None if newest is None else _version_of(newest)


def _path(entry: tuple[Name, File | None]) -> bytes:
    return path_of(entry[0])


def _entries(index: RowIndex, prefix: Name, start: bytes, parent: Name | None) -> Iterator[tuple[Name, File | None]]:
    """Yield the names with rows from a path on. With ``parent``, `FOLDER` stands for those in each of its folders."""
    for low, high in path_ranges(prefix):
        names = index.names_between(max(low, start), high)
        while (name := next(names, None)) is not None:
            if not name.startswith(prefix):
                continue
            folder = b"" if parent is None else folder_of(name, parent)
            if folder:
                yield folder, FOLDER
                names = index.names_between(after_entry(folder, is_folder=True), high)
            else:
                yield name, None
