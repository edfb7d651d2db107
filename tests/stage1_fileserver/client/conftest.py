"""The client gives up on a server within a second, so its tests must not take a stall of the machine for silence."""

import pytest


@pytest.fixture(autouse=True)
def without_stalls(running_clock: None) -> None:
    """Give every test of this folder the running clock."""
