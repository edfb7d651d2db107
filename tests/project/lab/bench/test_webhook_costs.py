"""``bin/bench webhooks``."""

import pytest

from tests.support.programs import program


@pytest.mark.linux("/proc")
def test_the_backlog_and_a_catch_up_are_measured():
    done = program("bench", "webhooks", "--events", "200", "--files", "100")
    assert done.returncode == 0, done.stderr
    assert b"events per second" in done.stdout
    assert b"among 100 old ones" in done.stdout
    assert b"have left the history" in done.stderr
