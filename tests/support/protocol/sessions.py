"""Signed-in clients of a server with a fake backend, and its audit log."""

from __future__ import annotations

import pytest

from fileserver.model.access.token_hashes import hash_token
from fileserver.server.service.access import describe_change
from tests.support.fake_backend import Client, Server

FUTURE_US = 5 * 10**15
FILES = (b"conf", b"conf/a", b"conf/b/c", b"conf2", b"other")
OK = b"OK\r\n"
DENIED = b"ERR_DENIED this needs a permission: sign in, or ask an admin for it\r\n"
SIGN_IN_FIRST = b"ERR_DENIED sign in first: auth <user> <token>\r\n"


def user(command: bytes, name: bytes, *settings: bytes) -> bytes:
    content = b"\n".join((b"token salt " + hash_token(b"salt", b"token-of-" + name), *settings))
    return b"%b %b %d\r\n%b\r\n" % (command, name, len(content), content)


def ask(client: Client, request: bytes) -> bytes:
    """Send a request, and return the reply once all pending commands have run."""
    client.sends(request if request.endswith(b"\n") else request + b"\r\n")
    return client.takes_all()


def signed_in(server: Server, name: bytes) -> Client:
    client = Client(server)
    assert ask(client, b"auth %b token-of-%b" % (name, name)) == OK
    return client


@pytest.fixture
def events() -> list[tuple[str, dict[str, str]]]:
    """The audit log."""
    return []


@pytest.fixture
def root(events: list[tuple[str, dict[str, str]]]) -> Client:
    """An admin of a server with some files, on which everybody has to sign in."""
    client = Client(Server(audit_log=lambda *event: events.append(event), may_stop=True))
    store = client.backend.store

    def record(_session, proposal, command) -> None:
        fields = describe_change(store, proposal, command)
        events.append((fields.pop("event"), fields))

    store.on_rights_changed = record
    for name in FILES:
        ask(client, b"write %b 1\r\nx\r\n" % name)
    assert ask(client, user(b"add-user", b"root", b"admin")) == OK
    assert ask(client, b"auth root token-of-root") == OK
    assert ask(client, b"remove-user anyone") == OK
    return client


@pytest.fixture
def anna(root: Client) -> Client:
    """Someone who may read what begins with ``conf/``, and write one file."""
    assert ask(root, user(b"add-user", b"anna", b"read conf/", b"write conf/b/")) == OK
    return signed_in(root.server, b"anna")
