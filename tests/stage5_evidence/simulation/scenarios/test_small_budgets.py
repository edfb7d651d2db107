"""With tiny budgets, ordinary loads are paused and postponed all the time, and no client may notice."""

from collections import Counter

import pytest

from fileserver.server.service.batches import ChangeBatch
from lab.simulation.runs import settings
from lab.simulation.runs.run import Trial, run
from tests.support.effort import first


@pytest.mark.parametrize("seed", first(1, range(3)))
def test_postponed_changes_are_made_once_and_in_order(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    seen, partly_applied = Counter(), ChangeBatch.partly_applied

    def counting(*arguments):
        seen["postponed"] += 1
        return partly_applied(*arguments)

    monkeypatch.setattr(ChangeBatch, "partly_applied", counting)
    monkeypatch.setattr("fileserver.store.meter.BATCH_STEPS_MAX", 200)
    monkeypatch.setattr("fileserver.store.meter.UNCONFIRMED_BYTES_MAX", 100)
    conditions = "faults=kill,partition,power-cut halfway=0.5 old-servers=0 transactions=0.3 think-us=100000"
    outcome = run(Trial(seed=seed, duration_us=10_000_000, values=settings.parse(conditions)))
    assert outcome.failure is None
    assert seen["postponed"]
