"""The Python, JavaScript and Go clients behave alike: every scenario here runs against each of them.

An *actor* is a program that performs one action, prints the outcome and exits, so no cleanup can happen afterwards.
"""

import shutil
import socket
import ssl
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path, PurePosixPath
from socketserver import ThreadingTCPServer
from uuid import uuid4

import pytest

from fileserver import testing
from fileserver.client import Client
from tests.stage4_cluster.languages.go_programs import build_go, needs_go
from tests.stage4_cluster.languages.relay import relay_to
from tests.support.clients.locks import LONG, break_lock, queue, until
from tests.support.clusters import program_environment
from tests.support.gateway import Web
from tests.support.pki import AUTHORITY, Pki
from tests.support.processes import Process
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full

HERE = Path(__file__).parent
needs_node = pytest.mark.skipif(not shutil.which("node"), reason="node isn't installed")
LANGUAGES = ["python", pytest.param("node", marks=needs_node), pytest.param("go", marks=needs_go)]
ACTIONS = ("read", "lock", "watch")
PROMPT_SECONDS = 20
"""Less than the clients' timeout of 30 seconds."""


class Actors:
    """Starts the actors of one language."""

    def __init__(self, stack, language, command):
        self.language = language
        self._stack = stack
        self._command = command

    def port_of(self, cluster):
        return cluster.address(port="client" if self.language == "python" else "http").port

    def relay_to(self, cluster):
        return self._stack.enter_context(relay_to(self.port_of(cluster)))

    def start(self, action, path, *ports, seconds=0, ca=None):
        """With ``ca``, use TLS and trust the CAs in that file."""
        environment = program_environment()
        if ca:
            environment |= dict.fromkeys(("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"), str(ca))
        urls = [f"{'https' if ca else 'http'}://127.0.0.1:{port}" for port in ports]
        command = [*self._command, action, str(path), str(seconds), *urls]
        actor = Process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=environment)
        self._stack.enter_context(actor)
        self._stack.callback(actor.kill)
        return actor

    def run(self, *arguments, **options):
        return outcome(self.start(*arguments, **options))


def outcome(actor, seconds=PROMPT_SECONDS):
    assert actor.wait(seconds) == 0
    return actor.stdout.read().strip()


@pytest.fixture(scope="module")
def go_actor(tmp_path_factory):
    return build_go(tmp_path_factory.mktemp("actor"), (HERE / "actor.go").read_text())


@pytest.fixture(params=LANGUAGES)
def actors(request):
    if request.param == "go":
        command = [request.getfixturevalue("go_actor")]
    elif request.param == "node":
        command = ["node", HERE / "actor.mjs"]
    else:
        command = [sys.executable, "-u", HERE / "actor.py"]
    with ExitStack() as stack:
        yield Actors(stack, request.param, command)


@pytest.fixture(scope="module")
def server():
    with server_without_raft() as running:
        yield running


