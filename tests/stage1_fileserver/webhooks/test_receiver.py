"""Posting to receivers that are strict, slow or broken."""

import queue
import socket
import ssl
import threading
import time
from contextlib import ExitStack, asynccontextmanager, suppress

import pytest
import trio

from fileserver.webhooks import receiver as module
from fileserver.webhooks.backlog import Filter
from fileserver.webhooks.endpoint import Endpoint, Url, read_authorization
from fileserver.webhooks.receiver import DeliveryError, OverloadError, Receiver
from fileserver.webhooks.record import key_of
from tests.support import webhooks
from tests.support.pki import AUTHORITY, LOOPBACK, Pki

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"


@asynccontextmanager
async def receiver_at(url, **files):
    receiver = Receiver(Endpoint(Url.parse(url), **files))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(receiver.close_idle_connections)
        yield receiver
        nursery.cancel_scope.cancel()


async def failure_of(receiver):
    with pytest.raises(DeliveryError) as failure:
        await receiver.post(b"{}")
    return str(failure.value)


@asynccontextmanager
async def scripted(*pieces, pause_seconds=0, requests=None):
    """Yield a receiver whose server sends these bytes after each request.

    With a queue for the requests, it keeps connections open, and adds an empty request when one is closed.
    """

    def serve():
        with suppress(OSError):
            while True:
                with listener.accept()[0] as connection:
                    answer(connection)

    def answer(connection):
        while request := connection.recv(65536):
            if requests:
                requests.put(request)
            for piece in pieces:
                connection.sendall(piece)
                time.sleep(pause_seconds)
            if not requests:
                return
        requests.put(b"")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        async with receiver_at(f"http://127.0.0.1:{listener.getsockname()[1]}") as receiver:
            yield receiver


@pytest.mark.parametrize(
    "text", ["", "host:9000", "ftp://host/", "http://", "http://host:0", "http://host:99999", "http://a b/", "http://["]
)
def test_a_bad_url_is_refused_without_being_shown(text):
    with pytest.raises(ValueError, match=r"^--to needs a URL such as https://host/path or http://host:9000/path$"):
        Url.parse(text)


@pytest.mark.parametrize("separator", ["\n", "\r\n", "\r", "\t", "\u2028"])
def test_a_second_line_is_not_joined_to_a_url(separator):
    assert Url.parse(f"{separator}http://host/a{separator}").target == "/a"
    with pytest.raises(ValueError, match=r"^the URL contains a line break or a tab"):
        Url.parse(f"http://host/a{separator}http://host/old")


async def test_the_path_the_query_and_the_password_of_a_url_are_sent():
    with webhooks.Receiver() as server:
        async with receiver_at(f"http://anna:p%40ss@127.0.0.1:{server.server_port}/é x%2F?a=b&c=d#part") as receiver:
            await receiver.post(b"{}")
        ((path, headers, _),) = server.attempts
    assert path == "/%C3%A9%20x%2F?a=b&c=d"
    assert (headers["Authorization"], headers["Content-Type"]) == ("Basic YW5uYTpwQHNz", "application/json")


@pytest.mark.parametrize(
    ("content", "header"),
    [(b"abc\n", "Bearer abc"), (b"\xef\xbb\xbfabc\r\n", "Bearer abc"), (b"Basic YTpi\n", "Basic YTpi")],
)
def test_a_single_word_is_a_bearer_token(tmp_path, content, header):
    (tmp_path / "auth").write_bytes(content)
    assert read_authorization(tmp_path / "auth") == header


@pytest.mark.parametrize("content", [b"", b"secret\nsecret", "secret-é".encode(), b"Authorization: Bearer secret"])
def test_a_bad_token_is_refused_without_being_shown(tmp_path, content):
    (tmp_path / "auth").write_bytes(content)
    with pytest.raises(ValueError, match="--auth-file") as refusal:
        read_authorization(tmp_path / "auth")
    assert "secret" not in str(refusal.value).replace(str(tmp_path), "")


def test_the_key_depends_on_the_prefix_the_url_and_the_set_of_filters_and_never_changes():
    def key(prefix=b"b/", url="http://host/a", suffixes=(b".jpg", b".png"), kind=None):
        return key_of(prefix, Url.parse(url), Filter(suffixes, kind))

    assert (
        key()
        == key(url="http://HOST:80/a", suffixes=(b".png", b".jpg", b".png"))
        == b"cb2cb9cf69b46fe1b26b39de068a0011"
    )
    assert len({key(), key(prefix=b"b/c"), key(url="http://host/a?b"), key(suffixes=()), key(kind="created")}) == 5


