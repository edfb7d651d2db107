"""The program behind ``bin/test``: lint, types and the tests.

Every step runs, even if an earlier one failed, so one run shows everything that is wrong. Steps choose their tests by
markers; see :mod:`tests.tiers`.
"""

from __future__ import annotations

import argparse
import os
import resource
import signal
import subprocess
import sys
import time
import tomllib
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryFile
from threading import Event
from typing import IO, NamedTuple
from xml.etree import ElementTree

from fileserver import __version__
from tests import prerequisites, skips, stages, tiers
from tests.support import effort
from tests.support.processes import run_with_limit

ROOT = Path(__file__).resolve().parent.parent
STEPS = {
    "core": "the core: read, write, cas, delete and expiry, Raft, the node, and five servers",
    "full": "lint, types and tests",
    "all": "programs, lint, types, thorough, evidence and platforms",
    "programs": "first download what rarely run tests need, such as OpenTofu, Ansible and machines with systemd",
    "quick": "lint and the default tests",
    "lint": "ruff",
    "types": "mypy --strict",
    "tests": "all tests but the slowest ones and the evidence",
    "thorough": "also the slowest tests, with all repetitions and the check of coverage",
    "evidence": "installation, simulation, fault injection, fuzzing and the lab's own tests",
    "platforms": "Windows Python under Wine, an ARM server under qemu, and an imitation of macOS",
    "product": "every step in every situation, on real programs and servers",
    "sample": "what CI runs: the full tier, coverage, and slower tests chosen by the commit",
}
COMBINED = {
    "full": ("lint", "types", "tests"),
    "all": ("lint", "types", "thorough", "evidence", "platforms"),
    "quick": ("lint",),
}
FOLDERS = {name: stage.folder for name, stage in stages.STAGES.items() if name not in STEPS} | {
    "browser": "tests/stage4_cluster/browser",
    "simulation": "tests/stage5_evidence/simulation",
    "lab": "tests/project/lab",
}
PRODUCT_TEST = "tests/product/test_product.py"
SCENARIO_SEEDS = 100
SEEDS = int(os.environ.get("SIMULATED_SEEDS", "300"))
SAMPLED_SEEDS = 8
LOW_PRIORITY = ("sh", "-c", '{ echo 10 >/proc/self/autogroup; } 2>/dev/null; exec nice "$@"', "sh")
"""Linux may schedule each step as a group of its own, and ``nice`` alone counts only within that group."""
THOROUGH = {effort.VARIABLE: "1", "PYTEST_TIMEOUT": "280"}
"""With four times as many examples, a test may reach the usual limit on a busy machine."""
PATIENCE = ("--timeout=3600", "-o", "faulthandler_timeout=3700")
"""For tests in the background, which get hardly any CPU time while other steps are busy."""


class Step(NamedTuple):
    """A line of the summary."""

    title: str
    command: list[str]
    """A module and its arguments."""
    variables: Mapping[str, str] = {}
    """Environment variables, unless the user has set them."""
    is_in_background: bool = False
    """Whether the other steps run meanwhile. This one has a low priority, and uses the time in which they wait."""
    is_alone: bool = False
    """Whether it waits for the steps in the background, because it measures time or needs their results."""
    is_late: bool = False
    """Whether it follows the steps that wait for servers, because it leaves no idle time for the background."""


class Outcome(NamedTuple):
    """The result of a step."""

    title: str
    status: int | None
    """None if the step was killed."""
    seconds: float
    cpu_seconds: float
    """Without the processes that nobody has waited for, such as the gateway of a killed server."""
    report: bytes
    """Pytest's results in JUnit's format, or empty."""


def main(arguments: list[str] | None = None) -> int:
    """Run what the command line asks for, and return the exit status."""
    options, pytest_options = parse(sys.argv[1:] if arguments is None else arguments)
    os.chdir(ROOT)
    if {"all", "programs"} & {*options.what}:
        os.environ.update(prerequisites.provide(os.environ))
    steps = steps_for(options, pytest_options)
    limit = tiers.FULL if options.what == ["full"] else tiers.EVIDENCE
    try:
        return run_all(steps, options.step_minutes * 60, stages.what_else(limit))
    except KeyboardInterrupt:
        return 128 + signal.SIGINT


