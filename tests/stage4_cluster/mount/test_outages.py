"""What callers see while the cluster is away, and how a mount ends then."""

from __future__ import annotations

import errno
import os
import re
import shutil
import signal
import stat
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from fileserver import testing
from fileserver.client import Client
from tests.support.clusters import ROOT, program_environment
from tests.support.mounts import (
    MakeMount,
    error_number,
    error_of,
    is_waiting,
    python,
    until,
    writer_of,
)
from tests.support.programs import children, invoke, one_line

CALL = """
import ctypes, fcntl, os, signal, sys
libc = ctypes.CDLL(None)  # Python's own functions would hide EINTR.
signal.signal(signal.SIGINT, signal.SIG_DFL)
{setup}
os.chdir(sys.argv[1])
file = os.open("file", os.O_RDWR | os.O_APPEND)
print("ready", flush=True)
sys.stdin.readline()
print("calling", flush=True)
{call}
"""


def test_callers_can_be_ended_while_the_cluster_is_away(cluster: testing.Cluster, make_mount: MakeMount) -> None:
    mount = make_mount(options=("--timeout", "10m")).ready()
    calls = {
        "os.stat('missing')": signal.SIGINT,
        "os.listdir()": signal.SIGKILL,
        "os.mkdir('new')": signal.SIGTERM,
        "os.write(file, b'once'); os.fsync(file)": signal.SIGINT,
        "os.pread(file, 1, 0)": signal.SIGKILL,
    }
    with ExitStack() as stack, Client(cluster.servers) as client:
        callers = []
        for place, call in enumerate(calls):
            client.write(f"{place}/file", b"content ")
            callers.append(stack.enter_context(python(CALL.format(setup="", call=call), mount.path / str(place))))
            assert callers[-1].stdout.readline() == "ready\n"
        cluster.kill()
        for caller in callers:
            print(file=caller.stdin, flush=True)
            assert caller.stdout.readline() == "calling\n"
        for caller, number in zip(callers, calls.values(), strict=True):
            until(lambda caller=caller: is_waiting(caller.pid))
            caller.send_signal(number)
        assert all(caller.wait() for caller in callers)
    cluster.restart()
    assert (mount.path / "3/file").read_bytes() in {b"content ", b"content once"}
    mount.process.terminate()
    assert mount.exit_status() == 0


def test_a_signal_with_a_handler_ends_no_call(cluster: testing.Cluster, make_mount: MakeMount) -> None:
    mount = make_mount(options=("--timeout", "10m")).ready()
    calls = {
        "assert libc.open(b'file', os.O_RDONLY) > 0": signal.SIGALRM,
        "assert libc.mkdir(b'new', 0o700) == 0": signal.SIGTERM,
        "assert libc.write(file, b'once', 4) == 4": signal.SIGINT,
        "assert libc.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB) == 0": signal.SIGUSR1,
        "os.stat('missing')": signal.SIGKILL,
    }
    setup = "for name in 'ALRM', 'TERM', 'INT', 'USR1': signal.signal(signal.Signals['SIG' + name], lambda *_: None)"
    with ExitStack() as stack, Client(cluster.servers) as client:
        callers = []
        for place, call in enumerate(calls):
            client.write(f"{place}/file", b"")
            callers.append(stack.enter_context(python(CALL.format(setup=setup, call=call), mount.path / str(place))))
            assert callers[-1].stdout.readline() == "ready\n"
        cluster.kill()
        for caller, number in zip(callers, calls.values(), strict=True):
            print(file=caller.stdin, flush=True)
            assert caller.stdout.readline() == "calling\n"
            until(lambda caller=caller: is_waiting(caller.pid))
            caller.send_signal(number)
        callers.pop().wait()  # By now, the mount has looked at the earlier signals too.
        cluster.restart()
        assert [caller.wait() for caller in callers] == [0] * len(callers)
    assert (mount.path / "2/file").read_bytes() == b"once"


def test_calls_fail_after_the_timeout_and_the_mount_recovers(cluster: testing.Cluster, make_mount: MakeMount) -> None:
    mount = make_mount(options=("--timeout", "2")).ready()
    cluster.kill()
    assert error_number(mount.path / "file", "w") == errno.EIO
    assert cluster.servers[0] in mount.errors()
    assert "is already mounted" in one_line(invoke("fs", "mount", mount.path))
    cluster.restart()
    until(lambda: error_number(mount.path / "file", "w") is None)
    cluster.kill()
    mount.process.terminate()
    assert mount.exit_status() == 0


