"""Keeps the record of the log's end (:mod:`raftnode.storage.log_end`) less than a second behind the log."""

from __future__ import annotations

from typing import Final

from raftnode.runtime import Runtime
from raftnode.storage.storage import Storage

RECORD_US: Final = 900_000
"""Leaves a tenth of the second for the flush."""


async def keep_log_end(storage: Storage, runtime: Runtime) -> None:
    """Record the end whenever the log has grown, in a thread so that no request waits for it. Raises DiskFailed."""
    while True:
        await runtime.sleep(RECORD_US)
        if storage.has_unrecorded_saves:
            await runtime.run_blocking(storage.record_log_end)
