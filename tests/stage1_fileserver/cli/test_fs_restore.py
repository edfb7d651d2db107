"""``bin/fs restore`` with in-memory servers."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from fileserver.client import Client
from fileserver.config import Address
from tests.support.processes import Process
from tests.support.programs import Run, invoke, on_terminal, one_line, program
from tests.support.standalone import standalone_server

pytestmark = pytest.mark.full

LARGE = os.urandom(2**20)
FILES = 1200
"""More than go into one batch."""


@pytest.fixture
def backup(alone: Address, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A backup of many files."""
    with Client([alone]) as client:
        for number in range(FILES):
            client.write(f"small/{number}", b"%d" % number)
        client.write("large", LARGE)
        client.write("session", b"x", expires_in_seconds=1000)
        client.delete("small/0")
    with socket.create_connection((alone.host, alone.port), timeout=10) as connection:
        connection.sendall(b"flags 5 write flagged 1\r\nx\r\n")
        assert connection.recv(100).startswith(b"OK ")
    path = tmp_path_factory.mktemp("backup") / "backup"
    assert invoke("fs", "--servers", str(alone), "backup", path).returncode == 0
    return path


@pytest.fixture
def empty() -> Iterator[Address]:
    """A new server."""
    with standalone_server() as address:
        yield address


@pytest.fixture
def new(empty: Address) -> Run:
    """Run ``bin/fs`` with the new server."""
    return partial(invoke, "fs", "--servers", str(empty))


def test_everything_comes_back_and_no_version_is_used_again(fs: Run, backup: Path, new: Run, empty: Address) -> None:
    done = new("restore", backup)
    assert (done.returncode, done.stdout[:20]) == (0, b"1,202 files restored")
    assert [line.partition(b": ")[0] for line in done.stderr.splitlines()] == [b"to do"] * 2
    assert b"cluster.json" in done.stderr
    assert b"certbot" not in done.stderr
    assert b"on a machine with systemd" in done.stderr.partition(b"--service")[0]
    before_deleting = done.stderr.partition(b"copy --delete")[0]
    assert b"standby may have newer files" in before_deleting
    assert b"copy back" in before_deleting
    before, after = ([line.split() for line in run("list").stdout.splitlines()] for run in (fs, new))
    assert [fields[:3] for fields in after] == [fields[:3] for fields in before]
    assert {int(fields[3]) > 900 for fields in after if fields[0] == b"session"} == {True}
    assert new("read", "large").stdout == LARGE
    with socket.create_connection((empty.host, empty.port), timeout=10) as connection:
        connection.sendall(b"dump flagged\r\n")
        with connection.makefile("rb") as reply:
            assert reply.readline().startswith(b"DUMP ")
            assert reply.readline().endswith(b" flagged 5\r\n")
    assert new("read", "small/1199").stdout == b"1199"
    last = int(fs("write", "later", "x").stdout)
    assert int(new("write", "later", "x").stdout) > last + 10**9


def test_a_damaged_backup_changes_nothing(backup: Path, new: Run, tmp_path: Path) -> None:
    content = backup.read_bytes()
    damaged = tmp_path / "damaged"
    flipped = content[:-100] + bytes([content[-100] ^ 1]) + content[-99:]
    for number, bad in enumerate((content[:-1], flipped, b"", b"unrelated")):
        damaged.write_bytes(bad)
        done = new("restore", damaged)
        assert done.returncode == 2
        assert one_line(done).startswith(f"{damaged} can't be restored: it is")
        assert int(new("write", "x", "x").stdout) == number + 1, "the cluster is as before"
    done = new("restore", tmp_path / "missing")
    assert done.returncode == 1
    assert one_line(done).startswith(f"{tmp_path}/missing: No such file or directory: restore reads a backup")


def test_a_backup_can_be_checked_without_a_cluster(backup: Path, tmp_path: Path) -> None:
    check = partial(invoke, "fs", "--servers", "127.0.0.1:1", "restore", "--check")
    assert check(backup).stdout.startswith(b"1,202 files in a good backup, as they were at version ")
    (tmp_path / "cut").write_bytes(backup.read_bytes()[:-1])
    assert check(tmp_path / "cut").returncode == 2


def test_only_a_new_cluster_takes_a_backup(fs: Run, backup: Path) -> None:
    before = versions(fs)
    done = fs("restore", backup)
    assert done.returncode == 2
    assert one_line(done).startswith("this cluster isn't new: ")
    assert versions(fs) == before


