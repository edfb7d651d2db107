"""What requests cost real servers: function calls, turns, system calls and wake-ups.

Five servers are driven through their ports, and count what they do (:mod:`tests.stage6_speed.counted_server`). A server
is suspended while its clients send, so their requests form one batch however busy the machine is. Heartbeats
can only add to the counts, so the cheapest of several measurements is compared with the limits.

The limits for calls are about a fifth above today's counts. Lower them after a gain. Raise them only for a feature that
is worth slowing down every request, and give the reason in the commit.
"""

from __future__ import annotations

import itertools
import re
import ssl
import sys
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path

import attrs
import pytest
import trio

from fileserver.config import load_config
from fileserver.local_cluster.certificates import LOCAL_TLS, make_certificates
from fileserver.model.keeping.kept import DAY_US
from tests.stage6_speed.counted_server import GATEWAY_MARK, counts_of
from tests.support.accounts import OK, require_sign_in, set_user, signed_in
from tests.support.clusters import READY_SECONDS, ProcessCluster, eventually, noise
from tests.support.line_client import LineClient, change, connected

ROUNDS = 5
"""How many requests each client sends in one measurement."""
_client_numbers = itertools.count()

Clients = dict[str, LineClient]
Request = Callable[[str, int], bytes]
"""Makes a request from the name of its client and the number of the round."""


def write(client: str, number: int) -> bytes:
    return change("write", f"anna/{client}", noise(hash((client, number)), 256))


def named_write(client: str, number: int) -> bytes:
    return f"once {client} {number} ".encode() + write(client, number)


def s3_put(client: str, number: int) -> bytes:
    """Return what the gateway sends for a small object."""
    attributes = b'{"checksum-etag": "%b", "content-type": "text/plain"}' % noise(number, 16).hex().encode()
    put = change("put-object", f"anna/{client}", noise(hash((client, number)), 256))
    return b"attributes %d\r\n%b\r\nonce %b %d %b" % (len(attributes), attributes, client.encode(), number, put)


def read(client: str, _number: int) -> bytes:
    return f"read anna/{client}\r\n".encode()


def s3_get(client: str, _number: int) -> bytes:
    return f"fetch anna/{client} 0 524288\r\n".encode()


@attrs.frozen
class Limits:
    """The most that a server may do for one request of each client."""

    calls: int
    turns: int
    polls: int
    receives: int
    sends: int
    flushes: int


@attrs.frozen
class Case:
    request: Request
    clients: int
    asked: Limits
    """For the server that has the clients."""
    others: Limits
    """For each of the other servers."""
    at_follower: bool = False
    is_signed_in: bool = False
    rule: str = ""
    """The limits of the rule for the files, as fields of ``keep``."""
    has_net: bool = False
    """Whether the safety net is on. The files are new, so it keeps each of these overwrites."""


CASES = {
    # The limits are for calls, turns, polls, receives, sends and flushes.
    "one write": Case(write, 1, Limits(800, 3, 3, 3, 3, 1), Limits(360, 1, 1, 1, 1, 1)),
    "one read": Case(read, 1, Limits(490, 3, 3, 3, 3, 0), Limits(145, 1, 1, 1, 1, 0)),
    "64 writes": Case(write, 64, Limits(4_600, 3, 3, 66, 66, 1), Limits(530, 1, 1, 1, 1, 1)),
    "64 writes into the safety net": Case(
        write, 64, Limits(9_200, 4, 4, 66, 66, 1), Limits(5_200, 2, 2, 1, 1, 1), has_net=True
    ),
    "64 reads": Case(read, 64, Limits(3_200, 3, 3, 66, 66, 0), Limits(145, 1, 1, 1, 1, 0)),
    "64 writes through a follower": Case(
        write, 64, Limits(4_550, 3, 3, 66, 66, 1), Limits(950, 3, 3, 3, 3, 1), at_follower=True
    ),
    "64 reads through a follower": Case(
        read, 64, Limits(3_200, 3, 3, 66, 66, 0), Limits(440, 3, 3, 3, 3, 0), at_follower=True
    ),
    "one S3 put": Case(s3_put, 1, Limits(940, 3, 3, 3, 3, 1), Limits(420, 1, 1, 1, 1, 1)),
    "64 S3 puts": Case(s3_put, 64, Limits(10_200, 3, 3, 66, 66, 1), Limits(2_200, 1, 1, 1, 1, 1)),
    "64 S3 gets": Case(s3_get, 64, Limits(5_700, 3, 3, 66, 66, 0), Limits(145, 1, 1, 1, 1, 0)),
    "64 named writes": Case(named_write, 64, Limits(4_900, 3, 3, 66, 66, 1), Limits(840, 1, 1, 1, 1, 1)),
    "64 named writes of a user": Case(
        named_write, 64, Limits(5_000, 3, 3, 66, 66, 1), Limits(930, 1, 1, 1, 1, 1), is_signed_in=True
    ),
}


