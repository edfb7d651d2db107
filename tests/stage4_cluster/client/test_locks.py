"""Locks and elections of all kinds of client, with real servers."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import pytest
import trio

from fileserver import testing
from fileserver.client import (
    BadRequestError,
    Client,
    Leader,
    LockHeldError,
    LockLostError,
)
from tests.support.clients.locks import LONG, break_lock, lined_up, queue, taker, until
from tests.support.clients.locks import name as name  # noqa: PLC0414 - a fixture


@pytest.fixture(scope="module")
def cluster():
    with testing.cluster() as running:
        yield running


@pytest.fixture
def plain(cluster):
    with Client(cluster.servers) as client:
        yield client


@pytest.fixture
def client(cluster, make_client):
    with make_client(cluster.servers) as ours:
        yield ours


def changes(client):
    return client.status()["changes"]["count"]


def test_waiters_are_served_in_order_with_three_changes_each(cluster, make_client, client, plain, name):
    with make_client(cluster.servers) as other:
        takers = [taker(each, name) for each in (client, client, other, client, other, other, plain, client)]
        with client.lock(name, lease_seconds=LONG) as held:
            before = plain.status()["version"]
            with lined_up(plain, name, takers) as futures:
                requests = changes(plain)
        again = taker(client, name)()
        versions = [held.version, *(each.result(60) for each in futures), again]
    assert versions == sorted(set(versions))
    assert changes(plain) - requests <= 3 * len(takers) + 4
    assert plain.status()["version"] - before <= 4 * (len(takers) + 1) + 1
    assert not plain.list(name)


def test_an_uncontended_lock_takes_two_changes(client, plain, name):
    before = plain.status()["version"]
    with client.lock(name) as held:
        assert plain.stat(name).version == held.version == before + 1
    assert plain.status()["version"] == before + 2
    assert not held.is_held


def test_a_waiter_that_gives_up_leaves_the_queue(client, plain, name):
    with plain.lock(name):
        for seconds in 0, 0.2:
            with pytest.raises(LockHeldError, match="is locked by process"):
                taker(client, name, wait_seconds=seconds)()
            assert not queue(plain, name)


def test_a_dead_waiter_delays_others_until_its_entry_expires(client, plain, name):
    plain.write(f"{name}.waiting-{'0' * 16}", "", expires_in_seconds=1)
    plain.write(f"{name}.waiting-{'1' * 16}", "never expires, so it isn't an entry")
    plain.write(f"{name}.waiting-room", "nor is this", expires_in_seconds=LONG)
    version = taker(client, name)()
    assert [each.version < version for each in plain.log(name) if each.what == "expire"] == [True]


def test_a_waiter_renews_its_entry_and_replaces_a_lost_one(client, plain, name):
    with plain.lock(name), lined_up(plain, name, [taker(client, name, lease_seconds=4)]) as (future,):
        (first,) = queue(plain, name)
        plain.delete(first.name)
        until(lambda: queue(plain, name))
    assert future.result(60) > first.version


def test_a_lost_lock_raises_at_the_end(client, plain, name):
    with pytest.raises(LockLostError, match="was lost: there is no such file"), client.lock(name, lease_seconds=LONG):
        break_lock(plain, name)


def test_a_lock_can_be_released_early(client, plain, name):
    with client.lock(name, lease_seconds=LONG) as held:
        held.release()
        assert not held.is_held
        assert taker(plain, name, wait_seconds=0)() > held.version


def test_a_file_that_never_expires_is_left_alone(client, plain, name):
    plain.write(name, "precious")
    for use in taker(client, name), lambda: client.leader(name), lambda: client.watch_leader(name).__enter__():
        with pytest.raises(BadRequestError, match="never expires"):
            use()
    assert [each.text_name for each in plain.list(name)] == [name]


def take_turns(clients, name):
    inside = threading.Lock()

    def work(client):
        for _ in range(3):
            with client.lock(name, lease_seconds=LONG):
                assert inside.acquire(blocking=False)
                time.sleep(0.005)
                inside.release()

    with ThreadPoolExecutor(len(clients)) as threads:
        list(threads.map(work, clients))
    assert not clients[0].list(name)


def test_a_name_that_leaves_no_room_for_a_queue(client, plain, name):
    take_turns([client, client, plain], name.ljust(1024, "x"))


@pytest.fixture(scope="module")
def restricted():
    """A cluster with users, and without a history."""
    with testing.cluster(history_bytes=0) as running, Client(running.servers, auth=running.operator) as admin:
        admin.users.add("root", admin=[""])
        yield running, admin


@pytest.mark.parametrize("files_max", [1, 2, 0])
def test_a_user_with_only_the_locks_prefix_and_a_quota(restricted, make_client, name, files_max):
    cluster, admin = restricted
    user = f"user{len(admin.users.list())}"
    token = admin.users.add(user, write=[f"{name}*"])
    admin.users.set_quota(f"{name}*", files_max=files_max)
    with make_client(cluster.servers, auth=(user, token)) as one, Client(cluster.servers, auth=(user, token)) as two:
        take_turns([one, one, two], name)


def test_a_full_quota_is_an_error(cluster, client, plain, name):
    with Client(cluster.servers, auth=cluster.operator) as admin:
        admin.users.set_quota(f"{name}*", files_max=1)
    plain.write(f"{name}other", "")
    with pytest.raises(BadRequestError, match="quota"):
        taker(client, name)()


async def test_locks_are_fair_on_servers_of_the_previous_release(make_cluster, previous_release):
    def work():
        with Client(f"127.0.0.1:{cluster.port(1)}") as client, client.watch_leader("x") as leaders:
            with client.election("x", "anna") as term, lined_up(client, "x", [taker(client, "x")] * 3) as futures:
                pass
            versions = [term.version, *(each.result(60) for each in futures)]
            assert [each.version for each in islice(leaders, 9) if each] == versions

    cluster = make_cluster(1)
    cluster.checkout = previous_release
    await cluster.start()
    await trio.to_thread.run_sync(work)


def test_anybody_can_follow_an_election(cluster, make_client, client, plain, name):
    def candidate(value):
        def lead():
            with client.election(name, value, lease_seconds=LONG) as term:
                assert plain.leader(name) == Leader(value, term.version)
            return Leader(value, term.version)

        return lead

    with make_client(cluster.servers) as observer, observer.watch_leader(name) as leaders:
        assert observer.leader(name) is None
        with client.election(name, "anna") as term, lined_up(plain, name, [candidate(b"bob"), candidate(b"")]) as rest:
            anna = Leader(b"anna", term.version)
            assert observer.leader(name) == anna
            with observer.watch_leader(name) as late:
                assert next(late) == anna
        bob, nameless = (each.result(60) for each in rest)
        assert [*islice(leaders, 7)] == [None, anna, None, bob, None, nameless, None]
        leaders.close()
        assert list(leaders) == []


def test_an_election_can_be_followed_without_a_history(restricted, make_client, name):
    cluster, admin = restricted
    with make_client(cluster.servers, auth=cluster.operator) as observer, observer.watch_leader(name) as leaders:
        assert next(leaders) is None
        with admin.election(name, "anna") as term:
            assert next(leaders) == Leader(b"anna", term.version)
        assert next(leaders) is None


def test_holders_waiters_and_observers_survive_a_restart(cluster, client, plain, name):
    with client.watch_leader(name) as leaders:
        takers = [taker(client, name), taker(plain, name)]
        with client.election(name, "anna", lease_seconds=LONG) as term, lined_up(plain, name, takers) as futures:
            cluster.kill()
            cluster.restart()
        versions = [term.version, *(each.result(60) for each in futures)]
        assert versions == sorted(versions)
        assert [each.version for each in islice(leaders, 7) if each] == versions
