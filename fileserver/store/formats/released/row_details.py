"""The details of a dumped row in the backups of formats 3 and 4 (:mod:`fileserver.store.formats.dumped_rows`).

They are eight numbers and the client, separated by commas. The cluster clock means nothing to another cluster, so one
of the numbers is an age.
"""

from __future__ import annotations

from typing import Final

from fileserver.model.files import VERSION_MAX, Name
from fileserver.store.tables.kept.row import EDITED, KEPT, NULL, Row

UNBROKEN: Final = b"+"
"""A restore puts this in front of the details to say that the backup lacks no row between this one and its content."""
_UNCHARGED: Final = 128
"""A flag that only dumps have: the content counts for quotas under the name that a rename has given it."""
_NUMBERS: Final = 8


def parse_details(name: Name, version: int, details: bytes, clock_us: int) -> tuple[Row, bool]:
    """Return a row without content, and whether that is charged elsewhere. Raises ValueError."""
    *words, client = details.split(b",", _NUMBERS)
    numbers = [*map(int, words)]
    flags, row_id, since, since_us, until, until_us, age_us, size = numbers
    if not all(0 <= number < VERSION_MAX for number in numbers):
        raise ValueError("the details of a version are out of range")
    row = Row(
        name=name,
        flags=flags & ~_UNCHARGED,
        id=row_id,
        version=version,
        since=since,
        since_us=since_us,
        until=until,
        until_us=until_us,
        until_clock_us=clock_us - age_us if until else 0,
        size=size,
        client=client,
    )
    return row, bool(flags & _UNCHARGED)


def describes_reverse_delta(details: bytes) -> bool:
    """Return whether these are the details of a version whose content is a reverse delta."""
    flags = details.removeprefix(UNBROKEN).partition(b",")[0]
    return flags in (b"%d" % (KEPT | EDITED), b"%d" % (KEPT | EDITED | NULL))
