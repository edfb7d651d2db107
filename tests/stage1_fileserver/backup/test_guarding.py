"""The nightly job finds rot, removes only what is provably older, and survives what a file system lacks."""

import errno
import fcntl
import os
import re
import shutil
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from fileserver.backup import series, tree_writer
from fileserver.backup.manifest import summary_of
from fileserver.backup.restoring import check
from fileserver.backup.sources import DirectorySource
from fileserver.client import Client
from fileserver.client.transfer.file_systems import FileSystems
from tests.support.backups.series import back_up, everything, new_cluster, restored, rot
from tests.support.backups.series import client as client  # noqa: PLC0414 - a fixture
from tests.support.backups.series import shared as shared  # noqa: PLC0414 - a fixture
from tests.support.mounts import require_mounts
from tests.support.programs import invoke, one_line
from tests.support.standalone import standalone_server

pytestmark = pytest.mark.full


def backups_in(directory):
    return {*directory.glob("2*")}


def nights(client, directory, days, *, changes=True):
    """Make backups, and name them after days of January 2020."""
    paths = []
    for day in days:
        if changes:
            client.write("t/day", str(day))
        paths.append(back_up(client, directory).path.rename(directory / f"2020-01-{day:02}T020000Z"))
    return paths


def failing(number):
    def fail(*_, **__):
        raise OSError(number, os.strerror(number))

    return fail


def test_thirty_runs_read_each_file_once_and_replace_all_rot(tmp_path, monkeypatch, capsys):
    read, verify_file = [], DirectorySource.verify_file
    monkeypatch.setattr(DirectorySource, "verify_file", lambda *both: (read.append(both[1]), verify_file(*both)))
    with new_cluster() as client:
        client.keep("k/")
        for name in ("k/a", "k/a", "../odd", *map(str, range(57))):
            client.write(name, b"all files have this content")
        for path in filter(Path.is_file, back_up(client, tmp_path).path.glob("*/**/*")):
            rot(path)
        fetched = []
        for night in range(30):
            client.write(f"!{night}", b"")  # Every file moves in the manifest.
            saved = back_up(client, tmp_path, keep=1)
            fetched.append(saved.fetched_bytes // 27)
        assert (sum(fetched), max(fetched) < 20, sum(each.size > 0 for each in read)) == (60, True, 60)
        assert "files/56 is damaged" in capsys.readouterr().out
        assert restored(saved.path) == everything(client)


def test_an_older_cluster_displaces_no_backup_of_a_newer_one(client, tmp_path, capsys):
    real = nights(client, tmp_path, (1, 2, 3))
    assert not capsys.readouterr().out
    with new_cluster() as abandoned:
        abandoned.write("a", "old")
        own = []
        for _ in range(4):
            saved = back_up(abandoned, tmp_path, keep=2)
            own.append(saved.path)
            with series.locked_series(tmp_path, print) as opened:
                assert opened.of_other_clusters(saved) == real
    assert backups_in(tmp_path) == {*real, *own[2:]}
    assert (tmp_path / "latest").resolve() == own[3]
    # When the job is back at the real cluster, the abandoned one's backups don't count as newer.
    first = back_up(client, tmp_path, keep=2).path
    assert backups_in(tmp_path) == {real[2], own[3], first}
    second = back_up(client, tmp_path, keep=2).path
    assert (backups_in(tmp_path), capsys.readouterr().out) == ({first, second}, "")


@pytest.mark.parametrize(
    ("options", "status"),
    [((), 2), (("--only", ""), 2), (("--only", "", "--yes"), 0), (("--check",), 0), (("--only", "", "--dry-run"), 0)],
)
def test_a_restore_asks_if_latest_has_a_lower_version_than_another_backup(client, tmp_path, options, status):
    older, real = nights(client, tmp_path, (1, 2))
    with standalone_server() as address, Client([address]) as new:
        fs = "fs", "--servers", str(address)
        new.write("early", "")
        back_up(new, tmp_path)  # A client and the nightly job were faster than the operator.
        done = invoke(*fs, "restore", tmp_path / "latest", *options)
        assert (done.returncode, f"{real} has newer data" in done.stderr.decode()) == (status, True)
        back_up(client, tmp_path)
        assert [invoke(*fs, "restore", "--check", it).stderr for it in (older, tmp_path / "latest")] == [b"", b""]


@pytest.mark.parametrize(("owner", "step"), [(Path, "rename"), (series, "DirectorySource")])
def test_a_backup_that_cannot_be_removed_is_named_and_holds_up_no_other(client, tmp_path, monkeypatch, owner, step):
    stuck, *_ = nights(client, tmp_path, (1, 2, 3))
    real = getattr(owner, step)
    monkeypatch.setattr(owner, step, lambda path, *rest: (failing(errno.EIO) if path == stuck else real)(path, *rest))
    with pytest.raises(OSError, match=f"{stuck.name} can't be removed: Input/output error"):
        back_up(client, tmp_path, keep=1)
    assert backups_in(tmp_path) == {stuck, (tmp_path / "latest").resolve()}


def test_merged_directories_lose_their_oldest_backups(client, tmp_path):
    old, new = nights(client, tmp_path / "a", range(1, 5)), nights(client, tmp_path / "b", (5, 6))
    for path in old:
        path.rename(tmp_path / "b" / path.name)
    saved = back_up(client, tmp_path / "b", keep=3)
    assert (backups_in(tmp_path / "b"), saved.fetched_bytes) == ({*new, saved.path}, 0)


def test_backups_stay_while_their_order_is_in_doubt(client, tmp_path):
    """Users, tags and times to live change without a new version."""
    old, (new,) = (nights(client, tmp_path / it, days, changes=False) for it, days in (("a", (1, 2)), ("b", (3,))))
    old = [path.rename(tmp_path / "b" / path.name) for path in old]
    saved = back_up(client, tmp_path / "b", keep=2)
    assert backups_in(tmp_path / "b") == {old[1], new, saved.path}


@pytest.mark.parametrize("changes", [False, True])
def test_a_backup_from_the_future_displaces_no_later_one(client, tmp_path, changes):
    back_up(client, tmp_path).path.rename(tmp_path / "2999-01-01T000000Z")
    (later,) = nights(client, tmp_path, (1,), changes=changes)
    saved = back_up(client, tmp_path, keep=2)
    assert backups_in(tmp_path) == {later, saved.path}


def test_a_backup_is_kept_if_rot_has_lowered_its_version(client, tmp_path, capsys):
    (first,) = nights(client, tmp_path, (1,))
    manifest = first / "manifest"
    manifest.write_bytes(re.sub(rb"DUMP \d+", b"DUMP 0", manifest.read_bytes()))
    assert summary_of(first).version == 0
    back_up(client, tmp_path, keep=1)
    assert first.exists()
    assert f"{first} is kept, because its manifest can't be read" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("command", "fetched_bytes"),
    [("cp -a a b", 0), ("mkdir b && tar -C a -c . | tar -C b -x", 0), ("cp -r a b", 8), ("cp -rL a b", 8)],
)
def test_the_job_goes_on_in_a_copy_of_its_directory(client, tmp_path, command, fetched_bytes):
    back_up(client, tmp_path / "a")
    subprocess.run(["sh", "-ec", command], cwd=tmp_path, check=True)
    assert check(tmp_path / "b/latest").files == 2
    saved = back_up(client, tmp_path / "b", keep=1)
    assert (saved.fetched_bytes, backups_in(tmp_path / "b")) == (fetched_bytes, {saved.path})
    assert (check(saved.path).files, check(tmp_path / "a/latest").files) == (2, 2)


