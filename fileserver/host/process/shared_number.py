"""A number that one process sets and another reads without a system call."""

from __future__ import annotations

import mmap
import os
import tempfile
from typing import Final

_SIZE_BYTES: Final = 8


class SharedNumber:
    """An unsigned 64-bit number in shared memory. It is aligned, so a reader never sees half of a change."""

    def __init__(self, descriptor: int | None = None) -> None:
        """Take over the descriptor of another process's number, or else create one with the value 0."""
        self.descriptor: Final = _new_memory() if descriptor is None else descriptor
        self._memory: Final = mmap.mmap(self.descriptor, _SIZE_BYTES)
        self._cell: Final = memoryview(self._memory).cast("Q")

    def get(self) -> int:
        """Return the value."""
        return self._cell[0]

    def set(self, value: int) -> None:
        """Change the value."""
        self._cell[0] = value

    def close(self) -> None:
        """Release the memory and the descriptor."""
        self._cell.release()
        self._memory.close()
        os.close(self.descriptor)


def _new_memory() -> int:
    """Return the descriptor of a file without a name. On Linux it needs no disk, which may be full."""
    if hasattr(os, "memfd_create"):
        descriptor: int = os.memfd_create("number")
    else:
        with tempfile.TemporaryFile() as file:
            descriptor = os.dup(file.fileno())
    os.write(descriptor, bytes(_SIZE_BYTES))
    return descriptor
