"""Which cluster ``bin/fs`` uses if the user names none."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from fileserver.config import Address
from fileserver.local_cluster import registry
from fileserver.local_cluster.local_server import LocalServer
from fileserver.local_cluster.registry import USUAL_SERVERS, default_servers, remember
from fileserver.server.directory import pidfile
from raftnode.network.tls.files import TlsFiles

ONE, OTHER, LAST = (tuple(Address("127.0.0.1", port + step) for step in range(3)) for port in (20000, 20010, 20020))


@pytest.fixture(autouse=True)
def state(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty state directory."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return tmp_path / "state"


@contextmanager
def running(servers: tuple[Address, ...], tmp_path: Path) -> Iterator[None]:
    """This process stands for a server of the cluster."""
    directory = tmp_path / str(servers[0])
    directory.mkdir(exist_ok=True)
    with pidfile.held(directory / "pid"):
        remember(directory, servers, [tmp_path / "missing", directory / "pid"])
        yield


def test_a_cluster_is_found_while_it_runs(tmp_path: Path) -> None:
    assert default_servers() == USUAL_SERVERS
    with running(ONE, tmp_path):
        assert default_servers() == ONE
    assert default_servers() == USUAL_SERVERS


def test_the_usual_addresses_are_preferred_and_then_the_latest_cluster(tmp_path: Path, state: Path) -> None:
    with running(ONE, tmp_path):
        for file in state.glob("quintet/*/*"):
            os.utime(file, (0, 0))
        with running(OTHER, tmp_path):
            assert default_servers() == OTHER
            with running(USUAL_SERVERS[:3], tmp_path), running(LAST, tmp_path):
                assert default_servers() == USUAL_SERVERS[:3]
        assert default_servers() == ONE


def test_a_cluster_that_was_moved_is_not_looked_for_at_its_old_address(tmp_path: Path) -> None:
    with running(USUAL_SERVERS, tmp_path):
        directory = tmp_path / str(USUAL_SERVERS[0])
        remember(directory, ONE, [directory / "pid"])
        assert default_servers() == ONE


def test_damaged_files_and_those_of_other_checkouts_are_ignored(
    tmp_path: Path, state: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with running(ONE, tmp_path):
        (file,) = state.glob("quintet/*/*")
        (file.parent / "damaged").write_text('{"servers": 1')
        assert default_servers() == ONE
        monkeypatch.setattr(registry, "__file__", str(tmp_path / "fileserver" / "local_cluster" / "registry.py"))
        assert default_servers() == USUAL_SERVERS


def test_without_a_writable_state_directory_nothing_is_remembered(state: Path, tmp_path: Path) -> None:
    state.touch()
    with running(ONE, tmp_path):
        assert default_servers() == USUAL_SERVERS


def test_a_stopped_service_still_leads_to_its_cluster(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("_QUINTET_DEFAULT_DIR", str(tmp_path))
    tls = TlsFiles(ca=tmp_path / "ca.pem")
    (tmp_path / "server-1").mkdir()
    LocalServer(tmp_path / "server-1", ONE[0], ONE[0], tls).write()
    assert (default_servers(), registry.tls_of(ONE), registry.running_servers()) == (ONE[:1], tls, ())
    with running(OTHER, tmp_path):
        assert default_servers() == OTHER
