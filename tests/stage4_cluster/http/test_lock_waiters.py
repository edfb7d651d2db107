"""Requests that wait at ``/locks``, under the settings and failures that need real servers."""

import asyncio
import resource
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import pytest

from fileserver import testing
from fileserver.client import Client
from tests.support.gateway import Web

WAITING = "/locks/job?expires_in=600&wait=60"


def web_of(cluster, server_id=1):
    return Web(urlsplit(cluster.url(server_id)).port, 0)


def test_waiting_needs_no_history_but_a_permission_to_write():
    with testing.cluster(history_bytes=0) as cluster, Client(cluster.servers, auth=cluster.operator) as operator:
        web = web_of(cluster)
        operator.users.add("root", admin=[""])
        writer = f"Bearer anna.{operator.users.add('anna', write=['job*'])}"
        reader = f"Bearer bob.{operator.users.add('bob', read=['job*'])}"
        operator.users.remove("anyone")
        assert web("POST", "/locks/job?expires_in=1", Authorization=writer).status == 201
        token = web("POST", WAITING, Authorization=writer).json["token"]
        assert web("POST", WAITING).status == 401
        assert web("POST", WAITING, Authorization=reader).status == 403
        assert web("DELETE", f"/locks/job?token={token}", Authorization=reader).status == 403


@pytest.mark.slow
def test_a_server_without_a_majority_dismisses_all_its_waiters():
    with (
        testing.cluster(2, request_timeout=60) as cluster,
        Client(cluster.servers) as client,
        ThreadPoolExecutor(20) as pool,
    ):
        web = web_of(cluster)
        assert web("POST", WAITING).status == 201
        with client.watch("job.waiting-") as arrivals:
            waiters = [pool.submit(web, "POST", WAITING) for _ in range(20)]
            assert all(arrivals.wait(30) for _ in waiters)
        cluster.kill(2)
        assert {waiter.result().status for waiter in waiters} <= {503, 504}


@pytest.mark.evidence
@pytest.mark.timeout(280)
@pytest.mark.skipif(resource.getrlimit(resource.RLIMIT_NOFILE)[0] < 16384, reason="needs ulimit -n 16384")
def test_thousands_of_waiters_join_and_leave_while_their_entries_vanish():
    statuses = Counter()

    async def wait_repeatedly(port, number):
        await asyncio.sleep(number / 1000)
        for turn in range(3):
            reader, writer = await asyncio.open_connection("127.0.0.1", port)
            target = f"/locks/job?expires_in=600&wait={1 + (number + turn) % 9}"
            writer.write(f"POST {target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n".encode())
            statuses[int((await reader.read()).split()[1])] += 1
            writer.close()

    async def churn(web):
        waiters = asyncio.gather(*(wait_repeatedly(web.port, number) for number in range(4000)))
        while not (await asyncio.wait([waiters], timeout=6))[0]:
            await asyncio.to_thread(web, "DELETE", "/files?prefix=job.waiting-0*")
        await waiters

    with testing.cluster() as cluster:
        web = web_of(cluster)
        assert web("POST", WAITING).status == 201
        asyncio.run(churn(web))
    assert statuses.keys() <= {409, 503, 504}, statuses
    assert statuses[409] > 4000, statuses
