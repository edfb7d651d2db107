"""Find the process behind a pid file. Clients do that at every start, so this loads none of the server's modules."""

from __future__ import annotations

import fcntl
from contextlib import suppress
from pathlib import Path

from fileserver.platforms import inspection


def holder(path: Path, *, is_thorough: bool = False) -> int | None:
    """Return the id of the process that holds the file, or None if the file is free or contains no id yet.

    On Linux this never locks the file. Elsewhere it tests the lock, but only if a process with that id runs. A
    starting server takes the lock a moment before it erases the old id, which only a thorough check notices there.

    Raises:
        OSError: the process belongs to another user.
    """
    with suppress(FileNotFoundError, ProcessLookupError):
        text = path.read_text(encoding="ascii", errors="replace").strip()
        if text.isdigit() and _has_open(int(text), path, is_thorough=is_thorough):
            return int(text)
    return None


def _has_open(process_id: int, path: Path, *, is_thorough: bool) -> bool:
    """Whether the process has the file open. An id left by a killed server may belong to another program by now."""
    has_open = inspection.has_open(process_id, path, is_thorough=is_thorough)
    if has_open is None:
        return _is_locked(path)
    return has_open


def _is_locked(path: Path) -> bool:
    try:
        with path.open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False
