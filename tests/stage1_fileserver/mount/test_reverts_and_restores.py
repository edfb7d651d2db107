"""``revert -r`` and ``restore --only`` with a database that a program has open in a real mount."""

from __future__ import annotations

import errno
import os
import re
import shutil
import socket
import sqlite3
from contextlib import closing

import pytest

from fileserver.cli.fs_commands.files import revert
from fileserver.client import LockHeldError, OutcomeUnknownError
from fileserver.client.history import mount_locks
from fileserver.client.undo import applying, batches
from fileserver.model.errors import Reason
from tests.support.programs import invoke

pytestmark = pytest.mark.full


@pytest.fixture
def fs(servers):
    return lambda *words: invoke("fs", "--servers", servers[0], *words)


@pytest.fixture
def database(a, client, folder):
    """An open database with one row, which is only in the log."""
    client.keep(folder)
    with closing(sqlite3.connect(a / "db", isolation_level=None)) as opened:
        opened.executescript("pragma journal_mode = wal; create table rows (n); insert into rows values (1)")
        yield opened


def rows_in(path):
    with closing(sqlite3.connect(path, timeout=30)) as opened:
        assert opened.execute("pragma integrity_check").fetchone() == ("ok",)
        return [n for (n,) in opened.execute("select n from rows")]


def assert_refused(done, folder):
    assert done.returncode == 3, done.stderr
    assert re.search(Reason.IN_USE.text(f"{folder}db", "the mount of .+"), done.stderr.decode())
    assert socket.gethostname()[-40:].encode() in done.stderr


@pytest.mark.parametrize("options", [(), ("--exclude", "*-shm")])
def test_a_revert_of_only_the_log_waits_for_the_database(database, fs, b, client, folder, options, monkeypatch):
    for module in (batches, revert):
        monkeypatch.setattr(module, "BATCH_FILES", 2)
    command = "revert", "-r", folder, "--at", str(client.write(f"{folder}mark", b"")), *options
    for name in "abc":
        client.write(folder + name, b"these come first")
    database.execute("insert into rows values (2)")
    before = client.list(folder)[1:]  # The mount sets the time of the folder itself later.
    assert_refused(fs(*command), folder)
    assert client.list(folder)[1:] == before
    database.execute("insert into rows values (3)")
    database.close()
    assert fs(*command).returncode == 0
    assert rows_in(b / "db") == [1]


@pytest.mark.parametrize("name", ["db", "db-wal"])
def test_a_recursive_revert_of_one_file_waits_for_the_database(database, fs, client, folder, name):
    then = client.write(f"{folder}mark", b"")
    database.executescript("insert into rows values (2); pragma wal_checkpoint")
    assert_refused(fs("revert", "-r", folder + name, "--at", str(then)), folder)
    assert database.execute("select n from rows").fetchall() == [(1,), (2,)]


def test_a_restore_changes_nothing_until_the_database_is_closed(database, fs, b, client, folder, tmp_path):
    client.write(f"{folder}a", b"old")
    assert fs("backup", tmp_path / "backup").returncode == 0
    command = "restore", tmp_path / "backup", "--only", folder, "--overwrite"
    client.write(f"{folder}a", b"new")
    assert fs(*command).returncode == 0  # The locked files are equal.
    client.write(f"{folder}a", b"new")
    database.execute("insert into rows values (2)")
    assert_refused(fs(*command), folder)
    assert client.read(f"{folder}a").content == b"new"
    database.close()
    assert fs(*command).returncode == 0
    assert rows_in(b / "db") == [1]


def test_an_old_journal_never_appears_next_to_an_open_database(database, fs, client, folder, tmp_path):
    client.write(f"{folder}db-journal", b"SQLite would roll this back")
    assert fs("backup", tmp_path / "backup").returncode == 0
    client.delete(f"{folder}db-journal")
    command = "restore", tmp_path / "backup", "--only", f"{folder}db-journal", "--exact"
    assert (fs(*command).returncode, client.list(f"{folder}db-journal")) == (5, ())
    assert database.execute("select n from rows").fetchall() == [(1,)]
    database.close()
    assert fs(*command).returncode == 0


def test_a_revert_removes_the_log_of_a_crashed_program(a, b, client, folder, tmp_path):
    """SQLite would apply that log to the reverted database."""
    client.keep(folder)
    with closing(sqlite3.connect(tmp_path / "db", isolation_level=None)) as local:
        local.executescript("pragma journal_mode = wal; create table rows (n); pragma wal_checkpoint(truncate)")
        shutil.copy(tmp_path / "db", a)
        then = client.stat(f"{folder}db").version
        local.execute("insert into rows values (1)")
        shutil.copy(tmp_path / "db-wal", a)
    client.revert_all(folder, then)
    assert rows_in(b / "db") == []


@pytest.mark.parametrize(("others", "error"), [("", LockHeldError), ("ab", OutcomeUnknownError)])
def test_a_database_that_is_opened_during_a_revert_stays_whole(a, client, folder, monkeypatch, others, error):
    client.keep(folder)
    with closing(sqlite3.connect(a / "db", isolation_level=None)) as first:
        first.executescript("pragma journal_mode = wal; create table rows (n)")
        for name in others:
            client.write(folder + name, b"old")
        then = client.write(f"{folder}mark", b"")
        for name in others:  # The oldest changes go back first.
            client.write(folder + name, b"new")
        first.execute("insert into rows values (1)")

    async def open_first(*arguments):
        late.execute("insert or ignore into rows (rowid, n) values (2, 2)")
        return await mount_locks.patiently(*arguments)

    monkeypatch.setattr(applying, "patiently", open_first)
    monkeypatch.setattr(batches, "BATCH_FILES", 3)
    refusal = pytest.raises(error, match="the mount of")
    with closing(sqlite3.connect(a / "db", isolation_level=None)) as late, refusal:
        client.revert_all(folder, then, exclude="mark")
    assert rows_in(a / "db") == [1, 2]


@pytest.mark.parametrize("exclude", [(), "other"])
def test_a_held_lock_stays_although_its_name_was_a_file(client, folder, exclude):
    client.keep(folder)
    then = client.write(f"{folder}job", b"data")
    client.delete(f"{folder}job")
    client.write(f"{folder}newer", b"")
    with client.lock(f"{folder}job"):
        held = client.read(f"{folder}job").content
        assert client.revert_all(folder, then, exclude=exclude) == 1
        assert client.read(f"{folder}job").content == held


def test_a_held_lock_is_busy(a, client, folder):
    client.write(f"{folder}jobs/data", b"")
    with client.lock(f"{folder}jobs/lock") as held:
        lock = a / "jobs/lock"
        changes = [
            lambda: os.open(lock, os.O_WRONLY | os.O_TRUNC),  # Shells ignore the error of a close.
            lambda: os.open(lock, os.O_WRONLY | os.O_APPEND),
            lambda: os.truncate(lock, 0),
            lambda: lock.chmod(0o600),
            lock.unlink,
            lambda: lock.rename(a / "moved"),
            lambda: (a / "jobs/data").rename(lock),
            lambda: (a / "jobs").rename(a / "moved"),
        ]
        for change in changes:
            with pytest.raises(OSError, match=os.strerror(errno.EBUSY)):
                change()
        assert lock.read_bytes().startswith(b"process ")
        assert client.stat(f"{folder}jobs/lock").version == held.version
