"""What the table of kept versions is told about a change."""

from __future__ import annotations

import attrs

from fileserver.model.content.contents import Content, size_of
from fileserver.model.files import Attributes, File, Name


@attrs.define
class FileChange:
    """One change of one file."""

    name: Name
    old: File | None
    new: File | None
    version: int
    since: int
    """The first version of its transaction."""
    date_us: int
    clock_us: int
    client: bytes = b""
    is_append: bool = False
    old_unused_bytes: int = 0
    delta: Content | None = None
    """Set if patches have kept some of the old content."""
    freed_bytes: int = 0
    """What only reverse deltas hold of blobs from now on, beside their own bytes."""
    is_renamed: bool = False
    """Whether the old content is charged under another name from now on."""
    only_times: bool = False
    tombstone_attributes: Attributes = ()
    rename: int = 0
    """How a rename has taken the old file away, if one has (:attr:`Row.rename`)."""
    writes_lock: bool = False
    """Whether a lock takes the place of the old file. It gets no row, so `new` is None."""
    releases_lock: bool = False
    """Whether a lock is removed that took the place of a kept version. It has no row, so `old` is None."""
    restores: int = 0
    """The earlier version of this name whose content the new one shares, if any."""
    is_renamed_in_net: bool = False
    """Like `is_renamed`, but for the safety net."""

    def kept_bytes(self) -> int:
        """Return what keeping the old version is charged."""
        if self.delta is not None:
            return size_of(self.delta) + self.freed_bytes
        if self.is_append or self.is_renamed or self.old is None:
            return 0
        return self.old.size + self.old_unused_bytes
