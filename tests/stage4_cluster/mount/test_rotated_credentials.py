"""Mounts and other long-running jobs survive a rotation, and exit if they are locked out for good."""

from __future__ import annotations

import asyncio
import fcntl
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from fileserver import testing
from fileserver.cli.fs_commands.rotation import RotatingToken
from fileserver.client import AsyncClient, Client, ClientError, OutcomeUnknownError, TlsFiles
from fileserver.client.core.connection import Connection
from fileserver.client.core.failures import NoReplyError
from fileserver.client.session import run
from fileserver.config import Address, load_config
from fileserver.local_cluster import login_file
from fileserver.local_cluster.certificates import make_certificates
from fileserver.local_cluster.registry import login_path
from fileserver.model.commands import Proposal, SetBucket
from fileserver.model.s3.buckets import BucketSettings
from tests.support.clusters import program_command, program_environment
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
        cluster = stack.enter_context(testing.cluster(tls=True, audit_log=True))
        self.directory = cluster.directory
        self._stack = stack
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

    def start(self, *words: str | Path, program: Sequence[str] = IMPATIENT_FS) -> Process:
        """Start a command as anna, which is killed at the end of the test."""
        command = [*program, "--servers", *self.servers, *self.options, *words]
        pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        process = self._stack.enter_context(Process(command, env=program_environment(), text=True, **pipes))
        self._stack.callback(process.kill)
        return process

    def rotate(self) -> None:
        self.token.write_text(self.admin.users.new_token("anna"))

    def audited(self, event: str) -> int:
        return (self.directory / "server-1/audit.log").read_text().count(f'"event": "{event}"')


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
        site.rotate()
        appended.write(b" once")
    assert site.admin.read("shop/small").content == b"unsaved once"
    mount.process.terminate()
    assert mount.exit_status() == 0


def test_a_signal_shortens_the_wait_for_a_token(site: Site, make_mount: MakeMount) -> None:
    mount = make_mount("shop/", servers=site.servers, options=site.options).ready()
    file = (mount.path / "draft").open("wb", 0)
    try:
        file.write(b"saved in time, perhaps")
        site.admin.users.new_token("anna")
        file.write(b"unsaved")
        mount.process.terminate()
        assert mount.process.wait(60) == 5
        assert "draft" in mount.errors()
    finally:
        with suppress(OSError):
            file.close()


@pytest.mark.parametrize("lost", ["token", "permission"])
def test_jobs_follow_a_rotation_and_exit_when_locked_out(
    site: Site, make_mount: MakeMount, tmp_path: Path, lost: str
) -> None:
    with ExitStack() as stack:
        other = stack.enter_context(testing.cluster(tls=True))
        standby = stack.enter_context(Client(other.servers, tls=other.tls))

        jobs = [
            site.start("get", "--follow", "shop/", tmp_path / "local"),
            site.start("copy", "--follow", "shop/", "--to", *other.servers, "--to-ca", other.tls.ca),
        ]
        mount = make_mount("shop/", servers=site.servers, options=site.options, program=IMPATIENT_FS).ready()
        until(lambda: (tmp_path / "local/first").exists() and standby.list("shop/first"))
        site.rotate()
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
    auth = RotatingToken("anna", site.token.read_text(), "token", site.token.read_text, waits=False)
    names = [f"shop/{number}" for number in range(6)]

    async def main() -> None:
        async with AsyncClient(site.servers, tls=TlsFiles(ca=site.ca), auth=auth) as client:
            await asyncio.gather(*(client.write(name, "") for name in names))
            site.rotate()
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
        site.rotate()
        raise NoReplyError("the connection broke")

    auth = RotatingToken("anna", site.token.read_text(), "token", site.token.read_text, waits=False)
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


