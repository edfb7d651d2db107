"""Keeps an undo from pairing a SQLite database with a journal of another instant."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

from fileserver.client.history.past import AnySession, is_folder_name
from fileserver.client.selection.clashes import existing
from fileserver.client.session import files_in
from fileserver.model.files import Name
from fileserver.model.keeping.undo import Reversal, UndoVerdict
from fileserver.model.queries import ListFiles
from fileserver.model.sqlite_files import ROLLBACK_SUFFIX, SHARED_MEMORY_SUFFIX, database_of, journals_of


async def without_routine_deletions(
    session: AnySession, reversals: Sequence[Reversal], databases: Collection[Name]
) -> list[Reversal]:
    """Leave out the companion files that SQLite has deleted itself, or doesn't need.

    SQLite commits by deleting its rollback journal, so bringing that back would roll back the commit. A log returns
    unless the database has changed since: it does no harm if SQLite has deleted it, and is needed if ``rm`` has.
    """
    by_name = {each.name: each for each in reversals}
    present = await existing(session, databases)

    def is_needed(reversal: Reversal) -> bool:
        name = database_of(reversal.name)
        if name == reversal.name or name not in databases:
            return True
        if reversal.name.endswith(SHARED_MEMORY_SUFFIX):
            return False
        if not reversal.since:  # Not even the time of its deletion is known.
            return True
        database = by_name.get(name)
        if reversal.name.endswith(ROLLBACK_SUFFIX):
            return database is not None and reversal.since >= database.since
        if reversal.current and reversal.verdict is not UndoVerdict.SAME:
            return False
        if database is not None:
            return reversal.since > database.earlier
        return name in present and reversal.since > present[name].version

    return [*filter(is_needed, reversals)]


async def find_later_files(
    session: AnySession, path: Name, ready: Iterable[Reversal], returning: Mapping[Name, int]
) -> list[Name]:
    """Return the files that would keep a change from after the instant to which their database or journal returns.

    This goes by names alone. ``returning`` has the earlier versions of the files that go back, or are back already.
    """
    instants: dict[Name, int] = {}
    for each in ready:
        if not each.name.endswith(SHARED_MEMORY_SUFFIX):
            database = database_of(each.name)
            instants[database] = min(each.since, instants.get(database, each.since))
    limits = {name: since for database, since in instants.items() for name in (database, *journals_of(database))}
    present = await _present_versions(session, path, [name for name in limits if name not in returning])
    versions = {**present, **returning}
    return [name for name, since in limits.items() if versions.get(name, 0) >= since]


async def _present_versions(session: AnySession, path: Name, names: Sequence[Name]) -> dict[Name, int]:
    """Look up some files, or list their folder if that has fewer."""
    if names and is_folder_name(path):
        listed = files_in(await session.call(ListFiles(path, limit=len(names))))
        if len(listed) < len(names):
            return {name: file.version for name, file in listed}
    return {name: file.version for name, file in (await existing(session, names)).items()}