async def test_a_rotated_token_is_read_after_a_refusal(tmp_path):
    (tmp_path / "auth").write_text("old")
    with webhooks.Receiver() as server:
        async with receiver_at(server.url, auth_file=tmp_path / "auth") as receiver:
            server.status_for = lambda _, headers: 200 if headers["Authorization"] == "Bearer new" else 401
            (tmp_path / "auth").write_text("new")
            assert "401 Unauthorized: check --auth-file" in await failure_of(receiver)
            await receiver.post(b"{}")
        assert server.accepted == [{}]


async def test_a_redirect_is_a_failure():
    with webhooks.Receiver() as server:
        server.answer(307)
        async with receiver_at(server.url) as receiver:
            assert "redirects aren't followed" in await failure_of(receiver)
        assert len(server.attempts) == 1


async def test_proxy_variables_are_ignored(monkeypatch):
    """Httpx can't even start with an IPv6 network in NO_PROXY."""
    with webhooks.Receiver() as server, webhooks.Receiver() as proxy:
        for name in ("http_proxy", "HTTP_PROXY", "ALL_PROXY"):
            monkeypatch.setenv(name, proxy.url)
        for name in ("no_proxy", "NO_PROXY"):
            monkeypatch.setenv(name, "fd07::/64,[::1]")
        async with receiver_at(server.url) as receiver:
            await receiver.post(b"1")
        assert (server.accepted, proxy.attempts) == ([1], [])


