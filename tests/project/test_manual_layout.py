"""Each page can be found, and the tables of requests agree with the grammar."""

from __future__ import annotations

import re
from pathlib import Path

from fileserver.model.commands import DECLARATIONS
from fileserver.model.versions import PREVIOUS_VERSION
from fileserver.protocol.grammar import GRAMMAR
from tests.runner import ROOT
from tests.support.deployment.manifests import header_lines

DOCS = ROOT / "docs"
REFERENCE = DOCS / "reference"
PUBLIC_REQUESTS = REFERENCE / "protocol.md"
INTERNAL_REQUESTS = ROOT / "fileserver/protocol/README.md"


def test_the_readme_has_the_figures_of_the_page_on_performance() -> None:
    speed = (ROOT / "README.md").read_text().partition("## Speed")[2].partition("\n## ")[0]
    rows = [row for row in speed.splitlines() if row.startswith("| ")]
    assert len(rows) > 1
    assert [row for row in rows if row not in (REFERENCE / "performance.md").read_text()] == []


def test_the_index_lists_every_page() -> None:
    listed = {DOCS / path for path in re.findall(r"\]\(([^)#]+)", (DOCS / "README.md").read_text())}
    assert {*DOCS.rglob("*.md")} - listed == {DOCS / "README.md"}


def test_the_guides_for_compose_show_the_instructions_that_the_tests_follow() -> None:
    for page, file in (("containers.md", "secure.yml"), ("volumes.md", "volume.yml")):
        setup = header_lines(ROOT / "deploy/compose" / file)[0]
        assert f"```sh\n{setup}```" in (DOCS / page).read_text()


def request_rows(page: Path) -> list[list[str]]:
    """Return the cells of each row in a page's tables of requests, without the rows that name a topic."""
    tables = re.findall(r"(?m)^\| request \|.*\n.*\n((?:\|.*\n)+)", page.read_text("utf-8"))
    rows = [row for table in tables for row in table.splitlines() if not row.startswith("| **")]
    return [[cell.strip() for cell in row.split("|")[1:-1]] for row in rows]


def word_of(row: list[str]) -> bytes:
    return row[0].split()[0].strip("`").encode()


def all_request_rows() -> list[list[str]]:
    return request_rows(PUBLIC_REQUESTS) + request_rows(INTERNAL_REQUESTS)


def test_each_request_has_one_row_with_its_syntax() -> None:
    expected = [f"`{syntax.usage}`" + (" †" if syntax.once else "") for syntax in GRAMMAR.values()]
    listed = [row[0] for row in all_request_rows()]
    assert sorted(listed) == sorted(expected), f"update {PUBLIC_REQUESTS} or {INTERNAL_REQUESTS}"


def test_each_request_has_a_reply_and_its_own_description() -> None:
    assert [row for row in all_request_rows() if len(row) != 3 or not all(row)] == []
    meanings = [row[2] for row in request_rows(PUBLIC_REQUESTS)] + [row[1] for row in request_rows(INTERNAL_REQUESTS)]
    first_sentences = [each.partition(". ")[0].removesuffix(".") for each in meanings]
    assert [each for each in first_sentences if first_sentences.count(each) > 1] == []


def test_a_new_request_names_its_cluster_version() -> None:
    for row in all_request_rows():
        declaration = DECLARATIONS.get(GRAMMAR[word_of(row)].kind)
        if declaration and declaration.since > PREVIOUS_VERSION:
            assert re.search(rf"Requires \[?cluster version\S* {declaration.since}\b", " ".join(row)), row[0]


def test_the_requests_that_help_lists_are_public() -> None:
    assert [row[0] for row in request_rows(INTERNAL_REQUESTS) if GRAMMAR[word_of(row)].summary] == []
