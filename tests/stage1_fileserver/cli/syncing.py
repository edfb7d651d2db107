"""Fixtures and helpers for the tests of ``bin/fs put`` and ``get``, which use the folder ``t/``."""

from __future__ import annotations

import json
import os
import shutil
import stat
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import quote

import pytest

from fileserver.client import Client, name_of
from tests.support.programs import Run, invoke
from tests.support.without_raft import Server, server_without_raft

FILE_BYTES_MAX = 32 << 20


@pytest.fixture(scope="module")
def running() -> Iterator[Server]:
    with server_without_raft(max_file_bytes=FILE_BYTES_MAX) as started:
        yield started


@pytest.fixture
def client(running: Server) -> Iterator[Client]:
    with Client(running.servers) as opened:
        yield opened
        opened.delete_all("t/")


@pytest.fixture
def fs(running: Server, client: Client, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Run:
    monkeypatch.chdir(tmp_path)
    return lambda *arguments: invoke("fs", "--servers", running.servers[0], *arguments)


@pytest.fixture(scope="module")
def exfat(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """A real file system that ignores case and modes, rounds times and has no links."""
    if os.geteuid() != 0:
        pytest.skip("needs to mount file systems, which takes root")
    missing = [each for each in ("mkfs.exfat", "mount.exfat-fuse", "losetup") if not shutil.which(each)]
    if missing:
        pytest.skip(", ".join(f"{each} isn't installed" for each in missing))
    image, mounted = tmp_path_factory.mktemp("image") / "exfat", tmp_path_factory.mktemp("exfat")
    with image.open("wb") as file:
        file.truncate(32 << 20)

    def run(*command: str | Path) -> str:
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout.strip()

    with ExitStack() as stack:
        run("mkfs.exfat", image)
        try:
            device = run("losetup", "--find", "--show", image)
            stack.callback(run, "losetup", "--detach", device)
            run("mount.exfat-fuse", device, mounted)
        except subprocess.CalledProcessError as error:
            pytest.skip(f"an image can't be mounted: {error.stderr}")
        stack.callback(run, "umount", "--lazy", mounted)
        yield mounted


def changes(done: subprocess.CompletedProcess[bytes], status: int = 0) -> list[str]:
    """Return the actions and paths in the output of --json."""
    assert done.returncode == status, done.stderr
    *lines, summary = map(json.loads, done.stdout.splitlines())
    assert summary["action"] == "summary"
    assert summary["transferred"] + summary["deleted"] + summary["failed"] == len(lines)
    return sorted(f"{line['action']} {line['path']}" for line in lines)


def paths(client: Client) -> list[str]:
    return [file.path for file in client.dir("t/", recursive=True)]


def write(client: Client, files: dict[str, bytes]) -> None:
    for path, content in files.items():
        client.write(name_of(path), content)


def command_for(running: Server, *arguments: str) -> list[str]:
    """Return the command that runs ``bin/fs`` as a process."""
    return [sys.executable, "-m", "fileserver.cli", "fs", "--servers", running.servers[0], *arguments]


def s3(running: Server, method: str, path: str, content: bytes = b"", **headers: str) -> dict[str, str]:
    """Send a request to the S3 port, and return the headers of its successful response."""
    with closing(HTTPConnection(str(running.address(port="s3")), timeout=60)) as connection:
        named = {key.replace("_", "-"): value for key, value in headers.items()}
        connection.request(method, "/" + quote(path), content, named)
        with connection.getresponse() as response:
            assert response.status < 300, response.read()
            return {key.lower(): value for key, value in response.getheaders()}


def modes(root: str) -> dict[str, str]:
    """Return the permissions of a directory and of everything in it, in octal."""
    found = (Path(root), *Path(root).rglob("*"))
    return {str(path.relative_to(root)): f"{stat.S_IMODE(path.lstat().st_mode):o}" for path in found}
