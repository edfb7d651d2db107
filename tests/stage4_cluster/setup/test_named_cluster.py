"""A command with ``QUINTET_DIR`` uses that directory's cluster, or fails."""

import pytest

from fileserver.client import Client
from fileserver.config import Address
from fileserver.local_cluster.local_server import LocalServer
from fileserver.testing import cluster
from tests.product.clusters import eventually
from tests.support.programs import invoke


@pytest.fixture
def production(monkeypatch, tmp_path):
    """Yield the cluster of the stored login, and check that its file survives."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    with cluster() as servers, Client(servers.servers) as client:
        client.write("shop/orders", "1")
        assert invoke("fs", "login", servers.servers[0]).returncode == 0
        yield servers
        assert client.exists("shop/orders")


def assert_nothing_is_reached():
    for command in (("rm", "-r", "shop/"), ("health",), ("status",), ("stop",)):
        assert invoke("fs", "--timeout", "0.5", *command).returncode != 0, command


@pytest.mark.usefixtures("production")
def test_a_directory_without_a_server(monkeypatch, tmp_path):
    assert invoke("fs", "backup", tmp_path / "backup").returncode == 0
    monkeypatch.setenv("QUINTET_DIR", str(tmp_path / "typo"))
    monkeypatch.setenv("QUINTET_ADMIN_SECRET", "as in the standalone container")
    assert_nothing_is_reached()
    assert b"typo, but no server has run there" in invoke("fs", "ls").stderr
    assert invoke("fs", "restore", "--check", tmp_path / "backup").returncode == 0


@pytest.mark.parametrize("how", ["stop", "kill"])
def test_a_server_that_is_down_and_whose_address_is_taken_over(production, how, monkeypatch):
    with cluster() as staging:
        monkeypatch.setenv("QUINTET_DIR", str(staging.directory))
        assert invoke("fs", "write", "shop/test", "1").stdout == b"1\n"
        directory = staging.directory / "server-1"
        eventually(LocalServer.read(directory).cluster_id, "the server doesn't save its cluster's id")
        getattr(staging, how)()
        assert_nothing_is_reached()
        assert f"start the cluster of {staging.directory}" in invoke("fs", "--timeout", "0.5", "ls").stderr.decode()
        taken_over = Address.parse(production.servers[0])
        LocalServer(directory, taken_over, taken_over, None).write()
        assert_nothing_is_reached()


def test_the_other_members_stand_in_for_a_stopped_server(monkeypatch):
    with cluster(nodes=3) as servers:
        directory = servers.directory / "server-1"
        eventually(LocalServer.read(directory).cluster_id, "the server doesn't save its cluster's id")
        monkeypatch.setenv("QUINTET_DIR", str(directory))
        servers.stop(1)
        assert invoke("fs", "write", "a", "1").returncode == 0
        assert invoke("fs", "health", "--without", "1", "--wait", "30s").returncode == 0
