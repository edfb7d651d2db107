"""Copy files from one running cluster to another."""

from __future__ import annotations

import math
import time
from collections.abc import Iterator

from fileserver.backup.batches import send_all
from fileserver.backup.progress import Progress
from fileserver.client.bulk import BulkClient, Dump
from fileserver.model.commands import Write


def copy(source: BulkClient, target: BulkClient, prefix: bytes, progress: Progress) -> int:
    """Write the files whose names begin with ``prefix`` to the target, and return how many there were.

    They expire there when they do in the source. Those that expire in the meantime are left out.
    """
    dump = source.dump(prefix)
    progress.start(dump.head.files)
    return send_all(target, _writes(dump, time.monotonic()), progress) or 0


def _writes(dump: Dump, started_at: float) -> Iterator[Write]:
    for name, file in dump:
        left_seconds = math.ceil(file.exptime(0) - (time.monotonic() - started_at)) if file.deadline_us else 0
        if left_seconds > 0 or not file.deadline_us:
            yield Write(name, file.content, left_seconds, file.attributes)
        del file  # Large content is dropped before the next is received.
