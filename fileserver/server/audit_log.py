"""The audit log: who has signed in, what was refused, and changes to users, as a JSON object per line.

Any client can cause such events. So of each kind and user at most `LINES_PER_MINUTE` are written a minute, and the next
line tells how many were left out.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from fileserver.host.line_writer import LineWriter
from fileserver.host.server_log import RateLimit
from fileserver.server.service.access import AuditLog

AUDIT_LOG_NAME: Final = "audit.log"


@contextmanager
def audit_log(directory: Path) -> Iterator[AuditLog]:
    """Append to the audit log in this directory during a ``with`` block. Raises OSError if it can't be opened."""
    descriptor = os.open(directory / AUDIT_LOG_NAME, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)
    limit = RateLimit()
    with LineWriter(descriptor) as writer:
        os.close(descriptor)

        def record(event: str, details: dict[str, str]) -> None:
            key = event if event == "sign-in failed" else f"{event} {details['user']}"
            notes = limit.check(key)
            if notes is not None:
                time = datetime.now(UTC).isoformat(timespec="milliseconds")
                writer.write(json.dumps({"time": time, "event": event, **details, **notes}))

        yield record
