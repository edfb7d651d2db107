"""Probes: ``/health``, ``/livez``, ``/readyz``, ``/status`` and ``/metrics``, answered by the server process."""

from __future__ import annotations

import asyncio
import json
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from typing import Any, Final, cast

import attrs

from fileserver.gateway.http.messages import Request, Response
from fileserver.host.http.probes import METRICS_TYPE, Metrics, only_readiness, respond_as_minio, text_response
from fileserver.host.ports.perimeter import is_external
from fileserver.model.health.status import ServerStatus

ANSWER_SECONDS: Final = 2.0
NO_ANSWER: Final = f"the server process hasn't answered within {ANSWER_SECONDS:.0f} s: check whether its disk hangs"
_WAITING_MAX: Final = 100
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

    async def receive(self, on_domain: Callable[[bytes], None]) -> None:
        """Receive the answers and changes of the domain, until the server process has closed the channel."""
        while line := await self._reader.readline():
            if line.startswith(b"domain "):
                on_domain(line.removeprefix(b"domain ").strip())
                continue
            waiting = self._waiting.popleft()
            if not waiting.done():
                waiting.set_result(json.loads(line))

    async def answer_as_minio(self, request: Request) -> Response:
        """Return the response to one of MinIO's probes, which come through the S3 port."""
        response = await self.answer(attrs.evolve(request, method="GET", raw_path=b"/status"))
        is_public = is_external(request.address, request.headers)
        if response.status == HTTPStatus.OK:
            status = ServerStatus.parse(json.loads(cast("bytes", response.body)))
            response = respond_as_minio(request.raw_path, request.raw_query, status, is_public=is_public)
        if response.body and is_public:
            return only_readiness(response)
        return response

    async def answer(self, request: Request) -> Response:
        """Return the server's response to a probe."""
        if len(self._waiting) < _WAITING_MAX:
            answer: asyncio.Future[dict[str, Any]] = asyncio.get_running_loop().create_future()
            self._waiting.append(answer)
            self._writer.write(b"%b %b\n" % (request.method.encode(), request.raw_path))
            with suppress(TimeoutError):
                found = await asyncio.wait_for(answer, ANSWER_SECONDS)
                headers = {**found["headers"], "Cache-Control": "no-store"}
                more = self._metrics() if headers["Content-Type"] == METRICS_TYPE else ""
                return Response(found["status"], headers, (found["body"] + more).encode())
        if request.raw_path == b"/metrics":  # Prometheus ignores what comes with another status than 200.
            return text_response(HTTPStatus.OK, _UNHEALTHY + self._metrics(), {"Content-Type": METRICS_TYPE})
        return text_response(HTTPStatus.SERVICE_UNAVAILABLE, f"{NO_ANSWER}\n")
