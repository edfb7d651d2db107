"""``bin/bench scale --case``."""

import pytest

from fileserver.lab.bench.in_process import InProcessServer
from fileserver.lab.bench.scale_cases import case_names
from fileserver.local_cluster.launcher import NotReady
from tests.support.programs import program


@pytest.mark.linux("/proc")
@pytest.mark.timeout(280)
@pytest.mark.parametrize("case", case_names())
def test_each_case_runs_at_a_small_size_and_loses_no_file(case, monkeypatch):
    """Targets for time and memory mean nothing at this size, so those may be missed."""
    monkeypatch.setenv("COLUMNS", "200")
    done = program("bench", "scale", "--case", case, "--fraction", "0.002", seconds_max=240)
    assert done.returncode == 0, done.stderr
    lines = [line.strip() for line in done.stdout.decode().splitlines()]
    rows = [line for line in lines if line.endswith((" ok", " NOT"))]
    assert rows, done.stdout
    assert not [row for row in rows if row.endswith("NOT") and ("stored" in row or "read back" in row)]


def test_a_failed_request_is_not_timed():
    server = InProcessServer()
    assert server.execute("write a 1\nx\nread a\n").total_us > 0
    with pytest.raises(NotReady, match="ERR_FILE_NOT_FOUND"):
        server.execute("read a\nread b\n")
