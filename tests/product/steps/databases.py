"""SQLite on the mount. The database is one of the shared names, so it is also reverted, restored and copied."""

import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.product.model import Intent, have_clash, require
from tests.product.steps import step
from tests.product.steps.files import EMPTY
from tests.product.steps.locks import locked_in_mount
from tests.product.world import Computed, Result, assume

_DATABASE, _LOG = "a/db", "a/db-wal"
_TEMPORARY = "a/db-journal", "a/db-shm"
"""A standby without ``--delete`` keeps these files if it has seen them while SQLite was running."""
_PROGRAM = "import sqlite3, sys; it = sqlite3.connect(sys.argv[1]); it.executescript(sys.argv[2]); it.close()"
"""A failing mount ends a process that has mapped one of its files, so SQLite gets its own."""


def _rows_in(content):
    """Return the rows of a database, or None if it is damaged or no database."""
    with TemporaryDirectory() as directory:
        Path(directory, "db").write_bytes(content)
        try:
            with closing(sqlite3.connect(Path(directory, "db"))) as database:
                is_sound = database.execute("pragma integrity_check").fetchall() == [("ok",)]
                return [row for (row,) in database.execute("select * from t")] if is_sound else None
        except (sqlite3.Error, UnicodeError):
            return None


@step(opens=True, journal=("delete", "wal"))
def insert_row(world, journal):
    """The cluster's file has all rows once the program has ended."""
    tree = world.model.tree
    assume(not have_clash(tree.names(), near=_DATABASE) and not tree.has_folder(f"{_DATABASE}/"))
    assume(not world.model.may_refuse_content and not locked_in_mount(world, {_DATABASE, _LOG}))
    assume(not have_clash(tree.names(), near=_LOG))
    world.await_mount()
    content = tree.files.get(_DATABASE, EMPTY).content
    rows = _rows_in(content) if len(content) < 5000 else None  # Other steps may have padded the file up to the limit.
    for name in tree.files.keys() & {_LOG, *_TEMPORARY, *[_DATABASE] * (rows is None)}:
        world.expect(world.via("mount", "delete", world.top + name), Intent({name: None}))
    row, path = world.number(), world.here.directory / "mnt" / world.top / _DATABASE
    script = f"pragma page_size=512; pragma journal_mode={journal}; create table if not exists t(n); "
    words = "-I", "-S", "-c", _PROGRAM, path, f"{script}insert into t values({row})"
    world.note("mkdir", "-p", path.parent)
    world.note(Computed(sys.executable, '"$PYTHON"'), *words)
    path.parent.mkdir(parents=True, exist_ok=True)
    done = subprocess.run([sys.executable, *words], capture_output=True, text=True, check=False)
    world.model.passing_names |= {_LOG, *_TEMPORARY}
    world.last = Result(done.returncode, errors=done.stderr)
    found = world.observe(world.here).tree.files.get(_DATABASE, EMPTY)
    world.expect(world.last, Intent({_DATABASE: found}))
    require(_rows_in(found.content) == [*(rows or ()), row], f"the rows are {_rows_in(found.content)}")
