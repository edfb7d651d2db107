"""A view of all rows as files (:mod:`fileserver.store.formats.dumped_rows`), for dumps and checkpoints.

The rows come in descending order, in which none needs content from a later one.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from fileserver.model.content.contents import size_of
from fileserver.model.files import File, Name
from fileserver.store.content.reverse_deltas import is_delta
from fileserver.store.tables.files.views import StoreView
from fileserver.store.tables.kept.row import EDITED, HAS_CONTENT, KEPT, NULL, Row
from fileserver.store.tables.kept.row_index import RowIndex

SEPARATOR: Final = b"\t"
"""Follows the row's own name in the name of such a file."""


def is_charged_elsewhere(row: Row) -> bool:
    """Return whether a kept version has content of its own that quotas do not count."""
    return row.flags & ~NULL == KEPT | HAS_CONTENT and row.size > 0 and not row.charged_bytes


def is_complete(row: Row) -> bool:
    """Return whether a row has as much content as its details say."""
    if row.flags & EDITED:
        return is_delta(row.content, row.size)
    return size_of(row.content) == (row.size if row.flags & HAS_CONTENT else 0)


class DumpView:
    """All rows as they were when it was made. It is read like a `StoreView`."""

    def __init__(self, index: RowIndex, as_file: Callable[[Row], tuple[Name, File]]) -> None:
        self._rows = index.copy().all_rows(reverse=True)
        self._as_file: Final = as_file

    def next_slice(self, limit: int, limit_bytes: int) -> list[tuple[Name, File]]:
        """Return the next rows, up to a limit of their number and their content; nothing at the end."""
        files: list[tuple[Name, File]] = []
        for row in self._rows:
            name, file = self._as_file(row)
            files.append((name, file))
            limit_bytes -= file.size
            if len(files) == limit or limit_bytes <= 0:
                break
        return files

    def close(self) -> None:
        """Release the rows."""
        self._rows = iter(())


def next_of_both(view: StoreView, kept: DumpView, limit: int, limit_bytes: int) -> list[tuple[Name, File]] | None:
    """Return the next files, and after them the rows; None at the end. A slice of only newer files is empty."""
    files = [] if view.closed else view.step(limit, limit_bytes)
    if view.closed:  # The step may have closed it.
        return kept.next_slice(limit, limit_bytes) or None
    return files
