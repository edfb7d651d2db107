"""Locks and SQLite, with processes that compete, get signals and die."""

from __future__ import annotations

import errno
import fcntl
import signal
import sqlite3
import struct
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from tests.support.mounts import MakeMount, is_waiting, python, until
from tests.support.processes import Process

TAKE = {
    "flock": "fcntl.flock(file, fcntl.LOCK_EX)",
    "fcntl": "fcntl.lockf(file, fcntl.LOCK_EX)",
    "ofd": "fcntl.fcntl(file, fcntl.F_OFD_SETLKW, struct.pack('hhqqi4x', fcntl.F_WRLCK, 0, 0, 0, 0))",
}
COUNT = """
import fcntl, signal, struct, sys
signal.signal(signal.SIGALRM, lambda *_: None)
signal.setitimer(signal.ITIMER_REAL, 0.02, 0.02)
for _ in range(5):
    with open(sys.argv[1], "r+b", buffering=0) as file:
        {take}
        count = int(file.read())
        file.seek(0)
        file.write(b"%d" % (count + 1))
signal.setitimer(signal.ITIMER_REAL, 0)
"""
WAIT = """
import fcntl, struct, sys
file = open(sys.argv[1], "r+b")
print("opened", flush=True)
try:
    {take}
except OSError as error:
    sys.exit(error.errno)
"""
CONNECT = """
import sqlite3, sys
database = sqlite3.connect(sys.argv[1], isolation_level=None, timeout=90)
"""


@pytest.mark.full
@pytest.mark.parametrize("kind", TAKE)
def test_eight_processes_count_under_a_lock_while_signals_arrive(a: Path, b: Path, kind: str) -> None:
    (a / "count").write_bytes(b"0")
    with ExitStack() as stack:
        counters = [stack.enter_context(python(COUNT.format(take=TAKE[kind]), each / "count")) for each in (a, b) * 4]
        assert [counter.wait() for counter in counters] == [0] * 8
    assert (a / "count").read_bytes() == b"40"


@contextmanager
def waiting_for(path: Path) -> Iterator[Process]:
    with python(WAIT.format(take=TAKE["flock"]), path) as waiter:
        assert waiter.stdout.readline() == "opened\n"
        until(lambda: is_waiting(waiter.pid))
        yield waiter


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_a_signal_ends_the_wait_for_a_lock(a: Path, b: Path, number: int) -> None:
    with (a / "lock").open("w") as holder:
        fcntl.flock(holder, fcntl.LOCK_EX)
        with waiting_for(b / "lock") as waiter:
            waiter.send_signal(number)
            assert waiter.wait() == -number
    with (a / "lock").open("w") as holder:
        fcntl.flock(holder, fcntl.LOCK_EX)  # The waiter hasn't got the lock afterwards.


@pytest.mark.full
def test_the_end_of_a_mount_ends_the_wait_for_a_lock(a: Path, folder: str, make_mount: MakeMount) -> None:
    mount = make_mount(folder).ready()
    with (a / "lock").open("w") as holder:
        fcntl.flock(holder, fcntl.LOCK_EX)
        with waiting_for(mount.path / "lock") as waiter:
            mount.process.terminate()
            assert waiter.wait() in {errno.ENOTCONN, errno.ECONNABORTED}
    assert mount.exit_status() == 0


