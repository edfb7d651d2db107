"""``bin/bench disk``, on the real disk for a moment."""

from __future__ import annotations

import re
from array import array
from pathlib import Path

import pytest

from lab.bench.load.figures import figures_of
from lab.bench.measurements.disk import SAVE_SIZES_BYTES, DiskResult, changes_per_second_max, disk_table
from tests.support.cli.bench import run_bench


def result(servers: int, save_bytes: int, saves: int) -> DiskResult:
    """Return a result with this many saves per second, of 1 ms each."""
    return DiskResult(servers, save_bytes, figures_of(array("L", [1000] * saves), 1.0))


def test_the_limit_comes_from_the_best_throughput_of_all_servers() -> None:
    results = [result(1, 1 << 20, 900), result(5, 4096, 1000), result(5, 1 << 20, 500)]
    assert changes_per_second_max(results, 10 << 10) == 10240
    assert disk_table(results).rows[-1] == ("5", "1,024 KiB", "500", "500", "1.00", "1.00")


def test_one_server_and_all_are_measured_and_no_file_remains(tmp_path: Path) -> None:
    page, place = tmp_path / "page.md", tmp_path / "disk"
    place.mkdir()
    done = run_bench("disk", "--servers", "3", "--secs", "0.1", "--dir", place, "--write", page)
    assert done.returncode == 0, done.stderr
    rows = re.findall(r"^\| (\d) \| ([\d,]+) KiB \| ([\d,]+) \|", page.read_text(), re.MULTILINE)
    assert [servers for servers, _, _ in rows] == ["1"] * len(SAVE_SIZES_BYTES) + ["3"] * len(SAVE_SIZES_BYTES)
    assert all(saves != "0" for _, _, saves in rows)
    assert re.search(r"3 servers that share this disk can't take more than [\d,]+ changes of 16 KiB", page.read_text())
    assert not list(place.iterdir())


@pytest.mark.linux("/proc")
def test_an_unwritable_directory_is_reported() -> None:
    done = run_bench("disk", "--dir", "/proc")
    assert done.returncode == 2
    assert done.stderr.startswith("/proc: ")
