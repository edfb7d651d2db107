"""System calls for which the kernel sends unusual requests, or keeps caches that have to be dropped."""

from __future__ import annotations

import ctypes
import errno
import fcntl
import mmap
import os
import re
import stat
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

import pytest

from fileserver.client import Client
from tests.support.clusters import noise, program_environment
from tests.support.mounts import MakeMount, Mounted, error_of, until
from tests.support.processes import Process

pytestmark = pytest.mark.full

libc = ctypes.CDLL(None, use_errno=True)
KERNEL = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2]))
AT_FDCWD = -100
RENAME_NOREPLACE, RENAME_EXCHANGE = 1, 2


def checked(result: int) -> None:
    if result:
        raise OSError(ctypes.get_errno(), "")


def rename_with(flags: int, source: Path, target: Path) -> None:
    checked(libc.renameat2(AT_FDCWD, bytes(source), AT_FDCWD, bytes(target), flags))


# Refusals


def test_what_the_store_cannot_do_is_refused(a: Path) -> None:
    (one := a / "one").write_bytes(b"1")
    (two := a / "two").write_bytes(b"2")
    assert error_of(os.link, one, a / "link") == errno.EPERM
    assert error_of(os.setxattr, one, "user.colour", b"red") == errno.ENOTSUP
    assert error_of(os.getxattr, one, "user.colour") == errno.ENOTSUP
    assert error_of(os.listxattr, one) == errno.ENOTSUP
    empty_acl = bytes.fromhex("02000000 01000600ffffffff 04000400ffffffff 20000400ffffffff")
    assert error_of(os.setxattr, one, "system.posix_acl_access", empty_acl) == errno.ENOTSUP
    assert error_of(rename_with, RENAME_EXCHANGE, one, two) == errno.EINVAL
    assert error_of(rename_with, RENAME_NOREPLACE, one, two) == errno.EEXIST
    assert error_of(os.open, a, os.O_TMPFILE | os.O_RDWR) == errno.ENOTSUP
    with one.open("r+b") as file:
        allocated = libc.fallocate64(file.fileno(), 0, ctypes.c_int64(0), ctypes.c_int64(4096))
        assert error_of(checked, allocated) == errno.ENOTSUP
        assert not file.isatty()
    assert {path.name: path.read_bytes() for path in a.iterdir()} == {"one": b"1", "two": b"2"}
    rename_with(RENAME_NOREPLACE, one, a / "three")
    assert (a / "three").read_bytes() == b"1"


def test_setuid_programs_and_devices_have_no_effect(mounts: tuple[Mounted, Mounted]) -> None:
    flags = os.statvfs(mounts[0].path).f_flag
    assert flags & (os.ST_NOSUID | os.ST_NODEV | os.ST_RDONLY) == os.ST_NOSUID | os.ST_NODEV


def test_every_field_of_stat_reaches_the_other_machine(a: Path, b: Path) -> None:
    (a / "file").write_bytes(bytes(5000))
    (a / "file").chmod(0o640)
    os.utime(a / "file", ns=(1_000_000_000_123_456_789, 1_500_000_000_987_654_321))
    os.mkfifo(a / "pipe")
    (a / "link").symlink_to("nowhere/é")
    seen = (b / "file").stat()
    assert (seen.st_mode, seen.st_size, seen.st_nlink, seen.st_blocks) == (stat.S_IFREG | 0o640, 5000, 1, 10)
    assert (seen.st_atime_ns, seen.st_mtime_ns) == (1_000_000_000_123_456_789, 1_500_000_000_987_654_321)
    assert (seen.st_ino, seen.st_uid, seen.st_gid) == ((a / "file").stat().st_ino, os.getuid(), os.getgid())
    assert (b / "pipe").is_fifo()
    assert os.readlink(b / "link") == "nowhere/é"