@pytest.mark.parametrize("number", [errno.EIO, errno.EACCES, errno.ENOSPC, errno.ENOLCK])
@pytest.mark.parametrize("step", [(os, "symlink"), (os, "replace"), (os, "link"), (os, "utime"), (fcntl, "flock")])
def test_an_optional_step_never_fails_the_job(client, tmp_path, monkeypatch, step, number):
    back_up(client, tmp_path)
    client.write("t/a", "new")
    monkeypatch.setattr(*step, failing(number))
    saved = back_up(client, tmp_path, keep=1)
    has_link = step[1] not in ("symlink", "replace")
    assert {*tmp_path.iterdir()} == {saved.path, *[tmp_path / "latest"] * has_link}
    assert check(saved.path).files == 2


def test_the_status_says_if_latest_was_lost_or_is_in_the_way(tmp_path, monkeypatch):
    with standalone_server() as address:
        job = "fs", "--servers", str(address), "backup", "--into", str(tmp_path)
        assert invoke(*job).returncode == 0
        with monkeypatch.context() as patch:
            patch.setattr(os, "symlink", failing(errno.EIO))
            assert invoke(*job).returncode == 5
            assert invoke(*job).returncode == 0, "a file system without links never has a latest"
        (tmp_path / "latest").mkdir()
        assert invoke(*job).returncode == 5


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT])
def test_on_a_full_disk_the_error_says_what_helps(tmp_path, monkeypatch, number):
    with standalone_server() as address:
        job = "fs", "--servers", str(address), "backup", "--into", str(tmp_path)
        assert (invoke(*job).returncode, invoke(*job).returncode) == (0, 0)
        monkeypatch.setattr(tree_writer, "write_manifest", failing(number))
        done = invoke(*job, "--keep", "1")
    assert (done.returncode, "remove the oldest backups" in one_line(done), len(backups_in(tmp_path))) == (6, True, 2)


