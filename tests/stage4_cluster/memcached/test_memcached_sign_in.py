"""Sign-ins look like values. No value may be lost, and no token may be stored or logged."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import ExitStack

import attrs
import pytest
import trio

from fileserver.client import Client
from tests.stage4_cluster.memcached.text_client import (
    get_reply,
    memcached_port,
    operator,
    operator_token,
    set_request,
    started,
    text_client,
)
from tests.support.clusters import MakeCluster, ProcessCluster

STORED = b"STORED\r\n"
END = b"END\r\n"
WRONG_TOKEN = b"CLIENT_ERROR there is no such user"


@attrs.frozen
class Site:
    """A server with the user root, and with anyone, who may write everything."""

    cluster: ProcessCluster
    admin: Client
    token: bytes

    @property
    def port(self) -> int:
        return memcached_port(self.cluster)

    @property
    def audit_log(self) -> str:
        return (self.cluster.place(1) / "audit.log").read_text()


@pytest.fixture
def site(make_cluster: MakeCluster) -> Iterator[Site]:
    cluster = started(make_cluster, audit_log=True)
    with operator(cluster) as admin:
        token = admin.users.add("root", admin=[""])
        admin.users.change("anyone", write=[""])
        yield Site(cluster, admin, token.encode())


def test_values_that_look_like_sign_ins_are_stored(site: Site) -> None:
    values = [b"root cause unknown", b"anyone can edit this", b"operator error", b"root " + b"Xy" * 16, b"root"]
    values += b"operator " + b"a" * 40, b"sha1:" + b"a" * 40
    for value in values:
        for options, reply in ((b"", STORED), (b" noreply", b"")):
            with text_client(site.port) as client:
                said = set_request(b"note", value, options) + b"get note\r\ndelete note\r\n"
                assert client.ask(said) == reply + get_reply(b"note", value) + b"DELETED\r\n"


def test_sign_ins_are_not_stored(site: Site) -> None:
    sign_in = set_request(b"auth", b"root " + site.token)
    cases = [
        (sign_in, STORED),
        (sign_in * 2, STORED * 2),
        (set_request(b"first", b"x") + sign_in, STORED * 2),
        (set_request(b"auth", b"root " + site.token, b" noreply"), b""),
        (set_request(b"auth", b"root \t%b\n" % site.token), STORED),
        (sign_in.replace(b" 0 0 ", b" 7 -1 "), STORED),
        (set_request(b"auth", b"operator " + operator_token(site.cluster)), STORED),
    ]
    for said, reply in cases:
        with text_client(site.port) as client:
            assert client.ask(said + b"get auth\r\n" + set_request(b"by", b"x")) == reply + END + STORED
        assert [*site.admin.log()][-1].client in ("root", "operator"), said


def test_tokens_are_not_stored_by_mistake(site: Site) -> None:
    value, chosen = b"root " + site.token, b"3f9a1c7e5b2d8046f1e3a9c7b5d20864aa17c3e9"
    site.admin.users.add("app", write=["app/"], token=chosen.decode())
    mistakes = [
        set_request(b"auth", b"ap " + chosen),
        set_request(b"auth", b"app:" + chosen),
        set_request(b"auth", b"Root " + site.token),
        set_request(b"auth", b"root:" + site.token),
        set_request(b"auth", b"root " + operator_token(site.cluster)),
        set_request(b"auth", b"operator " + b"Xy" * 16),  # It may be that of another server.
        b"add auth 0 0 %d\r\n%b\r\n" % (len(value), value),
        b"ms auth %d\r\n%b\r\n" % (len(value), value),
    ]
    with text_client(site.port) as client:
        for said in mistakes:
            assert client.ask(said).startswith(b"CLIENT_ERROR not stored"), said
            assert client.ask(b"get auth\r\n") == END


def test_a_server_that_lags_recognizes_a_new_token(make_cluster: MakeCluster) -> None:
    cluster = started(make_cluster, 3)
    with operator(cluster, 1) as admin, text_client(memcached_port(cluster, 3)) as client:
        assert client.ask(b"get auth\r\n") == END
        cluster.pause(3)
        token = admin.users.add("root", admin=[""]).encode()
        client.socket.sendall(set_request(b"auth", b"root " + token))
        cluster.resume(3)
        assert client.ask(b"get auth\r\n") == STORED + END


def test_a_wrong_token_fails_if_it_could_not_be_stored(site: Site) -> None:
    site.admin.users.change("anyone", read=[""])
    with text_client(site.port) as client:
        assert client.ask(set_request(b"auth", b"root wrong")).startswith(WRONG_TOKEN)
        assert client.ask(set_request(b"auth", b"root " + site.token) + set_request(b"a", b"x")) == STORED * 2


def test_values_do_not_reach_the_audit_log(site: Site) -> None:
    site.admin.users.remove("anyone")
    values = [b'{"card":"4111"}', b"4111 1111", b"root:" + site.token, site.token + b" root", b"\xfe" * 120_000]
    values.append(b"root 4111")
    with ExitStack() as stack:
        clients = [stack.enter_context(text_client(site.port)) for _ in values]
        for client, value in zip(clients, values, strict=True):
            client.socket.sendall(set_request(b"session", value))
        for client in clients:
            assert client.ask(b"").startswith(WRONG_TOKEN)
    trio.run(site.cluster.stop, 1)
    events = [json.loads(line) for line in site.audit_log.splitlines()]
    assert sorted(event["user"] for event in events if event["event"] == "sign-in failed") == [""] * 5 + ["root"]
    assert site.token.decode() not in site.audit_log + site.cluster.log(1)
    assert "4111" not in site.audit_log


def test_a_refused_value_is_not_received_before_signing_in(site: Site) -> None:
    site.admin.users.remove("anyone")
    with text_client(site.port) as client, client.socket.makefile("rb") as replies:
        client.socket.sendall(b"set a 0 0 2000000000\r\n")
        assert b"sign in" in replies.read()
