"""The settings of a new cluster that depend on its first machine's memory."""

from __future__ import annotations

from typing import Final

from fileserver.host.process.free_memory import usable_bytes
from fileserver.store.tables.history.history import HISTORY_BYTES_DEFAULT

_SMALL_MACHINE_BYTES: Final = 900 << 20
"""A virtual machine with 1 GiB reports a little less than that."""
_SMALL_HISTORY_BYTES: Final = 16 << 20
"""A full history takes about three times its limit, which with the default is a third of the smallest machine."""


def new_history_bytes() -> int:
    """Return the ``history_bytes`` of a cluster that is founded on this machine."""
    return _SMALL_HISTORY_BYTES if usable_bytes() < _SMALL_MACHINE_BYTES else HISTORY_BYTES_DEFAULT


def describe_small_history(history_bytes: int) -> str | None:
    """Return the line that tells the operator of a new cluster's smaller history; None for the default."""
    if history_bytes == HISTORY_BYTES_DEFAULT:
        return None
    return (
        f"history_bytes: {history_bytes >> 20} MiB instead of {HISTORY_BYTES_DEFAULT >> 20}, since this machine has "
        "less than 1 GiB of memory; a retention rule lets you undo more"
    )
