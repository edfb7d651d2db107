"""Mounts and other long-running jobs survive a rotation, and exit if they are locked out for good."""

from __future__ import annotations

import asyncio
import fcntl
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from fileserver import testing
from fileserver.cli.fs_commands.rotation import RotatingToken
from fileserver.client import AsyncClient, Client, OutcomeUnknownError, TlsFiles
from fileserver.client.core.connection import Connection
from fileserver.client.core.failures import NoReplyError
from fileserver.config import Address
from fileserver.local_cluster import login_file
from fileserver.local_cluster.registry import login_path
from tests.support.clusters import program_environment
from tests.support.mounts import MakeMount, is_mounted, until
from tests.support.processes import Process

pytestmark = pytest.mark.slow

_IMPATIENT = """
from fileserver.cli import fs
from fileserver.cli.fs_commands import rotation, watchdog
rotation.GRACE_SECONDS = 2
watchdog.CHECK_SECONDS = 0.2
fs.main()
"""
IMPATIENT_FS = (sys.executable, "-c", _IMPATIENT)


class Site:
    """A cluster with TLS, and a user whose token is in a file."""

    def __init__(self, stack: ExitStack, token: Path) -> None:
        cluster = stack.enter_context(testing.cluster(tls=True))
        self.stop = stack.close
        self.servers = cluster.servers
        self.ca = cluster.tls.ca
        self.admin = stack.enter_context(Client(self.servers, tls=cluster.tls, auth=cluster.operator))
        self.admin.users.add("root", admin=[""])
        self.admin.write("shop/first", "1")
        self.token = token
        token.write_text(self.admin.users.add("anna", write=["shop/"]))
        self.admin.users.remove("anyone")
        self.options = ("--timeout", "2", "--ca", self.ca, "--user", "anna", "--token-file", token)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(stack, tmp_path / "token")


def test_unsaved_writes_and_locks_survive_a_late_token(site: Site, make_mount: MakeMount) -> None:
    mount = make_mount("shop/", servers=site.servers, options=site.options).ready()
    large = os.urandom(3 << 20)
    with (mount.path / "small").open("wb", 0) as locked, (mount.path / "large").open("wb", 0) as streamed:
        fcntl.flock(locked, fcntl.LOCK_EX)
        site.token.unlink()
        streamed.write(large)
        locked.write(b"unsaved")
        token = site.admin.users.new_token("anna")
        until(lambda: "waiting up to 150 s" in mount.errors())
        for incomplete in ("", "two words", token[:9]):  # Together, these outlast the timeout and the lease.
            site.token.write_text(incomplete)
            time.sleep(3)
        site.token.write_text(token)
    assert site.admin.read("shop/small").content == b"unsaved"
    assert site.admin.read("shop/large").content == large
    with (mount.path / "small").open("ab", 0) as appended:
        site.token.write_text(site.admin.users.new_token("anna"))
        appended.write(b" once")
    assert site.admin.read("shop/small").content == b"unsaved once"
    mount.process.terminate()
    assert mount.exit_status() == 0


@pytest.mark.parametrize("lost", ["token", "permission"])
def test_jobs_follow_a_rotation_and_exit_when_locked_out(
    site: Site, make_mount: MakeMount, tmp_path: Path, lost: str
) -> None:
    with ExitStack() as stack:
        other = stack.enter_context(testing.cluster(tls=True))
        standby = stack.enter_context(Client(other.servers, tls=other.tls))

        def start(*words: str | Path) -> Process:
            command = [*IMPATIENT_FS, "--servers", *site.servers, *site.options, *words]
            return stack.enter_context(Process(command, env=program_environment(), stderr=subprocess.PIPE, text=True))

        jobs = [
            start("get", "--follow", "shop/", tmp_path / "local"),
            start("copy", "--follow", "shop/", "--to", *other.servers, "--to-ca", other.tls.ca),
        ]
        mount = make_mount("shop/", servers=site.servers, options=site.options, program=IMPATIENT_FS).ready()
        until(lambda: (tmp_path / "local/first").exists() and standby.list("shop/first"))
        site.token.write_text(site.admin.users.new_token("anna"))
        site.admin.write("shop/second", "2")
        until(lambda: (tmp_path / "local/second").exists() and standby.list("shop/second"))
        if lost == "token":
            site.admin.users.new_token("anna")
        else:
            site.admin.users.change("anna", write=["other/"])
        for job in jobs:
            assert job.wait(30) == 2
            assert "giving up" in job.stderr.read()
        assert mount.exit_status() == 2
        assert "giving up" in mount.errors()
        assert not is_mounted(mount.path)


