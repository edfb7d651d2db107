"""Shows the operator when the gateway disconnects clients or makes them wait."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Iterator
from enum import StrEnum, auto
from time import monotonic
from typing import Final

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric

from fileserver.gateway.http.transfer_limiter import TransferLimiters
from fileserver.host.ports.pre_auth_limiter import PreAuthLimiter

LOG_SECONDS: Final = 60
"""The shortest time between two lines about the same thing."""

_log: Final = logging.getLogger(__name__)


class Eviction(StrEnum):
    """Why a connection was closed to make room for others."""

    IDLE = auto()
    """The connection was between two requests, so its client loses nothing."""
    UNAUTHENTICATED = auto()
    """The client hadn't signed in."""
    STALLED = auto()
    """The client had stopped sending or reading."""


class Overload:
    """The evictions and delays of all ports."""

    def __init__(self, clock: Callable[[], float] = monotonic) -> None:
        self._clock: Final = clock
        self._evictions: Final = Counter[Eviction]()
        self._delayed_transfers = 0
        self._logged_at: Final[dict[str, float]] = {}

    def count_eviction(self, reason: Eviction) -> None:
        """Count a connection that is closed for the sake of others."""
        self._evictions[reason] += 1
        event = "too many HTTP and S3 connections: closing some to serve others"
        if self._is_due(reason):
            _log.warning(event, extra={"reason": reason.value, "total": self._evictions[reason]})

    def count_delay(self, kind: str) -> None:
        """Count a transfer that has to wait for a slot."""
        self._delayed_transfers += 1
        event = "too many HTTP and S3 transfers at once: some wait for their turn"
        if self._is_due("delay"):
            _log.warning(event, extra={"kind": kind, "total": self._delayed_transfers})

    def collect(self, pre_auth_limiter: PreAuthLimiter, transfer_limiters: TransferLimiters) -> Iterator[Metric]:
        """Yield the metrics."""
        what = "HTTP and S3 connections that were closed to serve others."
        evictions = CounterMetricFamily("quintet_web_evictions", what, labels=["reason"])
        for reason in Eviction:
            evictions.add_metric([reason.value], self._evictions[reason])
        yield evictions

        what = "HTTP and S3 connections that wait until others have signed in or are closed."
        yield GaugeMetricFamily("quintet_web_connections_waiting", what, pre_auth_limiter.waiting_count)

        what = "HTTP and S3 transfers that wait for their turn."
        waiting = GaugeMetricFamily("quintet_web_transfers_waiting", what, labels=["kind"])
        for limiter in transfer_limiters:
            waiting.add_metric([limiter.kind], limiter.waiting_count)
        yield waiting

        what = "HTTP and S3 transfers that have had to wait for their turn."
        yield CounterMetricFamily("quintet_web_transfers_delayed", what, self._delayed_transfers)

    def _is_due(self, subject: str) -> bool:
        now = self._clock()
        logged_at = self._logged_at.get(subject)
        if logged_at is not None and now < logged_at + LOG_SECONDS:
            return False
        self._logged_at[subject] = now
        return True
