"""The planted bugs fit the code, and the default run finds the broad ones."""

import pytest

from tests.product.planted_bugs import BROAD_BUGS, BUGS, find_broad_bug
from tests.support.mounts import require_mounts


@pytest.mark.parametrize("name", BROAD_BUGS | BUGS)
def test_a_bug_can_still_be_planted(name):
    assert (BROAD_BUGS | BUGS)[name].edits()


@pytest.mark.evidence
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("name", BROAD_BUGS)
def test_the_default_run_finds_that(name):
    require_mounts()
    is_found, report = find_broad_bug(name)
    assert is_found, report
