"""The mount's files are ordinary files, and the cluster's limits become error numbers."""

from __future__ import annotations

import errno
import fcntl
import json
import os
import resource
import sqlite3
from contextlib import closing, suppress

import pytest

from fileserver.client import Client
from fileserver.client.errors import NotAppliedError
from fileserver.model.files import ATTRIBUTES_BYTES_MAX
from lab.bench.local import process_figure
from tests.support.clusters import noise
from tests.support.mounts import Mounted, error_of, until
from tests.support.programs import invoke
from tests.support.s3_clients import s3_client
from tests.support.standalone import standalone_server
from tests.support.without_raft import server_without_raft

DATE_NS = 1_600_000_000_123_456_789


def described(root):
    return {
        str(path.relative_to(root)): (status.st_mode, path.is_dir() or (status.st_size, status.st_mtime_ns))
        for path in root.rglob("*")
        for status in [path.lstat()]
    }


def fill(root):
    (root / "private").mkdir(0o700)
    (root / "private/a b%20.sh").write_text("true")
    (root / "private/a b%20.sh").chmod(0o750)
    (root / "link").symlink_to("private")
    os.utime(root / "private/a b%20.sh", ns=(DATE_NS, DATE_NS))


def test_a_tree_from_put_looks_the_same(a, client, folder, tmp_path):
    fill(tmp_path)
    client.put(tmp_path, folder)
    assert described(a) == described(tmp_path)
    assert os.readlink(a / "link") == "private"


def test_get_restores_a_tree_from_the_mount(a, client, folder, tmp_path):
    fill(a)
    client.get(folder, tmp_path)
    assert described(tmp_path) == described(a)


def test_an_edit_keeps_the_type_and_the_expiry_and_drops_the_checksum(a, client, folder):
    attributes = {"content-type": "text/x-mine", "checksum-etag": "old"}
    client.write(f"{folder}file", b"content", expires_in_seconds=1000, attributes=attributes)
    (a / "file").write_text("edited")
    info = client.info(f"{folder}file")
    assert (info.attributes["content-type"], "checksum-etag" in info.attributes) == ("text/x-mine", False)
    assert client.stat(f"{folder}file").expires_in_seconds


def test_a_new_file_gets_a_media_type(a, client, folder):
    (a / "index.html").write_text("<p>")
    assert client.info(f"{folder}index.html").attributes["content-type"] == "text/html"


@pytest.mark.parametrize(
    ("source", "stored", "target", "expected"),
    [
        (".index.html.Xy3", None, "index.html", "text/html"),
        ("page.txt", "text/plain", "page.html", "text/html"),
        ("page.html", "text/html", "page.html~", None),
        ("page.txt", "text/x-mine", "page.html", "text/x-mine"),
    ],
)
def test_a_media_type_follows_a_rename_unless_it_was_chosen(a, client, folder, source, stored, target, expected):
    client.write(folder + source, b"<p>", attributes={"content-type": stored} if stored else {})
    before = (a / source).stat()
    (a / source).rename(a / target)
    assert client.info(folder + target).attributes.get("content-type") == expected
    after = (a / target).stat()
    assert (after.st_ino, after.st_mtime_ns) == (before.st_ino, before.st_mtime_ns)


def test_a_file_without_room_for_a_media_type_can_be_renamed(a, client, folder):
    client.write(f"{folder}new", b"<p>", attributes={"filler": "x" * (ATTRIBUTES_BYTES_MAX - 10)})
    (a / "new").rename(a / "index.html")
    assert os.listdir(a) == ["index.html"]


def test_get_reports_a_pipe_and_downloads_the_rest(a, servers, folder, tmp_path):
    os.mkfifo(a / "queue")
    (a / "file").write_text("content")
    done = invoke("fs", "--servers", *servers, "get", folder, tmp_path)
    assert (done.returncode, os.listdir(tmp_path)) == (5, ["file"])
    assert b"queue: it is a named pipe" in done.stderr


def test_put_keeps_the_owner_of_a_file_that_it_replaces(a, client, folder, tmp_path):
    client.write(f"{folder}key", b"old", attributes={"mode": "0100600", "uid": "1234", "gid": "5678"})
    (tmp_path / "key").write_text("renewed")
    client.put(tmp_path, folder)
    status = (a / "key").stat()
    assert (status.st_size, status.st_uid, status.st_gid) == (7, 1234, 5678)


def test_times_stay_still_when_a_file_is_saved_and_read(a, client, folder):
    with open(a / "file", "wb", buffering=0) as file:
        file.write(b"content")
        before = [os.fstat(file.fileno()), a.stat()]
    (a / "file").read_bytes()
    after = [(a / "file").stat(), a.stat()]
    assert [(each.st_mtime_ns, each.st_ctime_ns) for each in after] == [
        (each.st_mtime_ns, each.st_ctime_ns) for each in before
    ]


def test_writes_are_saved_after_a_pause(a, client, folder):
    with open(a / "file", "wb", buffering=0) as file:
        file.write(b"content")
        until(lambda: client.read(f"{folder}file").content == b"content")


