"""``bin/fs mount`` itself: how it starts, fails and ends, and its options."""

from __future__ import annotations

import errno
import os
import re
import signal
import socket
import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest

from fileserver.client import Client
from tests.support.clusters import ROOT, noise, program_environment
from tests.support.mounts import (
    MakeMount,
    Mounted,
    complaint,
    error_number,
    error_of,
    is_mounted,
    until,
    writer_of,
)
from tests.support.programs import children, invoke, is_running, one_line

pytestmark = pytest.mark.full


def test_the_first_command_of_the_guide(make_mount: MakeMount, client: Client) -> None:
    (arguments,) = re.findall(r"(?m)^quintet-fs mount (.*) ~/shop$", (ROOT / "docs/mount.md").read_text())
    mount = make_mount(*arguments.split()).ready()
    (mount.path / "first").write_text("saved")
    assert client.read("shop/first").text == "saved"
    client.delete("shop/first")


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


def test_a_signal_saves_writes_through_a_mapping(make_mount: MakeMount, client: Client, folder: str) -> None:
    mount = make_mount(folder).ready()
    with writer_of(mount.path / "file") as run:
        run("mapped[:] = b'new'")
        mount.process.terminate()
        assert (mount.exit_status(), mount.errors()) == (0, "")
    assert client.read(f"{folder}file").content == b"new"


@pytest.mark.parametrize(("is_closed", "status"), [(False, 5), (True, 0)])
def test_an_earlier_refusal_gives_status_5_unless_the_program_was_told(
    make_mount: MakeMount, servers: list[str], folder: str, is_closed: bool, status: int
) -> None:
    mount = make_mount(folder).ready()
    assert invoke("fs", "--servers", *servers, "quota", folder, "--bytes", "5000").returncode == 0
    descriptor = os.open(mount.path / "file", os.O_WRONLY | os.O_CREAT)
    os.write(descriptor, bytes(10_000))
    until(lambda: "changes were not saved" in mount.errors())
    if is_closed:
        assert error_of(os.close, descriptor) == errno.EDQUOT
    mount.process.terminate()
    assert mount.exit_status() == status
    if not is_closed:
        error_of(os.close, descriptor)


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
        mount = make_mount(servers=[f"127.0.0.1:{silent.getsockname()[1]}"])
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
