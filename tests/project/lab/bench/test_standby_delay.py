"""``bin/bench standby``."""

from tests.support.programs import program


def test_the_delay_is_measured():
    done = program("bench", "standby", "--seconds", "1", "--rate", "50")
    assert done.returncode == 0, done.stderr
    assert b"median delay" in done.stdout
