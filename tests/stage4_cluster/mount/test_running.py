"""``bin/fs mount`` itself: how it starts, fails and ends, and what callers see while the cluster is away."""

from __future__ import annotations

import errno
import os
import signal
import socket
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

from fileserver import testing
from fileserver.client import Client
from tests.support.clusters import noise, program_environment
from tests.support.mounts import MakeMount, Mounted, error_of, is_mounted, is_waiting, python, until
from tests.support.programs import children, invoke, is_running, one_line


def complaint(mount: Mounted, status: int = 2) -> str:
    assert mount.exit_status() == status, mount.errors()
    assert mount.process.stdout.read() == ""
    (line,) = mount.errors().splitlines()
    return line


def error_number(path: Path, mode: str = "r") -> int | None:
    try:
        path.open(mode).close()
    except OSError as error:
        return error.errno
    return None


# Ending


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_saves_open_files_and_unmounts(
    make_mount: MakeMount, client: Client, folder: str, number: int
) -> None:
    mount = make_mount(folder).ready()
    descriptor = os.open(mount.path / "open", os.O_WRONLY | os.O_CREAT)
    os.write(descriptor, b"unsaved")
    mount.process.send_signal(number)
    assert mount.exit_status() == 0
    with suppress(OSError):
        os.close(descriptor)
    assert (is_mounted(mount.path), mount.errors()) == (False, "")
    assert client.read(f"{folder}open").content == b"unsaved"


WRITER = """
import mmap, os, sys
file = os.open(sys.argv[1], os.O_RDWR)
mapped = mmap.mmap(file, 0)
print(mapped[:].decode(), flush=True)
for line in sys.stdin:
    exec(line)
    print("done", flush=True)
"""


@contextmanager
def writer_of(path: Path) -> Iterator[Callable[[str], None]]:
    """Let another process open and map a new file. Yield a function that runs a statement in that process."""

    def run(statement: str) -> None:
        print(statement, file=writer.stdin, flush=True)
        assert writer.stdout.readline() == "done\n"

    path.write_bytes(b"old")
    with python(WRITER, path) as writer:
        assert writer.stdout.readline() == "old\n"
        yield run


def test_a_signal_saves_writes_through_a_mapping(make_mount: MakeMount, client: Client, folder: str) -> None:
    mount = make_mount(folder).ready()
    with writer_of(mount.path / "file") as run:
        run("mapped[:] = b'new'")
        mount.process.terminate()
        assert (mount.exit_status(), mount.errors()) == (0, "")
    assert client.read(f"{folder}file").content == b"new"


@pytest.mark.parametrize("write", ["mapped[:] = b'new'", "os.write(file, b'new')"])
def test_writes_lost_at_the_end_give_status_5(own_cluster: testing.Cluster, make_mount: MakeMount, write: str) -> None:
    mount = make_mount(of=own_cluster, options=("--timeout", "2")).ready()
    with writer_of(mount.path / "file") as run:
        own_cluster.kill()
        run(write)
        mount.process.terminate()
        assert mount.exit_status() == 5
    assert "file: changes were not saved" in mount.errors()


@pytest.mark.parametrize(("is_closed", "status"), [(False, 5), (True, 0)])
def test_an_earlier_refusal_gives_status_5_unless_the_program_was_told(
    make_mount: MakeMount, cluster: testing.Cluster, folder: str, is_closed: bool, status: int
) -> None:
    mount = make_mount(folder).ready()
    assert invoke("fs", "--servers", *cluster.servers, "quota", folder, "--bytes", "5000").returncode == 0
    descriptor = os.open(mount.path / "file", os.O_WRONLY | os.O_CREAT)
    os.write(descriptor, bytes(10_000))
    until(lambda: "changes were not saved" in mount.errors())
    if is_closed:
        assert error_of(os.close, descriptor) == errno.EDQUOT
    mount.process.terminate()
    assert mount.exit_status() == status
    if not is_closed:
        error_of(os.close, descriptor)


def test_unmounting_after_an_outage_has_cost_writes_gives_status_5(
    own_cluster: testing.Cluster, make_mount: MakeMount
) -> None:
    mount = make_mount(of=own_cluster, options=("--timeout", "2")).ready()
    with writer_of(mount.path / "file") as run:  # The process exits without looking at the result of a close.
        own_cluster.kill()
        run("os.write(file, b'new')")
    subprocess.run(["fusermount3", "-u", "-z", mount.path], check=True)
    assert mount.exit_status() == 5


