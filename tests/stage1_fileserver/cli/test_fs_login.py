"""``bin/fs login`` without TLS: what is stored, and when it is used."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from fileserver.cli.fs_commands.connection import ClusterAccess
from fileserver.client import Client
from fileserver.config import Address
from fileserver.local_cluster import login_file
from fileserver.local_cluster.login_file import Login
from fileserver.local_cluster.registry import login_path
from fileserver.platforms import owners
from fileserver.server.certificates.authority import LASTING, Authority
from raftnode.network.tls.files import TlsFiles
from tests.support.programs import Run, invoke, one_line
from tests.support.relay import Relay
from tests.support.standalone import standalone_server

pytestmark = pytest.mark.full


@pytest.fixture(autouse=True)
def stored(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Where the login will be."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    return tmp_path / "config" / "quintet" / "login.json"


@pytest.fixture
def anna(alone: Address, tmp_path: Path) -> Iterator[Path]:
    """A file with the token of anna, who is logged in, and is the admin of ``a/``."""
    with Client([alone]) as client:
        root = client.users.add("root", admin=[""])
    with Client([alone], auth=("root", root)) as client:
        client.users.remove("anyone")
        (tmp_path / "root").write_text(root)
        (tmp_path / "anna").write_text(client.users.add("anna", admin=["a/"]))
        umask = os.umask(0)
        done = invoke("fs", "login", str(alone), "--user", "anna", "--token-file", tmp_path / "anna")
        os.umask(umask)
        assert (done.stdout.decode(), done.stderr) == (f"logged in to {alone} as anna\n", b"")
        yield tmp_path / "anna"
        client.users.remove_all()


def test_the_suite_has_its_own_configuration(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.undo()
    assert login_path() != Path.home() / ".config" / "quintet" / "login.json"
    assert login_file.load() is None


def test_commands_need_no_options_until_the_logout(fs: Run, anna: Path, stored: Path) -> None:
    assert [each.stat().st_mode & 0o777 for each in (stored.parent, *stored.parent.iterdir())] == [0o700, 0o600]
    assert invoke("fs", "write", "a/1", "x").returncode == 0
    assert fs("read", "a/1").stdout == b"x"
    assert invoke("fs", "complete", "fs read a/").stdout == b"words\na/1\n"
    assert invoke("fs", "logout").stdout == b"logged out\n"
    assert not [*stored.parent.iterdir()]
    assert fs("read", "a/1").returncode == 2
    assert invoke("fs", "logout").stdout == b"there is no stored login\n"


def test_a_command_line_that_still_lists_a_removed_member_uses_the_login(alone: Address, anna: Path) -> None:
    with closing(Relay(alone)) as removed:
        login_file.save(login_file.load().with_members([alone, removed.address]).with_members([alone]))
        assert invoke("fs", "--servers", f"{removed.address},{alone}", "write", "a/1", "x").returncode == 0
        assert invoke("fs", "--servers", str(removed.address), "write", "a/1", "x").returncode == 2
        assert anna.read_bytes() not in removed.sent


def test_options_and_variables_take_precedence(anna: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert invoke("fs", "write", "b", "x").returncode == 2
    assert invoke("fs", "--user", "root", "--token-file", anna.with_name("root"), "write", "b", "x").returncode == 0
    assert "the token of root is missing" in one_line(invoke("fs", "--user", "root", "read", "b"))
    monkeypatch.setenv("QUINTET_TOKEN", "two words")
    assert "white space" in one_line(invoke("fs", "list"))


def test_a_server_that_had_tls_gets_no_token_without_it(alone: Address, anna: Path, stored: Path) -> None:
    login_file.save(Login((alone,), tls=TlsFiles(), user="anna", token="old"), Authority.new("a", LASTING).pem.cert)
    before = stored.read_bytes()
    login = "login", str(alone), "--user", "anna", "--token-file", str(anna)
    assert "answers without TLS, but used it at the last login" in one_line(invoke("fs", *login))
    assert stored.read_bytes() == before
    assert (invoke("fs", "logout").returncode, invoke("fs", *login).returncode) == (0, 0)


def test_other_servers_never_get_the_token(alone: Address, anna: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with standalone_server() as other:
        with Client([other]) as client:
            client.users.add("anna", admin=[""], token=anna.read_text())
        for servers in (f"{other}", f"{other},{alone}"):
            assert "needs a permission" in one_line(invoke("fs", "--servers", servers, "users"))
        monkeypatch.setenv("QUINTET_SERVERS", str(other))
        assert "the token of anna is missing" in one_line(invoke("fs", "--user", "anna", "users"))


def test_login_says_how_to_pipe_a_token(alone: Address, anna: Path) -> None:
    login = "login", str(alone), "--user", "root"
    token = anna.with_name("root").read_bytes() + b"\n"
    *_, option, value = one_line(invoke("fs", *login, content=token)).split()
    assert invoke("fs", *login, option, value, content=token).returncode == 0
    assert login_file.load().user == "root"


def test_a_failed_login_leaves_the_earlier_one(alone: Address, anna: Path, stored: Path) -> None:
    before = stored.read_bytes()
    for arguments, why in (
        (("--user", "root", "--token-file", anna), "the token is wrong"),
        (("--user", "anna"), "the token of anna is missing"),
        (("--user", "operator"), "log in as a user"),
        (("--user", "anna", "--token-file", anna, "--fingerprint", "0" * 64), "doesn't use TLS"),
        (("--fingerprint", "sha256:12"), "64 hexadecimal digits"),
    ):
        done = invoke("fs", "login", str(alone), *arguments)
        assert (done.returncode, why in done.stderr.decode()) == (2, True), done.stderr
    assert stored.read_bytes() == before


def test_a_new_login_replaces_everything(fs: Run, anna: Path, stored: Path) -> None:
    stored.chmod(0o644)
    assert fs("--user", "root", "--token-file", anna.with_name("root"), "login").returncode == 0
    assert anna.read_text() not in stored.read_text()
    assert stored.stat().st_mode & 0o777 == 0o600


def test_replacing_the_own_token_updates_the_login(anna: Path, stored: Path) -> None:
    token = invoke("fs", "users", "token", "anna").stdout.decode().strip()
    assert json.loads(stored.read_text())["token"] == token
    assert invoke("fs", "write", "a/1", "x").returncode == 0


@pytest.mark.parametrize("text", ["", "[]", '{"servers": [], "members": [], "tls": null, "user": "a", "token": 1}'])
def test_a_damaged_login_is_reported_and_can_be_removed(fs: Run, stored: Path, text: str) -> None:
    stored.parent.mkdir(parents=True)
    stored.write_text(text)
    assert one_line(invoke("fs", "list")) == f"{stored} is damaged: run bin/fs login again, or bin/fs logout"
    assert fs("list").returncode == 0
    assert invoke("fs", "logout").stdout == b"logged out\n"


def test_members_that_have_left_or_lead_elsewhere_are_not_stored() -> None:
    proxy, one, two, local, any_host = (
        Address(host, 8080) for host in ("proxy.test", "one.test", "two.test", "127.0.0.1", "0.0.0.0")
    )
    login = Login((proxy, one)).with_members([one, local, any_host])
    assert login.servers == (proxy, one)
    assert login.with_members([]) == login
    assert login.with_members([two]).servers == (proxy, two)


def test_a_restore_says_that_it_has_ended_the_login(anna: Path, tmp_path: Path) -> None:
    as_root = "fs", "--user", "root", "--token-file", tmp_path / "root"
    assert invoke(*as_root, "backup", tmp_path / "backup").returncode == 0
    with standalone_server() as new:
        with Client([new]) as client:
            (tmp_path / "new").write_text(client.users.add("root", admin=[""]))
        assert invoke("fs", "login", str(new), "--user", "root", "--token-file", tmp_path / "new").returncode == 0
        done = invoke("fs", "restore", tmp_path / "backup")
        assert done.returncode == 0
        assert (
            b"replaced root: to give an admin a token for only this cluster, run bin/fs --user operator" in done.stderr
        )


def test_replacing_the_login_of_another_cluster_is_never_silent(alone: Address, anna: Path, stored: Path) -> None:
    assert invoke("fs", "login", str(alone), "--user", "anna", "--token-file", anna).stderr == b""
    before = stored.read_bytes()
    with standalone_server() as staging:
        keyboard, terminal = os.openpty()
        with open(keyboard, "wb", buffering=0) as typed, open(terminal, "rb"):
            typed.write(b"n\n")
            command = [sys.executable, "-m", "fileserver.cli", "fs", "login", str(staging)]
            assert subprocess.run(command, stdin=terminal, stderr=terminal, check=False).returncode == 2
        assert stored.read_bytes() == before
        done = invoke("fs", "login", str(staging))
    assert done.returncode == 0
    assert f"replaces your login to another cluster, at {alone}" in done.stderr.decode()


@pytest.mark.usefixtures("flushes_with_fsync")
def test_a_login_and_a_logout_outlast_a_power_cut(stored: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    flushed: list[set[str]] = []

    def note(descriptor: int) -> None:
        if os.path.samestat(os.fstat(descriptor), stored.parent.stat()):
            flushed.append({each.suffix for each in stored.parent.iterdir()})

    stored.parent.mkdir(parents=True)
    monkeypatch.setattr(os, "fsync", note)
    login_file.save(Login((Address("127.0.0.1", 1),), tls=TlsFiles()), "an authority")
    login_file.remove()
    assert flushed == [{".pem"}, {".pem", ".json"}, set()]


def test_a_command_that_exits_keeps_the_members_of_a_newer_login(alone: Address, anna: Path) -> None:
    """The servers move while the command runs, and its user logs in at their new addresses."""
    cluster = ClusterAccess((), is_guess=True, timeout_seconds=60, tls=None, user=None, token_file=None)
    cluster.apply_login()
    moved = (Address("127.0.0.2", alone.port),)
    with cluster.connected() as client:
        client.session.servers.cluster_id = "1"
        client.session.servers.members = frozenset([alone])
        newer = login_file.load()._replace(named=moved, members=moved, cluster_id="1")
        cluster.update_login(newer)
    assert login_file.load() == newer


@pytest.mark.parametrize("into", [[], ["--into"]])
def test_a_backup_under_sudo_uses_the_login_of_the_caller(
    alone: Address, anna: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, into: list[str]
) -> None:
    assert invoke("fs", "login", str(alone), "--user", "root", "--token-file", tmp_path / "root").returncode == 0
    expand = os.path.expanduser
    monkeypatch.setattr(os.path, "expanduser", lambda path: expand(str(path).replace("~anna/.", f"{tmp_path}/")))
    monkeypatch.setattr(owners, "is_root", lambda: True)
    monkeypatch.setenv("SUDO_USER", "anna")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config-of-root"))
    done = invoke("fs", "--servers", str(alone), "backup", *into, tmp_path / "backup")
    assert done.returncode == 0, done.stderr
    assert b"2 users" in done.stdout


@pytest.mark.parametrize(
    ("is_local", "is_logged_in", "is_suggested"), [(True, False, True), (True, True, False), (False, False, False)]
)
def test_a_refusal_suggests_the_operator_to_whoever_can_read_its_token(
    alone: Address, anna: Path, monkeypatch: pytest.MonkeyPatch, is_local: bool, is_logged_in: bool, is_suggested: bool
) -> None:
    if is_local:
        monkeypatch.setattr("fileserver.cli.fs_commands.connection.operator_token_of", lambda _address: "token")
    if not is_logged_in:
        login_file.remove()
    done = invoke("fs", "--servers", str(alone), "read", "b/file")
    assert done.returncode == 2
    assert ("--user operator" in one_line(done)) == is_suggested
