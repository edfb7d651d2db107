"""Runs a scenario with many seeds, each with a fresh cluster: 100 in ``bin/test evidence``, and otherwise 2.

These environment variables change that:

* ``SCENARIO_SEEDS=500`` runs more seeds; ``SCENARIO_FIRST_SEED=37 SCENARIO_SEEDS=1`` repeats one.
* ``SCENARIO_TRACE=1`` prints what happens, which pytest shows if the scenario fails.
* ``SCENARIO_SECONDS=3`` stops each scenario after the seed that reaches this much processor time.

For the evidence, the first seed runs twice, and both runs must have the same hash.
"""

from __future__ import annotations

import gc
import math
import os
import sys
import time
from collections.abc import Callable
from typing import TypeAlias

from lab.simulation.trace import Trace
from tests.stage5_evidence.simulation.scenarios.cluster import Settings, SimulatedCluster

SEEDS = 2

Script: TypeAlias = Callable[[SimulatedCluster], None]


def seeds() -> range:
    """The seeds to run."""
    first = int(os.environ.get("SCENARIO_FIRST_SEED", "0"))
    return range(first, first + int(os.environ.get("SCENARIO_SEEDS", str(SEEDS))))


def run_seeds(script: Script, settings: Settings) -> None:
    """Run a script with every seed, and add the seed to a failure."""
    from tests.support.effort import IS_THOROUGH  # noqa: PLC0415 - bin/grade plays scenarios without pytest

    ends_at = time.process_time() + float(os.environ.get("SCENARIO_SECONDS", math.inf))
    for seed in seeds():
        try:
            digest = _run(script, settings, seed)
            if IS_THOROUGH and seed == seeds()[0]:
                assert _run(script, settings, seed) == digest, "the same seed went another way"
            if time.process_time() >= ends_at:
                break
        except BaseException as error:
            error.add_note(f"seed {seed}: to run it alone, set SCENARIO_FIRST_SEED={seed} SCENARIO_SEEDS=1")
            raise


def _run(script: Script, settings: Settings, seed: int) -> int:
    # The previous simulation is full of reference cycles, and its disks hold many megabytes in a few objects. Python
    # schedules collections by the number of objects, so hundreds of finished simulations would pile up.
    gc.collect()
    cluster = SimulatedCluster(seed, settings, Trace(_tell) if "SCENARIO_TRACE" in os.environ else None)
    try:
        cluster.begin()
        script(cluster)
        cluster.finish()
    finally:
        cluster.simulation.drop()
    return cluster.simulation.environment.digest


def _tell(line: str) -> None:
    sys.stdout.write(line + "\n")


def scenario(settings: Settings | None = None, *, mit: str | None = None) -> Callable[[Script], Callable[[], None]]:
    """Turn a script into a test. ``mit`` names the test of MIT 6.5840 that it ports."""

    def make_test(script: Script) -> Callable[[], None]:
        def run_all() -> None:
            run_seeds(script, settings or Settings())

        run_all.__name__ = run_all.__qualname__ = script.__name__
        run_all.__doc__ = script.__doc__
        if mit is not None:
            setattr(run_all, mit, True)  # The option -k matches attributes, so it finds the course's name too.
        run_all.__module__ = script.__module__
        run_all.script, run_all.settings = script, settings or Settings()  # for bin/grade
        return run_all

    return make_test
