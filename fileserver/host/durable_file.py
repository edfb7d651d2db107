"""Write small files that survive a crash whole: with the old text or the new text, never a mixture."""

from __future__ import annotations

import os
from pathlib import Path

from raftnode.storage.filesystem import OsFileSystem


def write_durably(path: Path, text: str, mode: int = 0o666) -> None:
    """Create or replace a file, and flush it to the disk. If this fails, the old file is still there."""
    temporary = path.with_suffix(".tmp")
    try:
        temporary.unlink(missing_ok=True)  # One that a crash has left may have another mode.
        with open(temporary, "x", encoding="utf-8", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
        temporary.rename(path)
    except OSError:
        temporary.unlink(missing_ok=True)
        raise
    OsFileSystem().flush_directory(path.parent)
