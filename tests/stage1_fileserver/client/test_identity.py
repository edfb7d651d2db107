"""Which learned addresses a client uses, judged by the status of the servers there."""

import json
import pickle
from types import SimpleNamespace

import pytest
import trio

from fileserver.client import Address, Client, File, LockHeldError, NotAppliedError
from fileserver.client.core.connection import Connection
from fileserver.client.core.failures import AttemptError, OtherClusterError
from fileserver.client.core.retries import Patience, Retries
from fileserver.client.session import KnownServers
from fileserver.protocol.requests import ASK_FOR_CODES
from tests.support.scripted_server import Script, in_thread, scripted

FOUND, SIGNED_IN = b"STAT 3 2 0\r\n", b"OK\r\n"
NOWHERE = Address("127.0.0.1", 1)


class Member(Script):
    """A server that always has the same status, and counts how often it is asked for that."""

    def __init__(self, cluster_id, *replies, **status):
        self.status = {"leader": 1, "cluster_id": cluster_id, **status}
        self.asked = 0
        super().__init__(*replies, statuses=iter(self._next_status, None))

    def _next_status(self):
        self.asked += 1
        text = json.dumps(self.status).encode()
        return b"STATUS %d\r\n%b\r\n" % (len(text), text)


def redirects(address):
    return [b"ERR_REDIRECT %b\r\n" % str(address).encode()] * 1000


async def stat(servers, **options):
    with Client(servers, timeout_seconds=0.3, **options) as client:
        return await in_thread(lambda: client.stat("a"))


@pytest.mark.parametrize("status", [{"cluster_id": "a"}, {"cluster_id": "c", "predecessors": ["b", "a"]}])
async def test_a_redirect_leads_to_the_same_cluster_or_a_successor(status):
    leader = Member(None, SIGNED_IN, FOUND)
    leader.status |= status
    async with scripted(leader) as (learned,), scripted(Member("a", *redirects(learned))) as given:
        assert await stat(given, auth=("anna", "secret")) == File(3, 2, 0)
    assert leader.asked == 1


async def test_a_client_waits_for_the_id_of_a_new_cluster():
    """Once the given server has left, nothing else could tell whether its redirect leads to the same cluster."""

    class New(Member):
        def _next_status(self):
            self.status["cluster_id"] = "a" if self.asked else None
            return super()._next_status()

    async with scripted(New(None, FOUND)) as given:
        with Client(given) as client:
            assert await in_thread(lambda: client.stat("a")) == File(3, 2, 0)
            assert client.session.servers.cluster_id == "a"


@pytest.mark.parametrize(
    ("found", "why"),
    [("b", "leads to the cluster b, but the cluster of .* is a: name"), (None, "doesn't know its cluster yet")],
)
async def test_a_stranger_or_a_predecessor_gets_neither_a_request_nor_the_token(found, why):
    other = Member(found)
    async with scripted(other) as (learned,), scripted(Member("a", *redirects(learned), predecessors=["b"])) as given:
        with pytest.raises(NotAppliedError, match=f"{learned}.*{why}"):
            await stat(given, auth=("anna", "secret"))
    assert not other.requests


async def test_a_given_address_is_asked_for_its_status_only_once():
    server = Member("b", SIGNED_IN, FOUND)
    async with scripted(server) as given:
        assert await stat(KnownServers([*given, NOWHERE], given, "a"), auth=("anna", "secret")) == File(3, 2, 0)
    assert server.asked == 1


async def test_the_stored_cluster_counts_while_the_given_address_is_down_even_without_a_majority():
    ours, other = Member("a", leader=None), Member("b")
    async with scripted(other, ours) as stored:
        with Client(KnownServers([NOWHERE, *stored], [NOWHERE], "a")) as client:
            assert (await in_thread(client.status))["cluster_id"] == "a"


async def test_the_given_address_counts_for_more_than_the_stored_cluster():
    """As when a name is moved to a restored cluster while the old one still runs."""
    old, new = Member("a"), Member("b", FOUND)
    async with scripted(old, new) as (stored, given):
        assert await stat(KnownServers([stored, given], [given], "a")) == File(3, 2, 0)
    assert not old.requests


@pytest.mark.parametrize("mishap", [None, b'STATUS 35\r\n{"leader": null, "cluster_id": "b"}\r\n'])
async def test_neither_silence_nor_a_leftover_server_replaces_the_cluster(mishap):
    async with scripted(Member("a", FOUND, FOUND), Script(statuses=[mishap])) as given:
        with Client(given) as client:
            for _ in given:  # The client uses the addresses in turn.
                await in_thread(lambda: client.stat("a"))
                client.close()
            assert (client.session.servers.cluster_id, client.session.servers.replacements) == ("a", 0)


def rivals(*, is_drill, new_ids=(2,)):
    """Return the leader of an old cluster, and a server that was recovered from the directory of its server 2."""
    members = [{"id": 1, "alive": True}, {"id": 2, "alive": is_drill}, {"id": 3, "alive": True}]
    old = Member("a", *[FOUND] * 9, id=1, servers=members)
    new = Member("b", *[FOUND] * 9, id=2, leader=2, servers=[{"id": each} for each in new_ids], predecessors=["a"])
    return old, new


