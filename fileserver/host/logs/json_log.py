"""A log with a JSON object per line, such as the audit log.

Letters of all scripts stay as they are, so that grep finds a path. Whatever else clients have put into names is escaped
if it could end a line, control a terminal or reorder the text.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Final

from fileserver.host.logs.line_writer import LineWriter
from fileserver.host.logs.log_file import LogFile
from fileserver.host.logs.server_log import RateLimit

_UNSAFE: Final = re.compile(r"[\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")
"""JSON itself only escapes the control characters below the space."""
_encode: Final = json.JSONEncoder(ensure_ascii=False).encode


class JsonLog:
    """Writes during a ``with`` block, without ever waiting."""

    def __init__(self, file: LogFile, pause_seconds: float = 0) -> None:
        """See `LineWriter` for ``pause_seconds``."""
        self._writer: Final = LineWriter(file, lost_note=_lost_note, pause_seconds=pause_seconds)
        self._limit: Final = RateLimit()

    def __enter__(self) -> JsonLog:
        self._writer.__enter__()
        return self

    def __exit__(self, *_: object) -> None:
        self._writer.__exit__()

    def write(self, fields: Mapping[str, object], limit_key: str | None = None) -> None:
        """Write a line with the time. Lines with the same ``limit_key`` share a `RateLimit`."""
        notes = {} if limit_key is None else self._limit.check(limit_key)
        if notes is not None:
            self._writer.write(_line({**fields, **notes}))


def _lost_note(count: int) -> str:
    return _line({"event": "lines lost", "count": count})


def _line(fields: Mapping[str, object]) -> str:
    line = _encode({"time": datetime.now(UTC).isoformat(timespec="milliseconds"), **fields})
    return _UNSAFE.sub(lambda match: f"\\u{ord(match[0]):04x}", line)