def steps_for(options: argparse.Namespace, pytest_options: list[str]) -> list[Step]:
    """Return the steps that the command line asks for."""
    wanted = {*options.what, *(step for each in options.what for step in COMBINED.get(each, ()))}
    pytest = partial(pytest_command, options.workers, *pytest_options)
    steps = []
    if "lint" in wanted:
        steps.append(Step("ruff check", ["ruff", "check", "."]))
        steps.append(Step("ruff format --check", ["ruff", "format", "--check", "."]))
    if "types" in wanted:
        steps.append(Step("mypy --strict", ["mypy"], is_in_background=True))
        for_macos = ["mypy", "--platform=darwin", "--cache-dir=.mypy_cache/darwin"]
        steps.append(Step("mypy --strict for macOS", for_macos, is_in_background=True))
        steps.append(
            Step("mypy --strict for Windows", ["mypy", "@tests/platforms/mypy-windows.args"], is_in_background=True)
        )
    if "core" in wanted:
        steps.append(Step("pytest: core", pytest("--tier=core")))
    if "quick" in wanted or not wanted:
        steps.append(Step("pytest", pytest()))
    if "tests" in wanted:
        steps.append(Step("pytest: full", pytest("--tier=full")))
    if "product" in wanted:
        workers = 1 if os.environ.get("PRODUCT_SECONDS") else options.workers  # A timed search is a single test.
        # One bug usually fails in many situations, and shortening each failure takes a minute.
        product = [PRODUCT_TEST, "--dist=worksteal", "--exitfirst"]
        command = pytest_command(workers, *product, *pytest_options)
        steps.append(Step("pytest: the whole product", command, is_late=True))
    if "platforms" in wanted:
        steps.append(Step("pytest: other platforms", pytest("tests/platforms")))
    elif "sample" in wanted:
        files = ("tests/platforms/test_like_macos.py", "tests/platforms/test_macos_calls.py")
        imitation = pytest_command(1, *files, *pytest_options)
        steps.append(Step("pytest: the imitation of macOS", imitation))
    if "thorough" in wanted or "sample" in wanted:
        sample = None if "thorough" in wanted else number_of_commit()
        already_run = [PRODUCT_TEST] if "product" in wanted else []
        steps += thorough_steps(options.workers, pytest_options, sample, already_run)
    if paths := [FOLDERS.get(each, each) for each in options.what if each not in STEPS]:
        steps.append(Step("pytest", pytest(*paths)))
    if "evidence" in wanted or "sample" in wanted:
        steps += evidence_steps(options.workers, pytest_options, None if "evidence" in wanted else number_of_commit())
    return steps


def thorough_steps(
    workers: int, pytest_options: list[str], sample: int | None, already_run: Sequence[str] = ()
) -> list[Step]:
    """Return the steps of ``bin/test thorough``, or of a sample, without the files that another step has run.

    Only some tests run with coverage, because that slows them down. They have all their examples even in a sample, so
    that the coverage depends less on luck.
    """
    pytest = partial(pytest_command, workers, "--tier=all", *(f"--ignore={path}" for path in already_run))
    variables, part = (THOROUGH, []) if sample is None else ({}, [f"--sample={sample % tiers.SAMPLES}"])
    if pytest_options:  # They may select a few tests, whose coverage says nothing.
        return [Step("pytest", pytest("-m", "not evidence", *part, *pytest_options), variables)]
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))
    modules = ",".join(settings["tool"]["quintet"]["coverage"]["fully_covered"])
    # The covered tests never wait, so extra workers would only repeat the collection, which coverage slows down.
    busy_workers = min(workers, os.cpu_count() or 1)
    tracing = ("--cov", "--cov-branch", "--cov-report=")
    measured = pytest_command(busy_workers, "--tier=all", "-m", "covered", *tracing, *PATIENCE)
    report = ["coverage", "report", f"--include={modules}", "--fail-under=100"]
    return [
        Step("pytest: everything else", pytest("-m", "not (covered or evidence)", *part), variables),
        Step("pytest: pure modules", measured, THOROUGH, is_in_background=True),
        Step("coverage of pure modules", report, is_alone=True),
    ]


