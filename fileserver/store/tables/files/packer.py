"""Decides which files are packed, and when.

Theory of operation
    Most files are written once, so new files are packed even if there is plenty of memory. A file that is changed again
    raises the number that may stay unpacked, up to the server's budget. So the working set soon stays unpacked.

    While there are too many, a *hand* sweeps through the unpacked names, and packs one page's files at a time. It keeps
    no record of use, which would slow down every write. A busy file is merely packed and unpacked once per sweep.

    Packing is a part of applying the log, so that it keeps up with any load, and also with the replay at a start.
"""

from __future__ import annotations

from itertools import islice
from typing import Final

import attrs

from fileserver.model.files import Name
from fileserver.model.names import end_of_prefix
from fileserver.store.meter import Work
from fileserver.store.tables.files.file_map import FileMap
from fileserver.store.tables.files.file_table import FileTable

_PACKED_PER_WAITING: Final = 16
"""One new file may wait for this many packed ones, so that each rewrite of a page adds several."""
_VISITS_PER_ARRIVAL: Final = 4
"""Bounds the work, since the hand may find only files that can't be packed."""
_ARRIVALS_MAX: Final = 5000
"""After an upgrade or a mass expiry, millions may have arrived, and clients wait while the packer runs."""
_PAGES_PER_SLICE: Final = 16


@attrs.define(eq=False)
class Packer:
    """Keeps the unpacked files of a table within their limits."""

    _hand: Name = attrs.field(default=b"", init=False)

    def run(self, table: FileTable) -> Work[None]:
        """Pack files in proportion to those that have arrived since the last call."""
        files = table.files
        visits = _VISITS_PER_ARRIVAL * min(files.unpacked.arrivals, _ARRIVALS_MAX)
        files.unpacked.arrivals = 0
        pages = 0
        # A snapshot holds on to the pages that it began with, so rewriting them would double their memory.
        while visits > 0 and _has_too_many(files) and not table.is_being_saved:
            names = self._advance(files)
            files.pack(names)
            visits -= len(names)
            pages += 1
            if pages % _PAGES_PER_SLICE == 0:
                yield

    def _advance(self, files: FileMap) -> list[Name]:
        """Move the hand past some unpacked names that belong to one page, and return them."""
        last_end = end_of_prefix(b"")
        start = next(files.unpacked.names_between(self._hand, last_end), files.unpacked.names[0])
        end = files.packed.end_of_page(start) or last_end
        names = [*islice(files.unpacked.names_between(start, end), files.limits.page_files)]
        self._hand = names[-1] + b"\0"
        return names


def _has_too_many(files: FileMap) -> bool:
    waiting = files.limits.unpacked_min + files.packed.files // _PACKED_PER_WAITING
    return len(files.unpacked.names) > min(waiting + files.reused, files.limits.unpacked_max)
