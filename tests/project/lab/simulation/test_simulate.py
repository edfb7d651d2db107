"""bin/simulate as people use it."""

import re
import signal
from collections.abc import Sequence
from pathlib import Path

import click
import pytest
from click.testing import CliRunner, Result

from lab.cli import simulate
from lab.simulation.checks.requests import Violation
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.options import FaultKind, Load, RunOptions
from lab.simulation.runs import campaign, run, settings
from lab.simulation.simulation import Simulation
from lab.simulation.watcher import Watcher

SUMMARY = re.compile(
    r"(\d+) seeds \(\d+ of them twice\), [\d.,]+ simulated hours, [\d,]+ faults, [\d,]+ crashes, [\d,]+ elections, "
    r"[\d,]+ operations \([\d,]+ of unknown outcome\), [\d,]+ messages, recovery within [\d.]+ s, "
    r"[\d,]+ simulated seconds per CPU second, "
    r"(\d+) failures"
)


def call(*arguments: str | Path) -> Result:
    return CliRunner().invoke(simulate.main, [str(argument) for argument in arguments], prog_name="bin/simulate")


def last_line(result: Result) -> str:
    return result.stdout.splitlines()[-1]


@pytest.mark.slow
def test_many_seeds_end_with_a_line_that_sums_up() -> None:
    result = call("--seeds", "4", "--first-seed", "98", "--seconds", "3", "--jobs", "2")
    assert (result.exit_code, result.stdout.count("\n")) == (0, 2)
    assert result.stdout.startswith("faults: ")
    match = SUMMARY.fullmatch(last_line(result))
    assert match
    assert match.groups() == ("4", "0")
    assert "(1 of them twice)" in result.stdout


def test_one_seed() -> None:
    result = call("--seed", "7", "--seconds", "3", "--servers", "3", "--options", "clients=2 faults=kill")
    assert result.exit_code == 0
    assert SUMMARY.fullmatch(last_line(result))


@pytest.mark.parametrize(
    ("arguments", "why"),
    [
        (("--servers", "12"), "whole number from 1 to 9"),
        (("--faults", "fire"), "none, or some of kill"),
        (("--loss", "2"), "from 0 to 1"),
        (("--options", "server=3"), "perhaps servers="),
        (("--options", "servers=3", "--servers", "4"), "set twice"),
        (("--options", "heartbeat-us=9000000000"), "heartbeat"),
        (("--trace",), "--seed"),
        (("--html", "x.html"), "--seed"),
        (("--seed", "1", "--trace", "--only", "link_quality"), "faults, leaders, clients, messages"),
        (("--seed", "1", "--trace", "--trace-from", "5", "--trace-to", "4"), "--trace-to is before --trace-from"),
        (("--seed", "1", "--only", "faults"), "go with --trace or --html"),
        (("--seed", "1", "--trace-from", "5"), "go with --trace or --html"),
        (("--seeds", "0"), "--seeds"),
        (("--seed", "5", "--seeds", "4"), "--seed names one"),
        (("--seed", "5", "--first-seed", "4"), "--seed names one"),
        (("--seed", "5", "--jobs", "4"), "--seed names one"),
        (("--seed", "5", "--html", "/proc/x"), "/proc/x: No such file or directory"),
    ],
)
@pytest.mark.linux("/proc")
def test_what_makes_no_sense_is_refused(arguments: Sequence[str], why: str) -> None:
    result = call(*arguments)
    assert result.exit_code == 2
    assert why in " ".join(result.stderr.split())


def test_help_names_all_settings() -> None:
    shown = " ".join(click.unstyle(call("--help").stdout).split())
    for name in settings.SETTINGS:
        assert name in shown.replace("- ", "-")


def test_a_trace_tells_what_is_wanted_and_how_to_repeat_it() -> None:
    arguments = ("--seed", "4", "--seconds", "3", "--options", "servers=3 faults=kill fault-pause-us=1000000")
    result = call(*arguments, "--trace", "--only", "faults,leaders")
    lines = result.stdout.splitlines()
    assert lines[0] == "bin/simulate --seed 4 --seconds 3 --options 'servers=3 faults=kill fault-pause-us=1000000'"
    assert settings.parse(lines[1])["faults"] == (FaultKind.KILL,)
    assert any("LEADS term" in line for line in lines)
    assert not any("client" in line for line in lines[2:])
    later = call(*arguments, "--trace", "--trace-from", "1000", "--trace-to", "2000").stdout.splitlines()
    assert all(1_000 <= float(line.split()[0]) <= 2_000 for line in later[2:-2])


