"""The real file system, where it does more than make a system call."""

from __future__ import annotations

import errno
import os
from collections.abc import Sequence
from pathlib import Path

import pytest

from raftnode.buffers import Chunk
from raftnode.storage import filesystem
from raftnode.storage.direct_io import BLOCK_BYTES
from raftnode.storage.filesystem import BUFFERS_MAX, OpenMode, OsFileSystem, opened, write_all
from tests.stage3_raftnode.storage.fuse_file import mounted_fuse_file


@pytest.fixture
def system() -> OsFileSystem:
    return OsFileSystem()


class ShortWrites(OsFileSystem):
    """Writes only a few bytes at a time, as can happen after a signal or on a full disk."""

    def __init__(self, size_bytes: int) -> None:
        super().__init__()
        self.size_bytes = size_bytes
        self.calls = 0

    def write(self, handle: int, buffers: Sequence[Chunk], offset: int, *, flush: bool) -> int:
        self.calls += 1
        data = b"".join(buffers)[: self.size_bytes]
        return super().write(handle, [data], offset, flush=flush)


def content_after(system: OsFileSystem, path: Path, buffers: Sequence[Chunk], *, flush: bool) -> bytes:
    handle = system.open(path, OpenMode.CREATE)
    write_all(system, handle, buffers, 3, flush=flush)
    system.close(handle)
    return path.read_bytes()


@pytest.mark.parametrize("size_bytes", [1, 2, 3, 5, 100])
def test_short_writes_are_continued(tmp_path: Path, size_bytes: int) -> None:
    buffers: list[Chunk] = [b"abc", b"", bytearray(b"de"), memoryview(b"fghij")]
    assert content_after(ShortWrites(size_bytes), tmp_path / "file", buffers, flush=True) == b"\0\0\0abcdefghij"


def test_more_buffers_than_one_call_accepts(system: OsFileSystem, tmp_path: Path) -> None:
    buffers = [b"%d," % number for number in range(2 * BUFFERS_MAX + 1)]
    assert content_after(system, tmp_path / "file", buffers, flush=False)[3:] == b"".join(buffers)
    assert os.sysconf("SC_IOV_MAX") >= BUFFERS_MAX


def test_every_write_is_flushed_where_the_flag_for_it_does_nothing(system: OsFileSystem, tmp_path: Path) -> None:
    with mounted_fuse_file(tmp_path / "file") as file:
        handle = system.open(file.path, OpenMode.WRITE)
        system.append(handle, [bytes(BLOCK_BYTES)], 0)
        system.append(handle, [bytes(BLOCK_BYTES)], BLOCK_BYTES)
        system.write(handle, [b"a"], 0, flush=True)
        system.close(handle)
        assert file.calls == ["write", "flush"] * 3


