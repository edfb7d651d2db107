"""An in-memory server and two mounts, which the tests of this folder share. Each mount stands for a machine."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from pathlib import Path

import pytest

from fileserver.client import Client
from fileserver.config import Address
from tests.support.mounts import Mounted, limited, make_mount, require_mounts  # noqa: F401 - fixtures
from tests.support.standalone import standalone_server

pytestmark = pytest.mark.linux("FUSE")

_numbers = itertools.count(1)


@pytest.fixture(scope="package")
def address() -> Iterator[Address]:
    require_mounts()
    with standalone_server() as running:
        yield running


@pytest.fixture(scope="package")
def servers(address: Address) -> list[str]:
    return [str(address)]


@pytest.fixture(scope="package")
def client(servers: list[str]) -> Iterator[Client]:
    with Client(servers) as connected:
        yield connected


@pytest.fixture(scope="package")
def mounts(servers: list[str], tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Mounted, Mounted]]:
    """Two mounts of all files."""
    place = tmp_path_factory.mktemp("mounts")
    with Mounted(servers, place / "a") as first, Mounted(servers, place / "b") as second:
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
