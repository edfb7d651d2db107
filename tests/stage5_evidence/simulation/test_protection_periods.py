"""Protection lasts and ends over weeks of wrong clocks, and the check notices if it doesn't."""

import pytest

from fileserver.model.versions import PROTECTION_SINCE, SUPPORTED_VERSION
from lab.simulation.checks.requests import Violation
from lab.simulation.protection_periods import DEFAULT_RETENTION, LOCKED_RULE, check_protection_periods


@pytest.mark.parametrize("seed", range(10))
def test_protection_lasts_and_ends(seed: int) -> None:
    check_protection_periods(seed, SUPPORTED_VERSION)


@pytest.mark.parametrize(
    ("folder", "complaint"),
    [
        (DEFAULT_RETENTION, "removed before its protection had ended"),
        (DEFAULT_RETENTION, "is reported to end"),
        (LOCKED_RULE, "is still protected"),
    ],
)
def test_the_check_finds_that_cluster_version_8_counts_by_dates(folder: bytes, complaint: str) -> None:
    def is_found(seed: int) -> bool:
        try:
            check_protection_periods(seed, PROTECTION_SINCE, (folder,))
        except Violation as violation:
            return complaint in str(violation)
        return False

    assert any(map(is_found, range(100)))
