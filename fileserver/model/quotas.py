"""Limits for all files together whose names begin with a prefix.

A change is refused if it would add to what exceeds a limit afterwards. So a quota can be set below what is used
already: files can still be deleted, or replaced by smaller ones.
"""

from __future__ import annotations

from typing import TypeAlias

import attrs

from fileserver.model.schema import Derived
from fileserver.model.values import mutable

Growth: TypeAlias = tuple[bytes, int, int]
"""A file's name, and how many bytes and files a change adds."""


@mutable
class Quota:
    """The limits for one prefix, and what is used of them."""

    prefix: bytes
    bytes_max: int
    """0 for any number."""
    files_max: int
    """0 for any number."""
    used_bytes: Derived[int] = 0
    used_files: Derived[int] = 0
    unused_bytes: Derived[int] = attrs.field(default=0, eq=False)
    """The rest of the blobs that copied ranges keep on disk. It counts towards the limit, but only servers know it."""

    @property
    def shown_bytes(self) -> int:
        """The usage for clients. Discounts for reverts can outlast content that left before the quota was set."""
        return max(self.used_bytes, 0)

    @property
    def fullness(self) -> float:
        """The used share of the tighter limit."""
        bytes_share = (self.used_bytes + self.unused_bytes) / self.bytes_max if self.bytes_max else 0
        files_share = self.used_files / self.files_max if self.files_max else 0
        return max(bytes_share, files_share, 0)

    @property
    def is_exceeded(self) -> bool:
        """Whether more is used than a limit allows."""
        return 0 < self.bytes_max < self.used_bytes + self.unused_bytes or 0 < self.files_max < self.used_files

    def is_exceeded_by(self, added_bytes: int, added_files: int) -> bool:
        """Return whether a change that adds this much has to be refused."""
        too_many_bytes = added_bytes > 0 and 0 < self.bytes_max < self.used_bytes + self.unused_bytes + added_bytes
        too_many_files = added_files > 0 and 0 < self.files_max < self.used_files + added_files
        return too_many_bytes or too_many_files