_secure = partial(Case, named_write, 64, is_signed_in=True)
SECURE_CASES = (
    _secure(Limits(6_300, 3, 3, 66, 66, 1), Limits(1_100, 1, 1, 1, 1, 1)),
    _secure(Limits(9_500, 4, 4, 66, 66, 1), Limits(4_400, 2, 2, 1, 1, 1), rule=f"{30 * DAY_US} 0"),
    _secure(Limits(12_400, 4, 4, 66, 66, 1), Limits(6_900, 2, 2, 1, 1, 1), rule="0 1"),
)
"""The set-up that the manual recommends. Each write under the last rule makes a version fall due."""
_SMALL_HISTORY_BYTES = 256 * 1024


@pytest.fixture(scope="module")
def counted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ProcessCluster]:
    """Five counting servers."""
    with counting(tmp_path_factory.mktemp("counted"), 5) as cluster:
        yield cluster


@contextmanager
def counting(directory: Path, nodes: int, **settings: object) -> Iterator[ProcessCluster]:
    """Run counting servers with rare heartbeats."""
    cluster = ProcessCluster(directory, nodes, heartbeat_ms=1000, election_timeout_ms=[3000, 4000], **settings)
    if "tls" in settings:
        make_certificates(directory / "certificates", load_config(cluster.config_file))
        cluster.tls = ssl.create_default_context(cafile=directory / LOCAL_TLS["ca"])
    cluster.prefix = (sys.executable, "-P", "-m", "tests.stage6_speed.counted_server", str(directory))
    cluster.launch(*cluster.ids)
    try:
        yield cluster
        cluster.check_alive()
        cluster.check_logs()
    finally:
        cluster.close()


@asynccontextmanager
async def clients_of(cluster: ProcessCluster, server_id: int, case: Case) -> AsyncIterator[Clients]:
    """Connect the clients, and create their files."""
    async with AsyncExitStack() as stack:
        if case.request is s3_put:
            mark = cluster.directory / GATEWAY_MARK
            mark.touch()
            stack.callback(mark.unlink)
        clients = {}
        for number in itertools.islice(_client_numbers, case.clients):
            clients[f"client-{number}"] = await stack.enter_async_context(
                connected(cluster.port(server_id), tls=cluster.tls)
            )
        for client in clients.values() if case.is_signed_in else ():  # A suspended server makes no TLS handshake.
            assert await client.ask(b"auth anna token-of-anna\r\n") == OK
        greetings: list[Request] = [write]
        if case.request is named_write:
            greetings.append(lambda client, _: f"client {client}\r\n".encode())
        for greeting in (*greetings, case.request):
            await ask_together(cluster, server_id, clients, greeting, 1)
        yield clients


async def ask_together(
    cluster: ProcessCluster, server_id: int, clients: Clients, request: Request, number: int
) -> None:
    """Let the server find one request of each client when it next looks, and wait for the replies."""

    async def is_suspended() -> bool:
        return status_of(cluster.pid(server_id), "State") == "T"

    cluster.pause(server_id)
    try:
        await eventually("the server is suspended", is_suspended, poll=0.001)
        for name, client in clients.items():
            await client.send(request(name, number))
    finally:
        cluster.resume(server_id)
    for client in clients.values():
        reply = await client.reply()
        assert reply.startswith((b"OK", b"CONTENTS ")), reply


def status_of(pid: int, field: str) -> str:
    """Return what the kernel says about a process's main thread."""
    (value,) = re.findall(rf"^{field}:\s+(\w+)", Path(f"/proc/{pid}/status").read_text(), re.MULTILINE)
    return value


