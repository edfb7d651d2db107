"""Today's code contradicts nothing that a release has offered."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from fileserver.model.versions import FIRST_RELEASES
from tests.project.released.record import facts
from tests.support.clusters import ROOT

RECORDS = {path.stem: {*path.read_text().splitlines()} for path in sorted(Path(__file__).parent.glob("*.txt"))}
RELEASED = set().union(*RECORDS.values())


@pytest.fixture(scope="module")
def today():
    return facts()


@pytest.mark.parametrize("release", RECORDS)
def test_what_was_released_still_holds(today, release):
    broken = "\n".join(sorted(RECORDS[release] - today))
    assert not broken, f"programs or servers of {release} rely on these; see Releases in CONTRIBUTING.md:\n{broken}"


def test_no_command_is_added_to_a_released_cluster_version():
    for command in facts(["commands"]) - RELEASED:
        if since := re.search(r"since (\d+)", command):
            assert f"cluster version {since[1]}" not in RELEASED, f"released servers would stop at {command}"


def test_the_guide_adds_its_command_to_an_unreleased_version():
    (since,) = re.findall(r"since=(\d+)", (ROOT / "CONTRIBUTING.md").read_text())
    assert f"cluster version {since}" not in RELEASED


def test_every_release_has_a_record():
    finished = re.findall(r"^## ([\d.]+)$", (ROOT / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert {*finished, *[*FIRST_RELEASES.values()][:-1]} <= RECORDS.keys()
