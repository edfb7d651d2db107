"""A library that is loaded before a server's C library, to slow flushes down and to change the wall clock.

A page of memory shared with the server says what to do, so it can change while the server runs. libfaketime isn't used,
because its version 0.9.10 makes timed waits for locks return at once after a jump: Python's idle threads then spin, and
the server starves.
"""

from __future__ import annotations

import mmap
import shutil
import struct
from importlib import resources
from pathlib import Path

from lab.system_tools import run_tool

_PAGE = struct.Struct("=QqQ")
_DELAY_AT = 0
_CLOCK_AT = 8
_SLOWED_AT = 16


def build_library(directory: Path) -> Path | None:
    """Compile the library in a directory; return None if there is no C compiler.

    Raises:
        OSError: the compiler reports an error.
    """
    compiler = shutil.which("cc") or shutil.which("gcc") or shutil.which("clang")
    if compiler is None:
        return None
    source = directory / "preload.c"
    source.write_bytes(resources.files("lab.torture").joinpath("preload.c").read_bytes())
    library = directory / "preload.so"
    run_tool(compiler, "-O2", "-shared", "-fPIC", "-o", str(library), str(source), "-ldl")
    return library


class Controls:
    """Controls the disk speed and the wall clock of one server, even before it runs."""

    def __init__(self, library: Path | None, file: Path) -> None:
        """Create the shared page, with no fault.

        Args:
            library: the library, or None if there is none. Then the controls have no effect.
            file: where to create the page.
        """
        self._library = library
        self._file = file
        file.write_bytes(_PAGE.pack(0, 0, 0))
        with file.open("r+b") as opened:
            self._page = mmap.mmap(opened.fileno(), _PAGE.size)

    def environment(self) -> dict[str, str]:
        """Return the environment variables that the server needs."""
        if self._library is None:
            return {}
        return {"LD_PRELOAD": str(self._library), "QUINTET_TORTURE_PAGE": str(self._file)}

    def set_flush_delay(self, delay_us: int) -> None:
        """Delay each flush by this much, including those that are being delayed now."""
        struct.pack_into("=Q", self._page, _DELAY_AT, delay_us)

    def slowed_count(self) -> int:
        """Return how many flushes were delayed so far."""
        return int(struct.unpack_from("=Q", self._page, _SLOWED_AT)[0])

    def set_clock(self, ahead_us: int) -> None:
        """Set how far the wall clock is ahead of the true time."""
        struct.pack_into("=q", self._page, _CLOCK_AT, ahead_us)

    def close(self) -> None:
        """Close the page."""
        self._page.close()
