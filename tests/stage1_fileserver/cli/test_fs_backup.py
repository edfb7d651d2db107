"""``bin/fs backup`` and ``bin/fs copy`` with in-memory servers."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from fileserver.config import Address
from tests.support.processes import Process
from tests.support.programs import Run, awaited, invoke, one_line, program
from tests.support.standalone import standalone_server

LARGE = os.urandom(3 * 2**20)


@pytest.fixture
def other() -> Iterator[Address]:
    """The server to copy to."""
    with standalone_server() as address:
        yield address


@pytest.mark.full
def test_a_copy_has_contents_and_expiry(fs: Run, other: Address) -> None:
    for number in range(20):
        fs("write", f"copy/{number:02}", f"content {number}")
    fs("write", "copy/large", content=LARGE)
    fs("write", "copy/session", "x", "--expires", "1000")
    fs("write", "elsewhere", "x")
    done = fs("copy", "--to", str(other), "copy/")
    assert (done.returncode, done.stdout, done.stderr) == (0, b"22 files copied\n", b"")
    there = invoke("fs", "--servers", str(other), "list").stdout.splitlines()
    assert len(there) == 22
    assert 900 < int(there[-1].split()[3]) <= 1000
    assert invoke("fs", "--servers", str(other), "read", "copy/07").stdout == b"content 7"
    assert invoke("fs", "--servers", str(other), "read", "copy/large").stdout == LARGE


def test_a_prefix_that_matches_nothing_is_named(fs: Run, other: Address) -> None:
    assert b"no file's name begins with /copy/" in fs("copy", "--to", str(other), "/copy/").stderr


@pytest.mark.usefixtures("skipped_pauses")
def test_a_copy_to_nowhere(fs: Run) -> None:
    fs("write", "copy/x", "x")
    done = fs("--timeout", "30", "copy", "--to", "127.0.0.1:1")
    assert (done.returncode, one_line(done)) == (4, "--to: no server answers at 127.0.0.1:1 (Connection refused)")
    assert fs("copy", "--to", "").returncode == 2


def test_a_cluster_is_not_copied_to_itself(fs: Run, alone: Address) -> None:
    """Newer changes would be overwritten by older ones."""
    version = fs("write", "copy/x", "x").stdout
    done = fs("copy", "--to", f"{alone},127.0.0.1:1")
    assert done.returncode == 2
    assert one_line(done).startswith(f"--to: {alone} belongs to the cluster to copy from")
    assert fs("stat", "copy/x").stdout.split()[0] == version.strip()


def test_a_backup_is_not_overwritten_by_accident(fs: Run, tmp_path: Path) -> None:
    path = tmp_path / "backup"
    first = fs("backup", path)
    assert first.returncode == 0
    assert first.stdout.startswith(b"%b: " % os.fsencode(path))
    content = path.read_bytes()
    again = fs("backup", path)
    assert (again.returncode, one_line(again)) == (
        2,
        f"{path} exists already: choose another name, or use --overwrite, which discards that file",
    )
    assert path.read_bytes() == content
    assert one_line(fs("backup", path.parent)).endswith("isn't a regular file: choose another name, or use --into DIR")
    fs("write", "backup/x", "x")
    assert fs("backup", "--overwrite", path).returncode == 0
    assert path.read_bytes() != content


@pytest.mark.full
@pytest.mark.linux("prlimit")
def test_a_backup_that_cannot_be_written(fs: Run, alone: Address, tmp_path: Path) -> None:
    fs("write", "backup/large", content=LARGE)
    done = program("fs", "--servers", str(alone), "backup", tmp_path / "missing" / "backup")
    assert (done.returncode, one_line(done)) == (6, f"{tmp_path}/missing/backup: No such file or directory")
    small = ("prlimit", "--fsize=100", sys.executable, "-m", "fileserver.cli", "fs", "--servers", str(alone))
    full = subprocess.run([*small, "backup", tmp_path / "backup"], capture_output=True, check=False, timeout=60)
    assert (full.returncode, one_line(full)) == (6, f"{tmp_path}/backup: File too large")
    done = invoke("fs", "--servers", "127.0.0.1:1", "--timeout", "0.1", "backup", tmp_path / "backup")
    assert done.returncode == 4
    assert [*tmp_path.iterdir()] == []


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_an_interrupted_backup_leaves_nothing_behind(fs: Run, tmp_path: Path, number: int) -> None:
    """It waits for a server that doesn't answer."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        servers = f"127.0.0.1:{silent.getsockname()[1]}"
        command = [sys.executable, "-m", "fileserver.cli", "fs", "--servers", servers, "backup", str(tmp_path / "b")]
        with Process(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
            awaited(lambda: [*tmp_path.iterdir()], process)
            process.send_signal(number)
            assert process.communicate(timeout=60) == (b"", b"")
            assert process.returncode == -number
    assert [*tmp_path.iterdir()] == []


@pytest.mark.full
@pytest.mark.parametrize("arguments", [("restore", "b", "--only", "t/"), ("get", "t/", "out")])
@pytest.mark.linux("namespaces")
def test_a_signal_is_no_success_for_the_first_process_of_a_container(
    tmp_path: Path, arguments: tuple[str, ...]
) -> None:
    """Such a process ignores the signals that it doesn't handle, even its own."""
    isolated = ["unshare", "--map-root-user", "--pid", "--kill-child"]
    if not shutil.which("unshare") or subprocess.run([*isolated, "true"], check=False).returncode:
        pytest.skip("no namespace can be made here")
    (tmp_path / "b").touch()
    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.settimeout(60)
        servers = f"127.0.0.1:{silent.getsockname()[1]}"
        command = [*isolated, sys.executable, "-m", "fileserver.cli", "fs", "--servers", servers, *arguments]
        with Process(command, cwd=tmp_path) as process, silent.accept()[0]:
            os.kill(int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_bytes()), signal.SIGTERM)
            assert process.wait(60) == 128 + signal.SIGTERM


@pytest.mark.parametrize("target", ["s3://bucket/x", "nas:/backups", "me@nas:backups", "sftp:nas:/backups"])
def test_a_target_on_another_host_does_not_become_a_local_directory(
    fs: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, target: str
) -> None:
    monkeypatch.chdir(tmp_path)
    fs("write", "far/x", "x")
    for command in ("backup", "--into"), ("backup",), ("get", "far/"):
        done = fs(*command, target)
        assert (done.returncode, "on this machine" in one_line(done), os.listdir()) == (2, True, [])
    os.mkdir(target.partition("/")[0])
    for local in target, "2026-05-04T09:00:00":
        assert fs("get", "far/", local).returncode == 0
