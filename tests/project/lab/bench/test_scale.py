"""``bin/bench scale --case``."""

import pytest

from fileserver.lab.bench.in_process import InProcessServer
from fileserver.lab.bench.scale_cases import case_names
from fileserver.local_cluster.launcher import NotReady
from tests.support.programs import program


@pytest.mark.parametrize("case", case_names())
def test_each_case_reports_figures_at_a_small_size(case):
    done = program("bench", "scale", "--case", case, "--fraction", "0.002")
    assert done.returncode == 0, done.stderr
    verdicts = [line.split()[-1] for line in done.stdout.decode().splitlines() if line.strip()]
    assert {"ok", "NOT"} & {*verdicts}, done.stdout


def test_a_failed_request_is_not_timed():
    server = InProcessServer()
    assert server.execute("write a 1\nx\nread a\n").total_us > 0
    with pytest.raises(NotReady, match="ERR_FILE_NOT_FOUND"):
        server.execute("read a\nread b\n")