async def reconnect_often(client):
    for _ in range(4):
        await in_thread(lambda: client.stat("a"))
        client.close()


@pytest.mark.parametrize("new_ids", [(2,), (1, 2, 3)])
async def test_a_client_never_returns_from_a_successor_to_the_old_cluster(new_ids):
    old, new = rivals(is_drill=False, new_ids=new_ids)
    async with scripted(old, new) as given:
        with Client(given) as client:
            await reconnect_often(client)
    assert len(old.requests) == 1
    assert len(new.requests) == 3


@pytest.mark.parametrize("order", [1, -1])
async def test_a_recovered_copy_gets_no_requests_even_during_an_election(order):
    production, copy = rivals(is_drill=True)
    async with scripted(production, copy) as given:
        with Client(given[::order]) as client:
            await reconnect_often(client)
            production.status["leader"] = None
            for _ in given:
                assert (await in_thread(client.status))["cluster_id"] == "a"
                client.close()
    assert not copy.requests


async def test_a_client_returns_once_the_recovered_server_has_rejoined_the_old_cluster():
    old, new = rivals(is_drill=False)
    async with scripted(new, old) as given:
        with Client(given) as client:
            await in_thread(lambda: client.stat("a"))
            client.close()
            old.status["servers"][1]["alive"] = True
            await reconnect_often(client)
    assert len(new.requests) == 1


class Late(Member):
    """A server that holds back its reply to one request."""

    held = None

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self._is_asked, self._may_reply = trio.Event(), trio.Event()

    async def serve(self, stream):
        async for received in stream:
            request = received.removeprefix(ASK_FOR_CODES)
            if self.held and self.held in request:
                self._is_asked.set()
                await self._may_reply.wait()
            await stream.send_all(self._reply_to(bytes(request)))

    async def be_replaced_during(self, client, action, held):
        """Let one thread of a client reach the next cluster, while another one waits for this server."""
        await in_thread(lambda: client.stat("a"))
        self.held = held
        async with trio.open_nursery() as nursery:
            nursery.start_soon(in_thread, action)
            await self._is_asked.wait()
            await in_thread(lambda: client.stat("a"))
            self._may_reply.set()


async def test_a_late_status_does_not_bring_a_replaced_cluster_back():
    """A return would count as a break, and end the locks that the client holds in the successor."""
    old = Late("a", FOUND)
    async with scripted(old, Member("b", FOUND, predecessors=["a"])) as given:
        with Client(given) as client:
            await old.be_replaced_during(client, client.status, b"status")
            assert (client.session.servers.cluster_id, client.session.servers.breaks) == ("b", 0)


async def test_no_change_follows_a_late_status(monkeypatch):
    monkeypatch.setattr(Connection, "needs_check", lambda _connection, _call: True)  # As after a second of rest.
    old, new = Late("a", FOUND, b"OK 7\r\n"), Member("b", FOUND, b"OK 8\r\n", predecessors=["a"])
    async with scripted(old, new) as given:
        with Client(given) as client:
            await old.be_replaced_during(client, lambda: client.write("b", b""), b"status")
    assert (len(old.requests), len(new.requests)) == (1, 2)


async def test_a_lock_that_a_replaced_cluster_has_granted_is_not_held():
    def acquire():
        with pytest.raises(LockHeldError), client.lock("lock", wait_seconds=0):
            pass

    old = Late("a", FOUND, b"LIST 0\r\n\r\n", b"OK 7\r\n")
    async with scripted(old, Member("b", FOUND, *[b"ERR_FILE_NOT_FOUND\r\n"] * 3)) as given:
        with Client(given) as client:
            await old.be_replaced_during(client, acquire, b"once ")


async def test_a_copy_of_a_client_does_not_take_learned_addresses_for_given_ones():
    member = Member("a", FOUND)
    async with scripted(member) as (learned,):
        async with scripted(Member("a", *redirects(learned))) as given:
            with Client(given, timeout_seconds=0.3) as client:
                await in_thread(lambda: client.stat("a"))
        member.status["cluster_id"] = "b"  # The address has been reused.
        with pickle.loads(pickle.dumps(client)) as copy, pytest.raises(NotAppliedError, match="the cluster b, but"):
            await in_thread(lambda: copy.stat("a"))
    assert len(member.requests) == 1


@pytest.mark.parametrize("kind", [AttemptError, OtherClusterError])
def test_a_repeated_redirect_does_not_hide_what_its_target_has_answered(kind):
    """The time may run out after either attempt."""
    retries = Retries(SimpleNamespace(now=lambda: 0.0), [NOWHERE] * 9, 10.0, Patience(), is_long=False)
    redirect = AttemptError("redirected", redirect=NOWHERE)
    retries.pause_after(redirect)
    retries.pause_after(kind("the cause"))
    retries.deadline = 0.0
    with pytest.raises(NotAppliedError, match="the cause"):
        retries.pause_after(redirect)
