"""Modification times that let rsync and rclone see each change.

Such tools skip a file whose path, size and time equal those of their copy, and rsync compares only whole seconds. Files
that were written together often have the same size and second, and renames can bring one to the path of another. So a
file whose content is new at its path gets a slightly later time if it would otherwise pass for an earlier one.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

COMPARED_BACKUPS: Final = 7
"""The copy may be older than the previous backup, because sending can fail. Each backup costs a lookup per new file."""
_SECOND_NS: Final = 10**9
_STEP_NS: Final = 2 * _SECOND_NS
"""FAT has only even seconds."""


class EarlierTimes:
    """The sizes and times of the files in the newest backups."""

    def __init__(self, backups: Sequence[Path]) -> None:
        """The backups are ordered from the newest to the oldest."""
        self._backups: Final = [os.fsencode(each) + b"/" for each in backups[:COMPARED_BACKUPS]]

    def distinct(self, path: bytes, size: int, mtime_ns: int, shared: os.stat_result | None = None) -> int:
        """Return the time, or a later one if it is taken. Links to ``shared`` have this content, and don't count."""
        if not size:
            return mtime_ns
        taken = []
        for backup in self._backups:
            try:
                found = os.lstat(backup + path)
            except OSError:
                continue
            if found.st_size == size and not (shared and os.path.samestat(found, shared)):
                taken.append(found.st_mtime_ns)
        while any(abs(mtime_ns - each) < _SECOND_NS for each in taken):
            mtime_ns += _STEP_NS
        return mtime_ns
