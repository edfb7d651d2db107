"""Operating a cluster through one forwarded address, while the members' own addresses lead nowhere or elsewhere.

Several situations come from bug reports about the admin tools of etcd, Redis, Consul and CockroachDB.
"""

import json
import os
import signal
import socket
import urllib.request
from base64 import b64encode
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from itertools import cycle

import pytest
import trio

from fileserver.client import Address, Client, OutcomeUnknownError
from fileserver.client.operating.members import Members
from fileserver.client.session import BlockingDriver, NoConnectionError
from fileserver.model.admin import MoveLeader
from fileserver.model.health.status import ServerStatus
from tests.support.aged_cluster import SERVERS
from tests.support.clusters import RARE_ELECTIONS, ROOT, ProcessCluster
from tests.support.programs import invoke
from tests.support.relay import Relay

pytestmark = pytest.mark.linux("several loopback addresses")

HIDDEN = "127.0.0.2"
"""The host in the members' client addresses. The servers listen on 127.0.0.1, as if their ports were published."""
ADMIN, READER = "a-token-of-the-only-admin", "a-token-of-a-mere-reader"


def hide(cluster):
    config = json.loads(cluster.config_file.read_text())
    for server in config["servers"]:
        server["client"] = f"{HIDDEN}:{cluster.port(server['id'])}"
        server["s3"] = f"{HIDDEN}:{cluster.port(server['id']) + 300}"
    cluster.config_file.write_text(json.dumps(config))
    cluster.options, cluster.variables = ("--listen", "127.0.0.1"), {"XDG_STATE_HOME": "/dev/null"}
    return cluster


def published(cluster, server_id):
    return Address("127.0.0.1", cluster.port(server_id))


def fs(address, *words, status=0, user="root", token=ADMIN):
    done = invoke("fs", "--servers", address, "--user", user, "--token-file", "-", *words, content=token.encode())
    output = (done.stdout + done.stderr).decode()
    assert done.returncode == status, output
    return output


def fetch(url, *, signs_in=True):
    headers = {"Authorization": "Basic " + b64encode(f"root:{ADMIN}".encode()).decode()} if signs_in else {}
    with urllib.request.urlopen(urllib.request.Request(url, headers=headers), timeout=30) as response:
        return response.read()


def add_users(address):
    for name, token, level in (("root", ADMIN, "admin"), ("reader", READER, "read")):
        with Client(address, auth=("root", ADMIN)) as client:
            client.users.add(name, token=token, **{level: [""]})
    fs(address, "users", "remove", "anyone")


@contextmanager
def leading_to(server, at=("127.0.0.1", 0)):
    with closing(Relay(server, at)) as relay:
        try:
            yield relay
        finally:
            relay.lead_to(None)


def balancer(cluster, *server_ids):
    """Lead each connection to the next server. None stands for one that is down."""
    return leading_to(cycle([each and published(cluster, each) for each in server_ids]))


@pytest.fixture(scope="module")
def lasting(tmp_path_factory):
    with closing(hide(ProcessCluster(tmp_path_factory.mktemp("hidden") / "ours", 3, **RARE_ELECTIONS))) as cluster:
        trio.run(cluster.start)
        add_users(published(cluster, 1))
        yield cluster