def evidence_steps(workers: int, pytest_options: list[str], sample: int | None) -> list[Step]:
    """Return the steps of ``bin/test evidence``, or of a sample. A sample has only seeds that the whole has too."""
    variables = {**THOROUGH, "SCENARIO_SEEDS": str(SCENARIO_SEEDS)}
    options, first, count = ["--tier=all", *pytest_options], 0, SEEDS
    if sample is not None:
        variables |= {"SCENARIO_SEEDS": "1", "SCENARIO_FIRST_SEED": str(sample % SCENARIO_SEEDS)}
        variables["MINORITY_OVERWRITES"] = "15000"  # The thorough number doesn't fit into CI's time.
        options.append(f"--sample={sample % tiers.SAMPLES}")
        count = min(SAMPLED_SEEDS, SEEDS)
        first = sample % (SEEDS - count + 1)
    waiting = pytest_command(max(workers - 1, 1), "-m", "evidence and not (computing or alone or platforms)", *options)
    computing = pytest_command(min(workers, 2), "--dist=worksteal", *PATIENCE, "-m", "computing", *options)
    simulation = ["lab.cli", "simulate", "--first-seed", str(first), "--seeds", str(count)]
    return [
        Step("pytest: evidence", waiting, variables),
        Step("pytest: planted bugs, seeds and crash images", computing, variables, is_in_background=True),
        Step(f"simulation of {count} seeds from {first}", [*simulation, "--jobs", str(workers)], is_in_background=True),
        Step("measurements", pytest_command(1, "-m", "alone", "--tier=all", *pytest_options), variables, is_alone=True),
    ]


def number_of_commit() -> int:
    """Return a number that changes with the commit, so that a sample can be repeated. Without git, return 0."""
    with suppress(OSError, ValueError):
        return int(subprocess.run(["git", "rev-parse", "HEAD"], cwd=ROOT, capture_output=True, check=False).stdout, 16)
    return 0


def pytest_command(workers: int, *arguments: str) -> list[str]:
    """Return the command for pytest."""
    return ["pytest", f"--numprocesses={workers if workers > 1 else 0}", *arguments]


def parse(arguments: list[str]) -> tuple[argparse.Namespace, list[str]]:
    """Divide the command line into our options and, behind ``--``, those for pytest."""
    parser = argparse.ArgumentParser(
        prog="bin/test",
        formatter_class=argparse.RawDescriptionHelpFormatter,
        description="Run the most valuable tests of every stage, in three minutes, or else the named parts:\n\n"
        + "\n".join(f"  {name:<12}{text}" for name, text in (STEPS | FOLDERS).items()),
        epilog="Options after -- go to pytest, as in: bin/test stage1 -- -k parser -x",
    )
    parser.add_argument("what", nargs="*", metavar="PART", help="a name above, or the path of a test file or folder")
    parser.add_argument("--version", action="version", version=f"quintet {__version__}")
    parser.add_argument("--workers", type=int, default=tiers.WORKERS, help="test processes (default %(default)s)")
    parser.add_argument(
        "--step-minutes",
        type=float,
        default=240,
        metavar="MINUTES",
        help="kill a step that takes longer, and go on; a step in the background has this long after the others "
        "(default %(default)s)",
    )
    split = arguments.index("--") if "--" in arguments else len(arguments)
    options = parser.parse_args(arguments[:split])
    for each in options.what:
        if each not in {*STEPS, *FOLDERS} and not Path(ROOT, each.split("::")[0]).exists():
            parser.error(f"there is no part, file or folder named {each!r}")
    return options, arguments[split + 1 :]