def test_a_mount_follows_the_token_and_ca_of_its_login(site: Site, make_mount: MakeMount, tmp_path: Path) -> None:
    def log_in(token: str, ca: Path) -> None:
        login = login_file.Login((Address.parse(site.servers[0]),), tls=TlsFiles(), user="anna", token=token)
        login_file.save(login, ca.read_text(), login_path(str(tmp_path)))

    log_in(site.token.read_text(), site.ca)
    variables = program_environment() | {"XDG_CONFIG_HOME": str(tmp_path)}
    mount = make_mount("shop/", servers=site.servers, program=IMPATIENT_FS, env=variables).ready()
    token = site.admin.users.new_token("anna")
    log_in(token, site.ca)
    (mount.path / "file").write_text("saved")
    with testing.cluster(tls=True) as other:
        log_in(token, other.tls.ca)
    assert mount.process.wait(30) == 2
    assert "isn't signed by a trusted authority" in mount.errors()


@pytest.mark.parametrize("size", [1, 30_000, 900_000, 3 << 20])
def test_concurrent_changes_on_revoked_connections_are_applied_once(site: Site, size: int) -> None:
    auth = RotatingToken("anna", site.token.read_text(), "token", site.token.read_text)
    names = [f"shop/{number}" for number in range(6)]

    async def main() -> None:
        async with AsyncClient(site.servers, tls=TlsFiles(ca=site.ca), auth=auth) as client:
            await asyncio.gather(*(client.write(name, "") for name in names))
            site.token.write_text(site.admin.users.new_token("anna"))
            await asyncio.gather(*(client.append(name, bytes(size)) for name in names))

    asyncio.run(main())
    assert {len(site.admin.read(name).content) for name in names} == {size}


def test_an_unanswered_change_is_not_repeated_under_a_new_token(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    receive_reply = Connection.receive_reply

    async def lose_reply(connection: Connection, *seconds: float) -> object:
        reply = await receive_reply(connection, *seconds)
        if not isinstance(reply, int):
            return reply
        monkeypatch.setattr(Connection, "receive_reply", receive_reply)
        site.token.write_text(site.admin.users.new_token("anna"))
        raise NoReplyError("the connection broke")

    auth = RotatingToken("anna", site.token.read_text(), "token", site.token.read_text)
    with Client(site.servers, tls=TlsFiles(ca=site.ca), auth=auth) as client:
        client.read("shop/first")
        monkeypatch.setattr(Connection, "receive_reply", lose_reply)
        with pytest.raises(OutcomeUnknownError):
            client.append("shop/first", "2")
        assert client.read("shop/first").content == b"12"


def test_an_outage_is_no_lockout(site: Site, make_mount: MakeMount) -> None:
    mount = make_mount("shop/", servers=site.servers, options=site.options, program=IMPATIENT_FS).ready()
    site.stop()
    with pytest.raises(subprocess.TimeoutExpired):
        mount.process.wait(7)


def test_a_start_reports_hidden_files(site: Site, make_mount: MakeMount, tmp_path: Path) -> None:
    for name in "abcde":
        (tmp_path / "point" / name).mkdir(parents=True)
    mount = make_mount("shop/", servers=site.servers, options=site.options, path=tmp_path / "point").ready()
    assert "hidden by the mount, and aren't in the cluster: a, b, c and 2 more" in mount.errors()
