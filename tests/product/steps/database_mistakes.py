"""A real SQLite database is sound after any undo or revert of its folder that has succeeded."""

import sqlite3
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.product.model import require
from tests.product.steps import step
from tests.product.world import Computed, Data, assume

_DATABASE, _LOG = "db", "db-wal"
_FEW_VERSIONS, _LATER_CHANGE = "the log has few versions", "the log has changed again"
_LOG_VERSIONS = 2
_GOOD_ROWS, _ALL_ROWS = 21, 24


def _before_and_after_a_mistake():
    """Return a database's files at two instants, as a killed program leaves them. A checkpoint lies in between."""
    with TemporaryDirectory() as folder, closing(sqlite3.connect(Path(folder, _DATABASE), isolation_level=None)) as db:

        def insert(rows):
            for _ in range(rows):
                db.execute("insert into t values(printf('%0100d', (select count(*) from t)))")

        def files():
            return {name: Path(folder, name).read_bytes() for name in (_DATABASE, _LOG)}

        db.executescript("pragma page_size=512; pragma journal_mode=wal; create table t(v); create index i on t(v)")
        insert(_GOOD_ROWS - 1)
        db.execute("pragma wal_checkpoint(truncate)")
        insert(1)
        good = files()
        db.execute("update t set v = v || v || v")
        db.execute("pragma wal_checkpoint(truncate)")
        insert(_ALL_ROWS - _GOOD_ROWS)
        return good, files()


def _count_rows(files):
    """Return how many rows SQLite finds in a database's files, or its complaint."""
    with TemporaryDirectory() as folder:
        for name, file in files.items():
            Path(folder, name.rpartition("/")[2]).write_bytes(file.content)
        try:
            with closing(sqlite3.connect(Path(folder, _DATABASE))) as db:
                (verdict,) = db.execute("pragma integrity_check").fetchone()
                return db.execute("select count(*) from t").fetchone()[0] if verdict == "ok" else verdict
        except sqlite3.DatabaseError as error:
            return str(error)


def _after_closing(files):
    """Return a database once SQLite has checkpointed its log."""
    with TemporaryDirectory() as folder:
        for name, content in files.items():
            Path(folder, name).write_bytes(content)
        with closing(sqlite3.connect(Path(folder, _DATABASE))) as db:
            db.execute("pragma wal_checkpoint(truncate)")
        return Path(folder, _DATABASE).read_bytes()


def _write(world, path, content):
    """Write a file as the admin, and return the cluster's version afterwards."""
    local = world.local / f"D{world.number()}"
    local.write_bytes(content)
    world.note("basenc", "--base16", "-d", after=f"<<< {content.hex().upper()} > {local}")
    world.manage("write", path, data=Data(content, f"cat {local}"))  # put would refuse half of a database.
    local.unlink()
    world.adopt(world.here)
    return world.version_of(world.model.instants[-1])


@step(
    "undo",
    "revert",
    case=(
        ("undo", _FEW_VERSIONS),
        ("revert", _FEW_VERSIONS),
        ("undo", _LATER_CHANGE),
        ("undo", ""),
        ("revert", ""),
    ),
)
def take_back_database(world, case):
    """Damage a killed program's database, and take that back with every option for skipping."""
    assume(world.user == "admin" and not world.model.may_refuse_content and not world.model.protection.is_used)
    command, obstacle = case
    name = f"sqlite{world.number()}/"
    folder = world.top + name
    good, bad = _before_and_after_a_mistake()
    has_few_versions = obstacle == _FEW_VERSIONS
    world.manage("keep", folder, *["--versions", _LOG_VERSIONS] * has_few_versions)
    _write(world, folder + _DATABASE, good[_DATABASE])
    before = _write(world, folder + _LOG, good[_LOG])
    mistake = _write(world, folder + _DATABASE, bad[_DATABASE])
    for _ in range(_LOG_VERSIONS + 2 if has_few_versions else 1):
        _write(world, folder + _LOG, bad[_LOG])

    if command == "revert":
        result = world.fs("revert", "-r", folder, "--at", before, "--skip-unknown")
    else:
        end = ["--until", mistake] * (obstacle == _LATER_CHANGE)
        since = Computed(int(before) + 1, f"$(({before.expression} + 1))")
        result = world.fs("undo", folder, "--since", since, *end, "--skip-unknown", "--skip-changed")
    require(not result.status, f"the {command} has failed")
    rows = _count_rows(world.observe(world.here).tree.under(name))
    expected = {_GOOD_ROWS, _ALL_ROWS} if obstacle else {_GOOD_ROWS}
    require(rows in expected, f"after the {command}, SQLite finds this in the database: {rows}")

    if case == ("undo", ""):  # Now the program closes the database.
        closed = _write(world, folder + _DATABASE, _after_closing(good))
        world.manage("rm", folder + _LOG)
        world.manage("undo", folder, "--since", closed, "--only-deletes")
        require(name + _LOG not in world.observe(world.here).tree.files, "the log that SQLite has deleted is back")

    world.manage("rm", "-r", folder)
    world.adopt(world.here)
