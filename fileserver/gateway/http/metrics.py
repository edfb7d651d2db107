"""Counts what the HTTP and S3 ports do. ``/metrics`` has these numbers behind those of the server process."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from prometheus_client import ProcessCollector
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from fileserver.host.monitoring.exposition import add_histogram
from raftnode.histogram import Histogram

BOUNDS_US: Final = (
    *(1_000, 2_000, 5_000, 10_000, 20_000, 50_000, 100_000, 200_000, 500_000),
    *(1_000_000, 2_000_000, 5_000_000, 10_000_000),
)
METHODS: Final = frozenset(("GET", "HEAD", "PUT", "POST", "PATCH", "DELETE", "MOVE", "COPY", "OPTIONS"))
"""Clients may send others, each of which would start a new time series."""


class RequestCounts:
    """The requests and responses of one port."""

    def __init__(self, protocol: str) -> None:
        """``protocol`` is part of the metrics' names."""
        self.active = 0
        self._protocol: Final = protocol
        self.label: Final = protocol.lower()
        self._responses: Final[Counter[tuple[str, int]]] = Counter()
        self._times: Final[defaultdict[str, Histogram]] = defaultdict(partial(Histogram, BOUNDS_US))

    def add(self, method: str, status: int, waited_us: int) -> None:
        """Count a response that begins now."""
        method = method if method in METHODS else "other"
        self._responses[method, status] += 1
        self._times[method].add(1, waited_us)

    def collect(self) -> Iterator[Metric]:
        """Yield the metrics."""
        prefix = f"quintet_{self.label}"
        over = f"over {self._protocol}"
        responses = CounterMetricFamily(f"{prefix}_responses", f"Responses {over}.", labels=["method", "code"])
        for (method, code), count in self._responses.items():
            responses.add_metric([method, str(code)], count)
        yield responses
        what = f"How long it took until a response {over} began."
        times = HistogramMetricFamily(f"{prefix}_response_seconds", what, labels=["method"])
        for method, histogram in self._times.items():
            add_histogram(times, [method], histogram)
        yield times
        yield GaugeMetricFamily(f"{prefix}_requests_active", f"Requests {over} that are being answered.", self.active)


class HttpMetrics(Collector):
    """All metrics of the gateway."""

    def __init__(self, collect_overload: Callable[[], Iterator[Metric]]) -> None:
        """Start at 0."""
        self._collect_overload: Final = collect_overload
        self.s3: Final = RequestCounts("S3")
        self.http: Final = RequestCounts("HTTP")
        self._process: Final = ProcessCollector("quintet_web", registry=None)

    def collect(self) -> Iterator[Metric]:
        """See `Collector`."""
        yield from self.http.collect()
        yield from self.s3.collect()
        yield from self._collect_overload()
        yield from self._process.collect()