def test_the_access_check_needs_no_more_rights_than_the_job(site: Site, make_mount: MakeMount, tmp_path: Path) -> None:
    for name in (b"a%2520b/file", b"my%20files/file", b"web/file"):
        site.admin.write(name, "1")
    site.admin.users.change("anna", read=[b"a%2520b/", "my files/"])
    public = BucketSettings({}, ((b"get", b"web/"),))
    run(site.admin.session.call(Proposal((SetBucket(b"web/", -1, public.encoded),))))
    sources = {"percent": "a%20b/file", "space": "my files/file", "public": "web/file"}
    jobs = {local: site.start("get", "--follow", path, tmp_path / local) for local, path in sources.items()}
    mount = make_mount("my files/", servers=site.servers, options=site.options, program=IMPATIENT_FS).ready()
    until(lambda: all((tmp_path / local).exists() for local in jobs))
    time.sleep(3)  # This outlasts the grace period.
    assert [local for local, job in jobs.items() if job.poll() is not None] == []
    site.admin.users.change("anna", read=["other/"])
    assert jobs["space"].wait(20) == 2
    assert mount.exit_status() == 2


def test_commands_that_are_not_jobs_fail_without_waiting(site: Site, tmp_path: Path) -> None:
    fs = program_command("fs")
    holder = site.start("lock", "--lease", "3", "shop/held", "--", "sh", "-c", "echo $$; exec cat", program=fs)
    command_pid = int(holder.stdout.readline())
    (tmp_path / "local").mkdir()
    for number in range(3000):
        (tmp_path / f"local/{number:0200}").touch()
    with site.admin.lock("shop/lock"):
        waiter = site.start("lock", "shop/lock", "true", program=fs)
        until(lambda: len(site.admin.list("shop/lock")) == 2)
        upload = site.start("put", "--json", tmp_path / "local", "shop/up/", program=fs)
        upload.stdout.readline()  # It stalls once the pipe is full.
        site.admin.users.new_token("anna")
        with site.admin.lock("shop/held"), pytest.raises(ProcessLookupError):
            os.kill(command_pid, 0)
        assert holder.wait(15) == 5
        upload.communicate(timeout=15)
        assert upload.returncode == 5
        assert waiter.wait(15) == 2
    assert site.start("get", "--follow", "shop/", tmp_path / "down", program=fs).wait(15) == 2


@pytest.mark.parametrize("options", [(), ("--into",)])
def test_a_backup_continues_with_a_new_token(site: Site, tmp_path: Path, options: tuple[str, ...]) -> None:
    site.admin.users.change("anna", admin=[""])
    for number in range(60):  # The sockets can't buffer this much.
        site.admin.write(f"shop/{number}", os.urandom(500_000))
    backup = site.start("backup", *options, tmp_path / "backup")
    while not site.audited("backup begun"):
        assert backup.poll() is None
        time.sleep(0.002)
    backup.send_signal(signal.SIGSTOP)
    site.rotate()
    backup.send_signal(signal.SIGCONT)
    assert backup.wait(30) == 0, backup.stderr.read()


def test_commands_survive_a_new_ca_and_token(site: Site, tmp_path: Path) -> None:
    site.admin.users.change("anna", admin=[""])
    holder = site.start("lock", "--lease", "6", "shop/lock", "--", "sh", "-c", "echo; cat")
    log = site.start("log", "--follow")
    top = site.start("top", "--interval", "1")
    follower = site.start("get", "--follow", "shop/first", tmp_path / "first")
    for each in (holder, log, top, follower):
        assert each.stdout.readline(), each.stderr.read()

    make_certificates(tmp_path / "new", load_config(site.directory / "cluster.json"))
    new_ca = tmp_path / "new/ca.pem"
    site.ca.write_text(site.ca.read_text() + new_ca.read_text())
    for file in new_ca.parent.glob("server-*"):
        (site.ca.parent / file.name).write_bytes(file.read_bytes())

    def has_new_certificate() -> bool:
        with suppress(ClientError), Client(site.servers, tls=TlsFiles(ca=new_ca), timeout_seconds=1) as client:
            return bool(client.status())
        return False

    until(has_new_certificate)
    site.ca.write_text(new_ca.read_text())
    site.rotate()
    site.admin.write("shop/first", "2")
    assert any("shop/first" in line for line in log.stdout)
    until(lambda: (tmp_path / "first").read_text() == "2")
    sign_ins = site.audited("signed in")
    time.sleep(6)  # This outlasts the lease, and covers thirty access checks.
    assert site.audited("signed in") < sign_ins + 10
    assert top.poll() is None
    assert follower.poll() is None
    holder.stdin.close()
    assert holder.wait(15) == 0
