"""Each page can be found, and the generated pages agree with the code."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest

from fileserver.protocol.grammar import GRAMMAR
from tests.project.reference_pages import (
    DESCRIPTIONS,
    HOW_TO_UPDATE,
    PAGES,
    REFERENCE,
    REPLIES,
    descriptions,
    sections_about,
)
from tests.runner import ROOT

DOCS = ROOT / "docs"


def test_the_readme_has_the_figures_of_the_page_on_performance() -> None:
    speed = (ROOT / "README.md").read_text().partition("## Speed")[2].partition("\n## ")[0]
    rows = [row for row in speed.splitlines() if row.startswith("| ")]
    assert len(rows) > 1
    assert [row for row in rows if row not in (REFERENCE / "performance.md").read_text()] == []


def test_the_index_lists_every_page() -> None:
    listed = {DOCS / path for path in re.findall(r"\]\(([^)#]+)", (DOCS / "README.md").read_text())}
    assert {*DOCS.rglob("*.md")} - listed == {DOCS / "README.md"}


@pytest.mark.full
def test_the_generated_pages_are_current(tmp_path: Path) -> None:
    # In this process, other tests may have adapted the help to the names of installed programs.
    subprocess.run([sys.executable, "-m", "tests.project.reference_pages", tmp_path], cwd=ROOT, check=True)
    for name in PAGES:
        assert (REFERENCE / name).read_text() == (tmp_path / name).read_text(), f"run {HOW_TO_UPDATE}"


def test_the_reference_describes_every_request() -> None:
    public = {each.word for each in descriptions() if each.audience == "public"}
    assert [word for word in public if not sections_about(word)] == [], "add them to reference/protocol.md"
    assert {word.decode() for word in GRAMMAR} - public == REPLIES.keys(), f"update the replies in {DESCRIPTIONS}"


def test_each_request_has_its_own_description() -> None:
    assert sorted(each.word.encode() for each in descriptions()) == sorted(GRAMMAR), f"update {DESCRIPTIONS}"
    first_sentences = [each.text.partition(". ")[0].removesuffix(".") for each in descriptions()]
    assert [each for each in first_sentences if first_sentences.count(each) > 1] == []


def test_the_requests_that_help_lists_are_public() -> None:
    listed = [each for each in descriptions() if GRAMMAR[each.word.encode()].summary]
    assert [each.word for each in listed if each.audience != "public"] == []
