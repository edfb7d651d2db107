"""The text of /metrics. What a running server exports is tested in stage 4."""

from __future__ import annotations

from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any

from prometheus_client.metrics_core import GaugeMetricFamily, Metric

from fileserver.host.monitoring.exposition import text_of
from fileserver.model.health.status import ServerStatus
from fileserver.server.monitoring.metrics import request_times, server_metrics, status_metrics
from fileserver.server.service.accounting.answer_times import AnswerTimes

STATUS: dict[str, Any] = {
    "id": 2,
    "cluster": 'a "demo"',
    "role": "follower",
    "leader": 1,
    "term": 7,
    "last_index": 12,
    "clock": 1.5,
    "state_hash": "ab12",
    "failure": None,
    "servers": [
        {"id": 1, "client": "127.0.0.1:8080", "voter": True, "match_index": 9, "alive": True},
        {"id": 2, "client": "127.0.0.1:8081", "voter": True, "match_index": None, "alive": None},
    ],
    "new_field": 154,
}


def lines_of(metrics: Iterable[Metric]) -> list[str]:
    return text_of(SimpleNamespace(collect=lambda: metrics)).splitlines()


def test_metrics_have_every_number_and_no_text() -> None:
    lines = lines_of([*status_metrics(ServerStatus.parse(STATUS)), *server_metrics(ServerStatus.parse(STATUS))])
    assert 'quintet_info{cluster="a \\"demo\\"",id="2",role="follower"} 1' in lines
    assert "quintet_healthy 1" in lines
    assert "quintet_has_leader 1" in lines
    assert "quintet_term 7" in lines
    assert "quintet_clock_seconds 1.5" in lines
    assert "quintet_new_field 154" in lines
    assert 'quintet_server_match_index{server="1"} 9' in lines
    assert 'quintet_server_lag_entries{server="1"} 3' in lines
    assert 'quintet_server_voter{server="2"} 1' in lines
    assert not any("ab12" in line or 'match_index{server="2"}' in line for line in lines)


def test_a_server_without_a_leader_says_so() -> None:
    lines = lines_of(status_metrics(ServerStatus.parse(STATUS | {"leader": None})))
    assert "quintet_healthy 0" in lines
    assert "quintet_has_leader 0" in lines
    assert not any(line.startswith("quintet_leader ") for line in lines)


def test_a_server_that_knows_no_others_has_metrics_too() -> None:
    assert 'server="' not in "".join(lines_of(server_metrics(ServerStatus.parse(STATUS | {"servers": []}))))


def test_scripts_can_compare_the_numbers() -> None:
    """Shells understand neither 7.0 nor 1e+06."""
    numbers = {"a": 7, "b": 1_000_000_000_123, "c": True, "d": 0.25, "e": 1_766_562_000.5}
    lines = lines_of(GaugeMetricFamily(name, "Ends in 1.0", number) for name, number in numbers.items())
    samples = [line for line in lines if not line.startswith("#")]
    assert samples == ["a 7", "b 1000000000123", "c 1", "d 0.25", "e 1766562000.5"]
    assert "# HELP a Ends in 1.0" in lines


def test_answer_times_are_a_histogram_for_each_kind() -> None:
    times = AnswerTimes()
    times.changes.add(64, 1_500)
    times.changes.add(1, 60_000_000)
    lines = lines_of([request_times(times)])
    assert "# TYPE quintet_request_seconds histogram" in lines
    changes = [line.removeprefix("quintet_request_seconds") for line in lines if 'kind="changes"' in line]
    assert changes[:3] == [
        '_bucket{kind="changes",le="0.0005"} 0',
        '_bucket{kind="changes",le="0.001"} 0',
        '_bucket{kind="changes",le="0.002"} 64',
    ]
    assert changes[-4:] == [
        '_bucket{kind="changes",le="10"} 64',
        '_bucket{kind="changes",le="+Inf"} 65',
        '_count{kind="changes"} 65',
        '_sum{kind="changes"} 60.096',
    ]
    assert 'quintet_request_seconds_count{kind="reads"} 0' in lines
