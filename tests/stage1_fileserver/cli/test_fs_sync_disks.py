"""``bin/fs put`` and ``get`` with power cuts, other users, and file systems that aren't like POSIX."""

from __future__ import annotations

import errno
import fcntl
import os
import re
import shutil
import struct
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from fileserver.client import Client
from fileserver.client.transfer.file_systems import FileSystems
from tests.stage1_fileserver.cli.syncing import (  # noqa: F401 - fixtures
    changes,
    client,
    command_for,
    exfat,
    fs,
    modes,
    paths,
    running,
    write,
)
from tests.support.programs import Run
from tests.support.trees import contents, make_files
from tests.support.without_raft import Server

# ruff: noqa: F811

needs_strace = pytest.mark.skipif(not shutil.which("strace"), reason="strace isn't installed")


def traced(running: Server, options: list[str], *arguments: str) -> subprocess.CompletedProcess[bytes]:
    """Run ``bin/fs`` under strace, which writes to the file ``calls``."""
    command = ["strace", "-fy", "--seccomp-bpf", "-o", "calls", *options, *command_for(running, *arguments)]
    return subprocess.run(command, capture_output=True, check=False)


def unprivileged(running: Server, *arguments: str) -> subprocess.CompletedProcess[bytes]:
    """Run ``bin/fs`` so that permissions apply to it, even if we are root."""
    plain = ["setpriv", "--bounding-set=-all", "--inh-caps=-all"] if os.geteuid() == 0 else []
    return subprocess.run([*plain, *command_for(running, *arguments)], capture_output=True, check=False)


@pytest.mark.full
@needs_strace
@pytest.mark.parametrize("count", [1, 200])
def test_content_is_flushed_before_it_gets_its_name(fs: Run, running: Server, client: Client, count: int) -> None:
    with client.transaction() as transaction:
        for number in range(count):
            transaction.write(f"t/d/{number}", b"x")
    done = traced(running, ["-e", "trace=write,fsync,syncfs,/^rename"], "get", "t/", "new/out")
    assert done.returncode == 0, done.stderr
    unflushed, flushes = set[str](), []
    for call, path, name in re.findall(
        r'^\d+ +(\w+)\(\d+<(.*?)>(?:, "(.*?)")?', Path("calls").read_text(), re.MULTILINE
    ):
        if call == "write" and path.endswith(".part"):
            unflushed.add(path)
        elif call.startswith("rename"):
            assert f"{path}/{name}" not in unflushed
            unflushed.add(path)
        elif call != "write":
            unflushed -= {path} if call == "fsync" else unflushed
            flushes.append((call, path))
    assert not unflushed
    assert len(contents(Path("new/out"))) == count
    assert {str(Path.cwd()), str(Path.cwd() / "new")} <= {path for _, path in flushes}
    assert len(flushes) < 30 or all(call == "fsync" for call, _ in flushes), "they are grouped where that is possible"


@pytest.mark.full
@needs_strace
def test_a_failed_flush_keeps_the_old_content(fs: Run, running: Server, client: Client) -> None:
    old = {str(number): b"old" for number in range(40)}
    make_files(Path("out"), old)
    write(client, {f"t/{path}": b"newer" for path in old})
    options = ["-e", "trace=fsync,syncfs", "-e", "inject=fsync,syncfs:error=EIO"]
    done = traced(running, options, "get", "t/", "out", "--exec", "touch ran")
    assert (done.returncode, contents(Path("out")), Path("ran").exists()) == (2, old, False)


