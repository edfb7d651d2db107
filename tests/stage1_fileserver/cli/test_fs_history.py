"""``bin/fs`` with earlier versions of files."""

from __future__ import annotations

import getpass
import socket
import subprocess
import sys
from contextlib import ExitStack

import pytest
import trio

from fileserver.client import AsyncClient
from fileserver.config import Address
from fileserver.server.alone import serve_alone
from tests.support.processes import Process
from tests.support.programs import Run, on_terminal, one_line
from tests.support.scripted_server import in_thread

pytestmark = pytest.mark.full


def write(fs: Run, name: str, content: str) -> str:
    """Write a file and return its version."""
    return fs("write", name, content).stdout.decode().strip()


@pytest.fixture(autouse=True)
def user(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("QUINTET_CLIENT", "anna")


def test_log_lists_changes(fs: Run) -> None:
    first = write(fs, "log/a", "one")
    write(fs, "log-b", "other")
    last = fs("append", "log/a", "more").stdout.decode().strip()
    changes = [line.split() for line in fs("log", "--name", "log/").stdout.decode().splitlines()]
    assert [[*change[:4], change[5]] for change in changes] == [
        [first, "write", "log/a", "3", "anna"],
        [last, "append", "log/a", "4", "anna"],
    ]
    assert fs("log", "--since", last, "--client", "anna").stdout.startswith(f"{last} append log/a 4 ".encode())
    assert fs("log", "--since", last, "--client", "bob").stdout == b""


def test_changes_are_recorded_under_the_name_of_the_user(fs: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("QUINTET_CLIENT")
    version = write(fs, "a", "")
    assert fs("log", "--since", version).stdout.decode().split()[5] == f"{getpass.getuser()}@{socket.gethostname()}"
    monkeypatch.setenv("QUINTET_CLIENT", "a b")
    assert "white space" in one_line(fs("write", "a", "x"))


def test_terminals_show_a_table_with_every_character_of_names(fs: Run, alone: Address) -> None:
    version = write(fs, "shown/\u202ea", "12345")
    done = on_terminal(80, "fs", "--servers", str(alone), "log", "--since", version)
    headings, line = done.stdout.decode().splitlines()
    assert "seconds ago" in headings
    assert line.startswith(f"{version:>12}  ")
    assert line.endswith("  shown/\\u202ea")


def test_log_follows_new_changes(fs: Run, alone: Address) -> None:
    command = [
        sys.executable,
        "-m",
        "fileserver.cli",
        "fs",
        "--servers",
        str(alone),
        "log",
        "--follow",
        "--name",
        "new/",
    ]
    version = write(fs, "new/a", "")
    with Process(command, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stdout.readline().startswith(f"{version} write new/a 0 ".encode())
        write(fs, "other", "")
        version = write(fs, "new/b", "five!")
        assert process.stdout.readline() == f"{version} write new/b 5 0 anna\n".encode()
        process.terminate()


async def test_log_follows_into_a_cluster_with_lower_versions(nursery: trio.Nursery) -> None:
    async def write_all(*names: str) -> None:
        async with AsyncClient(address) as client:
            for name in names:
                await client.write(name, "")

    with ExitStack() as stack:
        async with trio.open_nursery() as first:
            port = await first.start(serve_alone, "127.0.0.1", 0)
            address = f"127.0.0.1:{port}"
            await write_all("a", "b")
            command = [sys.executable, "-m", "fileserver.cli", "fs", "--servers", address, "log", "--follow"]
            process = stack.enter_context(Process(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT))
            stack.callback(process.terminate)
            for line in (b"1 write a ", b"2 write b "):
                assert (await in_thread(process.stdout.readline)).startswith(line)
            first.cancel_scope.cancel()
        await nursery.start(serve_alone, "127.0.0.1", port)
        assert b"restored or replaced" in await in_thread(process.stdout.readline)
        await write_all("c", "d", "e")
        assert (await in_thread(process.stdout.readline)).startswith(b"1 write c ")


def test_revert_brings_a_version_back_and_keeps_the_expiry(fs: Run) -> None:
    old = write(fs, "r", "old")
    fs("write", "r", "new", "--expires", "500")
    assert fs("read", "r", "--version", old).stdout == b"old"
    version = fs("revert", "r", "--version", old).stdout.decode().strip()
    assert fs("read", "r").stdout == b"old"
    assert fs("stat", "r").stdout.split()[:2] == [version.encode(), b"3"]
    assert int(fs("stat", "r").stdout.split()[2]) > 400
    fs("delete", "r")
    fs("revert", "r", "--version", old)
    assert fs("stat", "r").stdout.endswith(b" 3 0\n")


@pytest.mark.parametrize("command", ["read", "revert"])
def test_a_version_without_the_file(fs: Run, command: str) -> None:
    other = int(write(fs, "other", ""))
    write(fs, "gone", "")
    fs("delete", "gone")
    for version in other, other + 2, other + 3:
        done = fs(command, "gone", "--version", str(version))
        assert (done.returncode, one_line(done).partition(":")[0]) == (1, f"gone has no version {version}")
