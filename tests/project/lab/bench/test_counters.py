"""``bin/bench counters``."""

import re

import pytest

from tests.support.programs import program


@pytest.mark.slow
def test_all_cases_are_measured():
    done = program("bench", "counters", "--servers", "1", "--seconds", "0.2")
    assert done.returncode == 0, done.stderr
    assert b"memcached" in done.stdout
    assert b"attempts per update" in done.stdout
    assert int(re.search(rb"600 expire\D+(\d+)\s", done.stdout)[1]) < 50
