"""``bin/bench idempotency``."""

import pytest

from tests.support.programs import program


@pytest.mark.slow
@pytest.mark.linux("/proc")
def test_time_and_memory_are_measured():
    done = program("bench", "idempotency", "--servers", "1", "--seconds", "0.1", "--keys", "100")
    assert done.returncode == 0, done.stderr
    assert b"times" in done.stdout
    assert b"memory of 100 keys" in done.stdout
