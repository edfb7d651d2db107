"""Comparing and merging texts, in the browser that does it."""

from __future__ import annotations

import difflib
import random
from collections.abc import Iterator
from typing import Any

import pytest
from playwright.sync_api import Browser, Page

from tests.support.gateway import alone, web_next_to


@pytest.fixture(scope="module")
def page(browser: Browser) -> Iterator[Page]:
    with alone() as client_port, web_next_to(client_port) as web:
        page = browser.new_page()
        page.goto(f"http://127.0.0.1:{web.port}/")
        yield page
        page.close()


def call(page: Page, function: str, cases: list[Any]) -> list[Any]:
    """Call a function of the page's module with each list of arguments."""
    return page.evaluate(
        """async ([name, cases]) => {
            const folder = document.querySelector("script").src.replace("main.js", "");
            const module = await import(`${folder}file/diff.js`);
            return cases.map((each) => module[name](...each));
        }""",
        [function, cases],
    )


def texts(seed: int) -> tuple[str, ...]:
    """Return three short texts with few different lines, so that they have much in common."""
    dice = random.Random(seed)
    return tuple("".join(dice.choice("abc") + "\n" for _ in range(dice.randrange(8))) for _ in range(3))


def test_differences_turn_one_text_into_the_other(page: Page) -> None:
    cases = [[old.splitlines(), new.splitlines()] for old, new, _ in map(texts, range(2000))]
    for (old, new), differences in zip(cases, call(page, "differences", cases), strict=True):
        result, position = [], 0
        for each in differences:
            result += old[position : each["from"]] + new[each["otherFrom"] : each["otherTo"]]
            position = each["to"]
        assert result + old[position:] == new
        kept = len(old) - sum(each["to"] - each["from"] for each in differences)
        matcher = difflib.SequenceMatcher(None, old, new, autojunk=False)
        equal = sum(block.size for block in matcher.get_matching_blocks())
        assert kept >= equal, "no line is shown as changed without need"


def test_merging_loses_no_line_of_either_side(page: Page) -> None:
    cases = [[*texts(seed), "theirs"] for seed in range(2000)]
    for (base, mine, theirs, _), merged in zip(cases, call(page, "merge", cases), strict=True):
        if base == mine:
            assert merged == {"text": theirs, "conflicts": 0}
        if base == theirs:
            assert merged == {"text": mine, "conflicts": 0}
        for side in (mine, theirs):
            for line in set(side.splitlines()) - set(base.splitlines()):
                assert line in merged["text"].splitlines()


def test_overlapping_changes_are_marked(page: Page) -> None:
    (merged,) = call(page, "merge", [["1\n2\n3", "1\nmine\n3", "1\ntheirs\n3", "version 7 by ben"]])
    marked = "1\n<<<<<<< yours\nmine\n=======\ntheirs\n>>>>>>> version 7 by ben\n3"
    assert merged == {"text": marked, "conflicts": 1}


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("a\nb|c\n", "new\nlines\na\nb|c\n"),
        ("gone\na\nbc|", "a\nbc|\nadded"),
        ("|a\n", "above\n|a\n"),
        ("a\nlong li|ne\nz", "0\na\nshort|\nz"),
        ("a\ngo|ne", "a|"),
        ("|", "|a\nb\n"),
    ],
)
def test_the_caret_stays_in_its_line(page: Page, old: str, new: str) -> None:
    arguments = [old.replace("|", ""), new.replace("|", ""), old.index("|")]
    assert call(page, "followPosition", [arguments]) == [new.index("|")]
