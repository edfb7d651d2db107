"""A cluster for each test. Tests that need no restart, disk or TLS belong in ``tests/stage1_fileserver/mount``."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import pytest

from fileserver import testing
from tests.support.mounts import limited, make_mount  # noqa: F401 - fixtures


@pytest.fixture
def cluster() -> Iterator[testing.Cluster]:
    with testing.cluster() as running:
        yield running


@pytest.fixture
def servers(cluster: testing.Cluster) -> Sequence[str]:
    return cluster.servers
