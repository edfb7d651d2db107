"""``bin/bench redis``, with a real Redis server if it is installed."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest

from fileserver.lab.bench.measurements.redis import BENCHMARK, CASES_OF_REDIS, SERVER, measure_redis
from fileserver.local_cluster.launcher import NotReady
from tests.support.cli.bench import run_bench

is_installed = shutil.which(SERVER) is not None and shutil.which(BENCHMARK) is not None


def test_a_missing_redis_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "")
    with pytest.raises(NotReady, match="redis-server isn't installed; in Debian it is in the package redis"):
        measure_redis(0.1, 1, print)


@pytest.mark.slow
@pytest.mark.skipif(not is_installed, reason="redis-server isn't installed")
def test_every_case_is_measured_with_redis_and_with_a_cluster(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    done = run_bench("redis", "--secs", "0.1", "--rounds", "1", "--write", page)
    assert done.returncode == 0, done.stderr
    for case in CASES_OF_REDIS:
        alone, five = re.findall(rf"^\| {case.name} \| ([\d,]+) \|.*$", page.read_text(), re.MULTILINE)
        assert int(alone.replace(",", "")) > 0 < int(five.replace(",", ""))
