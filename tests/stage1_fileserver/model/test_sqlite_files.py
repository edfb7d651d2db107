"""What the files of the real SQLite look like."""

import re
import sqlite3
from contextlib import closing

import pytest

from fileserver.model import sqlite_files
from fileserver.model.sqlite_files import HEADER_BYTES, has_magic_number, has_pages_to_restore, is_journal


def files_during_a_transaction(directory, mode):
    """Return the content of each file by name. Without flushes, SQLite completes a journal's header at once."""
    with closing(sqlite3.connect(directory / "db", isolation_level=None)) as database:
        database.executescript(f"pragma journal_mode={mode}; pragma synchronous=off; create table a(x)")
        database.execute("begin")
        database.execute("create table b(x)")
        return {each.name.encode(): each.read_bytes() for each in directory.iterdir()}


@pytest.mark.parametrize(("mode", "journal"), [("delete", b"db-journal"), ("wal", b"db-wal")])
def test_a_database_and_its_companions_are_recognized(tmp_path, mode, journal):
    files = files_during_a_transaction(tmp_path, mode)
    assert files.keys() <= {*sqlite_files.files_of(b"db")}
    assert journal in sqlite_files.journals_of(b"db")
    assert all(map(has_magic_number, files.values()))
    assert [name for name, content in files.items() if is_journal(name, content)] == [journal]


def test_a_name_alone_makes_no_journal():
    assert not has_magic_number(b"Dear diary")
    assert not is_journal(b"travel-journal", b"Dear diary")
    assert not has_pages_to_restore(b"Dear diary, today was a long day")


def test_a_rollback_journal_saves_the_old_header(tmp_path):
    files = files_during_a_transaction(tmp_path, "delete")
    journal = files[b"db-journal"]
    assert has_pages_to_restore(journal)
    assert sqlite_files.saved_header_in(journal) == files[b"db"][:HEADER_BYTES]
    assert sqlite_files.saved_header_in(journal[: journal.index(b"SQLite") + HEADER_BYTES - 1]) is None


def test_only_a_database_and_its_journals_form_pairs():
    assert sqlite_files.pairs_with(b"db") == [b"db-journal", b"db-wal"]
    assert sqlite_files.pairs_with(b"db-wal") == sqlite_files.pairs_with(b"db-journal") == [b"db"]
    assert sqlite_files.pairs_with(b"db-shm") == []


@pytest.mark.parametrize(("mode", "journal"), [("persist", "db-journal"), ("wal", "db-wal")])
def test_the_advised_checkpoint_empties_a_journal(tmp_path, mode, journal):
    path = tmp_path / journal
    with closing(sqlite3.connect(tmp_path / "db", isolation_level=None)) as database:
        database.executescript(f"pragma journal_mode={mode}; create table a(x)")
        assert path.stat().st_size
        for statement in re.findall(r"PRAGMA [^\s;]+", sqlite_files.how_to_checkpoint(journal.encode())):
            database.execute(statement)
        assert not path.exists() or not path.stat().st_size
