"""How a new cluster takes over the files of a backup, with their versions.

Theory of operation
    An import has three steps: `BeginImport`, an `ImportFile` for each file, and `EndImport`, which sets the users and
    quotas. If the backup has users, they replace those of the new cluster. Only a store in which nothing was ever
    changed accepts the first step. Its versions continue :data:`SKIPPED_VERSIONS` above that command's
    ``last_version``, which the client chooses with :func:`last_skipped_version`.

    Until the import ends, all other changes are refused. So each step can be sent again at any time, through any
    server, and an interrupted import can start from the beginning. The files' time to live counts from the first
    step: one that has expired in the meantime isn't created again.
"""

from __future__ import annotations

from typing import Final

import attrs

SKIPPED_VERSIONS: Final = 10**12
"""Enough for a year of 30,000 changes per second."""
IMPORTED_VERSION_MAX: Final = 2**62
_EARLIEST_DATE_US: Final = 1_700_000_000 * 10**6
"""A clock that shows an earlier date (2023) hasn't been set."""


def last_skipped_version(last_known: int, date_us: int) -> int:
    """Return the version after which a restored or recovered cluster goes on.

    Clusters made from the same data know nothing of each other, and share only the date. So versions go on from the
    microseconds since 1970: no cluster makes a million changes per second, and they stay below 2**53 until 2255. If the
    clock is evidently wrong, a fixed number of versions is skipped instead.
    """
    return date_us if date_us > max(last_known, _EARLIEST_DATE_US) else last_known + SKIPPED_VERSIONS


@attrs.frozen(slots=True)
class Import:
    """An import that has begun and not ended."""

    backup: bytes
    """Tells one backup from another."""
    since_us: int
    """When it began, in microseconds of the cluster clock."""
