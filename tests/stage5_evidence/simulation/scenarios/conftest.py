"""The markers and time limits of this folder."""

import pytest

from tests.stage5_evidence.simulation.scenarios.seeds import SEEDS, seeds

pytestmark = pytest.mark.full

SECONDS_PER_SEED = 60
HAS_MANY_SEEDS = len(seeds()) > SEEDS


def pytest_itemcollected(item: pytest.Item) -> None:
    """Let a scenario's time limit grow with the number of its seeds."""
    if HAS_MANY_SEEDS:
        item.add_marker(pytest.mark.timeout(SECONDS_PER_SEED * len(seeds())), append=False)
