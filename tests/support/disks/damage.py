"""Ways to damage a file in a real data directory."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

Harm = Callable[[Path], None]


def flip(path: Path) -> None:
    """Flip a bit in the middle of what has been written."""
    with path.open("r+b") as file:
        if data := file.read().rstrip(b"\0"):
            offset = len(data) // 2
            os.pwrite(file.fileno(), bytes([data[offset] ^ 1]), offset)


def shorten(path: Path) -> None:
    os.truncate(path, len(path.read_bytes().rstrip(b"\0")) // 2)


def delete(path: Path) -> None:
    path.unlink()
