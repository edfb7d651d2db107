"""The admin of one folder can neither see nor change the past of other files."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from typing import NamedTuple

import pytest

from fileserver.client import Client, DeniedError, NoSuchFileError
from tests.support.programs import invoke
from tests.support.without_raft import Server, server_without_raft

pytestmark = pytest.mark.full

PRIVATE = {"mode": "0100600", "uid": "7"}


class Scene(NamedTuple):
    server: Server
    operator: Client
    eve: Client
    token: str
    secret: int
    """A replaced version of a file that Eve can't read."""


@pytest.fixture(params=["history", "rule"])
def scene(request: pytest.FixtureRequest) -> Iterator[Scene]:
    with server_without_raft() as server, Client(server.servers, auth=server.operator) as operator:
        operator.users.add("root", admin=[""])
        token = operator.users.add("eve", admin=["t/eve/"], read=["t/shared/"])
        operator.users.remove("anyone")
        if request.param == "rule":
            operator.keep("t/")
        secret = operator.write("t/secret", b"old", attributes=PRIVATE)
        operator.write("t/secret", b"new", attributes=PRIVATE)
        with Client(server.servers, auth=("eve", token)) as eve:
            eve.write("t/eve/a", b"own")
            yield Scene(server, operator, eve, token, secret)


def test_a_version_is_out_of_reach_under_any_name(scene: Scene) -> None:
    eve = scene.eve
    for attempt in eve.revert, eve.purge, lambda name, version: eve.read(name, version=version):
        with pytest.raises(DeniedError):
            attempt("t/secret", scene.secret)
        with pytest.raises(NoSuchFileError):
            attempt("t/eve/a", scene.secret)
    with pytest.raises(DeniedError):
        eve.versions("t/secret")
    assert scene.operator.read("t/secret", version=scene.secret).content == b"old"
    assert scene.operator.versions("t/secret")[-1].attributes == PRIVATE


def test_a_reader_neither_reverts_a_file_nor_purges_it_through_a_copy(scene: Scene) -> None:
    content = b"large" * 50_000
    version = scene.operator.write("t/shared/a", content)
    scene.eve.copy("t/shared/a", "t/eve/a")
    scene.operator.delete("t/shared/a")
    scene.eve.delete("t/eve/a")
    scene.eve.purge("t/eve/a")
    with pytest.raises(DeniedError):
        scene.eve.revert("t/shared/a", version)
    assert scene.eve.read("t/shared/a", version=version).content == content


def test_unknown_files_and_old_names_stay_hidden(scene: Scene, monkeypatch: pytest.MonkeyPatch) -> None:
    scene.operator.purge("t/secret")
    scene.operator.rename("t/secret", "t/eve/given")
    if scene.operator.rules():
        assert b"t/secret" in scene.operator.instant("t/", scene.secret, skip_unknown=True).unknown.names
    assert b"t/secret" not in scene.eve.instant("t/", scene.secret, skip_unknown=True).unknown.names
    monkeypatch.setenv("QUINTET_TOKEN", scene.token)
    done = invoke("fs", "--servers", scene.server.servers[0], "--user", "eve", "versions", "t/eve/given")
    assert (done.returncode, b"secret" in done.stdout + done.stderr) == (0, False)


def test_a_write_gets_neither_the_identity_nor_the_owner_of_another_file(scene: Scene) -> None:
    exchanges = (
        (b"auth eve %b" % scene.token.encode(), b"OK"),
        (b"client eve 1", b"OK"),
        (b"write t/secret 1\r\nx", b"ERR_DENIED"),
        (b"copy t/secret t/eve/a", b"ERR_DENIED"),
        (b"attributes 2 0 2,0\r\n{}\r\nwrite t/eve/a 1\r\nx", b"ERR_CMD_ERR only an import"),
        (b'attributes 10\r\n{"":"0 2"}\r\nwrite t/eve/a 1\r\nx', b"ERR_CMD_ERR the key"),
    )
    address = scene.server.address()
    with socket.create_connection((address.host, address.port), 30) as line, line.makefile("rb") as replies:
        for request, expected in exchanges:
            line.sendall(request + b"\r\n")
            assert replies.readline().startswith(expected)
