"""``/locks``."""

import asyncio
import json
import resource
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from threading import Event
from time import monotonic, sleep
from uuid import uuid4

import pytest

from fileserver.client import Client, LockHeldError, NotAppliedError
from fileserver.client.locks.queue import Place
from fileserver.gateway.rest import lock_lines
from fileserver.gateway.rest.lock_attempt import LockAttempt
from fileserver.gateway.rest.lock_lines import ENTRY_SECONDS
from fileserver.gateway.rest.routes import locks
from fileserver.gateway.upstreams import Upstream
from fileserver.host.process import memory_shares
from fileserver.model.commands import TouchVersion
from tests.support.gateway import web_next_to

pytestmark = pytest.mark.full


@pytest.fixture
def name():
    return f"lock-{uuid4().hex}"


@pytest.fixture
def client(web):
    with Client([f"127.0.0.1:{web.client_port}"]) as connected:
        yield connected


@pytest.fixture
def queue_up(client, name):
    """A function that sends a waiting request, and returns its connection once it is in the queue."""

    def send(web, wait=60, body=None, **headers):
        connection = stack.enter_context(closing(HTTPConnection("127.0.0.1", web.port, timeout=60)))
        while arrivals.wait(0):
            pass
        connection.request("POST", f"/locks/{name}?expires_in=600&wait={wait}", body, headers)
        while arrivals.wait(30).what != "write":
            pass
        return connection

    with ExitStack() as stack, client.watch(f"{name}.waiting-") as arrivals:
        yield send


def take(web, name):
    return web("POST", f"/locks/{name}?expires_in=600").json["token"]


def release(web, name, token):
    assert web("DELETE", f"/locks/{name}?token={token}").status == 204


def token_from(connection):
    return json.load(connection.getresponse())["token"]


def await_queue(client, name, length):
    deadline = monotonic() + 30
    while len(client.list(f"{name}.waiting-")) != length:
        assert monotonic() < deadline
        sleep(0.01)


def test_a_lock_is_acquired_renewed_and_released(web, client, name):
    answer = web("POST", f"/locks/{name}?expires_in=60", b"host-a")
    token = client.stat(name).version
    assert (answer.status, answer.json) == (201, {"token": token})
    with pytest.raises(LockHeldError, match="host-a"), client.lock(name, wait_seconds=0):
        pass
    renewed = web("PATCH", f"/locks/?name={name}&token={token}&expires_in=600")
    assert (renewed.status, renewed.etag) == (204, None)
    assert client.stat(name).expires_in_seconds > 60
    release(web, name, token)
    assert web("PATCH", f"/locks/{name}?token={token}&expires_in=600").status == 409
    assert not client.list(name)


@pytest.mark.parametrize(
    ("method", "query", "status"),
    [
        ("POST", "expires_in=5", 409),
        ("POST", "expires_in=5&wait=1", 409),
        ("PATCH", "expires_in=5&token={old}", 409),
        ("DELETE", "token={old}", 409),
        *(("POST", f"expires_in={value}", 400) for value in ("", "0", "keep")),
        *(("POST", f"expires_in=5&wait={value}", 400) for value in ("", "61", "-1", "true")),
        *(("DELETE", f"token={value}", 400) for value in ("", "0", "null")),
        ("POST", "", 400),
        ("POST", "expires_in=5&token={token}", 400),
        ("PATCH", "expires_in=5", 400),
        ("PATCH", "token={token}", 400),
        ("PATCH", "token={token}&expires_in=0", 400),
        ("DELETE", "", 400),
        ("PUT", "expires_in=5", 405),
    ],
)
def test_a_failure_changes_nothing_and_has_no_token(web, client, name, method, query, status):
    old = take(web, name)
    release(web, name, old)
    token = take(web, name)
    answer = web(method, f"/locks/{name}?{query.format(old=old, token=token)}")
    assert (answer.status, answer.etag) == (status, None)
    assert not {"token", "version"} & answer.json.keys()
    (file,) = client.list(name)
    assert file.version == token
    assert file.expires_in_seconds > 5


def test_data_is_never_treated_as_a_lock(web, client, name):
    version = client.write(name, "data")
    assert web("POST", f"/locks/{name}?expires_in=5&wait=60").status == 400
    assert web("PATCH", f"/locks/{name}?expires_in=5&token={version}").status == 409
    assert web("DELETE", f"/locks/{name}?token={version}").status == 409
    assert not client.stat(name).expires_in_seconds


