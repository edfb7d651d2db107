"""Tests of other platforms, as far as Linux can run them: see docs/development/platforms.md."""

from collections.abc import Iterator

import pytest

from tests.platforms import wine

pytestmark = [
    pytest.mark.linux("Wine, qemu and the imitation"),
    pytest.mark.evidence,
    pytest.mark.platforms,
    pytest.mark.timeout(900),
]  # The first test downloads.


@pytest.fixture(scope="session")
def windows() -> Iterator[wine.Windows]:
    """Windows Python under Wine. The Wine prefix is shared, so keep files in ``tmp_path``."""
    with wine.booted() as booted:
        yield booted