def test_unmounting_ends_all_processes(make_mount: MakeMount, tmp_path: Path) -> None:
    mount = make_mount("with, comma", path=tmp_path / "with space").ready()
    assert "is already mounted" in one_line(invoke("fs", "mount", mount.path))
    (helper,) = children(mount.process.pid)
    subprocess.run(["fusermount3", "-u", mount.path], check=True)
    assert (mount.exit_status(), mount.errors()) == (0, "")
    assert not is_running(helper)


def test_a_killed_process_leaves_a_mount_that_the_next_start_explains(make_mount: MakeMount) -> None:
    mount = make_mount().ready()
    mount.process.kill()
    until(lambda: error_number(mount.path / "file") == errno.ENOTCONN)
    line = one_line(invoke("fs", "mount", mount.path))
    assert line.endswith(f"is a mount whose process has ended: remove it with fusermount3 -u {mount.path}")
    subprocess.run(line.partition("remove it with ")[2].split(), check=True)
    assert not is_mounted(mount.path)


def test_the_mount_ends_if_it_can_no_longer_invalidate(make_mount: MakeMount) -> None:
    mount = make_mount().ready()
    os.kill(*children(mount.process.pid), signal.SIGKILL)
    assert "mount again" in complaint(mount)
    assert not is_mounted(mount.path)


# Starting


