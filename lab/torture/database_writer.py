"""Commits to a SQLite database until it is killed, and prints the number and the key of each acknowledged commit.

Each commit takes the next number from a counter, and rewrites some older rows, so that it changes scattered pages.
A timer interrupts the writer with a signal that it handles, as PostgreSQL and the Go runtime do.
"""

from __future__ import annotations

import os
import random
import signal
import sqlite3
import sys
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

SCHEMA: Final = """
    CREATE TABLE counter (number);
    INSERT INTO counter VALUES (0);
    CREATE TABLE commits (number INTEGER PRIMARY KEY, key UNIQUE, padding);
"""
_COMMITS_MAX: Final = 20
"""How long a connection lasts. Only one machine at a time can have one in WAL mode."""
_PAUSE_SECONDS_MAX: Final = 0.3
_SIGNAL_SECONDS: Final = 0.05
STAY: Final = "--stay"
"""Makes the writer keep its first connection for life, as a server would."""


def connect(path: Path) -> sqlite3.Connection:
    """Open a database. It is never created, since that would happen below a mount that has gone."""
    return sqlite3.connect(f"{path.as_uri()}?mode=rw", uri=True, isolation_level=None, timeout=30)


def _commit(database: sqlite3.Connection) -> None:
    key = os.urandom(8).hex()
    database.execute("BEGIN IMMEDIATE")
    number = database.execute("SELECT number FROM counter").fetchone()[0] + 1
    database.execute("UPDATE counter SET number = ?", (number,))
    database.execute("INSERT INTO commits VALUES (?, ?, randomblob(500))", (number, key))
    for _ in range(3):
        padding = random.randbytes(random.randrange(6000))
        older = random.randint(1, number)
        database.execute("UPDATE commits SET padding = ? WHERE number = ?", (padding, older))
    database.execute("COMMIT")
    os.write(sys.stdout.fileno(), f"{number} {key}\n".encode())


def _take_turn(database: sqlite3.Connection) -> None:
    database.execute("PRAGMA synchronous = FULL")
    for _ in range(random.randint(1, _COMMITS_MAX)):
        _commit(database)


def _stay(database: sqlite3.Connection) -> None:
    while True:
        with suppress(sqlite3.Error):
            database.rollback()
            _take_turn(database)
        _pause()


def _pause() -> None:
    time.sleep(random.uniform(0, _PAUSE_SECONDS_MAX))


def main() -> None:
    """Write to the database that the first argument names."""
    signal.signal(signal.SIGALRM, lambda *_: None)
    signal.setitimer(signal.ITIMER_REAL, _SIGNAL_SECONDS, _SIGNAL_SECONDS)
    work = _stay if STAY in sys.argv else _take_turn
    while True:
        with suppress(sqlite3.Error), closing(connect(Path(sys.argv[1]))) as database:
            work(database)
        _pause()


if __name__ == "__main__":
    main()