async def test_a_receiver_that_was_down_gets_events_again():
    """MinIO has been reported to need a restart then."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        port = reserved.getsockname()[1]
        async with receiver_at(f"http://127.0.0.1:{port}/") as receiver:
            assert await failure_of(receiver) == "Connection refused"
            reserved.close()
            with webhooks.Receiver(port) as server:
                await receiver.post(b"1")
                server.drop_connections()
                await receiver.post(b"2")
                assert server.accepted == [1, 2]


@pytest.mark.linux("a full queue that drops packets")
async def test_a_silent_first_address_is_skipped():
    class Resolver(trio.abc.HostnameResolver):
        async def getaddrinfo(self, *_, **__):
            return [
                (socket.AF_INET, socket.SOCK_STREAM, 0, "", it) for it in (silent.getsockname(), server.server_address)
            ]

        async def getnameinfo(self, *_):
            raise NotImplementedError

    with (
        webhooks.Receiver() as server,
        socket.create_server(("127.0.0.1", 0), backlog=0) as silent,
        ExitStack() as stack,
    ):
        stack.enter_context(socket.create_connection(silent.getsockname()))
        trio.socket.set_custom_hostname_resolver(Resolver())
        async with receiver_at("http://receiver.test/") as receiver:
            await receiver.post(b"1")
        assert server.accepted == [1]


async def test_an_idle_connection_is_closed(monkeypatch):
    monkeypatch.setattr(module, "IDLE_SECONDS", 0.02)
    requests = queue.Queue()
    async with scripted(OK, requests=requests) as receiver:
        await receiver.post(b"1")
        assert requests.get().endswith(b"1")
        assert await trio.to_thread.run_sync(requests.get, True, 30) == b""


@pytest.mark.parametrize("reply", [OK + OK, b"HTTP/1.1 204 No Content\r\nContent-Length: 2\r\n\r\nok"])
async def test_surplus_bytes_neither_lose_nor_repeat_the_next_event(reply):
    requests = queue.Queue()
    async with scripted(reply, requests=requests) as receiver:
        await receiver.post(b"1")
        await receiver.post(b"2")
        assert [each[-1:] for each in [*requests.queue] if each] == [b"1", b"2"]


@pytest.mark.parametrize(
    "reply",
    [
        b"HTTP/1.1 102 Processing\r\n\r\n" + OK,
        b"HTTP/1.0 200 OK\r\n\r\nno length",
        b"HTTP/1.1 202 Accepted\r\nContent-Length: 99\r\n\r\ncut off",
        b"HTTP/1.1 200 OK\r\nContent-Encoding: gzip\r\nContent-Length: 2\r\n\r\nno",
    ],
)
async def test_the_status_alone_decides(reply):
    async with scripted(reply) as receiver:
        await receiver.post(b"{}")


@pytest.mark.parametrize("reply", [b"", b"HTTP/1.1 200 OK\r\n", b"SSH-2.0\r\n\r\n"])
async def test_an_incomplete_reply_is_a_failure(reply):
    async with scripted(reply) as receiver:
        assert "no valid HTTP reply" in await failure_of(receiver)


async def test_a_reply_that_trickles_in_runs_out_of_time(monkeypatch):
    monkeypatch.setattr(module, "REPLY_SECONDS", 0.2)
    pieces = (b"HTTP/1.1 200 OK\r\n", *[b"A: b\r\n"] * 5000, b"\r\n")
    async with scripted(*pieces, pause_seconds=0.01) as receiver:
        with pytest.raises(OverloadError, match="no reply within"):
            await receiver.post(b"{}")


@pytest.mark.parametrize("status", [429, 503])
@pytest.mark.parametrize(
    ("headers", "seconds"),
    [
        ("Server: any", 0),
        ("Retry-After: 30", 30),
        ("retry-after:  1.5 ", 1.5),
        ("Retry-After: " + "9" * 400, float("inf")),
        ("Date: Sun, 06 Nov 1994 08:49:37 GMT\r\nRetry-After: Sun, 06 Nov 1994 08:49:57 GMT", 20),
        ("Date: Sun, 06 Nov 1994 08:49:37 GMT\r\nRetry-After: Sun Nov  6 08:49:57 1994", 20),
        ("Retry-After: Sun, 06 Nov 1994 08:49:57 GMT", 0),
        ("Retry-After: Sun, 06 Nov 99999999999 08:49:57 GMT", 0),
        *[(f"Retry-After: {value}", 0) for value in ("", "-1", "nan", "soon", "²")],
    ],
    ids=lambda value: str(value)[-40:],
)
async def test_an_overload_comes_with_the_requested_pause(status, headers, seconds):
    async with scripted(f"HTTP/1.1 {status} Busy\r\n{headers}\r\n\r\n".encode("latin-1")) as receiver:
        with pytest.raises(OverloadError) as failure:
            await receiver.post(b"{}")
    assert failure.value.pause_seconds == seconds


@pytest.mark.parametrize("status", [400, 413, 500])
async def test_other_refusals_are_no_overload(status):
    async with scripted(b"HTTP/1.1 %d No\r\nRetry-After: 30\r\n\r\n" % status) as receiver:
        with pytest.raises(DeliveryError) as failure:
            await receiver.post(b"{}")
    assert failure.type is DeliveryError


@pytest.fixture
def tls(tmp_path):
    pki = Pki(tmp_path)
    pki.issue("root", None, AUTHORITY)
    pki.issue("ca", "root", AUTHORITY)
    pki.issue("receiver", "ca", LOOPBACK)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "receiver.pem", tmp_path / "receiver.key")
    return context


async def test_a_private_ca_has_to_be_named_and_can_be_an_intermediate_in_any_encoding(tmp_path, tls):
    ca_file = tmp_path / "ca.pem"
    ca_file.write_text(f"# Autorité\n{ca_file.read_text()}", "utf-16")
    with webhooks.Receiver(tls=tls) as server:
        async with receiver_at(server.url) as receiver:
            assert "check --to-ca" in await failure_of(receiver)
        async with receiver_at(server.url, ca_file=ca_file) as receiver:
            await receiver.post(b"2")
        assert server.accepted == [2]


def test_an_empty_ca_file_does_not_mean_the_systems(tmp_path):
    (tmp_path / "ca.pem").touch()
    with pytest.raises(ValueError, match="contains no certificate"):
        Endpoint(Url.parse("https://host/"), ca_file=tmp_path / "ca.pem")


@pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])
async def test_a_demand_for_a_client_certificate_is_named(tmp_path, tls, version):
    tls.maximum_version = version
    tls.verify_mode = ssl.CERT_REQUIRED
    tls.load_verify_locations(tmp_path / "root.pem")
    with webhooks.Receiver(tls=tls) as server:
        async with receiver_at(server.url, ca_file=tmp_path / "ca.pem") as receiver:
            assert "demands a client certificate" in await failure_of(receiver)


async def test_https_to_a_plain_port_is_explained():
    refusal = b"HTTP/1.1 400 Bad Request\r\n\r\n"
    async with scripted(refusal) as plain, receiver_at(f"https://{plain.endpoint.url.authority}/") as receiver:
        assert "serves HTTPS" in await failure_of(receiver)