def run_all(steps: list[Step], seconds_max: float, last_lines: Sequence[str] = ()) -> int:
    """Run the steps, each for a limited time, print a summary, and return 0 if all of them passed, else 1."""
    # A step in the background may get hardly any processor time before this, so its limit only begins here.
    foreground_has_ended = Event()
    # A step's CPU time is added to this total at the moment when the step ends.
    cpu_totals = [cpu_seconds_of_children()]

    def run(step: Step, output: IO[str] | None = None) -> Outcome:
        environment = {**step.variables, **os.environ}
        started_at = time.monotonic()
        with NamedTemporaryFile() as report:
            reporting = [f"--junit-xml={report.name}"] if step.command[0] == "pytest" else []
            yields = step.is_in_background and len(steps) > 1
            command = [*LOW_PRIORITY * yields, sys.executable, "-m", *step.command, *reporting]
            after = foreground_has_ended if step.is_in_background else None
            status = run_with_limit(command, seconds_max, after=after, env=environment, stdout=output, stderr=output)
            cpu_totals.append(cpu_seconds_of_children())
            cpu_seconds = cpu_totals[-1] - cpu_totals[-2]
            return Outcome(step.title, status, time.monotonic() - started_at, cpu_seconds, report.read())

    if len(steps) == 1 and steps[0].command[0] == "pytest":  # Pytest's own summary says it all.
        _, status, seconds, _, _ = run(steps[0])
        if status is None:
            print(f"\nFAILED  pytest (killed after {seconds:.0f} s)")
        return 0 if status == 0 else 1
    outcomes, background = [], []
    # One step in the background for each core fills the idle time. More would only take time from the foreground.
    with ExitStack() as files, ThreadPoolExecutor(os.cpu_count()) as threads:
        try:
            for step in sorted(steps, key=lambda step: (not step.is_in_background, step.is_alone, step.is_late)):
                if step.is_in_background:
                    output = files.enter_context(TemporaryFile("w+"))
                    background.append((step, output, threads.submit(run, step, output)))
                    continue
                if step.is_alone:
                    foreground_has_ended.set()
                    wait([outcome for _, _, outcome in background])
                print(f"\n=== {step.title}", flush=True)
                outcomes.append(run(step))
        finally:
            foreground_has_ended.set()
        for step, output, outcome in background:
            print(f"\n=== {step.title}", flush=True)
            outcomes.append(outcome.result())
            output.seek(0)
            print(output.read(), end="")
    print("\n=== summary")
    for title, status, seconds, cpu_seconds, report in outcomes:
        why = f"killed after {seconds:.0f} s" if status is None else f"{seconds:.0f} s, CPU time {cpu_seconds:.0f} s"
        print(f"{'passed' if status == 0 else 'FAILED'}  {title} ({why})", *failures_in(report), sep="\n          ")
    reasons = [reason for each in outcomes for reason in skip_reasons_in(each.report)]
    if reasons:
        print("\n=== skipped tests", *skips.summarize(reasons), sep="\n")
    if last_lines:
        print("", *last_lines, sep="\n")
    return 1 if any(each.status != 0 for each in outcomes) else 0


def cpu_seconds_of_children() -> float:
    """Return the CPU time of the child processes that have ended, including that of their own children."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def failures_in(report: bytes) -> list[str]:
    """Return a line for each failed test in a JUnit report, since the end of a long output may be all that is seen."""
    return [
        f"{case.get('classname')}::{case.get('name')}: {' '.join(problem.get('message', '').split()):.300}"
        for case in (ElementTree.fromstring(report).iter("testcase") if report else ())
        for problem in case
        if problem.tag in ("failure", "error")
    ]


def skip_reasons_in(report: bytes) -> list[str]:
    """Return the reason for each skipped test in a JUnit report, which lists expected failures as skipped too."""
    skipped = ElementTree.fromstring(report).iter("skipped") if report else ()
    return [each.get("message", "") for each in skipped if each.get("type") != "pytest.xfail"]


if __name__ == "__main__":
    sys.exit(main())
