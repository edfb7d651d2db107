"""The client library while servers fail."""

from __future__ import annotations

import trio

from fileserver.client import Client
from tests.support.clusters import QUICK_ELECTIONS, MakeCluster


async def test_every_change_is_made_once_while_servers_freeze(make_cluster: MakeCluster) -> None:
    """Each server in turn, so also the one that has just received a change, and the leader."""
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    await cluster.start()
    expected = b""
    with Client([f"127.0.0.1:{cluster.port(server_id)}" for server_id in cluster.ids]) as client:
        for server_id in cluster.ids:
            for number in range(20):
                if number == 10:
                    cluster.pause(server_id)
                word = b"%d.%d " % (server_id, number)
                with trio.fail_after(60):
                    await trio.to_thread.run_sync(client.append, "a", word)
                expected += word
            cluster.resume(server_id)
            await cluster.leader()
        assert client.read("a").content == expected