def test_a_request_does_not_overtake_a_waiter_but_outlasts_a_dead_one(web, client, name):
    entry = f"{name}.waiting-{'0' * 16}"
    client.write(entry, "", expires_in_seconds=600)
    assert web("POST", f"/locks/{name}?expires_in=5").status == 409
    client.touch(entry, 1)
    assert web("POST", f"/locks/{name}?expires_in=5&wait=20").status == 201
    assert not client.exists(entry)


def test_python_and_two_gateways_share_one_queue(web, client, name, queue_up):
    def in_python():
        with client.lock(name) as lock:
            return lock.version

    tokens = [take(web, name)]
    with web_next_to(web.client_port) as other, ThreadPoolExecutor() as pool:
        connections = [queue_up(web), queue_up(other)]
        third = pool.submit(in_python)
        await_queue(client, name, 3)
        connections += [queue_up(web), queue_up(web), queue_up(other)]
        for connection in connections:
            release(web, name, tokens[-1])
            tokens.append(token_from(connection))
    assert tokens[2] < third.result() < tokens[3]


def test_the_order_of_arrival_holds_if_an_entry_is_written_late(web, client, name, queue_up, monkeypatch):
    has_arrived, may_join = Event(), Event()

    async def join_late(place):
        monkeypatch.undo()
        has_arrived.set()
        await asyncio.to_thread(may_join.wait, 30)
        await place.join()

    token = take(web, name)
    monkeypatch.setattr(Place, "join", join_late)
    with web_next_to(web.client_port) as other, closing(HTTPConnection("127.0.0.1", web.port, timeout=30)) as first:
        first.request("POST", f"/locks/{name}?expires_in=600&wait=60")
        assert has_arrived.wait(30)
        connections = [first, queue_up(web), queue_up(other)]
        may_join.set()
        await_queue(client, name, 3)
        for connection in connections:
            release(web, name, token)
            token = token_from(connection)


def test_a_client_keeps_its_place_between_long_waits(web, client, name, queue_up, monkeypatch):
    monkeypatch.setattr(locks, "LONG_WAIT_SECONDS", 1)
    token = take(web, name)
    first = queue_up(web, wait=1, body="a")
    (entry,) = client.list(f"{name}.waiting-")
    with web_next_to(web.client_port) as other:
        later = [queue_up(other), queue_up(web)]
        assert first.getresponse().status == 409
        later.append(queue_up(web, body="b"))
        assert web("POST", f"/locks/{name}?expires_in=600&wait=1", "a").status == 409
        assert client.stat(entry.name).version == entry.version
        release(web, name, token)
        token = web("POST", f"/locks/{name}?expires_in=600&wait=20", "a").json["token"]
        for connection in later:
            release(web, name, token)
            token = token_from(connection)


def test_only_a_long_wait_with_a_body_saves_a_place_and_only_briefly(web, client, name, monkeypatch):
    target = f"/locks/{name}?expires_in=600&wait=1"
    take(web, name)
    assert web("POST", target, "a").status == 409
    monkeypatch.setattr(locks, "LONG_WAIT_SECONDS", 1)
    assert web("POST", target).status == 409
    assert not client.list(f"{name}.waiting-")
    assert web("POST", target, "a").status == 409
    (entry,) = client.list(f"{name}.waiting-")
    assert 0 < entry.expires_in_seconds <= 3


def test_clients_that_disconnect_leave_the_queue(web, client, name, queue_up):
    token = take(web, name)
    first, second, third = (queue_up(web) for _ in range(3))
    second.close()
    await_queue(client, name, 2)
    first.close()
    await_queue(client, name, 1)
    release(web, name, token)
    assert token_from(third) == client.stat(name).version


def test_a_gateway_that_stops_dismisses_its_waiters(web, client, name, queue_up):
    take(web, name)
    with web_next_to(web.client_port) as other:
        connection = queue_up(other)
    assert connection.getresponse().status == 503
    assert len(client.list(name)) == 1


@pytest.mark.parametrize("method", ["lookup", "change"])
def test_waiters_keep_their_places_through_a_brief_outage(web, name, queue_up, monkeypatch, method):
    has_failed = Event()

    async def fail_once(*_):
        monkeypatch.undo()
        has_failed.set()
        raise NotAppliedError("no leader")

    monkeypatch.setattr(lock_lines, "_RENEWAL_SECONDS", 0.1)
    token = take(web, name)
    connections = [queue_up(web), queue_up(web)]
    monkeypatch.setattr(Upstream, method, fail_once)
    assert has_failed.wait(30)
    for connection in connections:
        release(web, name, token)
        token = token_from(connection)


