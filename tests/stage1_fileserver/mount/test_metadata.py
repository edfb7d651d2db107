"""Owners and times, as a program finds them after it has moved to another machine."""

from __future__ import annotations

import asyncio
import errno
import os
import time
from functools import partial
from pathlib import Path

import pytest

from fileserver.client import Client
from fileserver.client.options import ClientOptions
from fileserver.client.plain_asyncio import asyncio_session
from fileserver.config import Address
from fileserver.mount.contents import NodeContents
from fileserver.mount.file_system import FileSystem
from fileserver.mount.fuse.invalidations import Invalidations
from fileserver.mount.interface import ROOT, Process
from fileserver.mount.options import MountOptions
from raftnode.containment import keep_running
from tests.support.mounts import MakeMount, error_of, until

OWN = str(os.getuid()), str(os.getgid())


def stored_owner(client: Client, name: str) -> tuple[str | None, str | None]:
    attributes = client.info(name).attributes
    return attributes.get("uid"), attributes.get("gid")


@pytest.mark.full
def test_chown_stores_even_the_user_of_the_mount(a: Path, client: Client, folder: str) -> None:
    with (a / "file").open("wb") as file:
        assert stored_owner(client, f"{folder}file") == (None, None)
        os.fchown(file.fileno(), os.getuid(), os.getgid())
    os.chown(a, os.getuid(), os.getgid())
    assert stored_owner(client, f"{folder}file") == stored_owner(client, folder) == OWN


def test_an_inherited_group_is_stored(a: Path, client: Client, folder: str) -> None:
    a.chmod(0o2770)
    (a / "file").touch()
    assert stored_owner(client, f"{folder}file") == (None, OWN[1])


@pytest.mark.skipif(os.getuid() != 0, reason="--allow-other needs root, or a line in /etc/fuse.conf")
def test_a_mount_for_several_users_stores_every_owner(make_mount: MakeMount, client: Client, folder: str) -> None:
    client.write(f"{folder}uploaded/file", b"")
    top = make_mount("--allow-other", folder).ready().path
    (top / "file").touch()
    (top / "directory").mkdir()
    (top / "link").symlink_to("file")
    (top / "uploaded").chmod(0o700)
    assert {stored_owner(client, folder + name) for name in ("file", "directory/", "link", "uploaded/")} == {OWN}


def test_losing_the_race_to_create_opens_no_private_file(address: Address, client: Client, folder: str) -> None:
    async def create() -> None:
        """Act as a kernel whose lookup came just before another machine made the file."""
        session = asyncio_session(ClientOptions((address,)))
        files = FileSystem(session, Invalidations(), MountOptions(folder.encode()))
        await files.start()
        try:
            await files.create(Process(1, 1001, 1001), ROOT, b"key", 0o644, os.O_RDWR | os.O_TRUNC)
        finally:
            await files.close()
            await session.close()

    client.write(f"{folder}key", b"private", attributes={"mode": "0100600", "uid": "1000"})
    assert error_of(asyncio.run, create()) == errno.ESTALE
    assert client.read(f"{folder}key").content == b"private"


def times_of(path: Path) -> tuple[int, int]:
    status = path.stat()
    return status.st_mtime_ns, status.st_ctime_ns


@pytest.mark.full
def test_the_next_mount_shows_when_entries_were_changed(make_mount: MakeMount, client: Client, folder: str) -> None:
    names = ["create", "mkdir", "symlink", "unlink", "rmdir", "from", "to", "chmod", "set"]
    for name in [*(f"{name}/" for name in names), "unlink/x", "rmdir/x/", "from/x"]:
        client.write(folder + name, b"", attributes={"mtime": "1000"})
    first = make_mount(folder).ready()
    top, start_ns = first.path, time.time_ns()
    for name in ("create", "chmod", "set"):
        (top / name / "x").touch()
    (top / "chmod").chmod(0o700)
    os.utime(top / "set", ns=(5, 5))
    (top / "mkdir/x").mkdir()
    (top / "symlink/x").symlink_to("y")
    (top / "unlink/x").unlink()
    (top / "rmdir/x").rmdir()
    (top / "from/x").rename(top / "to/x")
    shown = {name: times_of(top / name) for name in names}
    assert {name: mtime_ns for name, (mtime_ns, _) in shown.items() if mtime_ns < start_ns} == {"set": 5}
    first.process.terminate()
    assert first.exit_status() == 0
    top = make_mount(folder).ready().path
    assert {name: times_of(top / name) for name in names} == shown


