"""The pytest fixture ``quintet_cluster``; see docs/testing.md.

Pytest loads this module in every project that has Quintet installed, so it imports nothing else of Quintet until a test
uses the fixture.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from fileserver.testing import Cluster


def pytest_configure(config: pytest.Config) -> None:
    """Register the marker."""
    config.addinivalue_line("markers", "quintet(nodes=1, tls=False, **settings): configure the fixture quintet_cluster")


@pytest.fixture
def quintet_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Run a new Quintet cluster for one test. The marker ``quintet`` takes the arguments of ``testing.cluster``."""
    from fileserver.testing import cluster  # noqa: PLC0415

    marker = request.node.get_closest_marker("quintet")
    with cluster(*marker.args, **marker.kwargs) if marker else cluster() as running:
        yield running
