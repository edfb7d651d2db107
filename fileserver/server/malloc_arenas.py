"""Let all threads allocate memory from one arena, so that what one frees can be used by the others.

By default glibc gives each thread an arena of its own. Then the memory with which a worker thread has read the log at
startup stays with the process, although nothing uses it any more: a server with 286 MiB of files took 565 MiB after a
restart, and takes 344 MiB with one arena. Separate arenas let threads allocate in parallel, which Python threads hardly
ever do.

Source: mallopt(3).
"""

from __future__ import annotations

import ctypes
from typing import Final

_M_ARENA_MAX: Final = -8


def use_one_arena() -> None:
    """Call this before starting threads. It does nothing where the C library isn't glibc."""
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None:
        mallopt(_M_ARENA_MAX, 1)