def test_a_mount_goes_back_with_a_restored_cluster(
    cluster: testing.Cluster, make_mount: MakeMount, tmp_path: Path
) -> None:
    def fs(command: str) -> None:
        assert invoke("fs", "--servers", *cluster.servers, command, tmp_path / "backup").returncode == 0

    def is_stale(descriptor: int) -> bool:
        try:
            os.pread(descriptor, 1, 0)
        except OSError as error:
            return error.errno == errno.ESTALE
        return False

    directory = make_mount().ready().path / "directory"
    files = {"edited": "the good content", "renamed": "content", "same": "unchanged"}
    directory.mkdir()
    for name, content in files.items():
        (directory / name).write_text(content)
    fs("backup")
    (directory / "edited").write_text("bad")
    (directory / "renamed").rename(directory / "elsewhere")
    assert (directory / "elsewhere").read_text() == "content"
    with (directory / "same").open("rb", buffering=0) as reader:
        assert reader.read() == b"unchanged"
        cluster.kill()
        shutil.rmtree(cluster.directory / "server-1")
        (cluster.directory / "server-1").mkdir()
        cluster.restart()
        fs("restore")
        until(lambda: (directory / "edited").stat().st_size == len(files["edited"]))
        until(lambda: is_stale(reader.fileno()))  # It would otherwise miss all later changes.
    assert {each.name: each.read_text() for each in directory.iterdir()} == files


def test_the_size_limit_and_a_watch_that_cannot_resume(make_mount):
    with testing.cluster(max_file_bytes=1000, history_bytes=1 << 16) as cluster, Client(cluster.servers) as client:
        mount = make_mount(servers=cluster.servers).ready()
        assert error_of((mount.path / "large").write_bytes, bytes(1001)) == errno.EFBIG
        client.write("file", b"old")
        with open(mount.path / "file", "rb", buffering=0) as file:
            assert file.read() == b"old"
            mount.process.send_signal(signal.SIGSTOP)
            try:
                cluster.stop()
                cluster.restart()
                client.patch("file", 0, b"new")
                client.set_attributes("file", {"mode": "0100600"})
                for _ in range(200):
                    client.write("other", bytes(1000))
            finally:
                mount.process.send_signal(signal.SIGCONT)
            until(lambda: os.pread(file.fileno(), 3, 0) == b"new")
            assert stat.S_IMODE(os.fstat(file.fileno()).st_mode) == 0o600


@pytest.mark.parametrize("write", ["mapped[:] = b'new'", "os.write(file, b'new')"])
def test_writes_lost_at_the_end_give_status_5(cluster: testing.Cluster, make_mount: MakeMount, write: str) -> None:
    mount = make_mount(options=("--timeout", "2")).ready()
    with writer_of(mount.path / "file") as run:
        cluster.kill()
        run(write)
        mount.process.terminate()
        assert mount.exit_status() == 5
    assert "file: changes were not saved" in mount.errors()


@pytest.mark.parametrize(("is_unmounted", "status"), [(True, 5), (False, 75)])
def test_after_lost_writes_systemd_can_tell_an_unmount_from_a_failure(
    cluster: testing.Cluster, make_mount: MakeMount, tmp_path: Path, is_unmounted: bool, status: int
) -> None:
    environment = program_environment() | {"NOTIFY_SOCKET": str(tmp_path / "systemd")}
    environment.pop("SYSTEMD_EXEC_PID", None)
    mount = make_mount(options=("--timeout", "2"), env=environment).ready()
    with writer_of(mount.path / "file") as run:  # The process exits without looking at the result of a close.
        cluster.kill()
        run("os.write(file, b'new')")
    if is_unmounted:
        subprocess.run(["fusermount3", "-u", "-z", mount.path], check=True)
    else:
        os.kill(*children(mount.process.pid), signal.SIGKILL)
    assert mount.exit_status() == status
    assert "file: changes were not saved" in mount.errors()
    unit = (ROOT / "deploy/systemd/quintet-mount@.service").read_text()
    (final,) = re.findall(r"(?m)^RestartPreventExitStatus=(.*)", unit)
    assert (str(status) in final.split()) == is_unmounted
