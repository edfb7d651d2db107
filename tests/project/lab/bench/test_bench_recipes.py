"""``bin/bench recipes``."""

import pytest

from tests.support.programs import program


@pytest.mark.slow
def test_all_cases_are_measured():
    done = program("bench", "recipes", "--servers", "1", "--seconds", "0.2")
    assert done.returncode == 0, done.stderr
    for case in (b"limiter decisions", b"jobs completed", b" 1,000 waiting", b" 10,000 waiting"):
        assert case in done.stdout