@pytest.mark.linux("/proc")
def test_a_lost_write_is_noticed_although_another_program_has_heard_of_it(
    fs: Run, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Linux tells each descriptor that was open at the time, and only once. Here, O_APPEND marks these descriptors."""
    old = {str(number): b"old" for number in range(40)}
    make_files(Path("out"), old)
    write(client, {f"t/{path}": b"newer" for path in old})
    pwrite, is_lost = os.pwrite, False

    def lose_first_write(descriptor: int, data: bytes, offset: int) -> int:
        nonlocal is_lost
        for each in [] if is_lost else [*Path("/proc/self/fd").iterdir()]:
            with suppress(FileNotFoundError):
                if each.samefile("out"):
                    fcntl.fcntl(int(each.name), fcntl.F_SETFL, os.O_APPEND)
                    is_lost = True
        return pwrite(descriptor, data, offset)

    def flush(descriptor: int) -> None:
        if fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_APPEND:
            fcntl.fcntl(descriptor, fcntl.F_SETFL, 0)
            raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(os, "pwrite", lose_first_write)
    monkeypatch.setattr(FileSystems, "can_flush_whole", lambda *_: True)
    monkeypatch.setattr("fileserver.client.transfer.target.flush_whole", flush)
    monkeypatch.setattr("fileserver.client.transfer.target._FEW_FILES", 0)
    monkeypatch.setattr("fileserver.client.transfer.target._GROUP_FILES", 10)
    assert fs("get", "t/", "out").returncode != 0
    assert contents(Path("out")) == old


@pytest.mark.full
@needs_strace
def test_refused_modes_and_times_are_reported_once(fs: Run, running: Server) -> None:
    files = {"a": b"1", "d/b": b"2", "secret": b"3"}
    make_files(Path("in"), files)
    Path("in/secret").chmod(0o600)
    fs("put", "in", "t/")
    options = ["-e", "trace=fchmod,utimensat", "-e", "inject=fchmod,utimensat:error=EPERM"]
    done = traced(running, options, "get", "t/", "out")
    assert (done.returncode, contents(Path("out")), modes("out")["secret"]) == (0, files, "600")
    assert sorted(re.findall(rb"(\w+) can't be kept", done.stderr)) == [b"permissions", b"times"]
    assert changes(traced(running, options, "get", "t/", "out", "--json")) == []


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_a_replaced_file_keeps_its_owner_and_group(fs: Run, client: Client) -> None:
    make_files(Path("out"), {"key": b"old"})
    os.chown("out/key", 4321, 4322)
    client.write("t/key", b"new", attributes={"mode": "100640"})
    assert fs("get", "t/", "out").returncode == 0
    status = Path("out/key").stat()
    assert (status.st_uid, status.st_gid, Path("out/key").read_bytes()) == (4321, 4322, b"new")
    for target in ("first", "second"):
        client.write("t/key", target, attributes={"mode": "120644"})
        assert changes(fs("get", "t/", "out", "--json")) == ["get out/key"]
        assert (Path("out/key").lstat().st_uid, Path("out/key").lstat().st_gid) == (4321, 4322)


@pytest.mark.full
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
@pytest.mark.linux("extended attributes")
def test_another_group_does_not_get_the_permissions_of_a_lost_one(fs: Run, running: Server, client: Client) -> None:
    make_files(Path("out"), {"key": b"old"})
    try:
        os.setxattr("out/key", "user.test", b"")
    except OSError:
        pytest.skip("the file system has no extended attributes")
    os.chown("out/key", -1, 4322)
    for content in (b"new", b"new", b"newer"):
        client.write("t/key", content, attributes={"mode": "100640"})
        assert unprivileged(running, "get", "t/", "out").returncode == 0
        assert (contents(Path("out")), modes("out")["key"]) == ({"key": content}, "600")


@pytest.mark.linux("extended attributes")
def test_a_replaced_file_keeps_its_access_control_list(fs: Run, client: Client) -> None:
    """Without the list, the permissions of its one user would go to the whole group."""
    make_files(Path("out"), {"key": b"old"})
    entries = ((1, 6, -1), (2, 4, 4321), (4, 0, -1), (16, 4, -1), (32, 0, -1))
    acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *entry) for entry in entries)
    try:
        os.setxattr("out/key", "system.posix_acl_access", acl)
    except OSError:
        pytest.skip("the file system has no access control lists")
    client.write("t/key", b"new")
    assert changes(fs("get", "t/", "out", "--json")) == ["get out/key"]
    assert os.getxattr("out/key", "system.posix_acl_access") == acl


@pytest.mark.full
@pytest.mark.linux("setpriv")
def test_single_files_need_no_permission_to_list_their_directory(fs: Run, running: Server) -> None:
    make_files(Path("private"), {"key": b"x"})
    Path("private").chmod(0o300)
    for arguments in (("put", "private/key", "t/"), ("get", "t/key", "private/copy")):
        done = unprivileged(running, *arguments)
        assert done.returncode == 0, done.stderr
    assert Path("private/copy").read_bytes() == b"x"


@pytest.mark.full
@pytest.mark.linux("setpriv")
def test_an_unreadable_source_deletes_nothing(fs: Run, running: Server, client: Client) -> None:
    make_files(Path("in"), {"f": b"x"})
    write(client, {"t/f": b"x"})
    Path("in").chmod(0o300)
    assert (unprivileged(running, "put", "in", "t/", "--delete").returncode, paths(client)) == (2, ["t/f"])


@pytest.mark.full
@pytest.mark.linux("setpriv")
def test_read_only_directories_are_filled_and_stay_read_only(fs: Run, running: Server, client: Client) -> None:
    client.write("t/d/", b"", attributes={"mode": "40555"})
    for name in ("first", "second"):
        client.write(f"t/d/{name}", b"x")
        done = unprivileged(running, "get", "t/", "out", "--delete")
        assert done.returncode == 0, done.stderr
        assert (contents(Path("out")), modes("out")["d"]) == ({f"d/{name}": b"x"}, "555")
        client.delete(f"t/d/{name}")


@pytest.mark.parametrize("options", [(), ("--delete",)])
def test_names_that_change_only_in_case_are_renamed(
    fs: Run, client: Client, exfat: Path, options: tuple[str, ...]
) -> None:
    out = exfat / f"renamed{len(options)}"
    write(client, {"t/Readme": b"1", "t/Docs/Inner/a": b"2"})
    fs("get", "t/", out)
    client.delete_all("t/")
    write(client, {"t/README": b"new", "t/docs/inner/A": b"2"})
    assert fs("get", "t/", out, *options).returncode == 0
    assert contents(out) == {"README": b"new", "docs/inner/A": b"2"}
    assert changes(fs("get", "t/", out, "--json", *options)) == []


def test_what_the_target_cannot_hold_is_reported_and_overwrites_nothing(fs: Run, client: Client, exfat: Path) -> None:
    out = exfat / "collisions"
    make_files(out, {"A": b"upper", "D/f": b"upper", "mine": b"mine"})
    write(client, {"t/A": b"upper", "t/a": b"lower", "t/D/f": b"upper", "t/d/f": b"lower", "t/MINE": b"", "t/a:b": b""})
    client.write("t/link", b"A", attributes={"mode": "120777"})
    fs("get", "t/", out, "--delete", "--exclude", "mine")
    done = fs("get", "t/", out, "--delete", "--exclude", "mine", "--json")
    assert changes(done, 5) == ["fail t/MINE", "fail t/a", "fail t/a:b", "fail t/d/", "fail t/link"]
    assert contents(out) == {"A": b"upper", "D/f": b"upper", "mine": b"mine"}


def test_put_deletes_a_renamed_file_but_not_one_that_get_had_to_skip(fs: Run, client: Client, exfat: Path) -> None:
    out = exfat / "twins"
    write(client, {"t/A": b"1", "t/a": b"2", "t/D/f": b"3", "t/d/g": b"4", "t/old": b"5"})
    assert fs("get", "t/", out).returncode == 5
    (out / "old").rename(out / "detour").rename(out / "OLD")
    assert changes(fs("put", out, "t/", "--json", "--delete")) == ["delete t/old", "put t/OLD"]


def test_a_trip_over_exfat_changes_no_mode_and_loses_no_link(fs: Run, exfat: Path) -> None:
    make_files(Path("in"), {"private/secret": b"1", "usual/f": b"2"})
    Path("in/link").symlink_to("usual")
    Path("in/private/secret").chmod(0o600)
    Path("in/private").chmod(0o700)
    fs("put", "in", "t/")
    assert fs("get", "t/", exfat / "trip").stderr.count(b"permissions can't be kept") == 1
    assert changes(fs("get", "t/", exfat / "trip", "--json", "--dry-run", "--exclude", "link")) == []
    (exfat / "trip/private/secret").write_bytes(b"edited")
    assert changes(fs("put", exfat / "trip", "t/", "--json", "--delete")) == ["put t/private/secret"]
    fs("get", "t/", "out")
    assert modes("out") == modes("in")


@pytest.mark.full
@pytest.mark.parametrize(("name", "mode"), [("unreadable", 0), ("bad\udcff", 0o755)])
@pytest.mark.linux("file names that aren't UTF-8")
def test_put_keeps_the_only_copy_of_what_was_renamed(
    fs: Run, running: Server, client: Client, name: str, mode: int
) -> None:
    make_files(Path("in"), {"old/f": b"x", "other": b"x"})
    fs("put", "in", "t/")
    Path("in/old").rename(f"in/{name}").chmod(mode)
    done = unprivileged(running, "put", "in", "t/", "--delete")
    Path("in", name).chmod(0o755)
    assert (done.returncode, b"nothing was deleted" in done.stderr) == (5, True)
    assert paths(client) == ["t/old/f", "t/other"]