def test_a_directory_can_be_flushed(a: Path) -> None:
    descriptor = os.open(a, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


# Appending


def test_appending_can_be_switched_on_after_opening(a: Path, b: Path) -> None:
    (a / "log").write_bytes(b"first\n")
    with (a / "log").open("r+b", buffering=0) as file:
        fcntl.fcntl(file, fcntl.F_SETFL, os.O_APPEND)
        with (b / "log").open("ab") as other:
            other.write(b"second\n")
        file.write(b"third\n")
    assert (b / "log").read_bytes() == b"first\nsecond\nthird\n"


def test_the_creator_of_a_file_appends_too(a: Path, b: Path) -> None:
    with (a / "log").open("ab", buffering=0) as here, (b / "log").open("ab", buffering=0) as there:
        for line in range(6):
            file = (here, there)[line % 2]
            file.write(b"%d" % line)
            os.fsync(file.fileno())
    assert (a / "log").read_bytes() == b"012345"


def test_the_largest_append_is_not_cut_wherever_its_buffer_begins(a: Path, b: Path) -> None:
    size = 128 * 1024
    (a / "log").write_bytes(b"odd")

    def append(path: Path, letter: bytes) -> None:
        with path.open("ab", buffering=0) as file:
            for shift in range(1, 5):
                file.write(memoryview(letter * (size + shift))[shift:])

    with ThreadPoolExecutor() as threads:
        list(threads.map(append, (a / "log", b / "log"), (b"a", b"b")))
    content = (a / "log").read_bytes()
    records = sorted(content[start : start + size] for start in range(3, len(content), size))
    assert records == [b"a" * size] * 4 + [b"b" * size] * 4


@contextmanager
def switched_to_appending(path: Path) -> Iterator[BinaryIO]:
    with path.open("r+b", buffering=0) as file:
        fcntl.fcntl(file, fcntl.F_SETFL, os.O_APPEND)
        yield file


@pytest.mark.parametrize("size", [2, 3000, 128 * 1024])
def test_an_append_switched_on_after_opening_is_one_change(a: Path, client: Client, folder: str, size: int) -> None:
    client.write(f"{folder}log", start := bytes(mmap.PAGESIZE - 1))
    client.keep(folder)
    with switched_to_appending(a / "log") as file:
        file.write(record := noise(1, size))
        assert client.read(f"{folder}log").content == start + record
    assert [each.size_bytes for each in client.versions(f"{folder}log")] == [len(start) + size, len(start)]


@pytest.mark.parametrize("witness", ["close", "stat", "read", "another process", "pause", "long write"])
def test_an_append_that_ends_with_a_page_arrives(a: Path, client: Client, folder: str, witness: str) -> None:
    client.write(f"{folder}log", start := bytes(mmap.PAGESIZE - 3))
    expected = start + b"end"
    with switched_to_appending(a / "log") as file:
        file.write(b"end")
        match witness:
            case "close":
                file.close()
            case "stat":
                assert os.fstat(file.fileno()).st_size == len(expected)
            case "read":
                assert os.pread(file.fileno(), 3, len(start)) == b"end"
            case "another process":
                assert subprocess.check_output(["cat", a / "log"]) == expected
            case "pause":
                until(lambda: client.read(f"{folder}log").content != start)
            case "long write":
                expected += b"x" * file.write(b"x" * (2 << 20))
        assert client.read(f"{folder}log").content == expected


def test_an_append_is_not_left_in_the_cache_at_a_guessed_offset(a: Path, client: Client, folder: str) -> None:
    theirs, ours = b"t" * mmap.PAGESIZE, b"o" * mmap.PAGESIZE
    client.write(f"{folder}log", b"")
    with switched_to_appending(a / "log") as file:
        client.append(f"{folder}log", theirs)
        file.write(ours)
    assert (a / "log").read_bytes() == theirs + ours


def test_a_vectored_append_of_100_parts_is_one_change(a: Path, client: Client, folder: str) -> None:
    client.write(f"{folder}log", b"")
    client.keep(folder)
    pages = memoryview(mmap.mmap(-1, 128 * 1024 + mmap.PAGESIZE))[mmap.PAGESIZE - 1 :]  # Each part crosses a page.
    with (a / "log").open("ab") as file:
        os.writev(file.fileno(), [pages[:2]] * 99 + [pages[: 128 * 1024 - 2 * 99]])
    assert [each.size_bytes for each in client.versions(f"{folder}log")] == [128 * 1024, 0]


@pytest.mark.skipif(not hasattr(os, "RWF_APPEND"), reason="this Python was built without RWF_APPEND")
def test_rwf_append_works_across_machines_on_a_file_opened_for_appending(a: Path, b: Path) -> None:
    with (a / "log").open("ab") as here, (b / "log").open("ab") as there:
        os.pwritev(here.fileno(), [b"here "], 0, os.RWF_APPEND)
        os.pwritev(there.fileno(), [b"there"], 0, os.RWF_APPEND)
    assert (a / "log").read_bytes() == b"here there"


@pytest.mark.parametrize("flags", [os.O_SYNC, os.O_DSYNC | getattr(os, "O_DIRECT", 0), os.O_DSYNC | os.O_APPEND])
def test_a_synchronous_write_is_saved_when_it_returns(a: Path, client: Client, folder: str, flags: int) -> None:
    with open(os.open(a / "file", os.O_WRONLY | os.O_CREAT | flags), "wb", buffering=0) as file:
        fcntl.fcntl(file, fcntl.F_SETFL, flags & ~os.O_APPEND)
        file.write(b"durable")
        assert client.read(f"{folder}file").content == b"durable"


@pytest.mark.usefixtures("new_processes")
def test_an_appended_file_can_be_mapped_before_linux_6_6(make_mount: MakeMount, folder: str, tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(
        "from fileserver.mount.fuse import serving\nserving.FEATURES -= serving.Feature.DIRECT_IO_ALLOW_MMAP"
    )
    paths = os.pathsep.join([str(tmp_path), *sys.path])
    mount = make_mount(folder, env=program_environment() | {"PYTHONPATH": paths}).ready()
    with (mount.path / "log").open("a+b", buffering=0) as file:
        file.write(b"record")
        with mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as mapped:
            assert mapped[:] == b"record"
    assert mount.errors() == ""


def test_part_of_a_page_is_written_without_permission_to_read(a: Path, b: Path) -> None:
    (a / "file").write_bytes(b"." * 6000)
    descriptor = os.open(b / "file", os.O_WRONLY)
    os.pwrite(descriptor, b"xy", 4095)
    os.close(descriptor)
    assert (a / "file").read_bytes() == (b / "file").read_bytes() == b"." * 4095 + b"xy" + b"." * 1903


def test_tail_follows_appends_of_another_machine(a: Path, b: Path) -> None:
    (a / "log").write_bytes(b"0\n")
    with Process(["tail", "-f", "-s", "0.02", b / "log"], stdout=subprocess.PIPE) as tail:
        for line in range(3):
            assert tail.stdout.readline() == b"%d\n" % line
            with (a / "log").open("ab") as file:
                file.write(b"%d\n" % (line + 1))
        tail.terminate()


# Pages


def test_a_mapping_follows_another_machine(a: Path, b: Path) -> None:
    (a / "file").write_bytes(b"old" * 3000)
    with (b / "file").open("rb", buffering=0) as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as mapped:
        assert mapped[6000:6003] == b"old"
        with (a / "file").open("r+b") as writer:
            os.pwrite(writer.fileno(), b"new", 6000)
        until(lambda: mapped[6000:6003] == b"new")
        assert file.read() == mapped[:]


@pytest.mark.parametrize("mode", ["r+b", "a+b"])
def test_writes_to_a_mapping_are_saved_in_place(a: Path, b: Path, mode: str) -> None:
    (a / "file").write_bytes(b"." * 5000)
    with (a / "file").open(mode) as file, mmap.mmap(file.fileno(), 0) as mapped:
        mapped[4090:4100] = b"0123456789"
        mapped.flush()
        assert (b / "file").read_bytes() == b"." * 4090 + b"0123456789" + b"." * 900


def test_invalidations_during_opens_and_reads_block_nothing(a: Path, client: Client, folder: str) -> None:
    size = 40_000
    client.write(f"{folder}file", bytes(size))

    def patch() -> None:
        for number in range(1, 101):
            client.patch(f"{folder}file", 0, bytes([number]) * size)

    with ThreadPoolExecutor() as threads:
        patching, least = threads.submit(patch), 0
        while not patching.done():
            content = (a / "file").read_bytes()
            assert len(content) == size
            assert min(content) >= least
            least = min(content)
        patching.result()
    assert (a / "file").read_bytes() == bytes([100]) * size


def test_a_program_runs_from_the_mount(a: Path, b: Path) -> None:
    (a / "echo").write_bytes(Path("/bin/echo").read_bytes())
    (a / "echo").chmod(0o755)
    assert subprocess.check_output([b / "echo", "hello"]) == b"hello\n"


def test_the_kernel_copies_and_seeks_by_itself(a: Path, b: Path) -> None:
    content = noise(1, 1_300_000) + bytes(100_000) + b"end"
    (a / "file").write_bytes(content)
    subprocess.run(["cp", "-a", a / "file", a / "copy"], check=True)
    assert (b / "copy").read_bytes() == content
    with (b / "copy").open("rb") as file:
        assert os.lseek(file.fileno(), 0, os.SEEK_HOLE) == len(content)


# Directories


def fill(client: Client, folder: str, names: list[str]) -> None:
    with client.transaction() as transaction:
        for name in names:
            transaction.write(folder + name, b"")


@pytest.mark.skipif(KERNEL < (6, 2), reason="the kernel can't let a name expire")
@pytest.mark.parametrize("last", ["name/", "name/deep/file"])
def test_a_file_takes_the_place_of_a_directory(a: Path, client: Client, folder: str, last: str) -> None:
    client.write(folder + last, b"")
    assert (a / last).exists()
    client.delete(folder + last)
    client.write(f"{folder}name", b"")

    def can_be_opened() -> bool:
        with suppress(IsADirectoryError), (a / "name").open("r+b"):
            return True
        return False

    until(can_be_opened)


def test_no_entry_is_skipped_while_others_are_removed(a: Path, client: Client, folder: str) -> None:
    names = [f"{number:03}".ljust(250, "x") for number in range(200)]  # These need several requests.
    fill(client, folder, names)
    seen = []
    for entry in os.scandir(a):
        seen.append(entry.name)
        os.unlink(entry)
    assert sorted(seen) == names
    assert os.listdir(a) == []


def test_a_listing_can_be_rewound_and_resumed(a: Path, b: Path) -> None:
    for name in "abc":
        (a / name).touch()
    script = """if True:
        import ctypes, sys
        libc = ctypes.CDLL(None)
        libc.opendir.restype = libc.readdir64.restype = ctypes.c_void_p
        libc.telldir.restype = ctypes.c_long
        listing = ctypes.c_void_p(libc.opendir(sys.argv[1].encode()))
        def names(count=99):
            entries = (libc.readdir64(listing) for _ in range(count))
            return " ".join(ctypes.string_at(entry + 19).decode() for entry in entries if entry)
        print(names(3))
        place = libc.telldir(listing)
        print(names())
        libc.seekdir(listing, ctypes.c_long(place))
        print(names())
        open(sys.argv[2], "w").close()
        libc.rewinddir(listing)
        print(names())
    """
    lines = subprocess.check_output([sys.executable, "-S", "-c", script, a, b / "d"], text=True).splitlines()
    assert lines == [". .. a", "b c", "b c", ". .. a b c d"]


def test_names_that_a_directory_cannot_have_disturb_no_others(a: Path, client: Client, folder: str) -> None:
    usual = [f"{number:03}".ljust(200, "x") for number in range(120)]
    fill(client, folder, [*usual, *(name + "y" * 60 for name in usual), "/empty", "./dot", "../dots", ".", ".."])
    assert sorted(os.listdir(a)) == usual
