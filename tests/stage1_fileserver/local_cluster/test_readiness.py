"""When a cluster is ready."""

import json
import socket
from functools import partial
from itertools import count
from typing import Any

import pytest
import trio

from fileserver.client.drivers.asynchronous import AnyioDriver
from fileserver.config import Address
from fileserver.local_cluster.readiness import CATCH_UP_SECONDS, CatchUp, ask_status, wait_until_ready, why_no_leader
from fileserver.server.alone import serve_alone
from tests.support.ports import free_cluster


@pytest.mark.parametrize(
    ("statuses", "obstacle"),
    [
        ({1: {"leader": 1, "term": 2}, 2: {"leader": 1, "term": 2}}, None),
        ({1: {"leader": 1, "term": 2}, 2: {}}, "server 2 doesn't answer"),
        ({1: {"leader": None, "term": 2}, 2: {"leader": 1, "term": 2}}, "server 1 knows no leader"),
        ({1: {"leader": None, "failure": "wait", "failure_code": "no_leader_awaited"}}, "server 1 can't serve: wait"),
        ({1: {"leader": 1, "term": 2}, 2: {"leader": 2, "term": 3}}, "the servers don't agree on a leader"),
        ({1: {"leader": 1, "term": 2}, 2: {"leader": 1, "term": 3}}, "the servers don't agree on a leader"),
    ],
)
def test_whether_all_servers_know_one_leader(statuses: dict[int, dict[str, Any]], obstacle: str | None) -> None:
    assert why_no_leader(statuses) == obstacle


async def test_the_status_of_a_server(nursery: trio.Nursery) -> None:
    port = await nursery.start(serve_alone, "127.0.0.1", 0)
    assert (await ask_status(AnyioDriver(), Address("127.0.0.1", port)))["leader"] == 1


@pytest.mark.parametrize("reply", [b"", b"ERR_INTERNAL no\r\n", b"STATUS 4\r\nnot \r\n", b"STATUS 2\r\n[]\r\n"])
async def test_a_server_that_sends_no_status(nursery: trio.Nursery, reply: bytes) -> None:
    async def serve(stream: trio.SocketStream) -> None:
        await stream.receive_some()
        await stream.send_all(reply)
        await stream.aclose()

    (listener,) = await nursery.start(partial(trio.serve_tcp, serve, 0, host="127.0.0.1"))
    assert await ask_status(AnyioDriver(), Address("127.0.0.1", listener.socket.getsockname()[1])) == {}


async def test_a_server_that_is_not_running() -> None:
    with trio.socket.socket() as bound:
        await bound.bind(("127.0.0.1", 0))
        assert await ask_status(AnyioDriver(), Address("127.0.0.1", bound.getsockname()[1])) == {}


def agreed(last_index: int, *applied: int, leader: int = 1, term: int = 2) -> dict[int, dict[str, Any]]:
    """Return the statuses of servers that know this leader and have applied their logs up to these entries."""
    return {
        number: {"leader": leader, "term": term, "last_index": last_index, "applied_index": index}
        for number, index in enumerate(applied, start=1)
    }


def test_servers_must_apply_what_the_leader_had_at_first() -> None:
    catch_up = CatchUp()
    assert catch_up.obstacle(agreed(90, 90, 5, 80), 100.0) == "servers 2, 3 are still catching up"
    assert catch_up.obstacle(agreed(95, 95, 89, 90), 101.0) == "server 2 is still catching up"
    assert catch_up.obstacle(agreed(99, 99, 90, 91), 102.0) is None
    assert catch_up.behind == ()


def test_catching_up_delays_ready_for_a_limited_time() -> None:
    """A change of leader doesn't extend it."""
    catch_up = CatchUp()
    assert catch_up.obstacle(agreed(90, 90, 5), 100.0) is not None
    assert catch_up.obstacle(agreed(90, 90, 6, leader=2), 99.0 + CATCH_UP_SECONDS) is not None
    assert catch_up.obstacle(agreed(90, 90, 7, leader=2), 100.0 + CATCH_UP_SECONDS) is None
    assert catch_up.described() == "server 2 is still catching up"


def test_a_cluster_is_not_ready_before_its_version_has_risen() -> None:
    statuses = {
        each: {**status, "supported_version": 2, "cluster_version": 2} for each, status in agreed(9, 9, 9).items()
    }
    statuses[2]["cluster_version"] = 1
    assert CatchUp().obstacle(statuses, 100.0) == "server 2 is still catching up"
    statuses[2]["supported_version"] = statuses[1]["cluster_version"] = 1
    assert CatchUp().obstacle(statuses, 100.0) is None, "it can't rise"


def test_entries_that_only_the_old_leader_had_do_not_count() -> None:
    catch_up = CatchUp()
    assert catch_up.obstacle(agreed(90, 80, 80), 100.0) is not None
    assert catch_up.obstacle(agreed(85, 85, 85, leader=2, term=3), 101.0) is None


async def test_a_cluster_is_not_ready_before_its_servers_have_applied_their_logs(nursery: trio.Nursery) -> None:
    """Each status of the second server shows one more applied entry."""
    config = free_cluster(2)
    applied = {1: count(9, 0), 2: count(5)}

    async def answer(server_id: int, stream: trio.SocketStream) -> None:
        await stream.receive_some()
        index = next(applied[server_id])
        said = json.dumps({"leader": 1, "term": 3, "last_index": 9, "applied_index": index, "files": 7}).encode()
        await stream.send_all(b"STATUS %d\r\n%s\r\n" % (len(said), said))
        await stream.aclose()

    async def hang_up(stream: trio.SocketStream) -> None:
        await stream.aclose()

    for server in config.servers:
        talk = partial(answer, server.server_id)
        await nursery.start(partial(trio.serve_tcp, talk, server.client.port, host=server.client.host))
        for address in (server.http, server.peer, server.memcached):
            assert address is not None
            await nursery.start(partial(trio.serve_tcp, hang_up, address.port, host=address.host))
    with trio.fail_after(60):
        line = await wait_until_ready(config, pytest.fail)
    assert line.startswith("cluster ready after ")
    assert "files: 7" in line
    assert next(applied[2]) > 9


async def test_asking_a_server_that_does_not_listen_yet_leaves_its_port_free(monkeypatch: pytest.MonkeyPatch) -> None:
    """If the system picks that very port for the connection, it leads back to itself."""
    connect = socket.socket.connect

    def connect_from_that_port(connecting: socket.socket, place: tuple[str, int]) -> None:
        connecting.bind(place)
        connect(connecting, place)

    address = free_cluster(1).servers[0].client
    monkeypatch.setattr(socket.socket, "connect", connect_from_that_port)
    assert await ask_status(AnyioDriver(), address) == {}
    socket.create_server((address.host, address.port)).close()
