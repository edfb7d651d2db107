"""``bin/bench distance``."""

import re

import pytest

from tests.support.programs import program


@pytest.mark.slow
def test_every_request_crosses_the_delayed_links(tmp_path):
    """Check only lower bounds, which hold on a busy machine too."""
    page = tmp_path / "page.md"
    done = program("bench", "distance", "--seconds", "0.2", "--write", str(page))
    assert done.returncode == 0, done.stderr
    assert b"regions" in done.stdout
    rows = re.findall(r"^\| \w+ \| \w+ at \w+ \| (.*) \|$", page.read_text(), re.MULTILINE)
    figures = [[float(cell) for cell in row.split("|")] for row in rows]
    assert [row[0] for row in figures] == sorted([0, 2, 10, 30] * 4)
    for round_trip_ms, *latencies_ms in figures:
        assert min(latencies_ms) >= round_trip_ms
