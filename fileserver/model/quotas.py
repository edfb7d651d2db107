"""Limits for all files together whose names begin with a prefix.

A change is refused if it would add to what exceeds a limit afterwards. So a quota can be set below what is used
already: files can still be deleted, or replaced by smaller ones.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TypeAlias

import attrs

Growth: TypeAlias = tuple[bytes, int, int]
"""A file's name, and how many bytes and files a change adds."""


@attrs.define
class Quota:
    """The limits for one prefix, and what is used of them."""

    prefix: bytes
    bytes_max: int
    """0 for any number."""
    files_max: int
    """0 for any number."""
    used_bytes: int = 0
    used_files: int = 0

    def add(self, name: bytes, size: int, files: int) -> None:
        """Count what a change adds, or takes away."""
        if name.startswith(self.prefix):
            self.used_bytes += size
            self.used_files += files

    def allows(self, growth: Iterable[Growth]) -> bool:
        """Return whether changes fit into the limits together."""
        own = [(size, files) for name, size, files in growth if name.startswith(self.prefix)]
        added_bytes, added_files = sum(size for size, _ in own), sum(files for _, files in own)
        return not (
            (added_bytes > 0 and 0 < self.bytes_max < self.used_bytes + added_bytes)
            or (added_files > 0 and 0 < self.files_max < self.used_files + added_files)
        )