@pytest.mark.parametrize("name", ["manifest", "files/t/b"])
def test_a_backup_fails_if_its_rename_leaves_a_file_behind(client, tmp_path, monkeypatch, name):
    """On S3, rclone renames a directory object by object, while its cache goes on uploading to the old path."""
    first, rename = back_up(client, tmp_path).path, Path.rename
    monkeypatch.setattr(Path, "rename", lambda path, new: ((path / name).unlink(), rename(path, new)))
    monkeypatch.setattr(FileSystems, "can_flush_whole", lambda *_: False)
    monkeypatch.setattr(series, "_UPLOAD_SECONDS", 0)
    with pytest.raises(OSError, match=r"lacks files of the new backup 2.*without --vfs-cache-mode"):
        back_up(client, tmp_path, keep=1)
    assert ((tmp_path / "latest").resolve(), check(first).files) == (first, 2)


@pytest.fixture(params=["off", pytest.param("writes", marks=pytest.mark.slow)])
def rclone(request, tmp_path):
    if not shutil.which("rclone"):
        pytest.skip("rclone isn't installed")
    require_mounts()
    cloud, mounted = tmp_path / "cloud", tmp_path / "mounted"
    cloud.mkdir()
    mounted.mkdir()
    options = f"--vfs-cache-mode={request.param}", "--vfs-write-back=1s", f"--cache-dir={tmp_path}/cache"
    with subprocess.Popen(["rclone", "mount", cloud, mounted, "--config=", "--quiet", *options]) as process:
        try:
            while not os.path.ismount(mounted):
                if process.poll() is not None:
                    pytest.skip("rclone can't mount here")
                time.sleep(0.02)
            yield mounted
        finally:
            subprocess.run(["fusermount3", "-uzq", mounted], check=False)
            process.kill()


def test_backups_work_on_an_rclone_mount(rclone):
    with new_cluster() as client:
        client.keep("k/")
        for name, size in (("k/a", 3), ("k/a", 300_000), ("empty", 0), ("folder/", 0), ("a/b", 2_000_000)):
            client.write(name, os.urandom(size))
        saved = [back_up(client, rclone / "quintet", keep=2) for _ in range(4)]
        assert [each.fetched_bytes for each in saved[1:]] == [0, 0, 0]
        assert {*(rclone / "quintet").iterdir()} == {each.path for each in saved[2:]}
        assert restored(saved[3].path) == everything(client)


@pytest.mark.parametrize("rclone", ["off"], indirect=True)
@pytest.mark.linux("O_PATH")
def test_backups_can_be_read_and_removed_right_after_rclone_has_renamed_them(client, rclone, monkeypatch, capsys):
    """The kernel keeps the entries that are in use when rclone drops them, which may be late on a busy machine."""
    rename = Path.rename
    with ExitStack() as stack:

        def rename_in_use(path, new):
            for each in path.iterdir():
                stack.callback(os.close, os.open(each, os.O_PATH))
            return rename(path, new)

        monkeypatch.setattr(Path, "rename", rename_in_use)
        monkeypatch.setattr(series, "_UPLOAD_SECONDS", 0)
        _, second = (back_up(client, rclone / "quintet", keep=1) for _ in range(2))
    assert (second.fetched_bytes, [*(rclone / "quintet").iterdir()]) == (0, [second.path])
    assert "can't be read" not in capsys.readouterr().out


@pytest.mark.parametrize("rclone", ["off"], indirect=True)
def test_an_empty_file_is_uploaded_before_its_backup_is_renamed(client, rclone, monkeypatch):
    """The kernel releases a closed file in the background. Here, a second descriptor delays that."""
    client.write("t/empty", b"")
    fsync = os.fsync
    with ExitStack() as stack:
        monkeypatch.setattr(os, "fsync", lambda file: (stack.callback(os.close, os.dup(file)), fsync(file)))
        saved = back_up(client, rclone / "quintet")
        assert check(rclone.with_name("cloud") / "quintet" / saved.path.name).files == 3


def test_latest_does_not_move_to_a_cluster_that_awaits_its_restore(client, tmp_path, capsys):
    real = back_up(client, tmp_path).path
    with new_cluster() as new:
        for _ in range(2):
            back_up(new, tmp_path, keep=1)
            assert "wasn't moved" in capsys.readouterr().out
    assert (tmp_path / "latest").resolve(strict=True) == real
