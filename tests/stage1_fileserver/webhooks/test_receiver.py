"""Posting to receivers that are strict, slow or broken."""

import socket
import ssl
import threading
import time
from contextlib import closing, contextmanager, suppress

import pytest

from fileserver.webhooks import receiver as module
from fileserver.webhooks.receiver import DeliveryError, Receiver, Url, read_authorization
from tests.support import webhooks
from tests.support.pki import AUTHORITY, Pki

OK = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"


def receiver_at(url, **files):
    return closing(Receiver(Url.parse(url), **files))


@contextmanager
def scripted(*pieces, pause_seconds=0):
    """Yield a receiver whose server sends these bytes after the request."""

    def serve():
        with suppress(OSError), listener.accept()[0] as connection:
            connection.recv(65536)
            for piece in pieces:
                connection.sendall(piece)
                time.sleep(pause_seconds)

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=serve, daemon=True).start()
        with receiver_at(f"http://127.0.0.1:{listener.getsockname()[1]}") as receiver:
            yield receiver


@pytest.mark.parametrize(
    "text", ["", "host:9000", "ftp://host/", "http://", "http://host:0", "http://host:99999", "http://a b/", "http://["]
)
def test_a_bad_url_is_refused_without_being_shown(text):
    with pytest.raises(ValueError, match=r"^--to needs a URL such as https://host/path or http://host:9000/path$"):
        Url.parse(text)


def test_the_path_the_query_and_the_password_of_a_url_are_sent():
    with webhooks.Receiver() as server:
        with receiver_at(f"http://anna:p%40ss@127.0.0.1:{server.server_port}/é x%2F?a=b&c=d#part") as receiver:
            receiver.post(b"{}")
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


def test_a_rotated_token_is_read_after_a_refusal(tmp_path):
    (tmp_path / "auth").write_text("old")
    with webhooks.Receiver() as server, receiver_at(server.url, auth_file=tmp_path / "auth") as receiver:
        server.status_for = lambda _, headers: 200 if headers["Authorization"] == "Bearer new" else 401
        (tmp_path / "auth").write_text("new")
        with pytest.raises(DeliveryError, match="401 Unauthorized: check --auth-file"):
            receiver.post(b"{}")
        receiver.post(b"{}")
        assert server.accepted == [{}]


def test_a_redirect_is_a_failure():
    with webhooks.Receiver() as server, receiver_at(server.url) as receiver:
        server.answer(307)
        with pytest.raises(DeliveryError, match="redirects aren't followed"):
            receiver.post(b"{}")
        assert len(server.attempts) == 1


def test_an_idle_connection_that_the_receiver_has_closed_is_no_failure():
    with webhooks.Receiver() as server, receiver_at(server.url) as receiver:
        receiver.post(b"1")
        server.drop_connections()
        receiver.post(b"2")
        assert server.accepted == [1, 2]


@pytest.mark.parametrize(
    "reply",
    [
        b"HTTP/1.1 102 Processing\r\n\r\n" + OK,
        b"HTTP/1.0 200 OK\r\n\r\nno length",
        b"HTTP/1.1 202 Accepted\r\nContent-Length: 99\r\n\r\ncut off",
    ],
)
def test_the_status_alone_decides(reply):
    with scripted(reply) as receiver:
        receiver.post(b"{}")


@pytest.mark.parametrize("reply", [b"", b"HTTP/1.1 200 OK\r\n", b"SSH-2.0\r\n\r\n"])
def test_an_incomplete_reply_is_a_failure(reply):
    with scripted(reply) as receiver, pytest.raises(DeliveryError, match="no valid HTTP reply"):
        receiver.post(b"{}")


def test_a_reply_that_trickles_in_runs_out_of_time(monkeypatch):
    monkeypatch.setattr(module, "REPLY_SECONDS", 0.2)
    pieces = (b"HTTP/1.1 200 OK\r\n", *[b"A: b\r\n"] * 5000, b"\r\n")
    with scripted(*pieces, pause_seconds=0.01) as receiver, pytest.raises(DeliveryError, match="no reply within"):
        receiver.post(b"{}")


def test_a_private_ca_has_to_be_named(tmp_path):
    pki = Pki(tmp_path)
    pki.issue("ca", None, AUTHORITY)
    pki.issue("receiver", "ca", "subjectAltName=IP:127.0.0.1")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "receiver.pem", tmp_path / "receiver.key")
    with webhooks.Receiver(tls=tls) as server:
        with receiver_at(server.url) as receiver, pytest.raises(DeliveryError, match="check --to-ca"):
            receiver.post(b"1")
        with receiver_at(server.url, ca_file=tmp_path / "ca.pem") as receiver:
            receiver.post(b"2")
        assert server.accepted == [2]
