"""The last resort for a start or ``recover`` on a full disk, where no client can delete files first."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import TypeVar

from raftnode.storage import reserve, reserved_inodes
from raftnode.storage.errors import FULL_ERRORS, DiskFull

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
    paths = [directory / name for name in reserve.NAMES]
    paths += directory.glob(f"{reserved_inodes.PREFIX}*")
    for path in paths:
        with suppress(OSError):
            # XFS frees a deleted file's blocks only in the background, so truncate it first.
            os.close(os.open(path, os.O_WRONLY | os.O_TRUNC | os.O_NOFOLLOW))
        with suppress(OSError):
            path.unlink()
    return step()