@pytest.mark.linux("fdatasync")
def test_a_system_whose_writes_cannot_flush(
    system: OsFileSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The system refuses the flag, as gVisor does."""
    flushed: list[int] = []
    write = os.pwritev

    def refuse_flags(handle: int, buffers: Sequence[Chunk], offset: int, flags: int = 0) -> int:
        if flags:
            raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))
        return write(handle, buffers, offset)

    monkeypatch.setattr(os, "pwritev", refuse_flags)
    monkeypatch.setattr(os, "fdatasync", flushed.append)
    first, second = (system.open(tmp_path / name, OpenMode.CREATE) for name in "ab")
    system.append(first, [b"abc"], 0)
    system.append(first, [b"def"], 3)
    system.append(second, [b"abc"], 0)
    assert system.write(second, [b"def"], 3, flush=True) == 3
    assert len(flushed) == 4
    for handle in (first, second):
        assert system.read(handle, 6, 0) == b"abcdef"
        system.close(handle)


@pytest.mark.parametrize("can_set_room_aside", [pytest.param(True, marks=pytest.mark.linux("posix_fallocate")), False])
def test_reserved_space_reads_as_zeros(
    system: OsFileSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, can_set_room_aside: bool
) -> None:
    monkeypatch.setattr(filesystem, "_ALLOCATES", can_set_room_aside)
    size_bytes = 1 << 20
    handle = system.open(tmp_path / "file", OpenMode.CREATE)
    system.allocate(handle, size_bytes)
    assert system.read(handle, 2 * size_bytes, 0) == bytes(size_bytes)
    assert (os.fstat(handle).st_blocks * 512 >= size_bytes) == can_set_room_aside
    system.close(handle)


@pytest.mark.linux("posix_fallocate")
def test_a_file_system_that_cannot_reserve_space(
    system: OsFileSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    errors = [errno.EOPNOTSUPP, errno.ENOSPC]

    def fail(*_: int) -> None:
        raise OSError(errors.pop(0), "no")

    monkeypatch.setattr(os, "posix_fallocate", fail)
    handle = system.open(tmp_path / "file", OpenMode.CREATE)
    system.allocate(handle, 5)
    assert system.read(handle, 10, 0) == bytes(5)
    with pytest.raises(OSError, match="no") as caught:
        system.allocate(handle, 5)
    assert caught.value.errno == errno.ENOSPC
    system.close(handle)


def test_short_reads_are_continued(system: OsFileSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "file").write_bytes(b"0123456789")
    handle = system.open(tmp_path / "file", OpenMode.READ)
    read = os.pread
    monkeypatch.setattr(os, "pread", lambda handle, size, offset: read(handle, min(size, 3), offset))
    assert system.read(handle, 8, 1) == b"12345678"
    assert system.read(handle, 100, 1) == b"123456789"
    assert system.read(handle, 100, 10) == b""
    system.close(handle)


@pytest.mark.linux("O_NOATIME")
@pytest.mark.parametrize("mode", [OpenMode.READ, OpenMode.VERIFY])
def test_reading_a_file_writes_no_access_time(system: OsFileSystem, tmp_path: Path, mode: OpenMode) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"abc")
    os.utime(path, (1, 1))
    with opened(system, path, mode) as handle:
        assert system.read(handle, 3, 0) == b"abc"
    assert path.stat().st_atime == 1


@pytest.mark.linux("O_NOATIME")
@pytest.mark.parametrize("mode", OpenMode)
def test_a_file_of_another_user_can_be_opened(
    system: OsFileSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mode: OpenMode
) -> None:
    real_open = os.open

    def open_as_other_user(path: Path, flags: int, permissions: int) -> int:
        handle = real_open(path, flags, permissions)  # Linux creates the file before it checks the owner.
        if flags & os.O_NOATIME:
            os.close(handle)
            raise OSError(errno.EPERM, os.strerror(errno.EPERM))
        return handle

    content = b"" if mode is OpenMode.CREATE else b"abc"
    if content:
        (tmp_path / "file").write_bytes(content)
    with monkeypatch.context() as patch:
        patch.setattr(os, "open", open_as_other_user)
        with opened(system, tmp_path / "file", mode) as handle:
            assert system.read(handle, 3, 0) == content


def test_a_directory_is_created_with_its_parents_and_flushed(
    system: OsFileSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    flushed: list[Path] = []
    monkeypatch.setattr(system, "flush_directory", flushed.append)
    path = tmp_path / "a" / "b"
    system.make_directory(path)
    system.make_directory(path)
    assert flushed == [tmp_path, tmp_path / "a"]
    assert path.is_dir()


@pytest.mark.parametrize("call", ["open", "fsync"])
@pytest.mark.usefixtures("flushes_with_fsync")
def test_a_directory_that_cannot_be_flushed(
    system: OsFileSystem, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, call: str
) -> None:
    errors = [errno.EINVAL, errno.EACCES, errno.EIO]

    def fail(*_: object) -> None:
        raise OSError(errors.pop(0), "no")

    monkeypatch.setattr(os, call, fail)
    system.flush_directory(tmp_path)
    system.flush_directory(tmp_path)
    with pytest.raises(OSError, match="no"):
        system.flush_directory(tmp_path)


def test_a_lock_is_exclusive_until_its_handle_is_closed(system: OsFileSystem, tmp_path: Path) -> None:
    open_files = len(os.listdir("/dev/fd"))
    handle = system.lock(tmp_path / "lock")
    with pytest.raises(BlockingIOError):
        system.lock(tmp_path / "lock")
    system.close(handle)
    system.close(system.lock(tmp_path / "lock"))
    assert len(os.listdir("/dev/fd")) == open_files


def test_random_bytes_differ(system: OsFileSystem) -> None:
    assert system.random_bytes(16) != system.random_bytes(16)
