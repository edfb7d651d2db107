"""Counts what the HTTP port does. ``/metrics`` has these numbers behind those of the server process."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from functools import partial
from time import monotonic_ns
from typing import Final

from prometheus_client import ProcessCollector
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from fileserver.server.monitoring.exposition import add_histogram, text_of
from raftnode.histogram import Histogram

BOUNDS_US: Final = (
    *(1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000),
    *(1_000_000, 2_000_000, 5_000_000, 10_000_000),
)
METHODS: Final = frozenset(("GET", "HEAD", "PUT", "POST", "PATCH", "DELETE", "MOVE", "COPY", "OPTIONS"))
"""Clients may send others, each of which would start a new time series."""


class HttpMetrics(Collector):
    """Counts the requests and responses of applications."""

    def __init__(self) -> None:
        """Start at 0."""
        self._active = 0
        self._responses: Final[Counter[tuple[str, int]]] = Counter()
        self._times: Final[defaultdict[str, Histogram]] = defaultdict(partial(Histogram, BOUNDS_US))
        self._process: Final = ProcessCollector("quintet_web", registry=None)

    def counting(self, app: ASGIApp) -> ASGIApp:
        """Return an application that does the same as ``app``, and is counted."""

        async def count(scope: Scope, receive: Receive, send: Send) -> None:
            if scope["type"] != "http":
                await app(scope, receive, send)
                return
            method = scope["method"] if scope["method"] in METHODS else "other"
            began_ns = monotonic_ns()

            async def send_and_count(message: Message) -> None:
                if message["type"] == "http.response.start":
                    self._responses[method, message["status"]] += 1
                    self._times[method].add(1, (monotonic_ns() - began_ns) // 1000)
                await send(message)

            self._active += 1
            try:
                await app(scope, receive, send_and_count)
            finally:
                self._active -= 1

        return count

    def text(self) -> str:
        """Return everything in Prometheus's text format."""
        return text_of(self)

    def collect(self) -> Iterator[Metric]:
        """See `Collector`."""
        responses = CounterMetricFamily("quintet_http_responses", "Responses over HTTP.", labels=["method", "code"])
        for (method, code), count in self._responses.items():
            responses.add_metric([method, str(code)], count)
        yield responses
        what = "How long it took until a response over HTTP began."
        times = HistogramMetricFamily("quintet_http_response_seconds", what, labels=["method"])
        for method, histogram in self._times.items():
            add_histogram(times, [method], histogram)
        yield times
        yield GaugeMetricFamily("quintet_http_requests_active", "Requests over HTTP, watches included.", self._active)
        yield from self._process.collect()
