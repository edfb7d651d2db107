"""The program behind ``bin/test``: lint, types and the tests.

Every step runs, even if an earlier one failed, so one run shows everything that is wrong. ``bin/test thorough`` runs
the tests with all their repetitions and the slow ones, and checks the coverage of the pure modules. ``bin/test all``
adds the evidence to that. Naming a part, such as ``bin/test stage2``, runs only the tests of that part.
"""

from __future__ import annotations

import argparse
import os
import sys
import time
import tomllib
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryFile
from threading import Event
from typing import IO, NamedTuple
from xml.etree import ElementTree

from fileserver import __version__
from tests.support import effort
from tests.support.processes import run_with_limit

ROOT = Path(__file__).resolve().parent.parent
PARTS = {
    "stage1": "tests/stage1_fileserver",
    "stage2": "tests/stage2_statemachine",
    "stage3": "tests/stage3_raftnode",
    "stage4": "tests/stage4_cluster",
    "browser": "tests/stage4_cluster/browser",
    "project": "tests/project",
    "lab": "tests/project/lab",
    "stage5": "tests/stage5_evidence",
    "stage6": "tests/stage6_speed",
    "simulation": "tests/stage5_evidence/simulation",
}
STEPS = ("quick", "lint", "types", "tests", "thorough", "evidence", "all")
DEFAULT = ("lint", "types", "tests")
ALL = ("lint", "types", "thorough", "evidence")
QUICK = (
    *(
        f"tests/stage4_cluster/replication/test_{name}.py"
        for name in ("failures", "protocol_everywhere", "transactions")
    ),
    PARTS["stage1"],
    PARTS["stage2"],
    "tests/project/test_layering.py",
)
"""A single server with all its protocols, Raft, and a cluster of real processes that are killed."""
NOT_QUICK = tuple(f"{PARTS['stage1']}/{folder}" for folder in ("cli", "gateway/s3/handlers", "local_cluster", "mount"))
COVERED = (
    "tests/stage1_fileserver/backup/test_file_fields.py",
    "tests/stage1_fileserver/backup/test_origins.py",
    "tests/stage1_fileserver/server/service/test_buckets.py",
    "tests/stage1_fileserver/server/service/test_dumps.py",
    "tests/stage1_fileserver/server/service/test_file_locks.py",
    "tests/stage1_fileserver/server/service/test_folders.py",
    "tests/stage1_fileserver/server/service/test_installing.py",
    "tests/stage1_fileserver/server/service/test_multipart.py",
    "tests/stage1_fileserver/server/service/test_past_changes.py",
    "tests/stage1_fileserver/server/service/test_permissions.py",
    "tests/stage1_fileserver/server/service/test_streaming.py",
    "tests/stage1_fileserver/server/frontends/test_transactions.py",
    "tests/stage1_fileserver/server/service/test_versions.py",
    "tests/stage1_fileserver/server/service/test_watches.py",
    "tests/stage1_fileserver/server/blobs",
    "tests/stage1_fileserver/server/frontends/memcached",
    "tests/stage1_fileserver/server/frontends/test_output.py",
    "tests/stage1_fileserver/gateway/s3/test_forms.py",
    "tests/stage1_fileserver/gateway/s3/test_integrity.py",
    "tests/stage1_fileserver/gateway/s3/test_signatures.py",
    "tests/stage1_fileserver/model",
    "tests/stage1_fileserver/protocol",
    "tests/stage1_fileserver/store",
    "tests/stage2_statemachine",
    "tests/stage3_raftnode/network",
    "tests/stage3_raftnode/sessions",
    "tests/stage3_raftnode/storage/test_earlier_disk_formats.py",
    "tests/stage3_raftnode/storage/test_log_format.py",
    "tests/stage3_raftnode/storage/test_log_index.py",
    "tests/stage3_raftnode/storage/test_snapshots.py",
    "tests/stage3_raftnode/storage/test_storage_damage.py",
    "tests/stage1_fileserver/config/test_config.py",
)
"""Tests of pure modules. They run by themselves, because measuring coverage slows tests down."""
UNMEASURED = {
    "tests/stage2_statemachine/test_random_faults.py",
    "tests/stage2_statemachine/test_random_members.py",
    "tests/stage3_raftnode/network/test_messenger.py",
}
"""Those among them that run the same lines over and over."""
ALONE = ("tests/stage6_speed/test_growth.py",)
"""Tests that measure time, which other tests would disturb."""
COMPUTING = (
    "tests/stage5_evidence/simulation/test_planted_bugs.py",
    "tests/stage5_evidence/simulation/test_seeds.py",
    "tests/stage5_evidence/test_crash_images.py",
)
"""Long tests that never wait and share no fixtures. They use the processors while the other steps wait for servers."""
INSTALLATION = "tests/project/test_installation.py"
"""It creates environments and installs packages, which is too slow for every run of ``bin/test``."""
SEEDS = int(os.environ.get("SIMULATED_SEEDS", "300"))
SAMPLES = ("tests/stage5_evidence/simulation/scenarios", "tests/stage5_evidence/simulation/test_seeds.py")
"""The part of the evidence that every ``bin/test`` runs, with a few seeds."""
PURE = (PARTS["stage2"], *(f"{PARTS['stage1']}/{folder}" for folder in ("model", "protocol", "store")))
"""Tests without sockets or real time. ``bin/test`` runs them and the samples while the others wait for servers."""
WORKERS = 3
"""More than the two processors of CI, as many tests mostly wait."""
LOW_PRIORITY = ("sh", "-c", '{ echo 10 >/proc/self/autogroup; } 2>/dev/null; exec nice "$@"', "sh")
"""Linux may schedule each step as a group of its own, and ``nice`` alone counts only within that group."""