@pytest.mark.full
def test_large_and_scattered_writes_arrive(a, client, folder):
    expected = bytearray(noise(1, 3 << 20) + bytes(5 << 20))
    with open(a / "file", "wb", buffering=0) as file:
        file.write(expected[: 3 << 20])
        for offset in range(4 << 20, 7 << 20, 2000):
            expected[offset] = 1
            os.pwrite(file.fileno(), b"\1", offset)
        file.truncate(len(expected))
    assert client.read(f"{folder}file").content == expected


@pytest.mark.parametrize("is_top", [True, False])
def test_df_shows_the_quota(a, client, folder, make_mount, is_top):
    client.delete(folder)
    client.users.set_quota(folder, bytes_max=1 << 20, files_max=10)
    client.write(f"{folder}file", bytes(1 << 18))
    space = os.statvfs(make_mount(folder).ready().path if is_top else a / "file")
    assert (space.f_blocks * space.f_frsize, space.f_bavail * space.f_frsize) == (1 << 20, 3 << 18)
    assert (space.f_files, space.f_ffree) == (10, 9)


@pytest.mark.slow
@pytest.mark.usefixtures("address")  # The fixture skips the test on a machine that can't mount.
def test_while_memory_is_short_a_rename_works_and_other_changes_find_no_space(tmp_path):
    pids = []
    with standalone_server(pids.append) as address, Client([str(address)]) as client:

        def is_refused():
            try:
                client.write("old", b"x")
            except NotAppliedError:
                return True
            return False

        with Mounted([str(address)], tmp_path / "mount") as mounted:
            top = mounted.ready().path
            client.write("old", b"x")
            limit_bytes = 1024 * process_figure(pids[0], "status", "VmData") * 5 // 4  # A quarter of it is the reserve.
            resource.prlimit(pids[0], resource.RLIMIT_DATA, (limit_bytes, resource.RLIM_INFINITY))
            until(is_refused)
            (top / "old").rename(top / "new")
            assert client.read("new").content == b"x"
            assert error_of((top / "directory").mkdir) == errno.ENOSPC


@pytest.mark.parametrize("finish", [os.close, os.fsync])
def test_the_failure_of_a_background_save_is_reported(a, mounts, client, folder, finish):
    client.users.set_quota(folder, bytes_max=100)
    descriptor = os.open(a / "file", os.O_WRONLY | os.O_CREAT)
    try:
        os.write(descriptor, bytes(1000))
        until(lambda: f"{folder}file: changes were not saved" in mounts[0].errors())
        assert error_of(finish, descriptor) == errno.EDQUOT
    finally:
        if finish is not os.close:
            os.close(descriptor)
    assert (a / "file").read_bytes() == b""
    os.unlink(a / "file")


def test_a_file_that_was_not_saved_at_an_unlock_is_unusable_until_it_is_closed(a, client, folder):
    client.users.set_quota(folder, bytes_max=100)
    descriptor = os.open(a / "file", os.O_RDWR | os.O_CREAT)
    fcntl.lockf(descriptor, fcntl.LOCK_EX)
    os.write(descriptor, bytes(1000))
    fcntl.lockf(descriptor, fcntl.LOCK_UN)
    assert [error_of(os.write, descriptor, b"x"), error_of(os.close, descriptor)] == [errno.EDQUOT] * 2

    def is_written():
        with suppress(OSError):
            return (a / "file").write_text("fits")

    until(is_written)


@pytest.mark.full
@pytest.mark.parametrize("pragma", ["journal_mode = delete", "synchronous = full", "synchronous = normal"])
def test_a_database_that_outgrows_its_quota_stays_intact(a, b, client, folder, pragma):
    client.users.set_quota(folder, bytes_max=300_000)
    with closing(sqlite3.connect(a / "database", isolation_level=None)) as database:
        database.executescript(f"pragma journal_mode = wal; pragma {pragma}; create table rows (pad)")
        with pytest.raises(sqlite3.OperationalError):  # noqa: PT012 - any of the commits may be the one
            for committed in range(100):  # noqa: B007 - it is used below
                database.execute("insert into rows values (randomblob(20000))")
    client.users.set_quota(folder)
    with closing(sqlite3.connect(b / "database", timeout=30)) as database:
        assert database.execute("pragma integrity_check").fetchone() == ("ok",)
        (found,) = database.execute("select count(*) from rows").fetchone()
    assert committed - ("normal" in pragma) <= found <= committed  # Without fsync, the last commit may be lost.


@pytest.mark.full
@pytest.mark.usefixtures("address")
def test_a_directory_that_is_made_again_keeps_its_policy(tmp_path):
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::site/*"}
    with server_without_raft() as server, s3_client(server.address(port="s3").port, "any", "any") as s3:
        s3.create_bucket(Bucket="site")
        s3.put_bucket_policy(Bucket="site", Policy=json.dumps({"Statement": [statement]}))
        with Mounted(server.servers, tmp_path / "top") as mounted:
            site = mounted.ready().path / "site"
            site.rmdir()
            assert not site.exists()
            site.mkdir()
        assert json.loads(s3.get_bucket_policy(Bucket="site")["Policy"])["Statement"] == [statement]