@pytest.fixture
async def three(lasting, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    await lasting.mend()
    fs(published(lasting, 1), "health", "--wait", 30)
    yield lasting
    lasting.check_logs()


def inspect(address, *options, token=ADMIN):
    run = partial(fs, address, *options, token=token)
    assert "problem" not in run("health", "--wait", 30)
    table, disks = run("status", "--disk").split("\n\n")
    assert sorted(line.split()[2] for line in table.splitlines()[1:4]) == ["follower", "follower", "leader"]
    assert [len(line.split()) for line in disks.splitlines()] == [len(disks.split("\n")[0].split())] * 4
    assert run("members").count(" runs") == 3
    assert len(json.loads(run("verify", "--json"))["same"]) == 3
    assert "left out" not in run("top")


async def test_a_follower_is_enough(three):
    follower, leader = await three.follower(), await three.leader()
    inspect(published(three, follower))
    with Client(published(three, leader), auth=("reader", READER)) as client:
        client.list()
        clients = map(json.loads, fs(published(three, follower), "top", "--json").splitlines())
        assert any(each["user"] == "reader" and leader in each["servers"] for each in clients)
    assert fs(published(three, follower), "leader", "--to", follower).startswith(f"{follower} ")


async def test_a_load_balancer_is_enough_even_if_it_has_a_dead_backend(three):
    with balancer(three, 1, 2, None, 3) as relay:
        inspect(relay.address)


@pytest.mark.slow
async def test_a_member_is_not_healthy_because_another_server_answers_at_its_address(three):
    three.kill(down := await three.follower())
    running = published(three, await three.leader())
    with leading_to(running, (HIDDEN, three.port(down))):
        assert f"server {down} at {HIDDEN}:{three.port(down)} isn't running" in fs(running, "health", status=4)
        assert f"server {down} is left out" in fs(running, "top")
        assert f"no answer in time: server {down}" in fs(running, "--timeout", 2, "verify", status=4)
        assert "would keep serving" in fs(running, "health", "--without", down)


@pytest.mark.slow
async def test_a_frozen_member_does_not_hide_the_others(three):
    frozen, leader = await three.follower(), await three.leader()
    os.kill(three.pid(frozen), signal.SIGSTOP)
    try:
        verdict = json.loads(fs(published(three, leader), "health", "--json", status=4))
    finally:
        os.kill(three.pid(frozen), signal.SIGCONT)
    assert [each.split()[1] for each in verdict["obstacles"]] == [str(frozen)]
    assert "no answer within 2 s" in verdict["obstacles"][0]


@pytest.mark.slow
async def test_a_change_that_a_frozen_member_has_received_has_an_unknown_outcome(three):
    frozen, leader = await three.follower(), await three.leader()
    with Client(published(three, leader), auth=("root", ADMIN)) as client:
        members = Members(client, ServerStatus.parse(client.status()))
        os.kill(three.pid(frozen), signal.SIGSTOP)
        try:
            with pytest.raises(OutcomeUnknownError, match="may still take effect"):
                members.call(frozen, MoveLeader(leader))
        finally:
            os.kill(three.pid(frozen), signal.SIGCONT)


@pytest.mark.slow
async def test_diagnosis_needs_no_majority_and_tells_nothing_about_tokens(three):
    three.kill(2)
    three.kill(3)
    await three.without_leader(1)
    with leading_to(published(three, 1)) as relay:
        for token in (ADMIN, "a-wrong-token"):
            assert json.loads(fs(relay.address, "status", "--json", token=token))["leader"] is None
            assert len(fs(relay.address, "members", "--json", token=token).splitlines()) == 3
            assert "no server leads" in fs(relay.address, "members", token=token).splitlines()[-1]
            advice = "Start it, or see its server.log. If it has a new address"
            assert fs(relay.address, "health", status=4, token=token).count(advice) == 2
        assert b"auth" not in relay.sent


async def test_another_cluster_at_the_addresses_of_the_members(three, make_cluster):
    twin = make_cluster(1)
    await twin.start()
    ours, theirs = published(three, await three.follower()), published(twin, 1)
    assert "serves another cluster" in fs(f"{ours},{theirs}", "health", status=4)
    with ExitStack() as stack:
        members = [stack.enter_context(leading_to(theirs, (HIDDEN, three.port(each)))) for each in three.ids]
        tunnel = stack.enter_context(leading_to(ours))
        login = invoke("fs", "login", tunnel.address, "--user", "root", "--token-file", "-", content=ADMIN.encode())
        assert login.returncode == 0
        for command in ("health", "verify", "top"):
            assert invoke("fs", command).returncode == 0
        assert len(invoke("fs", "status").stdout.splitlines()) == 4
        tunnel.lead_to(None)
        health = invoke("fs", "health")
        assert (health.returncode, health.stdout.count(b"leads to another cluster. Name a server")) == (4, 3)
        assert not any(ADMIN.encode() in each.sent for each in members)


def relay_to_server_2(cluster, request, *, as_admin=False):
    """Return the first line of the reply."""
    with socket.create_connection(("127.0.0.1", cluster.port(1)), 30) as connection, connection.makefile("rb") as lines:
        if as_admin:
            connection.sendall(f"auth root {ADMIN}\r\n".encode())
            assert lines.readline().startswith(b"OK")
        connection.sendall(b"relay 2 %d\r\n%b\r\n" % (len(request), request))
        return lines.readline()


NOT_RELAYABLE = {
    "a read": b"read secret\r\n",
    "two requests": b"status\r\nstop\r\n",
    "half a request": b"status\r\nsto",
    "a relay": b"relay 1 8\r\nstatus\r\n\r\n",
    "slow to parse": b"attributes 0\r\n\r\n" * 8000,
}


def test_without_an_account_only_the_status_is_relayed_or_even_parsed(lasting):
    trio.run(lasting.mend)
    for request in (b"status\r\n", b"status-disk\n"):
        assert relay_to_server_2(lasting, request).startswith(b"STATUS")
    for request in (b"top\r\n", b"leader 1\r\n", *NOT_RELAYABLE.values()):
        assert relay_to_server_2(lasting, request).startswith(b"ERR_DENIED")


@pytest.mark.parametrize("request_bytes", NOT_RELAYABLE.values(), ids=NOT_RELAYABLE)
def test_an_admin_can_relay_only_one_request_for_operating(lasting, request_bytes):
    trio.run(lasting.mend)
    assert relay_to_server_2(lasting, request_bytes, as_admin=True).startswith(b"ERR_CMD_ERR relay takes")


async def test_top_shows_who_relays(three):
    with Client(published(three, 1), auth=("reader", READER)) as client:
        members = Members(client, ServerStatus.parse(client.status()))
        for _ in range(300):
            members.status_of(2)
        clients = map(json.loads, fs(published(three, 1), "top", "--json").splitlines())
        assert any(each["user"] == "reader" and each["requests_per_second"] >= 10 for each in clients)


async def test_a_reader_cannot_operate(three):
    assert "permission" in fs(published(three, 1), "top", user="reader", token=READER, status=2)


async def test_the_page_shows_all_servers(three):
    servers = json.loads(fetch(f"http://127.0.0.1:{three.port(1) + 100}/cluster"))["servers"]
    assert [each["status"]["id"] for each in servers] == [1, 2, 3]
    assert json.loads(fetch(f"http://127.0.0.1:{three.port(1) + 100}/admin"))["missing"] == []


async def test_a_link_leads_to_the_published_port(three):
    fs(published(three, 1), "write", "shared", "content")
    assert fetch(fs(published(three, 1), "share", "shared").split()[0], signs_in=False) == b"content"
    with leading_to(published(three, 1), ("127.0.0.3", three.port(1))) as tunnel:
        assert "can't be reached from here" in fs(tunnel.address, "share", "shared")


@pytest.mark.parametrize("has_users", [False, pytest.param(True, marks=pytest.mark.slow)])
async def test_members_are_changed_and_stopped_through_a_load_balancer(make_cluster, has_users):
    cluster = hide(make_cluster(4, allow_stop=True, **RARE_ELECTIONS))
    leader = await cluster.start()
    if has_users:
        add_users(published(cluster, 1))
    leaving, *followers = (each for each in cluster.ids if each != leader)
    with balancer(cluster, *followers) as relay:
        cluster.expect_end(leaving)
        fs(relay.address, "members", "remove", leaving)
        for each in (leader, *followers):
            cluster.expect_end(each)
        fs(relay.address, "stop")
    assert [await cluster.exit_status(each) for each in cluster.ids] == [0] * 4


@pytest.mark.slow
async def test_members_of_the_previous_release_are_reached_through_one_address(make_cluster, previous_release):
    cluster = hide(make_cluster(3, **RARE_ELECTIONS))
    cluster.checkout = previous_release
    await cluster.start()
    for checkout in (previous_release, ROOT):
        await cluster.stop(1)
        cluster.checkout = checkout
        await cluster.start(1)
        await cluster.same_everywhere()
        assert "is left out" not in fs(published(cluster, 1), "top")
        assert "servers 1, 2, 3 hold the same files" in fs(published(cluster, 1), "verify")


@pytest.mark.slow
@pytest.mark.parametrize("server", SERVERS.values(), ids=SERVERS)
async def test_on_the_aged_cluster(aged, server, monkeypatch):
    """The servers listen on their own addresses, so the test refuses connections to those."""
    members, connect = {aged.port(each) for each in aged.running}, BlockingDriver.connect

    async def connect_from_outside(driver, address, endpoint, until):
        if address.port in members:
            raise NoConnectionError("No route to host")
        return await connect(driver, address, endpoint, until)

    with leading_to(published(aged, server)) as tunnel, monkeypatch.context() as patch:
        patch.setattr(BlockingDriver, "connect", connect_from_outside)
        inspect(tunnel.address, "--ca", aged.certificates / "ca.pem", token=aged.token)