def test_saving_the_time_of_a_directory_changes_no_time(a: Path, b: Path, client: Client, folder: str) -> None:
    before, version = times_of(b), client.info(folder).version
    (a / "file").touch()
    until(lambda: times_of(b) > before)
    here, there = times_of(a), times_of(b)
    until(lambda: client.info(folder).version > version)
    assert os.listdir(a) == os.listdir(b) == ["file"]
    assert times_of(a) == here
    assert times_of(b) >= there


def test_a_time_that_was_set_leaves_no_save_pending(a: Path, client: Client, folder: str) -> None:
    """Such a save would store the time of somebody else's edit, and give rsync something to do again."""
    for name in ("copy/", "later/"):
        client.write(folder + name, b"")
    (a / "copy/file").touch()
    os.utime(a / "copy", ns=(5, 5))
    client.append(f"{folder}copy/file", b"edit")
    set_version = client.info(f"{folder}copy/").version
    (a / "later/file").touch()
    until(lambda: client.info(f"{folder}later/").version > set_version)  # Times are saved in the order of the changes.
    assert client.info(f"{folder}copy/").version == set_version


def test_a_time_advances_after_a_machine_whose_clock_is_ahead(a: Path, client: Client, folder: str) -> None:
    client.write(f"{folder}inbox/", b"", attributes={"mtime": str(int(time.time()) + 3600)})
    before = times_of(a / "inbox")
    (a / "inbox/mail").touch()
    assert times_of(a / "inbox") > before


@pytest.mark.parametrize("first", ["inbox/", "inbox/old"])
def test_a_mount_dates_changes_from_before_its_first_look(a: Path, client: Client, folder: str, first: str) -> None:
    client.write(folder + first, b"")
    start_ns = time.time_ns()
    client.write(f"{folder}inbox/mail", b"")
    (a / "barrier").touch()
    client.append(f"{folder}barrier", b"x")
    until(lambda: (a / "barrier").stat().st_size)  # The mount has had the earlier events too.
    assert (a / "inbox").stat().st_mtime_ns >= start_ns


def test_only_making_or_removing_a_directory_dates_its_parent(a: Path, client: Client, folder: str) -> None:
    def parent_times() -> tuple[int, int]:
        size = (a / "barrier").stat().st_size
        client.append(f"{folder}barrier", b"x")
        until(lambda: (a / "barrier").stat().st_size > size)
        return times_of(a / "parent")

    (a / "barrier").touch()
    for name in ("parent/", "parent/child/"):
        client.write(folder + name, b"")
    made = parent_times()
    client.set_attributes(f"{folder}parent/child/", {"mtime": "1000"})
    assert parent_times() == made
    client.delete(f"{folder}parent/child/")
    removed = parent_times()
    client.write(f"{folder}parent/child/", b"")
    assert made < removed < parent_times()


def test_a_background_task_that_fails_begins_again(
    address: Address, folder: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    errors, has_recovered = [OSError(errno.EMFILE, "Too many open files")], asyncio.Event()

    async def save_after_pauses(_: NodeContents) -> None:
        if errors:
            raise errors.pop()
        has_recovered.set()

    async def run() -> None:
        session = asyncio_session(ClientOptions((address,)))
        files = FileSystem(session, Invalidations(), MountOptions(folder.encode()))
        await files.start(partial(keep_running, sleep=lambda _: asyncio.sleep(0)))
        await asyncio.wait_for(has_recovered.wait(), 10)
        await files.close()
        await session.close()

    monkeypatch.setattr(NodeContents, "save_after_pauses", save_after_pauses)
    asyncio.run(run())
