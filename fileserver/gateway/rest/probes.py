"""Probes: ``/health``, ``/livez``, ``/readyz``, ``/status`` and ``/metrics``, answered by the server process."""

from __future__ import annotations

import asyncio
import json
from collections import deque
from http import HTTPStatus
from typing import Any, Final

from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route
from starlette.types import Receive, Scope, Send

from fileserver.host.probes import METRICS_TYPE, PATHS, Metrics

ANSWER_SECONDS: Final = 2.0
NO_ANSWER: Final = f"the server process hasn't answered within {ANSWER_SECONDS:.0f} s"
_WAITING_MAX: Final = 100
_METHOD_LENGTH_MAX: Final = 16
"""Enough to tell all real methods apart. A long line would block the channel for other requests."""
_UNHEALTHY: Final = """\
# HELP quintet_healthy 1 if this server can serve requests.
# TYPE quintet_healthy gauge
quintet_healthy 0
"""


class Probes:
    """Passes probes on to the server process; :mod:`fileserver.server.http.gateway_process` describes the channel.

    If there is no answer, that is the answer.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, metrics: Metrics) -> None:
        """``metrics`` returns those of this process."""
        self._metrics: Final = metrics
        self._reader: Final = reader
        self._writer: Final = writer
        self._waiting: Final[deque[asyncio.Future[dict[str, Any]]]] = deque()
        """For each probe, in order, also for those that have given up."""

    async def receive(self) -> None:
        """Receive the answers, until the server process has closed the channel."""
        while line := await self._reader.readline():
            waiting = self._waiting.popleft()
            if not waiting.done():
                waiting.set_result(json.loads(line))

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer a request: see ASGI."""
        path: bytes = scope["raw_path"]
        response = await self._ask(f"{scope['method'][:_METHOD_LENGTH_MAX]} {path.decode('latin-1')}")
        await response(scope, receive, send)

    async def _ask(self, line: str) -> Response:
        if len(self._waiting) < _WAITING_MAX:
            answer: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()
            self._waiting.append(answer)
            self._writer.write(f"{line}\n".encode("latin-1"))
            try:
                found = await asyncio.wait_for(answer, ANSWER_SECONDS)
            except TimeoutError:
                pass
            else:
                headers = {**found["headers"], "Cache-Control": "no-store"}
                more = self._metrics() if headers["Content-Type"] == METRICS_TYPE else ""
                return Response(found["body"] + more, found["status"], headers)
        if line.endswith("/metrics"):  # Prometheus ignores what comes with another status than 200.
            return Response(_UNHEALTHY + self._metrics(), headers={"Content-Type": METRICS_TYPE})
        return PlainTextResponse(f"{NO_ANSWER}\n", HTTPStatus.SERVICE_UNAVAILABLE)

    def routes(self) -> list[Route]:
        """Return the routes of all probes, and ``OPTIONS /``, which some load balancers send."""
        return [Route("/", self, methods=["OPTIONS"]), *(Route(path, self) for path in PATHS)]
