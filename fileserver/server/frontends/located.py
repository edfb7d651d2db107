"""A range of a file that the gateway reads from the server's blobs by itself (:mod:`fileserver.gateway.direct_reads`).

Its connection holds the range. That keeps the blobs' files, even if the version is deleted and leaves the history.
"""

from __future__ import annotations

from itertools import accumulate
from typing import Final, NamedTuple

from fileserver.model.answers import Excerpt, Locations
from fileserver.model.content.blobs import Extent, Location
from fileserver.model.content.contents import is_hole, pieces_of, slice_of
from fileserver.model.queries import Locate, ReadRange

_LOCATED_MAX: Final = 5000
"""More than the largest file has whole blobs. Listing that many takes about 10 ms."""


class LocatedRange(NamedTuple):
    """The query for a range, and its content."""

    query: Locate
    whole: Excerpt

    def locations(self) -> Locations:
        """Return where the content is on disk."""
        pieces = pieces_of(self.whole.content)[:_LOCATED_MAX]
        placed = zip(accumulate(map(len, pieces), initial=self.query.start), pieces, strict=False)
        extents = [(at, it) for at, it in placed if isinstance(it, Extent) and not is_hole(it)]
        return Locations([Location(at, it.blob.id, it.start, it.end) for at, it in extents])

    def part(self, query: ReadRange) -> Excerpt | None:
        """Return a part of the range; None if the query asks for anything else."""
        own = self.query
        start = query.start - self.query.start
        if (query.name, query.version) != (own.name, own.version) or not 0 <= start <= own.length - query.length:
            return None
        return Excerpt(self.whole.file, self.whole.clock_us, slice_of(self.whole.content, start, start + query.length))
