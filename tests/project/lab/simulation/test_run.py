"""One run as a value: the same every time, and whatever goes wrong in it is a finding."""

import os
import subprocess
import sys
import threading
from pathlib import Path

import attrs
import pytest

from lab.simulation.checks.requests import Violation
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.raft_invariants import InvariantViolation
from lab.simulation.runs import settings
from lab.simulation.runs.campaign import Totals, campaign, compared, is_repeated, run_bounded
from lab.simulation.runs.run import Failure, Outcome, TooLong, Trial, run
from lab.simulation.runs.settings import BadSetting
from lab.simulation.trace import Trace

SECOND_US = 1_000_000
ROOT = Path(__file__).resolve().parents[4]
TRIAL = Trial(
    seed=11,
    duration_us=10 * SECOND_US,
    values=settings.parse("servers=3 heartbeat-us=60000 election-us-min=300000 election-us-max=600000"),
)
MIXED = Trial(
    seed=12,
    duration_us=15 * SECOND_US,
    values=settings.parse(
        "servers=5 faults=power-cut,partition,clock-jump,disk-error fault-pause-us=2000000 loss=0.1 "
        "keepers=0 publishers=0"
    ),
)


def same(outcome: Outcome) -> Outcome:
    """Without what differs from time to time."""
    return attrs.evolve(outcome, cpu_seconds=0.0)


@pytest.fixture(scope="module")
def outcome() -> Outcome:
    return run(MIXED)


def test_a_run_is_good_and_has_figures(outcome: Outcome) -> None:
    assert outcome.failure is None
    assert outcome.simulated_us > MIXED.duration_us
    assert outcome.operations == outcome.replies + outcome.unknown > 10
    assert min(outcome.messages, outcome.elections, outcome.crashes, sum(outcome.faults.values())) > 0
    assert outcome.cpu_seconds > 0


def test_a_seed_determines_its_run(outcome: Outcome) -> None:
    assert same(run(MIXED)) == same(outcome)
    assert run(attrs.evolve(MIXED, seed=13)).digest != outcome.digest
    assert run(attrs.evolve(MIXED, values={**MIXED.values, "loss": 0.11})).digest != outcome.digest


def test_to_watch_changes_nothing(outcome: Outcome) -> None:
    lines: list[str] = []
    assert same(run(MIXED, Trace(lines.append))) == same(outcome)
    assert len(lines) > 200


def test_to_write_down_what_is_drawn_anyway_changes_nothing() -> None:
    values = settings.values_of(TRIAL.scenario())
    assert run(attrs.evolve(TRIAL, values=values)).digest == run(TRIAL).digest


@pytest.mark.slow
def test_it_is_the_same_whatever_the_hashes_of_strings_are() -> None:
    """The order of Python's sets of strings differs between processes, and mustn't matter."""
    code = (
        "from lab.simulation.runs.run import Trial, run\n"
        "print([run(Trial(seed=seed, duration_us=10_000_000)).digest for seed in (11, 21, 31)])"
    )
    found = {
        subprocess.run(
            [sys.executable, "-c", code],
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            cwd=ROOT,
            stdout=subprocess.PIPE,
            check=True,
            timeout=200,
        ).stdout
        for hash_seed in ("1", "2")
    }
    assert len(found) == 1


def test_settings_that_do_not_go_together_are_no_finding() -> None:
    with pytest.raises(BadSetting):
        run(attrs.evolve(TRIAL, values={"heartbeat-us": 10**9}))


# ------------------------------------------------------------------------------------------ what goes wrong


def failing(error: BaseException) -> type[SimulatedServer]:
    """Return servers of which one raises this error instead of sending the fortieth message."""

    class Failing(SimulatedServer):
        sent = 0

        def send(self, to: int, message: bytes, *, urgent: bool = False) -> bool:
            type(self).sent += 1
            if self.sent == 40:
                raise error
            return super().send(to, message, urgent=urgent)

    return Failing


@pytest.mark.parametrize(
    "error", [Violation("wrong"), InvariantViolation("wrong"), KeyError("wrong"), RecursionError("wrong")]
)
def test_any_exception_is_a_finding_with_its_place_and_time(error: Exception) -> None:
    outcome = run(TRIAL, server_class=failing(error))
    failure = outcome.failure
    assert failure is not None
    assert failure.kind.startswith(f"{type(error).__name__} in send (test_run.py:")
    assert "wrong" in failure.message
    assert 0 < failure.at_us == outcome.simulated_us < TRIAL.duration_us
    assert str(failure).startswith(f"after {failure.at_us / 1e6:.6f} simulated seconds: {type(error).__name__}")


