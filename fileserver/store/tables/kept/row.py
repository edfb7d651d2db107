"""What the store knows of one change under a rule."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Annotated, Any, Final, NamedTuple

from fileserver.model.content.contents import Content
from fileserver.model.files import Attributes, File, Name, PackedOrigin, as_file
from fileserver.model.keeping.kept import UNPROTECTED, Instant, Protection
from fileserver.model.schema import ClockUs, Since, StoredAs
from fileserver.model.versions import (
    KEPT_DEADLINES_SINCE,
    PROTECTION_SINCE,
    RENAMES_FOLLOWED_SINCE,
    REVERTS_CHARGED_ONCE_SINCE,
)

# A row has exactly one of the first three flags.
CURRENT: Final = 1
KEPT: Final = 2
TOMBSTONE: Final = 4
NULL: Final = 8
"""S3 calls the row's id ``null``. At most one row of a name has this flag."""
HAS_CONTENT: Final = 16
"""If a kept version has neither this flag nor `EDITED`, its content is the beginning of the next row's."""
BARE: Final = 32
"""The tombstone has removed no file. It counts as a file for quotas, because no kept version bounds such tombstones."""
EDITED: Final = 64
"""The kept version holds only how it differs from the next (:mod:`fileserver.store.content.reverse_deltas`)."""
PAST: Final = KEPT | TOMBSTONE
ANY_ROW: Final = CURRENT | PAST

RENAMED_AWAY: Final = 1
"""The file has moved to an unused name."""
RENAMED_OVER: Final = 2
"""The file has moved to a name that had a file or a past, as the temporary file of an atomic save does."""
DELETED_AFTER_RENAME: Final = 3
"""The file was deleted with the content that a rename had brought, as the backup of an atomic save is."""


class Row(NamedTuple):
    """A current version, a kept version or a tombstone.

    `since` and `until` are the first versions of transactions. So a row is visible at the version ``at`` if
    ``since <= at < until``, and no instant shows half of a transaction. A row that has become current again keeps
    its `since`, and the time in between is a gap.
    """

    name: Name
    flags: int
    id: int
    """The version of the change. Unlike `version`, it stays if the row becomes current again or gets new times."""
    version: int
    since: int
    since_us: int
    """The date of `since`."""
    until: int = 0
    """0 while no change has followed."""
    until_us: int = 0
    until_clock_us: ClockUs = 0
    size: int = 0
    modified_us: int = 0
    charged_bytes: int = 0
    """What counts for quotas. Content that the next row, the file or its new name has is charged there."""
    ttl_seconds: Annotated[int, Since(KEPT_DEADLINES_SINCE)] = 0
    """The TTL with which a kept version comes back, or a current one began (:mod:`fileserver.model.keeping.ttls`)."""
    rename: Annotated[int, Since(RENAMES_FOLLOWED_SINCE)] = 0
    """`RENAMED_AWAY` or `RENAMED_OVER`, if a rename has ended the kept version; or `DELETED_AFTER_RENAME`."""
    content: Content = b""
    attributes: Attributes = ()
    client: bytes = b""
    origin: PackedOrigin = ()
    protection: Annotated[Protection, Since(PROTECTION_SINCE), StoredAs("lock")] = UNPROTECTED
    content_id: Annotated[int, Since(REVERTS_CHARGED_ONCE_SINCE)] = 0
    """The id of the first row with this content, if a revert has shared it. Even a current row then has its `size`."""

    def file(self, content: Content = b"") -> File:
        """Return the kept version as a file, which never expires."""
        return as_file((self.version, 0, self.size, content, self.attributes, self.modified_us, self.origin))

    @property
    def identity(self) -> int:
        """The identity of the kept version's file."""
        return self.file().identity

    @property
    def began(self) -> Instant:
        """When the row became the latest."""
        return Instant(self.since, self.since_us)

    def ended(self, until: int, until_us: int, until_clock_us: int) -> Row:
        """Return the row with another end, three times as fast as ``_replace``."""
        return as_row((*self[:6], until, until_us, until_clock_us, *self[9:]))


NUMBERS: Final = slice(Row._fields.index("id"), Row._fields.index("content"))
"""The fields of a row that take eight bytes each."""
OTHERS: Final = slice(NUMBERS.stop, Row._fields.index("protection"))
"""The fields after them, which are objects. The remaining ones have optional columns, since few rows use them."""
as_row: Final[Callable[[tuple[Any, ...]], Row]] = partial(tuple.__new__, Row)
"""Make a row of all its fields, twice as fast as ``Row(*fields)``."""
