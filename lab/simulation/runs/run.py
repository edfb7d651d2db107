"""Runs one simulation, and returns what happened as a value.

Any exception is a failure, not only a failed check. Failures that were raised at the same place are of the same kind.
A run that takes far too much processor time fails, too.
"""

from __future__ import annotations

import gc
import math
import signal
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType

import attrs

from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.cluster.simulated_time import Loop
from lab.simulation.runs import settings
from lab.simulation.runs.settings import Scenario, Values
from lab.simulation.simulation import Simulation
from lab.simulation.watcher import Watcher

_HELPERS = ("_demand",)
"""Functions that raise for their callers, whose place counts."""
_MESSAGE_LENGTH_MAX = 1_500


@attrs.frozen(slots=True, kw_only=True)
class Trial:
    """What to run."""

    seed: int
    duration_us: int
    values: Values = attrs.Factory(dict)
    """Settings that replace those drawn from the seed."""

    def scenario(self) -> Scenario:
        """Return the options and the load of the run.

        Raises:
            BadSetting: the values don't go together.
        """
        return settings.changed(settings.draw(self.seed), self.values)

    def __str__(self) -> str:
        """Return the arguments of bin/simulate that repeat the run."""
        options = f" --options '{settings.show(self.values)}'" if self.values else ""
        return f"--seed {self.seed} --seconds {self.duration_us / 1e6:.15g}{options}"


@attrs.frozen(slots=True)
class Failure:
    """What was wrong."""

    kind: str
    """The exception's class, and where it was raised."""
    message: str
    at_us: int
    """The simulated time."""

    def __str__(self) -> str:
        """For people."""
        return f"after {self.at_us / 1e6:.6f} simulated seconds: {self.kind}: {self.message}"


@attrs.frozen(slots=True, kw_only=True)
class Outcome:
    """What happened in a run."""

    trial: Trial
    simulated_us: int
    cpu_seconds: float
    faults: Mapping[str, int]
    """By kind."""
    replies: int
    unknown: int
    """Requests whose outcome no client learned."""
    messages: int
    elections: int
    """Elections that somebody won."""
    crashes: int
    """Ends of servers, for whatever reason."""
    recovery_us: int
    """How long it took after all faults until every server worked again."""
    digest: int
    failure: Failure | None

    @property
    def operations(self) -> int:
        """All requests of clients."""
        return self.replies + self.unknown


class _Finding:
    """A ``with`` block that keeps its exception, unless that is an interrupt."""

    def __init__(self) -> None:
        self.error: Exception | None = None

    def __enter__(self) -> _Finding:
        return self

    def __exit__(
        self, _: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> bool:
        if isinstance(error, Exception):
            self.error = error
            return True
        return False


def run(
    trial: Trial,
    watcher: Watcher | None = None,
    server_class: type[SimulatedServer] = SimulatedServer,
    cpu_seconds_max: float = math.inf,
) -> Outcome:
    """Run a simulation to its end or its first failure.

    Raises:
        BadSetting: the trial's values don't go together.
    """
    scenario = trial.scenario()
    began = time.process_time()
    simulation = Simulation(trial.seed, scenario.options, scenario.load, watcher, server_class)
    collects = gc.isenabled()
    # A run leaves little garbage, and looking for it would take a fifth of the time.
    gc.disable()
    try:
        with _Finding() as finding, bounded(simulation.loop, cpu_seconds_max):
            simulation.run(trial.duration_us)
        simulation.drop()
    finally:
        if collects:
            gc.enable()
    environment = simulation.environment
    return Outcome(
        trial=trial,
        simulated_us=simulation.loop.now_us,
        cpu_seconds=time.process_time() - began,
        faults=dict(simulation.faults.struck),
        replies=simulation.consistency.replies,
        unknown=environment.unknown,
        messages=simulation.network.sent,
        elections=environment.events["elected"],
        crashes=environment.events["end"],
        recovery_us=simulation.recovery_us,
        digest=environment.digest,
        failure=None if finding.error is None else _failure_of(finding.error, simulation.loop.now_us),
    )


def _failure_of(error: Exception, at_us: int) -> Failure:
    kind = f"{type(error).__name__} in {_place_of(error)}"
    message = " ".join(str(error).split())
    if len(message) > _MESSAGE_LENGTH_MAX:
        message = message[:_MESSAGE_LENGTH_MAX] + " ..."
    return Failure(kind, message, at_us)


def _place_of(error: Exception) -> str:
    """Return the function, file and line where an exception was raised."""
    traceback = error.__traceback__
    place = "nowhere"
    while traceback is not None:
        code = traceback.tb_frame.f_code
        if code.co_name not in _HELPERS:
            place = f"{code.co_name} ({Path(code.co_filename).name}:{traceback.tb_lineno})"
        traceback = traceback.tb_next
    return place


_AGAIN_SECONDS = 1.0
"""The time between signals. No action takes this long."""


class TooLong(Exception):
    """A run takes far too long."""


@contextmanager
def called_after(cpu_seconds: float, again_seconds: float, call: Callable[[], None]) -> Iterator[None]:
    """Call a function when the block has taken this much processor time, and again at intervals.

    It may raise an exception. In threads, which can't receive signals, it isn't called.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    before = signal.signal(signal.SIGPROF, lambda _signal, _frame: call())
    signal.setitimer(signal.ITIMER_PROF, cpu_seconds, again_seconds)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        signal.signal(signal.SIGPROF, before)


@contextmanager
def bounded(loop: Loop, cpu_seconds: float) -> Iterator[None]:
    """Raise :class:`TooLong` in the loop's actions if the block takes more processor time than this.

    An exception raised in a signal handler can appear in a place that swallows exceptions. So the first signal only
    schedules an action that raises it. If the loop doesn't get to that, later signals raise it at once.
    """
    if cpu_seconds == math.inf:
        yield
        return
    told = False

    def end_it() -> None:
        nonlocal told
        if told:
            raise_too_long()
        told = True
        loop.at(0, raise_too_long)

    with called_after(cpu_seconds, _AGAIN_SECONDS, end_it):
        yield


def raise_too_long() -> None:
    """Raise the exception.

    Raises:
        TooLong: always.
    """
    raise TooLong("far more processor time than any run should take")