def test_one_failed_read_after_a_long_outage_dismisses_all_waiters(web, name, queue_up, monkeypatch):
    async def fail_late(*_):
        monkeypatch.undo()
        monkeypatch.setattr(lock_lines, "monotonic", lambda: monotonic() + ENTRY_SECONDS)
        raise NotAppliedError("no leader")

    monkeypatch.setattr(lock_lines, "_RENEWAL_SECONDS", 0.1)
    take(web, name)
    connections = [queue_up(web, wait=20) for _ in range(3)]
    monkeypatch.setattr(Upstream, "lookup", fail_late)
    assert [each.getresponse().status for each in connections] == [503] * 3


def test_a_client_that_leaves_just_before_its_turn_gets_no_lock(web, client, name, queue_up, monkeypatch):
    is_held = LockAttempt._is_held  # noqa: SLF001 - no client can hit this moment reliably

    async def disconnect_once_free(attempt):
        if await is_held(attempt):
            return True
        disconnected = attempt._peer.next_event()  # noqa: SLF001 - as above
        connection.close()
        await disconnected
        return False

    token = take(web, name)
    monkeypatch.setattr(LockAttempt, "_is_held", disconnect_once_free)
    connection = queue_up(web, **{"Idempotency-Key": name})
    release(web, name, token)
    await_queue(client, name, 0)
    assert not client.exists(name)


def test_a_key_survives_a_disconnect_and_recovers_a_lost_token(web, client, name, queue_up):
    key = {"Idempotency-Key": name}
    token = take(web, name)
    queue_up(web, **key).close()
    await_queue(client, name, 0)
    connection = queue_up(web, **key)
    release(web, name, token)
    token = token_from(connection)
    repeated = web("POST", f"/locks/{name}?expires_in=600&wait=60", **key)
    assert (repeated.status, repeated.json) == (201, {"token": token})


def test_waiters_count_towards_the_memory_budget(web, name, queue_up, monkeypatch):
    monkeypatch.setattr(memory_shares, "GATEWAY_STREAMS", memory_shares.Share(1, at_most=64 * 1024))
    token = take(web, name)
    with web_next_to(web.client_port) as small:
        admitted = queue_up(small)
        assert small("POST", f"/locks/{name}?expires_in=5&wait=60").status == 503
        release(small, name, token)
        assert token_from(admitted) > token


@pytest.mark.slow
def test_entries_are_renewed_and_a_deleted_one_is_replaced(web, client, name, queue_up):
    token = take(web, name)
    first, second, third = (queue_up(web) for _ in range(3))
    entries = sorted(client.list(f"{name}.waiting-"), key=lambda file: file.version)
    client.delete(entries[1].name)
    assert web("POST", f"/locks/{name}?expires_in=1&wait={ENTRY_SECONDS + 1}").status == 409
    assert client.exists(entries[2].name)
    await_queue(client, name, 3)
    for connection in (first, second, third):
        release(web, name, token)
        token = token_from(connection)


@pytest.mark.slow
@pytest.mark.timeout(280)
@pytest.mark.skipif(resource.getrlimit(resource.RLIMIT_NOFILE)[0] < 4096, reason="needs ulimit -n 4096")
def test_a_thousand_waiters_cost_little_and_are_served_in_order(web, name, queue_up, monkeypatch):
    work = Counter()

    def counting(send):
        def count(upstream, request, *arguments):
            is_renewal = any(isinstance(each, TouchVersion) for each in getattr(request, "commands", ()))
            work["renewal" if is_renewal else type(request).__name__] += 1
            return send(upstream, request, *arguments)

        return count

    monkeypatch.setattr(locks, "WAIT_SECONDS_MAX", 280)  # A busy machine needs a minute for all of them.
    monkeypatch.setattr(Upstream, "call", counting(Upstream.call))
    monkeypatch.setattr(Upstream, "download", counting(Upstream.download))
    token = take(web, name)
    with web_next_to(web.client_port) as other:
        connections = [queue_up(gateway, wait=280) for gateway in (web, other) * 500]
        assert work["Watch"] == 2

        work.clear()
        began_at = monotonic()
        assert web("POST", f"/locks/{name}?expires_in=1&wait={ENTRY_SECONDS}").status == 409
        assert work["renewal"]
        assert work.total() <= 6 * (monotonic() - began_at), work

        work.clear()
        for connection in connections:  # If anybody overtook this waiter, it would never get the lock.
            release(web, name, token)
            token = token_from(connection)
        assert work["ListFiles"] == 2
        assert work.total() <= 12 * len(connections), work
