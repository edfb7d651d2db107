"""The simulator finds every planted bug, and nothing where none is planted."""

import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from lab.simulation.runs.run import Failure
from tests.stage5_evidence.planted import command
from tests.stage5_evidence.planted.buggy_server import Finding, conditions_of, find, meaning_of, run_with
from tests.stage5_evidence.planted.catalogue import BUGS

pytestmark = pytest.mark.computing

FOUND_BY = ("Violation", "InvariantViolation", "Spinning", "AssertionError", "ValueError", "BadSnapshot")
"""Broken promises, and the product's own checks. Any other exception may come from the planted code itself."""
FOUND_AT_ONCE = """
batch-applied-twice blob-acknowledged-unflushed blob-directory-not-flushed blob-renamed-unflushed
change-proposed-twice changes-are-not-fenced checksum-outlives-content client-table-too-large
clock-runs-twice-as-fast compare-believes-any-digest credential-lost-in-the-log date-from-own-clock
due-versions-stay earlier-entries-acknowledged early-blob-released entry-skipped expired-file-not-kept
expiry-by-local-clock expiry-forgotten failed-flush-ignored failed-sign-in-changes-user
fast-path-ignores-permissions fast-path-keeps-nothing flush-forgotten freed-blobs-kept half-a-transaction
heartbeats-lost large-content-displaces-small large-content-forgotten-early latest-change-missing-in-logs
long-prefix-reaches-the-log members-changed-too-early members-changed-without-joint-consensus
members-used-when-committed old-files-kept past-shows-half-a-transaction present-file-for-earlier-version
promise-outlasts-its-upload proposal-names-only-its-last-blob proposals-lost regains-lock-that-was-taken
rename-all-one-by-one replaced-details-lost reply-lost reply-sent-twice reply-to-another-client restore-forgets-gaps
results-mixed-up save-fills-the-gaps snapshot-before-sealed-files unknown-batch-skipped unsaved-blob-evicted
upload-window-leaks version-given-twice watch-continues-too-late watch-resumes-at-the-present
""".split()  # noqa: SIM905 - a list would have a line for each name
"""The bugs whose `short_run` finds them for the least CPU time. ``bin/test`` has those runs."""
CONDITIONS = {str(conditions_of(BUGS[name])): name for name in (*BUGS, *FOUND_AT_ONCE)}.values()
"""One bug for each set of conditions."""


def short_run(name: str, seed: int = 1, *, is_planted: bool) -> Failure | None:
    return run_with(BUGS[name], seed, is_planted=is_planted, seconds=5)


@pytest.mark.parametrize("name", BUGS)
def test_the_simulator_finds(name: str) -> None:
    finding = find(BUGS[name])
    assert finding is not None, meaning_of(BUGS[name])
    assert finding.failure.kind.split(" ")[0] in (*FOUND_BY, *BUGS[name].crashes_with), finding


@pytest.mark.parametrize("name", FOUND_AT_ONCE)
def test_the_default_tests_would_find(name: str) -> None:
    """Any new timer or disk call changes what a seed does, so a bug that needs a race may take a few runs."""
    assert any(short_run(name, seed, is_planted=True) for seed in range(1, 11))


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.quick) if name in FOUND_AT_ONCE else name for name in CONDITIONS]
)
def test_nothing_is_found_where_no_bug_is_planted(name: str) -> None:
    """``bin/simulate --bugs --none`` runs longer."""
    assert short_run(name, is_planted=False) is None


def test_data_that_is_not_kept_is_found_even_if_the_model_makes_the_same_mistake() -> None:
    finding = find(BUGS["appends-inherit-lock"])
    assert finding is not None
    assert "which was no lock" in str(finding.failure)


def test_every_bug_says_what_it_means_for_users() -> None:
    assert len(BUGS) >= 40
    for name, bug in BUGS.items():
        assert re.fullmatch(r"[A-Z][^.]+\.", meaning_of(bug)), name


def test_the_table_is_written_into_a_page(tmp_path: Path) -> None:
    page = tmp_path / "evidence.md"
    page.write_text("# Evidence\n")
    result = CliRunner().invoke(command.main, ["--only", "reply-sent-twice", "--jobs", "1", "--write", str(page)])
    assert result.exit_code == 0, result.output
    assert "1 planted bugs, 1 found. Runs needed: median 1, at most 1." in result.output
    assert "| reply-sent-twice | A client takes the second copy" in page.read_text()


def test_a_bug_that_is_not_found_fails_the_command(monkeypatch: pytest.MonkeyPatch) -> None:
    def nothing_found(names: list[str], _seeds: int, _jobs: int) -> dict[str, Finding | None]:
        return dict.fromkeys(names)

    monkeypatch.setattr(command, "look_for", nothing_found)
    result = CliRunner().invoke(command.main, ["--only", "vote"])
    assert result.exit_code == 1
    assert "0 found" in result.output


def test_the_product_can_be_run_without_bugs() -> None:
    result = CliRunner().invoke(command.main, ["--none", "--only", "reply-sent", "--seeds", "2", "--jobs", "1"])
    assert result.output == "2 runs under the conditions of 1 bugs, none planted: 0 failures\n"
    assert result.exit_code == 0


@pytest.mark.parametrize(
    ("arguments", "line"),
    [
        (["--unheard-of"], "Error: No such option '--unheard-of'."),
        (["--only", "nosuchbug"], "Error: --only: no bug has 'nosuchbug' in its name"),
        (["--none", "--write", "page"], "Error: --none can't be combined with --write or --record"),
    ],
)
def test_wrong_options_are_refused_in_one_line(arguments: list[str], line: str) -> None:
    result = CliRunner().invoke(command.main, arguments)
    assert result.exit_code == 2
    assert result.output.splitlines()[-1] == line
