"""Tests of local paths that raise OSError if they can't find out the answer.

Since Python 3.14, the methods of ``Path`` with these names return False after any error. Data that is merely
unreadable, for lack of permission or because of a failing disk, would then look as if it didn't exist.
"""

from __future__ import annotations

import errno
import stat
from pathlib import Path
from typing import Final

_MISSING: Final = frozenset((errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.EINVAL))
"""EINVAL is how Windows rejects a name that no file can have."""


def exists(path: Path) -> bool:
    """Return whether a path leads to anything."""
    return _mode_of(path) is not None


def is_dir(path: Path) -> bool:
    """Return whether a path leads to a directory."""
    mode = _mode_of(path)
    return mode is not None and stat.S_ISDIR(mode)


def is_file(path: Path) -> bool:
    """Return whether a path leads to a regular file."""
    mode = _mode_of(path)
    return mode is not None and stat.S_ISREG(mode)


def _mode_of(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except OSError as error:
        if error.errno not in _MISSING:
            raise
        return None
