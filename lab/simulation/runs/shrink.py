"""Makes a failing run smaller.

Each step takes one thing away (a kind of fault, a server, a client, a bad network, time) and keeps what still fails in
the same way. Any such change also changes what is drawn afterwards, so each smaller run is tried with a few seeds. The
search ends when nothing more can be taken away, or after a maximum number of runs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

import attrs

from lab.simulation.options import FaultKind
from lab.simulation.runs import settings
from lab.simulation.runs.run import Failure, Trial
from lab.simulation.runs.settings import BadSetting, Value

Fails = Callable[[Trial], Failure | None]
"""Runs a trial."""
SEEDS_TRIED = 8
SECOND_US = 1_000_000
CALM: Mapping[str, Value] = {
    "loss": 0.0,
    "repeats": 0.0,
    "long-delays": 0.0,
    "in-order": True,
    "delay-us-max": 1_000,
    "sites": (),
    "bandwidth": None,
    "bad-links": (),
    "racers": 0,
    "big": 0.0,
    "medium": 0.0,
    "pipelined": 0.0,
    "expires": 0.0,
    "programs": 0,
    "followers": 0,
    "standbys": 0,
    "webhooks": 0,
    "lockers": 0,
    "updaters": 0,
    "undoers": 0,
    "services": 0,
    "keyed": 0,
    "memcached": 0,
    "careless": 0,
    "verifiers": 0,
    "uploaders": 0,
    "protectors": 0,
    "keepers": 0,
    "publishers": 0,
    "mounts": 0,
    "edits": 0.0,
    "marks": 0.0,
    "fills-disks": False,
    "shared": 0.0,
    "corner-cases": False,
    "old-majority": False,
    "tunnel": False,
    "released-only": False,
    "old-servers": 0.0,
    "files": 1,
    "snapshot-log-bytes": 64 << 20,
    "snapshot-chunk-bytes": 240 << 10,
    "append-bytes": 1 << 20,
    "inflight-messages": 256,
    "segment-bytes": None,
    "initial-files": 0,
    "pass-us": 0,
    "turn-us": 0,
    "apply-us": 0,
    "halfway": 0.0,
    "state-checked-every": 1,
    "notices-crashes": 1.0,
}
"""The settings of a run without anything unusual."""


@attrs.define(slots=True)
class Search:
    """One search, of at most ``runs_max`` runs."""

    run: Fails
    runs_max: int = 1_000
    progress: Callable[[int, Trial], None] = lambda runs, smallest: None
    """Called after each run with the number of runs and the smallest trial so far."""
    runs: int = 0

    def smallest(self, trial: Trial, failure: Failure) -> tuple[Trial, Failure]:
        """Return the smallest trial that fails like this one, and its failure."""
        best = attrs.evolve(trial, values=settings.values_of(trial.scenario()))
        why = failure
        needed: set[str] = set()
        """Changes after which the run didn't fail any more."""
        is_smaller = False
        while self.runs < self.runs_max:
            found = self._smaller(best, why, needed)
            if found is not None:
                best, why = found
                is_smaller = True
            elif is_smaller:
                # After other changes, these may work.
                needed.clear()
                is_smaller = False
            else:
                break
        return attrs.evolve(best, values=settings.differences(settings.draw(best.seed), best.scenario())), why

    def _smaller(self, trial: Trial, failure: Failure, needed: set[str]) -> tuple[Trial, Failure] | None:
        """Return the first smaller trial that fails alike. Add the changes that don't to ``needed``."""
        for what, candidate in candidates(trial, failure):
            if what in needed:
                continue
            try:
                candidate.scenario()
            except BadSetting:
                continue
            for more in range(SEEDS_TRIED):
                if self.runs >= self.runs_max:
                    return None
                attempt = attrs.evolve(candidate, seed=candidate.seed + more)
                self.runs += 1
                why = self.run(attempt)
                self.progress(self.runs, trial)
                if why is not None and why.kind == failure.kind:
                    return attempt, why
            needed.add(what)
        return None


def candidates(trial: Trial, failure: Failure) -> Iterator[tuple[str, Trial]]:
    """Yield smaller trials, those with the greatest changes first, and a description of each change."""
    for shorter in _shorter(trial, failure):
        yield f"{shorter.duration_us} us", shorter
    values = dict(trial.values)
    for changes in _fewer(values):
        if any(values[name] != value for name, value in changes.items()):
            yield settings.show(changes), attrs.evolve(trial, values=values | changes)


def _shorter(trial: Trial, failure: Failure) -> Iterator[Trial]:
    seconds = -(-trial.duration_us // SECOND_US)
    failed_in = failure.at_us // SECOND_US + 1
    for fewer in sorted({failed_in, seconds // 2, seconds * 3 // 4} - {0}):
        if fewer < seconds:
            yield attrs.evolve(trial, duration_us=fewer * SECOND_US)


def _fewer(values: Mapping[str, Value]) -> Iterator[dict[str, Value]]:
    faults = values["faults"]
    assert isinstance(faults, tuple), "kinds of faults"
    kinds = [kind for kind in faults if isinstance(kind, FaultKind)]
    if len(kinds) > 1:
        yield {"faults": ()}
    for kind in kinds:
        yield {"faults": tuple(other for other in kinds if other is not kind)}
    yield dict(CALM)
    for name, calm in CALM.items():
        yield {name: calm}
    for name in ("servers", "clients"):
        number = values[name]
        assert isinstance(number, int), "a number of servers or clients"
        for fewer in range(1, number):
            yield {name: fewer}
    weights = values["weights"]
    assert isinstance(weights, tuple), "numbers"
    for position, weight in enumerate(weights):
        rest = (*weights[:position], 0, *weights[position + 1 :])
        if weight and any(rest):
            yield {"weights": rest}
