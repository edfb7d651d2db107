"""Counts the requests and bytes of the gateway's clients, and tells the server process, which answers ``top``.

The server can't count them by itself: one HTTP request may take several of its requests or none, and large downloads
don't pass through it.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable
from http import HTTPStatus
from typing import Final

from fileserver.host.logs.request_log import RequestLog
from fileserver.host.monitoring.traffic import OTHERS, Traffic, Who

REPORT_SECONDS: Final = 0.1
REFUSALS: Final = frozenset(
    (
        HTTPStatus.BAD_REQUEST,
        HTTPStatus.UNAUTHORIZED,
        HTTPStatus.FORBIDDEN,
        HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
        HTTPStatus.TOO_MANY_REQUESTS,
        HTTPStatus.INTERNAL_SERVER_ERROR,
        HTTPStatus.SERVICE_UNAVAILABLE,
        HTTPStatus.GATEWAY_TIMEOUT,
        HTTPStatus.INSUFFICIENT_STORAGE,
    )
)
"""Requests that were refused or failed. A missing file, a conflict or an unmet condition is an ordinary answer."""


class Ledger:
    """The traffic since the last report. No timer runs while there is none."""

    def __init__(self, send: Callable[[bytes], None] = lambda _: None, log: RequestLog | None = None) -> None:
        """``send`` takes a report, which is a JSON array in one line."""
        self.log: Final = log or RequestLog()
        self._send: Final = send
        self._traffic: Final = Traffic[tuple[str, ...]](OTHERS)

    def add(self, who: Who | tuple[str, str, str, str], requests: int, size_bytes: int, refusals: int) -> None:
        """Count traffic of a client. A plain tuple is quicker to make."""
        if not self._traffic.rows:
            asyncio.get_running_loop().call_later(REPORT_SECONDS, self._report)
        self._traffic.add(who, requests, size_bytes, refusals)

    def _report(self) -> None:
        report = json.dumps([*self._traffic.rows.items()])
        self._traffic.rows.clear()
        self._send(report.encode())
