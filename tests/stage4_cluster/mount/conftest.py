"""One server and two mounts, which the tests of a file share. Each mount stands for a machine."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from fileserver import testing
from fileserver.client import Client
from tests.support.mounts import MakeMount, Mounted, require_mounts, time_limit

_numbers = itertools.count(1)


@pytest.fixture(autouse=True)
def _limited() -> Iterator[None]:
    require_mounts()
    with time_limit():
        yield


@pytest.fixture(scope="module")
def cluster() -> Iterator[testing.Cluster]:
    require_mounts()
    with testing.cluster() as running:
        yield running


@pytest.fixture(scope="module")
def client(cluster: testing.Cluster) -> Iterator[Client]:
    with Client(cluster.servers) as connected:
        yield connected


@pytest.fixture(scope="module")
def mounts(cluster: testing.Cluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Mounted, Mounted]]:
    """Two mounts of all files."""
    place = tmp_path_factory.mktemp("mounts")
    with Mounted(cluster.servers, place / "a") as first, Mounted(cluster.servers, place / "b") as second:
        yield first.ready(), second.ready()


@pytest.fixture
def folder() -> str:
    """The path of a folder for this test alone, with the final slash."""
    return f"test-{next(_numbers)}/"


@pytest.fixture
def a(mounts: tuple[Mounted, Mounted], folder: str) -> Path:
    """The test's folder in the first mount. It exists, and is empty."""
    (mounts[0].path / folder).mkdir()
    return mounts[0].path / folder


@pytest.fixture
def b(mounts: tuple[Mounted, Mounted], a: Path) -> Path:
    """The same folder in the second mount."""
    return mounts[1].path / a.name


@pytest.fixture
def make_mount(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[MakeMount]:
    """Start a `Mounted` for this test alone, by default of the shared cluster and on a new directory."""
    with ExitStack() as stack:

        def make(*arguments: str | Path, of: Any = None, path: Path | None = None, **others: Any) -> Mounted:
            servers = (of or request.getfixturevalue("cluster")).servers
            path = path or tmp_path / f"mount-{next(_numbers)}"
            return stack.enter_context(Mounted(servers, path, *arguments, **others))

        yield make
