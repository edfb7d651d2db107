"""These tests run servers and hundreds of clients in pytest's own process, which must not keep their files."""

import os
from collections.abc import Iterator

import pytest

from tests.support.protocol_client import close_clients


@pytest.fixture(autouse=True)
def closed_files() -> Iterator[None]:
    """Close the clients, and check that nothing stays open. Pytest-trio ignores autouse fixtures that are async."""
    before = len(os.listdir("/dev/fd"))
    yield
    close_clients()
    assert len(os.listdir("/dev/fd")) <= before
