"""Servers without data found a cluster only once all have answered."""

import shutil

import pytest

from fileserver import testing
from fileserver.client import Client, NotAppliedError
from tests.support.clusters import run_program


def test_two_erased_servers_wait_for_the_third_and_name_it() -> None:
    with testing.cluster(3, request_timeout=1) as cluster:
        with Client(cluster.servers[2:]) as client:
            client.write("orders", "1")
        cluster.stop(3)
        cluster.kill()
        for server_id in (1, 2):
            shutil.rmtree(cluster.directory / f"server-{server_id}")
            (cluster.directory / f"server-{server_id}").mkdir()
        cluster.restart(1, 2)
        with Client(cluster.servers[:2], retry=False) as client, pytest.raises(NotAppliedError, match="server 3"):
            client.write("orders", "2")
        health = run_program("fs", "--servers", cluster.servers[0], "health")
        assert health.returncode == 4
        assert "start or reconnect server 3" in health.stdout + health.stderr

        cluster.restart(3)
        with Client(cluster.servers[:1]) as client:
            assert client.read("orders").text == "1"
