"""Measurements of three real servers, which ``bin/test`` runs alone. Only ``bin/bench suite`` has limits on time."""

from __future__ import annotations

import shutil

import pytest

from lab.bench.measurements.growth import GROWTH
from lab.bench.measurements.put import put
from lab.bench.measurements.rounds import MeasureOptions

pytestmark = [pytest.mark.evidence, pytest.mark.alone]

OPTIONS = MeasureOptions(seconds=1.0, rounds=1, servers=3, tell=print)


@pytest.mark.slow
def test_a_file_takes_little_memory() -> None:
    (result,) = GROWTH["memory"](OPTIONS)
    assert result.is_ok, f"{result.what}: {result.value}, limit {result.limit}"


@pytest.mark.slow
def test_clients_get_no_errors_when_the_leader_is_killed_under_load() -> None:
    assert [result.errors for result in GROWTH["failover"](OPTIONS)] == [0, 0]


@pytest.mark.slow
def test_put_is_compared_with_local_copies_and_with_itself() -> None:
    results = put(OPTIONS, files=20)
    limits = ["2.5 times", "0.33 times", *["2.5 times"] * bool(shutil.which("rsync"))]
    assert [result.limit for result in results] == limits
    assert all(float(result.value.split()[0]) > 0 for result in results)