class Step(NamedTuple):
    """A line of the summary."""

    title: str
    command: list[str]
    """A module and its arguments."""
    is_thorough: bool = False
    is_in_background: bool = False
    """Whether the other steps run meanwhile. This one has a low priority, and uses the time in which they wait."""
    is_alone: bool = False
    """Whether it waits for the steps in the background, because it measures time."""


def main(arguments: list[str] | None = None) -> int:
    """Run what the command line asks for, and return the exit status."""
    options, pytest_options = parse(sys.argv[1:] if arguments is None else arguments)
    os.chdir(ROOT)
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # The tests start hundreds of processes with the same modules.
    return run_all(steps_for(options, pytest_options), options.step_minutes * 60)


def steps_for(options: argparse.Namespace, pytest_options: list[str]) -> list[Step]:
    """Return the steps that the command line asks for."""
    wanted = ALL if "all" in options.what else options.what or DEFAULT
    usual = partial(pytest, options.workers + 2, "-m", "not slow")  # Most of these tests wait for servers.
    steps = []
    if "lint" in wanted or "quick" in wanted:
        steps.append(Step("ruff check", ["ruff", "check", "."]))
        steps.append(Step("ruff format --check", ["ruff", "format", "--check", "."]))
    if "types" in wanted:
        steps.append(Step("mypy --strict", ["mypy"], is_in_background=True))
    if "quick" in wanted:
        steps.append(Step("pytest: quick", usual(*QUICK, *ignored(NOT_QUICK), *pytest_options)))
    if "tests" in wanted and "-k" in pytest_options:  # Pytest fails in a step that has none of the selected tests.
        steps.append(Step("pytest", usual(*test_paths(), *SAMPLES, *pytest_options)))
    elif "tests" in wanted:
        computing = background_pytest(options.workers, "-m", "not slow", *SAMPLES, *PURE, *pytest_options)
        steps.append(Step("pytest", usual(*test_paths(*PURE), *pytest_options)))
        steps.append(Step("pytest: simulations and pure logic", computing, is_in_background=True))
    if "thorough" in wanted:
        steps += thorough_steps(options.workers, pytest_options)
    if paths := [PARTS.get(each, each) for each in wanted if each not in STEPS]:
        steps.append(Step("pytest", pytest(options.workers, *paths, *pytest_options)))
    if "evidence" in wanted:
        steps += evidence_steps(options.workers, pytest_options)
    return steps


def test_paths(*left_out: str) -> list[str]:
    """Return the arguments with which pytest runs all tests but the evidence and the given paths."""
    # Tests that wait come first, and short ones that compute come last, so that no processor is idle at the end.
    waiting = [PARTS[part] for part in ("project", "stage4", "stage6")]
    computing = [PARTS[part] for part in ("stage1", "stage3", "stage2")]
    paths = [path for path in (*waiting, *computing) if path not in left_out]
    return [*paths, *ignored((*ALONE, INSTALLATION, PARTS["lab"], *left_out))]


def thorough_steps(workers: int, pytest_options: list[str]) -> list[Step]:
    """Return the steps of ``bin/test thorough``."""
    if pytest_options:  # They may select a few tests, whose coverage says nothing.
        return [Step("pytest", pytest(workers, *test_paths(), *pytest_options), is_thorough=True)]
    settings = tomllib.loads(Path("pyproject.toml").read_text(encoding="utf-8"))
    modules = ",".join(settings["tool"]["quintet"]["coverage"]["fully_covered"])
    covered = sorted({str(file) for path in COVERED for file in files_of(Path(path))} - UNMEASURED)
    measuring = pytest(workers, "--cov", "--cov-branch", "--cov-report=", *covered)
    return [
        Step("pytest: pure modules", measuring, is_thorough=True),
        Step("coverage of pure modules", ["coverage", "report", f"--include={modules}", "--fail-under=100"]),
        Step("pytest: everything else", pytest(workers + 1, *test_paths(*covered)), is_thorough=True),
    ]


def evidence_steps(workers: int, pytest_options: list[str]) -> list[Step]:
    """Return the steps of ``bin/test evidence``."""
    # Pytest disregards the place of a file whose folder is named too. So name files, with the longest ones first.
    paths = (INSTALLATION, *sorted(Path(PARTS["stage5"]).glob("test_*.py")), PARTS["lab"], PARTS["simulation"])
    files = [str(file) for path in paths for file in files_of(Path(path)) if str(file) not in (*ALONE, *COMPUTING)]
    computing = background_pytest(workers, *COMPUTING, *pytest_options)
    simulation = ["fileserver.cli", "simulate", "--seeds", str(SEEDS), "--jobs", str(workers)]
    return [
        Step("pytest: evidence", pytest(workers, *files, *pytest_options), is_thorough=True),
        Step("pytest: planted bugs, seeds and crash images", computing, is_thorough=True, is_in_background=True),
        Step("measurements", pytest(1, *ALONE, *pytest_options), is_thorough=True, is_alone=True),
        Step(f"simulation of {SEEDS} seeds", simulation, is_in_background=True),
    ]


