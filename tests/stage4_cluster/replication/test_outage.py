"""What clients are told when no majority of the servers is running."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest
import trio

from fileserver import client as library
from fileserver.config import Address
from tests.support.clusters import QUICK_ELECTIONS, MakeCluster
from tests.support.line_client import connected

REQUEST_TIMEOUT_SECONDS = 2


async def test_the_client_library_reports_that_there_is_no_leader(make_cluster: MakeCluster) -> None:
    """The error also says that nothing was changed."""
    cluster = make_cluster(3, **QUICK_ELECTIONS, request_timeout=REQUEST_TIMEOUT_SECONDS)
    await cluster.start()
    cluster.kill(1, 3)
    # Before server 2 notices, it would forward changes to the dead leader, and their outcome would be unknown.
    await cluster.without_leader(2)
    servers = [Address("127.0.0.1", cluster.port(server_id)) for server_id in cluster.ids]
    with library.Client(servers, timeout_seconds=REQUEST_TIMEOUT_SECONDS * 4 / 3) as client:
        calls: list[Callable[[], object]] = [partial(client.write, "a", b"x"), partial(client.read, "a")]
        for call in calls:
            with pytest.raises(library.NotAppliedError, match="no leader is known"):
                await trio.to_thread.run_sync(call)
        assert (await trio.to_thread.run_sync(client.status))["leader"] is None


async def test_pipelined_requests_time_out_together(make_cluster: MakeCluster) -> None:
    """Each waits for the ones before it. As they arrived together, they must not wait for one timeout each."""
    cluster = make_cluster(3, **QUICK_ELECTIONS, request_timeout=REQUEST_TIMEOUT_SECONDS)
    await cluster.start()
    cluster.kill(1, 3)
    big = b"x" * 150_000
    turns = b"write a 1\r\nx\r\nread a\r\nhelp\r\nstatus\r\nappend a 1\r\nx\r\nlist\r\n" * 10
    async with connected(cluster.port(2)) as client:
        began_at = trio.current_time()
        await client.send(turns + b"write b %d\r\n%b\r\nread b\r\n" % (len(big), big))
        replies = await client.replies(62)
        took_seconds = trio.current_time() - began_at
    words = {reply.split()[0] for reply in replies}
    assert words == {b"ERR_INTERNAL", b"HELP", b"STATUS"}
    # One after the other, they would take more than forty timeouts.
    assert REQUEST_TIMEOUT_SECONDS <= took_seconds < 20 * REQUEST_TIMEOUT_SECONDS
