"""System calls that differ between Linux, macOS and Windows, behind plain functions.

This module imports on all three. `fileserver.platforms` covers what only the file server needs.
"""

from __future__ import annotations

import errno
import os
import sys
from typing import Final

if sys.platform != "win32":
    import fcntl

LISTENERS_CAN_OVERLAP: Final = sys.platform == "darwin"
"""Whether SO_REUSEADDR lets a socket bind 127.0.0.1 while another listens on the same port of all interfaces."""
_NO_FULL_FLUSH: Final = frozenset((errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL))
"""How file systems such as SMB reject F_FULLFSYNC. On macOS, the first two are different numbers."""


def flush(descriptor: int) -> None:
    """Make a file or a directory survive a power failure, with all its metadata. Raises OSError."""
    if sys.platform == "darwin":
        # Apple's fsync leaves the data in the drive's cache, so it is only the fallback for file systems that offer
        # nothing better. It mustn't follow an I/O error: a second flush may succeed although the data is lost.
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            if error.errno not in _NO_FULL_FLUSH:
                raise
    os.fsync(descriptor)


def flush_data(descriptor: int) -> None:
    """Make a file's content and size survive a power failure. Raises OSError."""
    if sys.platform == "linux":
        os.fdatasync(descriptor)
    else:
        flush(descriptor)