def test_a_run_is_drawn(tmp_path: Path) -> None:
    page = tmp_path / "run.html"
    result = call("--seed", "4", "--seconds", "3", "--html", page)
    assert result.exit_code == 0
    assert page.read_text().startswith("<!DOCTYPE html>")
    result = call("--seed", "4", "--seconds", "3", "--html", tmp_path / "missing" / "run.html")
    assert result.exit_code == 2
    assert result.stderr.strip().endswith("run.html: No such file or directory")


# ------------------------------------------------------------------------------------------ failures


class Mortal(SimulatedServer):
    """A server that may not be killed: the third end of any in a cluster breaks a promise."""

    def crash(self, why: str, *, power_cut: bool) -> None:
        was_up = self.up
        super().crash(why, power_cut=power_cut)
        if was_up and self.environment.events["end"] == 3 and self.environment.options.servers > 1:
            raise Violation(f"server {self.server_id} has ended")


class Wrong(Simulation):
    """A simulation of such servers."""

    def __init__(self, seed: int, options: RunOptions, load: Load, watcher: Watcher | None, _: object) -> None:
        super().__init__(seed, options, load, watcher, Mortal)


@pytest.fixture
def wrong(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run, "Simulation", Wrong)
    monkeypatch.setattr(simulate, "campaign", lambda trials, jobs: map(campaign.run_bounded, trials))


@pytest.mark.usefixtures("wrong")
def test_a_failure_is_told_with_a_line_that_repeats_it() -> None:
    result = call("--seeds", "3", "--seconds", "20", "--faults", "kill,clock-rate", "--servers", "3")
    assert result.exit_code == 1
    replays = [line for line in result.stdout.splitlines() if line.startswith("bin/simulate --seed ")]
    assert len(replays) == len([line for line in result.stdout.splitlines() if " failed after " in line]) > 0
    match = SUMMARY.fullmatch(last_line(result))
    assert match
    assert int(match[2]) == len(replays)
    arguments = re.fullmatch(r"bin/simulate --seed (\d+) --seconds 20 --options '(.*)'", replays[0])
    assert arguments
    again = call("--seed", arguments[1], "--seconds", "20", "--options", arguments[2])
    assert again.exit_code == 1
    reason = next(line for line in result.stdout.splitlines() if " failed after " in line)
    assert reason in again.stdout.splitlines()
    assert replays[0] in again.stdout.splitlines()


@pytest.mark.usefixtures("wrong")
def test_a_failing_run_is_made_small() -> None:
    faults = ("--faults", "kill,pause,clock-rate,partition", "--options", "fault-pause-us=1000000")
    result = call("--seed", "5", "--seconds", "6", *faults, "--shrink")
    assert result.exit_code == 1
    replay = result.stdout.splitlines()[-3]
    arguments = re.fullmatch(r"bin/simulate --seed (\d+) --seconds (\d+) --options '(.*)'", replay)
    assert arguments
    scenario = run.Trial(
        seed=int(arguments[1]), duration_us=int(arguments[2]) * 1_000_000, values=settings.parse(arguments[3])
    ).scenario()
    assert scenario.options.faults == (FaultKind.KILL,)
    assert scenario.options.servers in (2, 3)
    assert scenario.load.clients == 1
    assert int(arguments[2]) < 6
    again = call("--seed", arguments[1], "--seconds", arguments[2], "--options", arguments[3])
    assert again.exit_code == 1


def test_nothing_is_shrunk_where_nothing_fails() -> None:
    result = call("--seed", "7", "--seconds", "2", "--shrink")
    assert result.exit_code == 0
    assert SUMMARY.fullmatch(last_line(result))
    assert "smallest" not in result.stdout


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_who_ends_it_is_told_what_was_done(monkeypatch: pytest.MonkeyPatch, number: signal.Signals) -> None:
    """By whatever signal: what shows the progress has hidden the terminal's cursor."""

    def interrupted(trials: object, jobs: int) -> None:
        signal.raise_signal(number)

    monkeypatch.setattr(simulate, "campaign", interrupted)
    inherited = signal.signal(signal.SIGHUP, signal.SIG_DFL)  # Under nohup, it would rightly stay ignored.
    try:
        result = call("--seeds", "5", "--jobs", "1")
    finally:
        signal.signal(signal.SIGHUP, inherited)
    assert result.exit_code == 130
    assert last_line(result).startswith("0 seeds")
