"""Real servers behind the proxies of ``bin/torture --proxy``."""

from __future__ import annotations

from contextlib import closing
from random import Random

import trio

from fileserver.local_cluster.readiness import ask_statuses
from lab.torture.network.proxy_network import ProxyNetwork
from lab.torture.servers import Servers

IDS = (1, 2, 3)


async def test_servers_reach_each_other_only_through_the_proxies(tmp_path):
    network = ProxyNetwork(IDS, Random(0))
    with closing(network), closing(Servers(IDS, tmp_path, network, library=None, settings={})) as servers:
        async with trio.open_nursery() as proxies:
            await proxies.start(network.run)
            servers.launch(*IDS)
            await trio.to_thread.run_sync(servers.await_ready)
            proxies.cancel_scope.cancel()

        await trio.sleep(5)  # Meanwhile, the servers try every address that they have heard of.

        statuses = await ask_statuses(servers.config, IDS)
        assert [status["leader"] for status in statuses.values()] == [None, None, None]
