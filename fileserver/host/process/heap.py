"""Controls the memory that the C library keeps for reuse after it was freed. This does nothing without glibc.

Source: mallopt(3), malloc_trim(3), mallinfo2(3).
"""

from __future__ import annotations

import ctypes
from typing import Final

_LIBRARY: Final = ctypes.CDLL(None)
_FIELDS: Final = "arena ordblks smblks hblks hblkhd usmblks fsmblks uordblks fordblks keepcost"
_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3
_M_ARENA_MAX: Final = -8


class _Statistics(ctypes.Structure):
    _fields_ = tuple((name, ctypes.c_size_t) for name in _FIELDS.split())


def _call(name: str, *arguments: object) -> None:
    function = getattr(_LIBRARY, name, None)
    if function is not None:
        function(*arguments)


def use_one_arena() -> None:
    """Let each thread use what the others have freed. Call this before starting any.

    With an arena for each thread, the memory with which a worker has read the log at startup stays with the process.
    Separate arenas let threads allocate in parallel, which Python threads hardly ever do.
    """
    _call("mallopt", _M_ARENA_MAX, 1)


def reuse_buffers() -> None:
    """Keep large buffers when they are freed. Otherwise the kernel maps and zeroes pages for each piece of a file."""
    _call("mallopt", _M_MMAP_THRESHOLD, 2 << 20)
    _call("mallopt", _M_TRIM_THRESHOLD, 64 << 20)


def reusable_bytes() -> int:
    """Return how much of the address space is free for new allocations."""
    mallinfo2 = getattr(_LIBRARY, "mallinfo2", None)
    if mallinfo2 is None:
        return 0
    mallinfo2.restype = _Statistics
    return int(mallinfo2().fordblks)


def return_to_system() -> None:
    """Give free pages back to the system. By itself, the library only does so at the end of the heap."""
    _call("malloc_trim", ctypes.c_size_t(0))