def test_a_finished_restore_can_be_repeated(fs: Run, new: Run, tmp_path: Path) -> None:
    """A client that missed the last reply can't tell that the restore has finished."""
    for name in ("other", "backup"):
        fs("write", "file", name)
        assert fs("backup", tmp_path / name).returncode == 0
    first = new("restore", tmp_path / "backup")
    again = new("restore", tmp_path / "backup")
    assert (again.returncode, again.stdout) == (0, first.stdout)
    assert again.stderr.startswith(b"nothing was changed: ")
    assert again.stderr.endswith(first.stderr)
    assert new("restore", tmp_path / "other").returncode == 2
    assert versions(new) == versions(fs)


def test_a_repeated_restore_does_not_report_removed_users(alone, fs, empty, new, tmp_path) -> None:
    with Client([alone]) as client:
        token = client.users.add("root", admin=[""])
    (tmp_path / "token").write_text(token)
    assert fs("--user", "root", "--token-file", tmp_path / "token", "backup", tmp_path / "backup").returncode == 0
    assert b"admins are now: root" in new("restore", tmp_path / "backup").stderr
    with Client([empty], auth=("root", token)) as client:
        client.users.remove_all()
    again = new("restore", tmp_path / "backup")
    assert again.returncode == 0
    assert b"admins are now" not in again.stderr


@pytest.mark.parametrize("command", ["write file new", "write added new", "delete file", "touch file 1000"])
def test_a_repeated_restore_fails_after_a_change(fs: Run, new: Run, tmp_path: Path, command: str) -> None:
    fs("write", "file", "old")
    assert fs("backup", tmp_path / "backup").returncode == 0
    assert new("restore", tmp_path / "backup").returncode == 0
    assert new(*command.split()).returncode == 0
    again = new("restore", tmp_path / "backup")
    assert again.returncode == 2
    assert one_line(again).startswith("this cluster isn't new: an earlier run finished")


def versions(fs: Run) -> list[list[bytes]]:
    return [line.split()[:2] for line in fs("list").stdout.splitlines()]


@pytest.mark.usefixtures("skipped_pauses")
def test_an_interrupted_restore_can_be_repeated(backup: Path, empty: Address, new: Run) -> None:
    """Until then the cluster says why it does nothing else."""
    checksum = backup.read_bytes()[-32:].hex()
    with socket.create_connection((empty.host, empty.port)) as client:
        client.sendall(b"import %b 1204\r\nimport-file small/1 2 1\r\n1\r\n" % checksum.encode())
        with client.makefile("rb") as replies:
            assert [replies.readline()[:3] for _ in range(2)] == [b"OK "] * 2
    for command in (["write", "x", "y"], ["read", "small/1"], ["list"]):
        done = new("--timeout", "1", *command)
        assert done.returncode == 4
        assert "a backup is being restored; if that was interrupted, restore it again" in one_line(done)
    assert new("restore", backup).returncode == 0
    assert len(new("list").stdout.splitlines()) == FILES + 2


@pytest.mark.parametrize(("output", "source"), [("-", "-"), ("/dev/stdout", "/dev/stdin")])
def test_a_backup_goes_through_pipes(
    fs: Run, alone: Address, backup: Path, empty: Address, output: str, source: str
) -> None:
    saved = program("fs", "--servers", str(alone), "backup", output)
    assert saved.returncode == 0
    assert b" files (" in saved.stderr
    there = partial(program, "fs", "--servers", str(empty))
    assert there("restore", "--check", source, content=saved.stdout).returncode == 0

    cut = there("restore", source, content=saved.stdout[:-1])
    assert cut.returncode == 2
    assert one_line(cut).endswith(f"it is incomplete: it ends at byte {len(saved.stdout) - 1}")
    with Client([empty]) as client:
        assert client.status()["version"] == 0
        assert there("restore", source, content=saved.stdout).returncode == 0
        assert client.read("large").content == LARGE
        assert len(client.list()) == len(versions(fs))


@pytest.mark.full
def test_the_summary_stays_out_of_a_backup_that_also_gets_standard_error(fs: Run, alone: Address) -> None:
    command = [sys.executable, "-m", "fileserver.cli", "fs", "--servers", str(alone), "backup", "-"]
    saved = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, check=True, timeout=60)
    assert fs("restore", "--check", "-", content=saved.stdout).returncode == 0


def test_a_backup_fails_if_its_pipe_closes_early(alone: Address, backup: Path) -> None:
    """Other commands treat that as success, for the sake of `head`."""
    command = [sys.executable, "-m", "fileserver.cli", "fs", "--servers", str(alone), "backup", "-"]
    with Process(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        assert process.stdout.read(7) == b"quintet"
        process.stdout.close()
        assert (process.stderr.read(), process.wait(60)) == (b"standard output: Broken pipe\n", 6)


def test_a_backup_is_not_written_to_a_terminal(alone: Address) -> None:
    done = on_terminal(80, "fs", "--servers", str(alone), "backup", "-")
    assert done.returncode == 2
    assert one_line(done).startswith("a backup isn't text")
