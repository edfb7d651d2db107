"""Files expire on time despite leader changes and restarts."""

from __future__ import annotations

from contextlib import AsyncExitStack

import trio

from tests.support.clusters import ProcessCluster, eventually
from tests.support.expiry import LATE_SECONDS_MAX, ExpiringFile, await_expiry
from tests.support.line_client import connected


async def test_a_file_expires_on_time_across_a_leader_change(five: ProcessCluster) -> None:
    leader = await five.leader()
    survivors = [server_id for server_id in five.ids if server_id != leader]
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(connected(five.port(server_id))) for server_id in survivors]
        files = [await ExpiringFile.write(clients[0], f"brief-{seconds}", seconds) for seconds in (1, 2, 4)]
        five.kill(leader)
        async with trio.open_nursery() as nursery:
            for client, file in zip(clients[1:], files, strict=True):
                nursery.start_soon(file.check_expiry, client)
        # Once one client has seen that a file expired, all of them do.
        for file in files:
            for client in clients:
                assert await client.stat(file.name) is None


async def test_the_cluster_clock_stops_while_all_servers_are_down(five: ProcessCluster) -> None:
    """So an outage doesn't cause files to expire."""
    async with connected(five.port(1)) as client:
        began_at = trio.current_time()
        clock_before = (await client.status())["clock"]
        file = await ExpiringFile.write(client, "outlives-outage", 4)
        await client.write("outlives-by-far", b"x", 1000)
    five.kill(*five.ids)
    down_at = trio.current_time()
    await trio.sleep(2)  # The outage has to take a while.
    outage_seconds = trio.current_time() - down_at  # No server has run for at least this long.
    await five.start()
    async with connected(five.port(2)) as client:
        lasting = await client.stat("outlives-by-far")
        up_at = trio.current_time()
        assert lasting is not None
        assert 1000 - (up_at - began_at - outage_seconds) <= lasting.seconds_left <= 1000, "the outage doesn't count"
        assert (await client.status())["clock"] >= clock_before, "the clock doesn't go back"
        expiry = await await_expiry(client, file.name)
        assert expiry.gone_at - outage_seconds >= file.asked_at + file.seconds, "the outage doesn't count"
        assert expiry.last_seen_at <= up_at + file.seconds + LATE_SECONDS_MAX, "the clock continues with a leader"
        await client.delete("outlives-by-far")


async def test_a_restarted_server_returns_no_expired_file(five: ProcessCluster) -> None:
    """Its own log ends before the file expired."""
    follower = await five.follower()
    async with connected(five.port(await five.leader())) as client:
        await client.write("brief", b"x", 1)
        five.kill(follower)
        await await_expiry(client, "brief")
    five.launch(follower)

    async def answers() -> bool:
        try:
            async with connected(five.port(follower)) as client:
                assert await client.read("brief") is None
                assert "brief" not in await client.list("brief")
                return True
        except OSError:
            return False

    await eventually("the server answers", answers)
    await five.same_everywhere()
