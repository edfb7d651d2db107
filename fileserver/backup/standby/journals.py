"""Finds SQLite journals that a copy without ``--delete`` has to empty.

SQLite commits by deleting its journal. A journal that stayed in the standby would be applied to a newer database after
a failover, and corrupt it. An empty journal is ignored, so nothing has to be deleted.
"""

from __future__ import annotations

from collections.abc import Iterable

from fileserver.backup.standby.comparing import Pair
from fileserver.model.content.contents import bytes_of
from fileserver.model.files import File, Name
from fileserver.model.sqlite_files import JOURNAL_SUFFIXES, MAGIC_BYTES, database_of, is_journal


async def stale_journals(pair: Pair, gone: Iterable[Name]) -> dict[Name, File]:
    """Return the target's journals among the names that the source lacks, if their databases come from the source."""
    names = [name for name in gone if name.endswith(JOURNAL_SUFFIXES)]
    found = await pair.target.look_up(names, MAGIC_BYTES)
    journals = {name: file for name, file in found.items() if is_journal(name, bytes_of(file.content))}
    databases = await pair.source.look_up(it for it in map(database_of, journals) if it.startswith(pair.prefix))
    return {name: file for name, file in journals.items() if database_of(name) in databases}