def test_mistakes_get_one_line_with_the_fix(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def line(*arguments: str | Path) -> str:
        done = invoke("fs", "mount", *arguments)
        assert done.returncode == 2
        return one_line(done)

    (tmp_path / "file").touch()
    assert f"create it with mkdir -p {tmp_path}/missing" in line(tmp_path / "missing")
    assert "isn't a directory" in line(tmp_path / "file")
    assert f"would hide {tmp_path}/spool, which it needs" in line("--spool", tmp_path / "spool", tmp_path)
    assert f"would hide {tmp_path}/file" in one_line(invoke("fs", "--ca", tmp_path / "file", "mount", tmp_path))
    monkeypatch.setenv("PATH", "")
    assert "fusermount3 isn't installed: install the package fuse3" in line(tmp_path)


def test_a_slip_in_the_folder_is_pointed_out(make_mount: MakeMount, client: Client, folder: str) -> None:
    client.write(f"{folder}file", b"content")
    right, misspelt, file = (make_mount(each) for each in (folder, f"x{folder}", f"{folder}file"))
    assert right.process.stdout.readline() == f"mounted {folder} on {right.path}\n"
    assert misspelt.process.stdout.readline() == f"mounted x{folder} on {misspelt.path} (no files yet)\n"
    assert f"{folder}file is a file" in complaint(file)


def test_an_interrupted_start_leaves_no_mount(make_mount: MakeMount) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        mount = make_mount(of=SimpleNamespace(servers=[f"127.0.0.1:{silent.getsockname()[1]}"]))
        with silent.accept()[0]:
            mount.process.send_signal(signal.SIGINT)
            assert (mount.exit_status(), mount.errors()) == (0, "")
    assert not is_mounted(mount.path)


def test_the_mount_point_can_be_the_working_directory(make_mount: MakeMount, tmp_path: Path, folder: str) -> None:
    mount = make_mount(folder, path=tmp_path, cwd=tmp_path, env=program_environment() | {"OLDPWD": str(tmp_path)})
    (mount.ready().path / "file").write_text("content")
    mount.process.terminate()
    assert mount.exit_status() == 0
    assert os.listdir(tmp_path) == []


def test_two_mounts_share_a_spool_directory(make_mount: MakeMount, client: Client, folder: str, tmp_path: Path) -> None:
    mounts = [make_mount("--spool", tmp_path / "spool", f"{folder}{number}") for number in range(2)]
    contents = [noise(number, 6 << 20) for number in range(2)]
    with ExitStack() as stack:
        for mount, content in zip(mounts, contents, strict=True):
            stack.enter_context((mount.ready().path / "file").open("wb")).write(content)
    assert [client.read(f"{folder}{number}/file").content for number in range(2)] == contents
    assert os.listdir(tmp_path / "spool") == []


# A small spool


@pytest.fixture
def cramped(mount, make_mount: MakeMount, folder: str, tmp_path: Path) -> Mounted:
    (tmp_path / "spool").mkdir()
    mount(tmp_path / "spool", 1 << 20)
    return make_mount("--spool", tmp_path / "spool", folder).ready()


def test_a_write_gets_room_by_saving_other_files(cramped: Mounted, client: Client, folder: str) -> None:
    contents = {"first": noise(1, 1 << 20), "second": noise(2, 3 << 20)}
    with ExitStack() as stack:
        for name, content in contents.items():
            stack.enter_context((cramped.path / name).open("wb")).write(content)
    assert {name: client.read(folder + name).content for name in contents} == contents
    assert cramped.errors() == ""


def test_a_full_spool_is_named(cramped: Mounted, tmp_path: Path) -> None:
    (tmp_path / "spool/other").write_bytes(bytes(1 << 20))
    assert error_of((cramped.path / "file").write_text, "content") == errno.ENOSPC
    assert f"can't write to {tmp_path}/spool: No space left on device" in cramped.errors()


def test_a_removed_sparse_file_takes_no_room_for_its_holes(cramped: Mounted) -> None:
    with (cramped.path / "sparse").open("w+b", buffering=0) as file:
        os.pwrite(file.fileno(), b"end", 8 << 20)
        os.fsync(file.fileno())
        (cramped.path / "sparse").unlink()
        file.write(b"start")
        assert os.pread(file.fileno(), 9 << 20, 0) == b"start".ljust(8 << 20, b"\0") + b"end"


# Options


def test_read_only_mounts_show_the_present_or_the_past(make_mount: MakeMount, client: Client, folder: str) -> None:
    client.keep(folder)
    client.write(f"{folder}gone/file", b"deleted")
    version = client.write(f"{folder}file", b"old")
    client.write(f"{folder}file", b"new")
    client.delete(f"{folder}gone/file")
    present, past = make_mount("--read-only", folder), make_mount("--at", str(version), folder)
    for mount, files in ((present, {"file": b"new"}), (past, {"file": b"old", "gone/file": b"deleted"})):
        root = mount.ready().path
        assert {str(path.relative_to(root)): path.read_bytes() for path in root.rglob("*") if path.is_file()} == files
        assert error_number(root / "file", "a") == error_number(root / "other", "w") == errno.EROFS


def test_a_mount_of_the_past_can_skip_unknown_files(make_mount: MakeMount, client: Client, folder: str) -> None:
    client.keep(folder, versions=1)
    versions = [client.write(f"{folder}sub/{name}", name) for name in ("quiet", "busy", "busy", "busy")]
    root = make_mount("--at", str(versions[1]), "--skip-unknown", folder).ready().path
    assert [path.read_bytes() for path in (root / "sub").iterdir()] == [b"quiet"]
    assert error_number(root / "sub/busy", "r") == errno.ENOENT


def test_a_user_mounts_with_tls(make_mount: MakeMount) -> None:
    with testing.cluster(tls=True) as cluster:

        def as_operator(*arguments: str) -> str:
            token = cluster.directory / "server-1/operator-token"
            done = invoke(
                "fs", "--servers", *cluster.servers, *tls, "--user", "operator", "--token-file", token, *arguments
            )
            assert done.returncode == 0, done.stderr
            return done.stdout.decode().strip()

        def mount(folder: str, token: str, user: str = "anna") -> Mounted:
            variables = program_environment() | {"QUINTET_USER": user, "QUINTET_TOKEN": token}
            return make_mount(folder, of=cluster, options=tls, env=variables)

        tls = ("--ca", cluster.tls.ca)
        as_operator("users", "add", "root", "--admin", "")
        token = as_operator("users", "add", "anna", "--read", "shop/", "--write", "shop/anna/")
        partial_token = as_operator("users", "add", "ben", "--write", "shop/anna/")
        as_operator("write", "shop/prices", "old")
        as_operator("users", "remove", "anyone")
        refused, allowed = [mount("shop/", "wrong"), mount("secret/", token)], mount("shop/", token)
        for each in refused:
            complaint(each)
            assert not is_mounted(each.path)
        (allowed.ready().path / "anna").mkdir()
        (allowed.path / "anna/file").write_text("hers")
        assert as_operator("cat", "shop/anna/file") == "hers"
        assert error_number(allowed.path / "file", "w") == errno.EACCES
        assert error_of(os.open, allowed.path / "prices", os.O_WRONLY) == errno.EACCES  # A shell would ignore close.
        assert (allowed.path / "prices").read_text() == "old"
        for top, parent in (("shop/", "."), ("", "shop")):
            shop = mount(top, partial_token, "ben").ready().path / parent
            assert os.listdir(shop) == ["anna"]
            (shop / "anna/file").write_text(f"his, through {parent}")
            assert as_operator("cat", "shop/anna/file") == f"his, through {parent}"
        file = mount("shop/anna/", partial_token, "ben").ready().path / "file"
        as_operator("users", "change", "ben", "--read", "shop/anna/")
        assert error_of(file.write_text, "refused") == error_of(os.open, file, os.O_WRONLY) == errno.EACCES


# Without the cluster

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


@pytest.fixture
def own_cluster() -> Iterator[testing.Cluster]:
    with testing.cluster() as running:
        yield running


def test_callers_can_be_ended_while_the_cluster_is_away(own_cluster: testing.Cluster, make_mount: MakeMount) -> None:
    mount = make_mount(of=own_cluster, options=("--timeout", "10m")).ready()
    calls = {
        "os.stat('missing')": signal.SIGINT,
        "os.listdir()": signal.SIGKILL,
        "os.mkdir('new')": signal.SIGTERM,
        "os.write(file, b'once'); os.fsync(file)": signal.SIGINT,
        "os.pread(file, 1, 0)": signal.SIGKILL,
    }
    with ExitStack() as stack, Client(own_cluster.servers) as client:
        callers = []
        for place, call in enumerate(calls):
            client.write(f"{place}/file", b"content ")
            callers.append(stack.enter_context(python(CALL.format(setup="", call=call), mount.path / str(place))))
            assert callers[-1].stdout.readline() == "ready\n"
        own_cluster.kill()
        for caller in callers:
            print(file=caller.stdin, flush=True)
            assert caller.stdout.readline() == "calling\n"
        for caller, number in zip(callers, calls.values(), strict=True):
            until(lambda caller=caller: is_waiting(caller.pid))
            caller.send_signal(number)
        assert all(caller.wait() for caller in callers)
    own_cluster.restart()
    assert (mount.path / "3/file").read_bytes() in {b"content ", b"content once"}
    mount.process.terminate()
    assert mount.exit_status() == 0


def test_a_signal_with_a_handler_ends_no_call(own_cluster: testing.Cluster, make_mount: MakeMount) -> None:
    mount = make_mount(of=own_cluster, options=("--timeout", "10m")).ready()
    calls = {
        "assert libc.open(b'file', os.O_RDONLY) > 0": signal.SIGALRM,
        "assert libc.mkdir(b'new', 0o700) == 0": signal.SIGTERM,
        "assert libc.write(file, b'once', 4) == 4": signal.SIGINT,
        "assert libc.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB) == 0": signal.SIGUSR1,
        "os.stat('missing')": signal.SIGKILL,
    }
    setup = "for name in 'ALRM', 'TERM', 'INT', 'USR1': signal.signal(signal.Signals['SIG' + name], lambda *_: None)"
    with ExitStack() as stack, Client(own_cluster.servers) as client:
        callers = []
        for place, call in enumerate(calls):
            client.write(f"{place}/file", b"")
            callers.append(stack.enter_context(python(CALL.format(setup=setup, call=call), mount.path / str(place))))
            assert callers[-1].stdout.readline() == "ready\n"
        own_cluster.kill()
        for caller, number in zip(callers, calls.values(), strict=True):
            print(file=caller.stdin, flush=True)
            assert caller.stdout.readline() == "calling\n"
            until(lambda caller=caller: is_waiting(caller.pid))
            caller.send_signal(number)
        callers.pop().wait()  # By now, the mount has looked at the earlier signals too.
        own_cluster.restart()
        assert [caller.wait() for caller in callers] == [0] * len(callers)
    assert (mount.path / "2/file").read_bytes() == b"once"


def test_calls_fail_after_the_timeout_and_the_mount_recovers(
    own_cluster: testing.Cluster, make_mount: MakeMount
) -> None:
    mount = make_mount(of=own_cluster, options=("--timeout", "2")).ready()
    own_cluster.kill()
    assert error_number(mount.path / "file", "w") == errno.EIO
    assert own_cluster.servers[0] in mount.errors()
    assert "is already mounted" in one_line(invoke("fs", "mount", mount.path))
    own_cluster.restart()
    until(lambda: error_number(mount.path / "file", "w") is None)
    own_cluster.kill()
    mount.process.terminate()
    assert mount.exit_status() == 0
