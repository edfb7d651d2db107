"""Appends that bypass the page cache write the same bytes as ordinary ones."""

from __future__ import annotations

import errno
import fcntl
import os
from collections.abc import Sequence
from pathlib import Path
from random import Random

import pytest

from raftnode.storage import direct_io
from raftnode.storage.direct_io import BLOCK_BYTES
from raftnode.storage.filesystem import OpenMode, OsFileSystem

SMALL_BUFFER_BYTES = 2 * BLOCK_BYTES


@pytest.fixture
def system() -> OsFileSystem:
    return OsFileSystem()


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "file"


def is_direct(handle: int) -> bool:
    return bool(fcntl.fcntl(handle, fcntl.F_GETFL) & os.O_DIRECT)


def small_buffer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(direct_io, "BUFFER_BYTES", SMALL_BUFFER_BYTES)


@pytest.mark.full
@pytest.mark.parametrize("seed", range(20))
def test_appended_data_can_be_read(
    system: OsFileSystem, path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    """Appends of all sizes, sometimes at an earlier offset or after other calls."""
    small_buffer(monkeypatch)
    rng = Random(seed)
    handle = system.open(path, OpenMode.CREATE)
    content = b""
    for _ in range(50):
        buffers = [rng.randbytes(rng.choice((0, 1, 100, 4000, 4096, 20_000))) for _ in range(rng.randint(1, 3))]
        offset = rng.randint(0, len(content)) if rng.random() < 0.2 else len(content)
        system.append(handle, buffers, offset)
        content = content[:offset] + b"".join(buffers)
        if rng.random() < 0.2:
            assert system.read(handle, len(content), 0) == content
    on_disk = path.read_bytes()
    assert on_disk[: len(content)] == content
    assert not any(on_disk[len(content) : len(content) + -len(content) % BLOCK_BYTES])
    system.close(handle)


def test_appending_to_a_file_written_in_another_way(system: OsFileSystem, path: Path) -> None:
    path.write_bytes(b"a" * 5000)
    handle = system.open(path, OpenMode.WRITE)
    system.append(handle, [b"b" * 10], 4990)
    system.append(handle, [b"c" * 10], 6000)
    system.close(handle)
    assert path.read_bytes()[:6010] == b"a" * 4990 + b"b" * 10 + bytes(1000) + b"c" * 10


@pytest.mark.linux("O_DIRECT")
def test_only_appends_are_direct(system: OsFileSystem, path: Path) -> None:
    handle = system.open(path, OpenMode.CREATE)
    system.append(handle, [b"abc"], 0)
    assert is_direct(handle)
    assert system.write(handle, [b"d"], 3, flush=True) == 1
    assert not is_direct(handle)
    system.append(handle, [b"e"], 4)
    assert is_direct(handle)
    assert system.read(handle, 5, 0) == b"abcde"
    assert not is_direct(handle)
    system.close(handle)


@pytest.mark.parametrize("missing", ["O_DIRECT", "F_SETFL"])
def test_without_direct_writes(system: OsFileSystem, path: Path, monkeypatch: pytest.MonkeyPatch, missing: str) -> None:
    if missing == "O_DIRECT":
        monkeypatch.setattr(direct_io, "_FLAG", 0)
    else:
        fail_fcntl(monkeypatch, errno.EINVAL)
    handle = system.open(path, OpenMode.CREATE)
    system.append(handle, [b"abc", b"def"], 0)
    system.append(handle, [b"ghi"], 6)
    assert system.size(handle) == 9
    assert path.read_bytes() == b"abcdefghi"
    system.close(handle)


@pytest.mark.parametrize("missing", ["flag", "9p", "fuse.mergerfs", "virtiofs", "overlay", "nfs4", ""])
@pytest.mark.linux("fdatasync")
def test_without_writes_that_flush_each_one_is_flushed(
    system: OsFileSystem, path: Path, monkeypatch: pytest.MonkeyPatch, missing: str
) -> None:
    """Builds of Python for old systems don't have the flag, and some file systems ignore it."""
    calls: list[str] = []

    def write(handle: int, buffers: Sequence[memoryview], offset: int, flags: int) -> int:
        assert not flags
        calls.append("write")
        return sum(map(len, buffers))

    if missing == "flag":
        monkeypatch.setattr(direct_io, "_FLUSHING_WRITE", 0)
    else:
        monkeypatch.setattr(direct_io, "_file_system", lambda handle: missing)
    monkeypatch.setattr(os, "pwritev", write)
    monkeypatch.setattr(os, "fdatasync", lambda handle: calls.append("flush"))
    handle = system.open(path, OpenMode.CREATE)
    system.append(handle, [b"abc"], 0)
    system.append(handle, [b"def"], 3)
    assert calls == ["write", "flush"] * 2
    system.close(handle)


def fail_fcntl(monkeypatch: pytest.MonkeyPatch, error: int) -> None:
    def fail(handle: int, command: int, argument: int = 0) -> int:
        if command == fcntl.F_SETFL:
            raise OSError(error, os.strerror(error))
        return 0

    monkeypatch.setattr(fcntl, "fcntl", fail)


@pytest.mark.linux("O_DIRECT")
def test_errors_other_than_missing_support_are_raised(
    system: OsFileSystem, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fail_fcntl(monkeypatch, errno.EIO)
    handle = system.open(path, OpenMode.CREATE)
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        system.append(handle, [b"abc"], 0)
    system.close(handle)


@pytest.mark.linux("O_DIRECT")
def test_direct_mode_is_accepted_but_direct_writes_are_refused(
    system: OsFileSystem, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As on a disk with larger sectors."""
    write = os.pwritev

    def refuse(handle: int, buffers: Sequence[memoryview], offset: int, flags: int = 0) -> int:
        if is_direct(handle):
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        return write(handle, buffers, offset, flags)

    monkeypatch.setattr(os, "pwritev", refuse)
    handle = system.open(path, OpenMode.CREATE)
    system.append(handle, [b"abc"], 0)
    system.append(handle, [b"def"], 3)
    assert not is_direct(handle)
    system.close(handle)
    assert path.read_bytes() == b"abcdef"


def test_appending_again_after_a_failed_write(
    system: OsFileSystem, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    handle = system.open(path, OpenMode.CREATE)
    system.append(handle, [b"abc"], 0)
    write, errors = os.pwritev, [errno.ENOSPC]

    def fail_once(handle: int, buffers: Sequence[memoryview], offset: int, flags: int = 0) -> int:
        if errors:
            error = errors.pop()
            raise OSError(error, os.strerror(error))
        return write(handle, buffers, offset, flags)

    monkeypatch.setattr(os, "pwritev", fail_once)
    with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
        system.append(handle, [b"xyz"], 3)
    system.append(handle, [b"def"], 3)
    system.close(handle)
    assert path.read_bytes().rstrip(b"\0") == b"abcdef"


def test_short_writes_are_continued(system: OsFileSystem, path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write = os.pwritev

    def cut(handle: int, buffers: Sequence[memoryview], offset: int, flags: int = 0) -> int:
        return min(write(handle, buffers, offset, flags), BLOCK_BYTES + 100)

    monkeypatch.setattr(os, "pwritev", cut)
    content = Random(1).randbytes(5 * BLOCK_BYTES)
    handle = system.open(path, OpenMode.CREATE)
    system.append(handle, [content], 0)
    system.close(handle)
    assert path.read_bytes() == content


@pytest.mark.linux("O_DIRECT")
def test_a_write_of_less_than_a_block_means_that_the_disk_is_full(
    system: OsFileSystem, path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "pwritev", lambda handle, buffers, offset, flags=0: 100)
    handle = system.open(path, OpenMode.CREATE)
    with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
        system.append(handle, [b"abc"], 0)
    system.close(handle)
