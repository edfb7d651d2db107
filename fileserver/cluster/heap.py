"""The memory that the C library keeps for reuse after it was freed. This does nothing without glibc.

Source: malloc_trim(3), mallinfo2(3).
"""

from __future__ import annotations

import ctypes
from typing import Final

_LIBRARY: Final = ctypes.CDLL(None)
_FIELDS: Final = "arena ordblks smblks hblks hblkhd usmblks fsmblks uordblks fordblks keepcost"


class _Statistics(ctypes.Structure):
    _fields_ = tuple((name, ctypes.c_size_t) for name in _FIELDS.split())


def reusable_bytes() -> int:
    """Return how much of the address space is free for new allocations."""
    mallinfo2 = getattr(_LIBRARY, "mallinfo2", None)
    if mallinfo2 is None:
        return 0
    mallinfo2.restype = _Statistics
    return int(mallinfo2().fordblks)


def return_to_system() -> None:
    """Give free pages back to the system. By itself, the library only does so at the end of the heap."""
    malloc_trim = getattr(_LIBRARY, "malloc_trim", None)
    if malloc_trim is not None:
        malloc_trim(ctypes.c_size_t(0))