def test_a_flock_is_free_when_close_returns(a: Path) -> None:
    with (a / "upload").open("wb", buffering=0) as upload:
        for _ in range(10):
            with (a / "lock").open("w") as second:
                with (a / "lock").open() as first:
                    fcntl.flock(first, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    upload.write(b"unsaved")
                fcntl.flock(second, fcntl.LOCK_EX | fcntl.LOCK_NB)


def test_the_holder_of_a_range_is_reported(a: Path, b: Path) -> None:
    layout = struct.Struct("hhqqi4x")
    with (a / "file").open("w+") as holder, (b / "file").open("r+") as other:
        fcntl.lockf(holder, fcntl.LOCK_SH, 10, 100)
        found = layout.unpack(fcntl.fcntl(other, fcntl.F_GETLK, layout.pack(fcntl.F_WRLCK, 0, 0, 0, 0)))
        assert found == (fcntl.F_RDLCK, 0, 100, 10, 0)
        found = layout.unpack(fcntl.fcntl(other, fcntl.F_GETLK, layout.pack(fcntl.F_WRLCK, 0, 110, 0, 0)))
        assert found[0] == fcntl.F_UNLCK


@pytest.mark.slow
def test_a_database_moves_on_from_a_dead_machine(b: Path, folder: str, make_mount: MakeMount) -> None:
    mount = make_mount(folder).ready()
    with in_mid_commit(mount.path / "database"):
        mount.process.kill()
    until(lambda: rows_in(b / "database") == [("committed",)])


@contextmanager
def in_mid_commit(path: Path) -> Iterator[None]:
    """Run a process that has committed one row with WAL and has written part of a transaction, and then kill it."""
    script = """
database.executescript('''
    PRAGMA journal_mode=WAL; PRAGMA cache_size=2; CREATE TABLE t(value); INSERT INTO t VALUES ('committed');
    BEGIN; INSERT INTO t VALUES (randomblob(100000));
''')
print("written", flush=True)
sys.stdin.read()
"""
    with python(CONNECT + script, path) as writer:
        assert writer.stdout.readline() == "written\n"
        yield
        writer.kill()


def rows_in(path: Path) -> list[tuple[object]] | None:
    """Return the rows of an intact database; None if it can't be opened now."""
    with closing(sqlite3.connect(path, timeout=0)) as database:
        try:
            assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
            return database.execute("SELECT value FROM t ORDER BY value").fetchall()
        except sqlite3.OperationalError:
            return None


@pytest.mark.full
def test_wal_serves_one_machine_at_a_time_and_survives_a_killed_writer(a: Path, b: Path) -> None:
    with in_mid_commit(a / "database"):
        assert rows_in(a / "database") == [("committed",)]
        assert rows_in(b / "database") is None
    until(lambda: rows_in(b / "database") == [("committed",)])


def test_a_second_process_of_the_machine_goes_on_when_a_wal_writer_dies(a: Path) -> None:
    with closing(sqlite3.connect(a / "database", isolation_level=None, timeout=60)) as survivor:
        with in_mid_commit(a / "database"):
            assert survivor.execute("SELECT count(*) FROM t").fetchone() == (1,)
        survivor.execute("INSERT INTO t VALUES ('later')")
    assert rows_in(a / "database") == [("committed",), ("later",)]


@pytest.mark.full
def test_a_machine_that_was_refused_wal_can_switch_to_a_journal_later(a: Path, b: Path) -> None:
    with in_mid_commit(a / "database"):
        assert rows_in(b / "database") is None
    until(lambda: rows_in(b / "database"))
    with closing(sqlite3.connect(b / "database", isolation_level=None, timeout=60)) as database:
        assert database.execute("PRAGMA journal_mode=DELETE").fetchone() == ("delete",)
        database.execute("INSERT INTO t VALUES ('later')")
        assert rows_in(a / "database") == [("committed",), ("later",)]


@pytest.mark.full
@pytest.mark.parametrize("journal", ["DELETE", "TRUNCATE"])
def test_two_writers_on_each_of_two_machines_lose_no_commit(a: Path, b: Path, journal: str) -> None:
    with closing(sqlite3.connect(a / "database")) as database:
        database.execute("CREATE TABLE t(value)")
    script = f"""
database.execute("PRAGMA journal_mode={journal}")
for _ in range(5):
    database.executescript("BEGIN IMMEDIATE; INSERT INTO t SELECT count(*) FROM t; COMMIT")
"""
    with ExitStack() as stack:
        writers = [stack.enter_context(python(CONNECT + script, each / "database")) for each in (a, b) * 2]
        assert [writer.wait() for writer in writers] == [0] * 4
    assert rows_in(b / "database") == [(number,) for number in range(20)]


def test_the_next_holder_reads_up_to_the_new_end_without_asking_for_the_size(a: Path, b: Path) -> None:
    (a / "f").write_bytes(b"x")
    with (a / "f").open("r+b", buffering=0) as writer, (b / "f").open("rb", buffering=0) as reader:
        for size in range(2, 6):
            fcntl.flock(writer, fcntl.LOCK_EX)
            writer.seek(size - 1)
            writer.write(b"x")
            fcntl.flock(writer, fcntl.LOCK_UN)
            fcntl.flock(reader, fcntl.LOCK_EX)
            reader.seek(0)
            assert reader.read(100) == b"x" * size
            fcntl.flock(reader, fcntl.LOCK_UN)
