"""Why a server has stopped without a signal, for the supervisor of a local cluster.

The exit status can't tell: it is 0 after every clean stop, so that systemd doesn't restart the server. Instead, the
server leaves an empty file, which needs no room on a full disk, and removes the file when it starts again.
"""

from __future__ import annotations

import os
from contextlib import suppress
from enum import StrEnum
from pathlib import Path


class StopReason(StrEnum):
    """Each value is the name of a file. If a server has several, the first counts."""

    LEFT_CLUSTER = "left-cluster"
    CLIENT = "stopped-by-client"


def record(directory: Path, reason: StopReason) -> None:
    """Note a reason in a server's directory, if that is writable."""
    with suppress(OSError):
        (directory / reason).touch()


def clear(directory: Path) -> None:
    """Remove the reasons for the previous stop."""
    for each in StopReason:
        with suppress(OSError):
            (directory / each).unlink()


def read(directory: Path) -> StopReason | None:
    """Return the reason in a server's directory."""
    return next((each for each in StopReason if os.path.exists(directory / each)), None)
