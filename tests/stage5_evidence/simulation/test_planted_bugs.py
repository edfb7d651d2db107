"""The simulator finds every planted bug, and nothing where none is planted."""

import re
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.stage5_evidence.planted import command
from tests.stage5_evidence.planted.buggy_server import Finding, conditions_of, find, meaning_of, run_with
from tests.stage5_evidence.planted.catalogue import BUGS

FOUND_BY = ("Violation", "InvariantViolation", "Spinning", "AssertionError", "ValueError", "BadSnapshot")
"""Broken promises, and the product's own checks. Any other exception may come from the planted code itself."""


@pytest.mark.parametrize("name", BUGS)
def test_the_simulator_finds(name: str) -> None:
    finding = find(BUGS[name])
    assert finding is not None, meaning_of(BUGS[name])
    assert finding.failure.kind.split(" ")[0] in (*FOUND_BY, *BUGS[name].crashes_with), finding


@pytest.mark.parametrize("name", {str(conditions_of(bug)): name for name, bug in BUGS.items()}.values())
def test_nothing_is_found_where_no_bug_is_planted(name: str) -> None:
    """``bin/simulate --bugs --none`` runs longer."""
    assert run_with(BUGS[name], 1, is_planted=False, seconds=5) is None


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
