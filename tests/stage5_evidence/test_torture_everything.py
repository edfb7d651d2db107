"""``bin/torture`` on five servers. It has its own file, so that it can run next to the tests of `test_torture_runs`."""

import re

import pytest

from tests.stage5_evidence.torturing import ALL_KINDS, kinds_in, left_out, torture

pytestmark = pytest.mark.slow


def test_half_a_minute_of_everything() -> None:
    """Five servers, 10 clients, and every kind of fault. Other tests may run at the same time, hence the low rate."""
    output = torture("--minutes", "0.5", "--seed", "2", "--rate-min", "100")
    assert kinds_in(output) == ALL_KINDS - left_out(output)
    assert re.search(r"conditional putobject +done ", output)
    assert re.search(r"conditional putobject +conditionfailed ", output)
    assert "all is well" in output