async def measure(cluster: ProcessCluster, case: Case) -> dict[str, Counter[str]]:
    """Return the cost of a round for the server that is asked, and the highest costs among the others."""
    server_id = await (cluster.follower() if case.at_follower else cluster.leader())

    def counts() -> dict[int, Counter[str]]:
        return {each: counts_of(cluster.directory, cluster.pid(each)) for each in cluster.ids}

    async with clients_of(cluster, server_id, case) as clients:
        before = counts()
        for number in range(2, 2 + ROUNDS):
            await ask_together(cluster, server_id, clients, case.request, number)
        used = {each: after - before[each] for each, after in counts().items()}
    asked, others = used.pop(server_id), Counter[str]()
    for each in used.values():
        others |= each
    return {
        role: Counter({name: total // ROUNDS for name, total in totals.items()})
        for role, totals in (("asked", asked), ("others", others))
    }


@pytest.mark.parametrize("case", CASES.values(), ids=CASES.keys())
@pytest.mark.linux("/proc")
async def test_requests_cost_no_more_than_they_did(counted: ProcessCluster, case: Case) -> None:
    await counted.leader()
    if case.is_signed_in:
        async with signed_in(counted, "operator") as operator:
            assert await operator.ask(set_user("add-user", "root", "admin")) == OK
            assert await operator.ask(set_user("add-user", "anna", "write anna/")) == OK
            assert await operator.ask(change("add-user", "anyone", b"write")) == OK  # Other cases share the cluster.
    await check_limits(counted, case)


@pytest.mark.slow
@pytest.mark.linux("/proc")
async def test_secure_writes_cost_no_more_than_they_did(tmp_path: Path) -> None:
    with counting(tmp_path, 3, tls=LOCAL_TLS, history_bytes=_SMALL_HISTORY_BYTES) as cluster:
        await cluster.leader()
        await require_sign_in(cluster)
        async with signed_in(cluster, "root") as root:
            for number in range(_SMALL_HISTORY_BYTES // 2048):
                await root.write("history", noise(number, 2048))
        for case in SECURE_CASES:
            if case.rule:
                async with signed_in(cluster, "root") as root:
                    assert (await root.ask(f"keep 1 {case.rule} anna/\r\n".encode())).startswith(b"OK")
            await check_limits(cluster, case)


async def check_limits(cluster: ProcessCluster, case: Case) -> None:
    """Measure until a case keeps its limits."""
    limits = {"asked": Counter(attrs.asdict(case.asked)), "others": Counter(attrs.asdict(case.others))}

    async def is_net_set() -> bool:
        async with signed_in(cluster, "operator") as operator:
            return (await operator.ask(b"set-net %d\r\n" % (case.has_net * 7 * DAY_US))).startswith(b"OK")

    await eventually("the cluster version has a safety net", is_net_set)
    deadline = trio.current_time() + READY_SECONDS
    while True:
        costs = await measure(cluster, case)
        excess = {role: dict(costs[role] - limits[role]) for role in limits if not costs[role] <= limits[role]}
        if not excess:
            return
        assert trio.current_time() < deadline, f"{case} is over its limits by {excess}: {costs}"


@pytest.mark.linux("/proc")
async def test_idle_servers_wake_only_for_heartbeats_and_a_few_timers(tmp_path: Path) -> None:
    """A busy machine makes them wake less often per second, not more."""
    heartbeats_per_second, timers_per_second = 10, 8
    cluster = ProcessCluster(
        tmp_path, nodes=3, heartbeat_ms=1000 // heartbeats_per_second, election_timeout_ms=[1500, 2000]
    )

    async def sleep_enough() -> bool:
        leader = await cluster.leader()
        begun = trio.current_time()
        before = {each: int(status_of(cluster.pid(each), "voluntary_ctxt_switches")) for each in cluster.ids}
        await trio.sleep(1)
        for each, earlier in before.items():
            wake_ups = int(status_of(cluster.pid(each), "voluntary_ctxt_switches")) - earlier
            per_heartbeat = len(cluster.ids) if each == leader else 1  # The leader wakes to send, and for each answer.
            if wake_ups > (per_heartbeat * heartbeats_per_second + timers_per_second) * (trio.current_time() - begun):
                return False
        return True

    try:
        async with connected(cluster.port(await cluster.start())) as client:
            await client.write("file", b"content")
        await eventually("idle servers wake rarely", sleep_enough)
    finally:
        cluster.close()