def test_the_same_failure_is_of_the_same_kind_and_another_is_not() -> None:
    kinds = [
        failure.kind
        for error in (Violation("one"), Violation("two"), KeyError("one"))
        if (failure := run(TRIAL, server_class=failing(error)).failure) is not None
    ]
    assert kinds[0] == kinds[1] != kinds[2]


def test_long_messages_are_cut_to_one_line() -> None:
    failure = run(TRIAL, server_class=failing(Violation("a\n" * 10_000))).failure
    assert failure is not None
    assert failure.message.startswith("a a a")
    assert failure.message.endswith(" ...")
    assert len(failure.message) < 2_000


def test_an_interrupt_is_no_finding() -> None:
    with pytest.raises(KeyboardInterrupt):
        run(TRIAL, server_class=failing(KeyboardInterrupt()))


# ------------------------------------------------------------------------------------------ many of them


@pytest.mark.slow
def test_a_campaign_runs_each_trial_once_and_some_twice() -> None:
    trials = [Trial(seed=seed, duration_us=3 * SECOND_US) for seed in (98, 99, 100, 101)]
    outcomes = sorted(campaign(trials, 2), key=lambda outcome: outcome.trial.seed)
    assert [same(outcome) for outcome in outcomes] == [same(run(trial)) for trial in trials]
    totals = Totals()
    for outcome in outcomes:
        totals.add(outcome)
    assert (totals.seeds, totals.repeated, totals.failed) == (4, 1, [])
    assert totals.simulated_us == sum(outcome.simulated_us for outcome in outcomes)
    assert str(totals).startswith("4 seeds (1 of them twice), 0.0 simulated hours, ")
    assert str(totals).endswith(" simulated seconds per CPU second, 0 failures")


def test_every_hundredth_seed_is_repeated() -> None:
    assert [seed for seed in range(250) if is_repeated(attrs.evolve(TRIAL, seed=seed))] == [0, 100, 200]


def test_two_runs_that_differ_are_a_failure() -> None:
    outcome = run_bounded(TRIAL)
    assert compared(outcome, outcome) is outcome
    failure = compared(outcome, attrs.evolve(outcome, digest=outcome.digest ^ 1)).failure
    assert failure is not None
    assert failure.kind == "not deterministic"
    failed = attrs.evolve(outcome, failure=Failure("kind", "message", 1))
    assert compared(failed, attrs.evolve(failed, digest=5)) is failed


def test_a_run_without_end_is_a_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("lab.simulation.runs.campaign.CPU_SECONDS_MORE", 0.05)
    monkeypatch.setattr("lab.simulation.runs.campaign.CPU_SECONDS_PER_SIMULATED", 0.0)
    failure = run_bounded(attrs.evolve(TRIAL, duration_us=10_000 * SECOND_US)).failure
    assert failure is not None
    assert failure.kind.startswith("TooLong in raise_too_long (run.py:")
    monkeypatch.undo()  # Even the shortest run can take 50 ms, for example if the garbage collector runs.
    assert run_bounded(attrs.evolve(TRIAL, duration_us=1_000)).failure is None


def test_an_action_without_end_is_a_failure_even_where_an_exception_is_swallowed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("lab.simulation.runs.run._AGAIN_SECONDS", 0.02)
    swallowed = 0

    class Endless(SimulatedServer):
        def send(self, to: int, message: bytes, *, urgent: bool = False) -> bool:
            nonlocal swallowed
            while True:
                try:
                    while True:
                        pass
                except TooLong:
                    swallowed += 1
                    if swallowed == 2:
                        raise

    failure = run(TRIAL, server_class=Endless, cpu_seconds_max=0.5).failure
    assert failure is not None
    assert failure.kind.startswith("TooLong in ")
    assert swallowed == 2


def test_in_a_thread_there_is_no_bound() -> None:
    outcomes: list[Outcome] = []
    thread = threading.Thread(target=lambda: outcomes.append(run(TRIAL, cpu_seconds_max=0.001)))
    thread.start()
    thread.join()
    assert outcomes[0].failure is None
