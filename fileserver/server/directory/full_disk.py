"""The last resort for a start or ``recover`` on a full disk, where no client can delete files first."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from raftnode.storage.errors import FULL_ERRORS, DiskFull
from raftnode.storage.filesystem import OsFileSystem
from raftnode.storage.reserve import free_reserve

_Result = TypeVar("_Result")


def retry_without_reserve(directory: Path, step: Callable[[], _Result]) -> _Result:
    """Run a repeatable step while the storage is closed. If the disk is full, free the whole reserve and try again.

    The parts that storage frees by itself may not suffice: XFS needs far more space to create a file than the file
    takes. Opening the storage takes back what is left.
    """
    try:
        return step()
    except DiskFull:
        pass
    except OSError as error:
        if error.errno not in FULL_ERRORS:
            raise
    free_reserve(OsFileSystem(), directory)
    return step()