@pytest.fixture(scope="module")
def encrypted():
    with testing.cluster(tls=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def stranger():
    """A cluster with another CA."""
    with testing.cluster(tls=True) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def demanding():
    with testing.cluster(tls={"client_cert": "required"}) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def pki(tmp_path_factory, encrypted):
    """A CA that has issued ``expired``. The file ``both.pem`` also trusts the encrypted cluster."""
    pki = Pki(tmp_path_factory.mktemp("pki"))
    pki.issue("root", None, AUTHORITY)
    pki.issue("expired", "root", days=(-1, -0.5))
    pki.put("both.pem", pki.text("root.pem") + encrypted.tls.ca.read_text())
    return pki


@pytest.fixture(scope="module")
def expired_port(pki):
    """A port that presents the expired certificate. No client gets past the handshake."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pki.directory / "expired.pem", pki.directory / "expired.key")

    def shake_hands(connection, *_):
        with suppress(OSError):
            context.wrap_socket(connection, server_side=True).close()

    with ThreadingTCPServer(("127.0.0.1", 0), shake_hands) as listener:
        threading.Thread(target=listener.serve_forever, args=(0.02,)).start()
        yield listener.server_address[1]
        listener.shutdown()


@pytest.fixture
def client(server):
    with Client(server.servers) as connected:
        yield connected


@pytest.fixture
def name():
    return uuid4().hex


def hold(client, name):
    return client.write(name, "somebody else", expires_in_seconds=LONG, attributes={"quintet-lock": "1"})


def write_encrypted(cluster, name):
    with Client(cluster.servers, tls=cluster.tls) as client:
        client.write(name, "content")


def divert_briefly(relay, port):
    """Send an actor to another port for more attempts than it takes to give up on TLS."""
    original_port = relay.target_port
    connections_before = len(relay.connections)
    relay.redirect(port)
    until(lambda: len(relay.connections) > connections_before + 6)
    relay.redirect(original_port)


# Waits that are given up


@pytest.mark.parametrize(("seconds", "expected"), [(0, "cancelled"), (1, "timed out")])
def test_a_waiter_that_gives_up_leaves_the_queue(actors, server, client, name, seconds, expected):
    token = hold(client, name)
    began_at = time.monotonic()
    actor = actors.start("lock", name, actors.port_of(server), seconds=seconds)
    if not seconds:
        until(lambda: queue(client, name))
        actor.stdin.close()
    assert outcome(actor) == expected
    assert time.monotonic() - began_at >= seconds
    until(lambda: not queue(client, name))
    assert client.stat(name).version == token
    assert "expire" not in {change.what for change in client.log(name)}


@pytest.mark.parametrize("is_queued", [False, True], ids=["free", "queued"])
def test_a_cancelled_waiter_releases_a_lock_whose_grant_it_never_received(actors, server, client, name, is_queued):
    token = hold(client, name) if is_queued else 0
    relay = actors.relay_to(server)
    relay.must_mute = lambda: any(file.path == name and file.version != token for file in client.list(name))
    actor = actors.start("lock", name, relay.port)
    if is_queued:
        until(lambda: queue(client, name))
        break_lock(client, name)
    assert relay.has_muted.wait(PROMPT_SECONDS)
    actor.stdin.close()
    # On a busy machine, a retry can fetch the grant before the cancellation arrives.
    assert outcome(actor) in ("cancelled", "done")
    assert not client.list(name)


@pytest.mark.slow
def test_a_lock_that_was_granted_before_the_deadline_is_used(actors, server, client, name):
    token = hold(client, name)
    relay = actors.relay_to(server)
    relay.must_mute = lambda: any(file.path == name and file.version != token for file in client.list(name))
    actor = actors.start("lock", name, relay.port, seconds=3)
    until(lambda: queue(client, name))
    break_lock(client, name)
    assert outcome(actor) == "done"
    assert relay.has_muted.is_set()
    assert not client.list(name)


@pytest.mark.evidence
def test_impatient_waiters_get_as_many_turns_as_with_the_servers_wait(actors, name, figure):
    def compete(number):
        turns = 0
        time.sleep(number / 15)
        while time.monotonic() < end:
            answer = web("POST", "/locks/plain?expires_in=10&wait=2")
            if answer.status == 201:
                time.sleep(turn_seconds)
                web("DELETE", f"/locks/plain?token={answer.json['token']}")
                turns += 1
        return turns

    seconds = 15
    turn_seconds = 0.1  # As in the actors.
    with testing.cluster() as cluster, Client(cluster.servers) as client, ThreadPoolExecutor(30) as pool:
        web = Web(cluster.address(port="http").port, 0)
        web("GET", "/files")  # This starts the gateway.
        actor = actors.start("contend", name, actors.port_of(cluster), seconds=seconds)
        until(lambda: client.log(name))
        end = time.monotonic() + seconds
        plain_turns = sum(pool.map(compete, range(30)))
        turns = int(outcome(actor, LONG))
        figure(f"{actors.language}: {turns} turns, and {plain_turns} with the server's wait")
        changes = client.log(name)
        grants = sum(change.what == "write" and change.path == name for change in changes)
        assert turns >= 0.8 * grants, "the client has released grants without using them"
        # A busy machine slows each program by a different factor, so their speeds say nothing about the client there.
        is_machine_quiet = plain_turns * turn_seconds >= 0.9 * seconds
        assert turns >= 0.8 * plain_turns or not is_machine_quiet
        assert "expire" not in {change.what for change in changes}
        assert not client.exists(name)


# Holding a lock


def test_waiters_share_one_queue_in_order_of_arrival(actors, server, client, name):
    path = PurePosixPath(f"{name}+&é")
    hold(client, path)
    client.write(PurePosixPath(f"{path}.waiting-room"), "not a waiter", expires_in_seconds=LONG)

    def take_turn():
        with client.lock(path):
            client.append(f"turns/{path}", "test ")

    with ThreadPoolExecutor() as pool:
        first = actors.start("lock", path, actors.port_of(server))
        until(lambda: len(queue(client, path)) == 2)
        pool.submit(take_turn)
        until(lambda: len(queue(client, path)) == 3)
        last = actors.start("lock", path, actors.port_of(server))
        until(lambda: len(queue(client, path)) == 4)
        break_lock(client, path)
    assert outcome(first) == outcome(last) == "done"
    assert client.read(f"turns/{path}").text.split() == [actors.language, "test", actors.language]


def test_a_former_holder_changes_nothing_and_spares_its_successor(actors, server, client, name):
    actor = actors.start("overstay", name, actors.port_of(server))
    assert actor.stdout.readline() == "holding\n"
    client.delete(name, client.stat(name).version)
    token = hold(client, name)
    actor.stdin.close()
    assert outcome(actor) == "lost"
    assert client.stat(name).version == token
    assert not client.exists(f"turns/{name}")


# Deadlines and connections


def test_a_reply_that_takes_most_of_the_deadline_is_accepted(actors, server, client):
    client.write("slow-file", "content")
    assert actors.run("read", "slow-file", actors.relay_to(server).port, seconds=4) == "content"


def test_a_silent_server_is_skipped_within_the_deadline(actors, server, client, name):
    client.write(name, "content")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        assert actors.run("read", name, silent.getsockname()[1], actors.port_of(server), seconds=4) == "content"


@pytest.mark.slow
def test_a_waiter_stays_with_a_slow_server_if_the_next_is_silent(actors, server, client, name):
    path = f"slow-file-{name}"
    hold(client, path)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        actors.start("lock", path, actors.relay_to(server).port, silent.getsockname()[1])
        began_at = time.monotonic()
        until(lambda: queue(client, path))
    assert time.monotonic() - began_at < 45  # A request that waits on the silent server takes 50 seconds.


@pytest.mark.slow
def test_a_watch_skips_a_silent_server_and_accepts_a_slow_one(actors, server, client, name):
    path = f"slow-file-{name}"
    client.write(path, "content")
    with socket.create_server(("127.0.0.1", 0)) as silent:
        began_at = time.monotonic()
        skipping = actors.start("watch", path, silent.getsockname()[1], actors.port_of(server))
        patient = actors.start("watch", path, actors.relay_to(server).port)
        assert skipping.stdout.readline() == patient.stdout.readline() == "write\n"
    assert time.monotonic() - began_at < PROMPT_SECONDS


def test_a_request_ends_at_its_deadline(actors, name):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        assert actors.run("read", name, silent.getsockname()[1], seconds=1).startswith(("error", "timed out"))


def test_bursts_reuse_their_connections(actors, server, client, name):
    client.write(name, "content")
    relay = actors.relay_to(server)
    assert actors.run("burst", name, relay.port) == "done"
    assert len(relay.connections) <= 3 * 16


# Errors that no retry can cure


def test_an_unknown_option_is_an_error(actors, server, client, name):
    error = actors.run("misspell", name, actors.port_of(server))
    assert error.startswith("error")
    assert "expires" in error
    assert not client.log(name)


def test_only_the_right_port_can_report_a_missing_file(actors, server, name):
    misdirected = actors.start("read", name, server.address(port="s3").port, seconds=2)
    assert actors.run("read", name, actors.port_of(server)) == "missing"
    assert outcome(misdirected).startswith("error")


def test_data_is_refused_as_a_lock(actors, server, client, name):
    client.write(name, "data")
    assert "isn't a lock" in actors.run("lock", name, actors.port_of(server))


@pytest.mark.parametrize("action", ["overwrite", "update"])
def test_a_held_lock_is_refused_as_data(actors, server, client, name, action):
    assert "can't store data" in actors.run(action, name, actors.port_of(server))
    assert not client.exists(name)


def test_tls_that_fails_with_every_server_is_reported_at_once(actors, server, encrypted, stranger, name):
    ports = actors.port_of(stranger), actors.relay_to(stranger).port
    untrusting = [actors.start(action, name, *ports, ca=encrypted.tls.ca) for action in ACTIONS]
    misdirected = actors.start("read", name, actors.port_of(server), ca=encrypted.tls.ca)
    for error in map(outcome, untrusting):
        assert "certificate" in error
        assert "answered" not in error
    assert outcome(misdirected).startswith("error")


def test_a_missing_client_certificate_is_reported_at_once(actors, demanding, name):
    if actors.language == "node":
        pytest.skip("fetch reports this refusal as a closed connection, which a restart causes too")
    refused = [actors.start(action, name, actors.port_of(demanding), ca=demanding.tls.ca) for action in ACTIONS]
    for error in map(outcome, refused):
        assert "certificate" in error


def test_plain_text_on_an_encrypted_port_is_reported_at_once(actors, encrypted, name):
    refused = [actors.start(action, name, actors.port_of(encrypted)) for action in ACTIONS]
    for error in map(outcome, refused):
        assert "TLS" in error or "https" in error


def test_one_untrusted_server_is_skipped(actors, encrypted, stranger, name):
    write_encrypted(encrypted, name)
    ports = actors.port_of(stranger), actors.port_of(encrypted)
    watcher = actors.start("watch", name, *ports, ca=encrypted.tls.ca)
    assert actors.run("read", name, *ports, ca=encrypted.tls.ca) == "content"
    assert watcher.stdout.readline() == "write\n"


def test_an_untrusted_server_behind_a_load_balancer_is_skipped(actors, encrypted, stranger, name):
    write_encrypted(encrypted, name)
    balancer = actors.relay_to(encrypted)
    balancer.detours = [actors.port_of(stranger)] * 2
    assert actors.run("read", name, balancer.port, ca=encrypted.tls.ca) == "content"
    assert not balancer.detours


@pytest.mark.slow
def test_a_watch_and_a_waiter_outlast_cut_handshakes_beside_an_untrusted_server(actors, encrypted, stranger, name):
    relay = actors.relay_to(encrypted)
    ports = relay.port, actors.port_of(stranger)
    with Client(encrypted.servers, tls=encrypted.tls) as client, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        hold(client, name)
        watcher = actors.start("watch", name, *ports, ca=encrypted.tls.ca)
        waiter = actors.start("lock", name, *ports, ca=encrypted.tls.ca)
        until(lambda: queue(client, name))
        assert watcher.stdout.readline() == "write\n"

        connections_before = len(relay.connections)
        relay.redirect(closed.getsockname()[1])
        until(lambda: len(relay.connections) > connections_before + 30)
        relay.redirect(actors.port_of(encrypted))
        break_lock(client, name)
    assert outcome(waiter) == "done"
    assert "delete\n" in iter(watcher.stdout.readline, "")


@pytest.mark.slow
def test_a_running_watch_and_a_waiter_report_a_replaced_ca(actors, encrypted, stranger, name):
    relay = actors.relay_to(encrypted)
    with Client(encrypted.servers, tls=encrypted.tls) as client:
        hold(client, name)
        watcher = actors.start("watch", name, relay.port, ca=encrypted.tls.ca)
        waiter = actors.start("lock", name, relay.port, ca=encrypted.tls.ca)
        until(lambda: queue(client, name))
    assert watcher.stdout.readline() == "write\n"
    relay.redirect(actors.port_of(stranger))
    assert "certificate" in outcome(watcher)
    assert "certificate" in outcome(waiter)


def test_an_expired_certificate_is_reported_at_the_start(actors, pki, expired_port, name):
    refused = [actors.start(action, name, expired_port, ca=pki.directory / "both.pem") for action in ACTIONS]
    for error in map(outcome, refused):
        assert "expired" in error


@pytest.mark.slow
def test_a_running_watch_and_a_waiter_outlast_an_expired_certificate(actors, encrypted, pki, expired_port, name):
    ca = pki.directory / "both.pem"
    watcher_relay, waiter_relay = actors.relay_to(encrypted), actors.relay_to(encrypted)
    with Client(encrypted.servers, tls=encrypted.tls) as client:
        hold(client, name)
        watcher = actors.start("watch", name, watcher_relay.port, ca=ca)
        waiter = actors.start("lock", name, waiter_relay.port, ca=ca)
        until(lambda: queue(client, name))
        assert watcher.stdout.readline() == "write\n"
        divert_briefly(watcher_relay, expired_port)
        divert_briefly(waiter_relay, expired_port)
        break_lock(client, name)
    assert outcome(waiter) == "done"
    assert "delete\n" in iter(watcher.stdout.readline, "")


@pytest.mark.slow
def test_a_holder_retries_its_renewal_after_tls_has_failed(actors, encrypted, stranger, name):
    relay = actors.relay_to(encrypted)
    holder = actors.start("hold", name, relay.port, ca=encrypted.tls.ca)
    assert holder.stdout.readline() == "holding\n"
    divert_briefly(relay, actors.port_of(stranger))
    holder.stdin.close()
    assert outcome(holder) == "done"
