"""The log of slow requests and the access log, which the server and its gateway both write.

A line has only the fields of `AnsweredRequest`, and in the access log the names of files. Nothing else of a request is
ever passed in, so no secret needs removing.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple

from fileserver.config import ClusterConfig
from fileserver.host.logs.accessed_files import AccessedFiles
from fileserver.host.logs.json_log import JsonLog
from fileserver.host.logs.log_file import LogFile
from fileserver.host.monitoring.traffic import Who

SLOW_LOG_NAME: Final = "slow.log"
ACCESS_LOG_NAME: Final = "access.log"
_NEVER_US: Final = 1 << 59
_ACCESS_PAUSE_SECONDS: Final = 0.01
_PATH_BYTES_MAX: Final = 1024


class AnsweredRequest(NamedTuple):
    """A request that has been answered."""

    who: Who
    request: str
    path: bytes
    outcome: str
    size_bytes: int
    waited_us: int
    """From the arrival of the whole request until the beginning of the reply."""
    waits_on_purpose: bool = False
    forwarded_for: str = ""
    """What the client or its proxy claims about the origin. Nothing but the logs may use it."""


class RequestLog:
    """Without arguments, it writes nothing."""

    def __init__(self, slow: JsonLog | None = None, slow_us: int = 0, access: JsonLog | None = None) -> None:
        self._slow: Final = slow
        self._slow_us: Final = slow_us
        self._access: Final = access
        if access:
            least_us = 0
        elif slow:
            least_us = slow_us
        else:
            least_us = _NEVER_US
        self.least_us: Final = least_us
        """Requests that have waited less needn't be passed to `write`."""
        self.names_files: Final = access is not None
        """Whether `write` needs the files of a request."""

    def write(self, entry: AnsweredRequest, files: AccessedFiles | None = None) -> None:
        """Write a line to each log that it belongs in."""
        fields = {
            **entry.who._asdict(),
            "request": entry.request,
            "path": entry.path[:_PATH_BYTES_MAX].decode("utf-8", "backslashreplace"),
            "outcome": entry.outcome,
            "bytes": entry.size_bytes,
            "seconds": round(entry.waited_us / 1e6, 4),
        }
        if entry.forwarded_for:
            fields["forwarded_for"] = entry.forwarded_for
        if self._access:
            self._access.write(fields if files is None else fields | files.fields())
        if self._slow and entry.waited_us >= self._slow_us and not entry.waits_on_purpose:
            self._slow.write(fields, entry.who.user)  # One stall makes thousands of requests slow.


def _end_last_line(path: Path) -> None:
    """Terminate a line that a power cut has truncated, since it would otherwise swallow the next one."""
    if path.is_file():  # A link may lead to a pipe.
        with suppress(OSError), path.open("a+b") as file:
            file.seek(-1, os.SEEK_END)
            if file.read(1) != b"\n":
                file.write(b"\n")


@contextmanager
def request_log(directory: Path, config: ClusterConfig) -> Iterator[RequestLog]:
    """Write the logs that the configuration asks for during a ``with`` block. Each file begins with its first line."""
    with ExitStack() as stack:
        slow = None
        if config.slow_request_us:
            slow = stack.enter_context(JsonLog(LogFile(directory / SLOW_LOG_NAME, config.log_file_bytes)))
        access = None
        if config.access_log:
            _end_last_line(directory / ACCESS_LOG_NAME)
            file = LogFile(directory / ACCESS_LOG_NAME, config.log_file_bytes)
            access = stack.enter_context(JsonLog(file, _ACCESS_PAUSE_SECONDS))
        yield RequestLog(slow, config.slow_request_us, access)
