"""The markers and time limits of this folder."""

import faulthandler

import pytest

from tests.stage5_evidence.simulation.scenarios.seeds import SEEDS, seeds

pytestmark = pytest.mark.full

SECONDS_PER_SEED = 60
HAS_MANY_SEEDS = len(seeds()) > SEEDS


def pytest_itemcollected(item: pytest.Item) -> None:
    """Let a scenario's time limit grow with the number of its seeds."""
    if HAS_MANY_SEEDS:
        item.add_marker(pytest.mark.timeout(SECONDS_PER_SEED * len(seeds())), append=False)


@pytest.fixture(autouse=True)
def _without_the_fixed_limit() -> None:
    """Keep pytest from ending the whole process at ``faulthandler_timeout``, which no marker can raise."""
    if HAS_MANY_SEEDS:
        faulthandler.cancel_dump_traceback_later()
