"""``bin/torture`` on five servers. It has its own file, so that it can run next to the tests of `test_torture_runs`."""

import re

import pytest

from tests.stage5_evidence.torturing import ALL_KINDS, RUN_SECONDS, answered_in, kinds_in, left_out, torture

pytestmark = [pytest.mark.slow, pytest.mark.timeout(RUN_SECONDS + 30)]


def test_half_a_minute_of_everything() -> None:
    """Five servers, 10 clients, and every kind of fault. Other tests may run at the same time, hence the low rate."""
    output = torture("--minutes", "0.5", "--seed", "13", "--rate-min", "100", "--stretch")
    assert kinds_in(output) == ALL_KINDS - left_out(output)
    assert re.search(r"conditional putobject +done ", output)
    assert re.search(r"conditional putobject +conditionfailed ", output)
    assert answered_in(output) >= 30 * 100
    assert "all is well" in output