def files_of(path: Path) -> list[Path]:
    """Return the test files that a path stands for."""
    return [path] if path.is_file() else sorted(path.rglob("test_*.py"))


def ignored(paths: Iterable[str]) -> list[str]:
    """Return the options that make pytest leave out these paths."""
    return [f"--ignore={path}" for path in paths]


def pytest(workers: int, *arguments: str, distribution: str = "loadfile") -> list[str]:
    """Return the command for pytest. By default the tests of one file run together, as they may share a cluster."""
    parallel = ["-n", str(workers), "--dist", distribution, "--no-loadscope-reorder"] if workers > 1 else []
    return ["pytest", *parallel, *arguments]


def background_pytest(workers: int, *arguments: str) -> list[str]:
    """Return the command for tests that only compute. With their low priority, they may be held up for minutes."""
    patience = ("--timeout=900", "-o", "faulthandler_timeout=1000")
    return pytest(max(workers - 1, 1), *patience, *arguments, distribution="worksteal")


def parse(arguments: list[str]) -> tuple[argparse.Namespace, list[str]]:
    """Divide the command line into our options and, behind ``--``, those for pytest."""
    parser = argparse.ArgumentParser(
        prog="bin/test",
        description="Run ruff, mypy --strict and the tests, or only the named parts. "
        "quick runs ruff and the most important tests in about a minute. "
        "thorough is tests with the slow ones, all repetitions and the check of coverage. "
        "all runs everything, including the long-running evidence.",
        epilog="Options after -- go to pytest, as in: bin/test stage1 -- -k parser -x",
    )
    parser.add_argument(
        "what",
        nargs="*",
        metavar="PART",
        help=f"{', '.join(STEPS)}, {', '.join(PARTS)}, or the path of a test file or folder "
        "(default: lint types tests)",
    )
    parser.add_argument("--version", action="version", version=f"quintet {__version__}")
    parser.add_argument("--workers", type=int, default=WORKERS, help="parallel test processes (default %(default)s)")
    parser.add_argument(
        "--step-minutes",
        type=float,
        default=60,
        metavar="MINUTES",
        help="kill a step that takes longer, and go on; a step in the background has this long after the others "
        "(default %(default)s)",
    )
    split = arguments.index("--") if "--" in arguments else len(arguments)
    options = parser.parse_args(arguments[:split])
    for each in options.what:
        if each not in {*STEPS, *PARTS} and not Path(ROOT, each.split("::")[0]).exists():
            parser.error(f"there is no part, file or folder named {each!r}")
    return options, arguments[split + 1 :]


def run_all(steps: list[Step], seconds_max: float) -> int:
    """Run the steps, each for a limited time, print a summary, and return 0 if all of them passed, else 1."""
    # A step in the background may get hardly any processor time before this, so its limit only begins here.
    foreground_has_ended = Event()

    def run(step: Step, output: IO[str] | None = None) -> tuple[str, int | None, float, list[str]]:
        environment = os.environ | ({effort.VARIABLE: "1"} if step.is_thorough else {})
        started_at = time.monotonic()
        with NamedTemporaryFile() as report:
            reporting = [f"--junit-xml={report.name}"] if step.command[0] == "pytest" else []
            yields = step.is_in_background and len(steps) > 1
            command = [*LOW_PRIORITY * yields, sys.executable, "-m", *step.command, *reporting]
            after = foreground_has_ended if step.is_in_background else None
            status = run_with_limit(command, seconds_max, after=after, env=environment, stdout=output, stderr=output)
            return step.title, status, time.monotonic() - started_at, failures_in(report.read())

    outcomes, background = [], []
    with ExitStack() as files, ThreadPoolExecutor() as threads:
        try:
            for step in sorted(steps, key=lambda step: (not step.is_in_background, step.is_alone)):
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
    for title, status, seconds, failures in outcomes:
        why = f"killed after {seconds:.0f} s" if status is None else f"{seconds:.0f} s"
        print(f"{'passed' if status == 0 else 'FAILED'}  {title} ({why})", *failures, sep="\n          ")
    return 1 if any(status != 0 for _, status, _, _ in outcomes) else 0


def failures_in(report: bytes) -> list[str]:
    """Return a line for each failed test in a JUnit report, since the end of a long output may be all that is seen."""
    return [
        f"{case.get('classname')}::{case.get('name')}: {' '.join(problem.get('message', '').split()):.300}"
        for case in (ElementTree.fromstring(report).iter("testcase") if report else ())
        for problem in case
        if problem.tag in ("failure", "error")
    ]


if __name__ == "__main__":
    sys.exit(main())
