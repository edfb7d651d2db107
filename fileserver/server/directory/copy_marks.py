"""Keep what a server knows about copies (:mod:`raftnode.network.copies`) across restarts.

``duplicate``
    Empty. This directory was started while the server from which it was copied was running.
``drills``
    A line for each false successor: its cluster id, and the server from whose copy it was recovered.
``recovered``
    Written by ``recover``: the old cluster's id, the server's id, and the date in milliseconds since 1970.
"""

from __future__ import annotations

import time
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from fileserver.platforms import probes
from fileserver.server.directory import state_files
from raftnode.eventloop.threads import run_in_thread
from raftnode.network.copies import Copies, Recovery

DUPLICATE_NAME: Final = "duplicate"
DRILLS_NAME: Final = "drills"
RECOVERED_NAME: Final = "recovered"
_RETRY_SECONDS: Final = 5


def load(directory: Path) -> Copies:
    """Return what the directory records. Ignore damaged files, since probes still expose most copies."""
    copies = Copies(is_copy=probes.exists(directory / DUPLICATE_NAME))
    with suppress(OSError, ValueError):
        for line in (state_files.read(directory / DRILLS_NAME) or b"").splitlines():
            cluster_id, server_id = map(int, line.split())
            copies.drills.add((cluster_id, server_id))
    with suppress(OSError, ValueError):
        record = state_files.read(directory / RECOVERED_NAME) or b""
        cluster_id, server_id, date_ms = map(int, record.split())
        age_seconds = max(time.time() - date_ms / 1000, 0)
        copies.recovery = Recovery(cluster_id, server_id, trio.current_time() - age_seconds)
    return copies


def record_recovery(directory: Path, old_cluster_id: int, server_id: int) -> None:
    """Record that the directory has just become a new cluster, and so duplicates nobody. Raises OSError."""
    (directory / DUPLICATE_NAME).unlink(missing_ok=True)
    state_files.write(directory / RECOVERED_NAME, f"{old_cluster_id} {server_id} {time.time_ns() // 1_000_000}\n")


async def keep_saved(directory: Path, copies: Copies) -> None:
    """Save each new verdict, until cancelled."""
    while True:
        await copies.changed.wait()
        copies.changed = trio.Event()
        try:
            if copies.is_copy:
                await run_in_thread(state_files.write_verbatim, directory / DUPLICATE_NAME, "")
            if copies.drills:
                lines = [f"{cluster_id} {server_id}\n" for cluster_id, server_id in sorted(copies.drills)]
                await run_in_thread(state_files.write, directory / DRILLS_NAME, "".join(lines))
        except OSError:  # The disk may be full.
            await trio.sleep(_RETRY_SECONDS)
            copies.changed.set()
