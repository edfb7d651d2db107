"""What to mount, and how."""

from __future__ import annotations

import time
from collections.abc import Callable
from datetime import datetime
from typing import NamedTuple


class MountOptions(NamedTuple):
    """The settings of one mount."""

    folder: bytes = b""
    """A path that is empty or ends in a slash."""
    is_read_only: bool = False
    is_cached: bool = False
    """Whether lookups, listings and opens for reading may lag behind other machines, as far as the watch does."""
    at: int | datetime | None = None
    """The instant of the past to show, which implies `is_read_only`."""
    skips_unknown: bool = False
    """Whether files that aren't known at that instant are left out."""
    uid: int = 0
    """With `gid`, the owner of files that have none."""
    gid: int = 0
    allows_others: bool = False
    """Whether other users of the machine may use the mount."""
    spool_directory: str | None = None
    """Where unsaved writes are kept; None for the system's temporary directory."""
    date_ns: Callable[[], int] = time.time_ns
    report: Callable[[str], None] = lambda _line: None
    """Takes a line for the operator, since an error number can't explain much."""
