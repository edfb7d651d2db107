"""Fixtures that run clusters."""

from __future__ import annotations

import os
import subprocess
import zlib
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.support.aged_cluster import AgedCluster
from tests.support.client_kinds import KINDS
from tests.support.clusters import PREVIOUS_RELEASE, ROOT, Figure, MakeCluster, ProcessCluster
from tests.support.effort import effort
from tests.support.forks import NOT_FORKED, OTHER_HASH_SEED

pytestmark = pytest.mark.full

_FIGURE = "figure"
RELEASES = {
    "0.2.0": "1932826",
    "0.3.0": "4e90a439",
    "0.4.0": "aa5ff649",
    "0.5.0": "2135a4dd",
    "0.6.0": "1cf38227",
    "0.7.0": "e2a12859",
    "0.8.0": "98549ffe",
    "0.9.0": "021513d8",
    "0.10.0": "b85f97e3",
    "0.11.0": "590a3955",
    "0.12.0": "896f3bec",
    "0.13.0": "f8fb5c65",
}
"""The commit of each."""
RELEASE_0_8_WITH_FIXES = "1fe8183e"
"""A later commit with the cluster version of 0.8.0. Users run it, so it counts as released too."""
MAIN_AFTER_0_9 = "3a823a0b"
"""The commit that opened cluster version 9, but is otherwise 0.9.0. Users run it, so it counts as released too."""


def pytest_itemcollected(item: pytest.Function) -> None:
    """Make each check `slow` for all kinds of client but one. The kinds share their core, so they can take turns."""
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    turn = zlib.crc32(item.originalname.encode())
    for fixture, kinds in (("make_client", KINDS), ("run", KINDS[1:])):
        if parameters.get(fixture) in kinds and parameters[fixture] != kinds[turn % len(kinds)]:
            item.add_marker(pytest.mark.slow)


@pytest.fixture
def figure(request: pytest.FixtureRequest) -> Figure:
    """Record a measurement to show at the end of the run."""

    def note(text: str) -> None:
        # The fixture `record_property` would warn about the format of the JUnit report that bin/test asks for.
        request.node.user_properties.append((_FIGURE, text))

    return note


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Show the measurements. Pytest calls this only if it was given this folder, as in ``bin/test stage4``."""
    reports = [*terminalreporter.stats.get("passed", []), *terminalreporter.stats.get("failed", [])]
    figures = [text for report in reports for name, text in report.user_properties if name == _FIGURE]
    if figures:
        terminalreporter.section("measurements")
        for text in figures:
            terminalreporter.write_line(text)


@pytest.fixture
def make_cluster(tmp_path: Path) -> Iterator[MakeCluster]:
    """Make a cluster for this test alone, with any settings. The test starts its servers."""
    made: list[ProcessCluster] = []

    def make(nodes: int = 5, **settings: Any) -> ProcessCluster:
        made.append(ProcessCluster(tmp_path / f"cluster-{len(made) + 1}", nodes, **settings))
        return made[-1]

    yield make
    try:
        for cluster in made:
            cluster.check_alive()
            cluster.check_logs()
    finally:
        for cluster in made:
            cluster.close()


@pytest.fixture(scope="module")
def lasting_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    """Five servers that the tests of a file share. The first has another hash seed, as real servers do."""
    cluster = ProcessCluster(tmp_path_factory.mktemp("lasting") / "cluster")
    cluster.variables = effort(OTHER_HASH_SEED, thorough=NOT_FORKED)
    cluster.launch(1)
    cluster.variables = {}
    yield cluster
    cluster.close()


@pytest.fixture
async def five(lasting_cluster: ProcessCluster) -> AsyncIterator[ProcessCluster]:
    """Five running servers with a leader and the default settings. They also have files of earlier tests."""
    await lasting_cluster.mend()
    yield lasting_cluster
    lasting_cluster.check_alive()
    lasting_cluster.check_logs()


@pytest.fixture(scope="session")
def release_0_2(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with release 0.2.0, which knows no cluster version and skips batches that it can't read."""
    return _checkout_of(RELEASES["0.2.0"], tmp_path_factory)


