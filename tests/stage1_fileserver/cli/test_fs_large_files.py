"""The commands of ``bin/fs`` stream files that are too large to be held in memory."""

from __future__ import annotations

import os
import random
import subprocess
import sys
import tracemalloc
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from fileserver.backup import dumps
from fileserver.cli.fs import main
from fileserver.client import Client
from fileserver.config import Address
from tests.support.processes import Process
from tests.support.programs import Run, invoke
from tests.support.standalone import standalone_server

pytestmark = pytest.mark.full

MIB = 1 << 20
LARGE = random.Random(1).randbytes(MIB) * 20 + b"end"


@pytest.fixture(autouse=True)
def small_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dumps, "COLLECTED_BYTES_MAX", MIB)
    monkeypatch.setattr("fileserver.cli.fs_commands.files.content.COLLECTED_BYTES_MAX", MIB)


@pytest.fixture(scope="module")
def local(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("large") / "file"
    path.write_bytes(LARGE)
    return path


@contextmanager
def little_memory() -> Iterator[None]:
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < len(LARGE) / 2
    finally:
        tracemalloc.stop()


def content_at(server: Address, name: str) -> bytes:
    with Client([server]) as client:
        return client.read(name).content


def test_writing_reading_and_reverting(fs: Run, alone: Address, local: Path, tmp_path: Path) -> None:
    with little_memory():
        version = fs("write", "file", "--file", local).stdout.decode().strip()
        fs("write", "file", "other")
        assert fs("revert", "file", "--version", version).returncode == 0
        with pytest.MonkeyPatch.context() as patch, (tmp_path / "copy").open("w") as output:
            patch.setattr(sys, "stdout", output)
            main(["--servers", str(alone), "read", "file"], standalone_mode=False)
    assert (tmp_path / "copy").read_bytes() == LARGE


def test_a_pipe_is_one_change(fs: Run, alone: Address, local: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    version = int(fs("write", "pipe", "start").stdout)
    monkeypatch.setattr("tempfile.tempdir", os.devnull)
    with Process(["cat", local], stdout=subprocess.PIPE) as source, little_memory():
        assert source.stdout is not None
        assert int(fs("append", "pipe", "--file", f"/dev/fd/{source.stdout.fileno()}").stdout) == version + 1
    assert content_at(alone, "pipe") == b"start" + LARGE


def test_backing_up_restoring_and_copying(tmp_path: Path) -> None:
    files = {"a": b"small", "b": LARGE, "c": LARGE[: MIB + 1], "d": LARGE[:MIB]}
    with standalone_server() as first, standalone_server() as second:
        with Client([first]) as client:
            for name, content in files.items():
                client.write(name, content)
        with little_memory():
            assert invoke("fs", "--servers", str(first), "backup", tmp_path / "backup").returncode == 0
            assert invoke("fs", "--servers", str(second), "restore", tmp_path / "backup").returncode == 0
        with Client([first]) as client:
            for name in files:
                client.delete(name)
        with little_memory():
            assert invoke("fs", "--servers", str(second), "copy", "--to", str(first)).stdout == b"4 files copied\n"
        assert {name: content_at(first, name) for name in files} == files