@pytest.fixture(scope="session")
def release_0_3(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with release 0.3.0, which has cluster version 2."""
    return _checkout_of(RELEASES["0.3.0"], tmp_path_factory)


@pytest.fixture(scope="session")
def release_0_4(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with release 0.4.0, which has cluster version 3."""
    return _checkout_of(RELEASES["0.4.0"], tmp_path_factory)


@pytest.fixture(scope="session")
def release_0_5(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with release 0.5.0, which has cluster version 4."""
    return _checkout_of(RELEASES["0.5.0"], tmp_path_factory)


@pytest.fixture(scope="session")
def release_0_6(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with release 0.6.0, which has cluster version 5."""
    return _checkout_of(RELEASES["0.6.0"], tmp_path_factory)


@pytest.fixture(scope="session")
def release_0_7(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with release 0.7.0, which has cluster version 6."""
    return _checkout_of(RELEASES["0.7.0"], tmp_path_factory)


@pytest.fixture(scope="session")
def release_0_8(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with release 0.8.0, which has cluster version 7."""
    return _checkout_of(RELEASES["0.8.0"], tmp_path_factory)


@pytest.fixture(scope="session")
def release_0_8_with_fixes(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with `RELEASE_0_8_WITH_FIXES`. Its open cluster version differs from ours, so don't opt in."""
    return _checkout_of(RELEASE_0_8_WITH_FIXES, tmp_path_factory)


@pytest.fixture(scope="session")
def release_0_9(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with release 0.9.0, which has cluster version 8."""
    return _checkout_of(RELEASES["0.9.0"], tmp_path_factory)


@pytest.fixture(scope="session")
def main_after_0_9(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with `MAIN_AFTER_0_9`. Its open cluster version differs from ours, so don't opt in."""
    return _checkout_of(MAIN_AFTER_0_9, tmp_path_factory)


@pytest.fixture(scope="session")
def release_0_10(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with release 0.10.0, which has cluster version 9."""
    return _checkout_of(RELEASES["0.10.0"], tmp_path_factory)


@pytest.fixture(scope="session")
def release_0_11(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with release 0.11.0, which has cluster version 10."""
    return _checkout_of(RELEASES["0.11.0"], tmp_path_factory)


@pytest.fixture(scope="session")
def release_0_12(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with release 0.12.0, which has the cluster version of 0.11.0."""
    return _checkout_of(RELEASES["0.12.0"], tmp_path_factory)


@pytest.fixture(scope="session")
def release_0_13(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with release 0.13.0, which has cluster version 11."""
    return _checkout_of(RELEASES["0.13.0"], tmp_path_factory)


@pytest.fixture(scope="session")
def previous_release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return a folder with the release from which a rolling upgrade is possible."""
    return _checkout_of(PREVIOUS_RELEASE, tmp_path_factory)


@pytest.fixture(scope="module")
def lasting_aged_cluster(tmp_path_factory: pytest.TempPathFactory, previous_release: Path) -> Iterator[AgedCluster]:
    cluster = AgedCluster(tmp_path_factory.mktemp("aged"))
    try:
        trio.run(cluster.age, previous_release)
        yield cluster
    finally:
        cluster.close()


@pytest.fixture
async def aged(lasting_aged_cluster: AgedCluster) -> AsyncIterator[AgedCluster]:
    """A cluster with a past that the tests of a file share. After each test, all its servers must serve its files."""
    lasting_aged_cluster.configure(1, 2, 3)
    yield lasting_aged_cluster
    await lasting_aged_cluster.settle()
    lasting_aged_cluster.check_logs()


def _checkout_of(commit: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Unpack a commit. All workers share the folder, so that its modules are compiled only once."""
    base = tmp_path_factory.getbasetemp()
    shared = (base.parent if "PYTEST_XDIST_WORKER" in os.environ else base) / f"release-{commit}"
    packages = ("fileserver", "raftnode", "statemachine")
    archive = subprocess.run(
        ["git", "-C", ROOT, "archive", commit, *packages], capture_output=True, check=False, timeout=60
    )
    if archive.returncode != 0:
        give_up = pytest.fail if os.environ.get("CI") else pytest.skip
        give_up(
            f"this checkout lacks the commit {commit}; run git fetch --unshallow: {archive.stderr.decode().strip()}"
        )
    folder = tmp_path_factory.mktemp("previous")
    subprocess.run(["tar", "-x", "-C", folder], input=archive.stdout, check=True, timeout=60)
    with suppress(OSError):  # Another worker was first.
        folder.rename(shared)
    return shared
