"""Keeps an undo from pairing a SQLite database with a journal of another instant."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress

from fileserver.client.errors import GoneError, NoSuchFileError
from fileserver.client.file_revert import Streamer
from fileserver.client.history.past import AnySession
from fileserver.client.selection.clashes import existing, existing_in
from fileserver.client.session import expect
from fileserver.model.answers import Excerpt
from fileserver.model.content.contents import bytes_of
from fileserver.model.files import VERSION_MAX, Name
from fileserver.model.keeping.undo import Reversal, UndoVerdict
from fileserver.model.queries import ReadRange
from fileserver.model.sqlite_files import (
    HEADER_BYTES,
    ROLLBACK_SUFFIX,
    SHARED_MEMORY_SUFFIX,
    database_of,
    has_pages_to_restore,
    journals_of,
    saved_header_in,
)


async def without_routine_deletions(
    session: Streamer, reversals: Sequence[Reversal], databases: Collection[Name]
) -> list[Reversal]:
    """Leave out the companion files that SQLite has deleted itself, or doesn't need.

    SQLite commits by deleting its rollback journal, so bringing that back would roll back the commit. A log returns
    unless the database has changed since: it does no harm if SQLite has deleted it, and is needed if ``rm`` has.
    """
    by_name = {each.name: each for each in reversals}
    present = await existing(session, databases)

    async def is_needed(reversal: Reversal) -> bool:
        name = database_of(reversal.name)
        if name == reversal.name or name not in databases:
            return True
        if reversal.name.endswith(SHARED_MEMORY_SUFFIX):
            return False
        if not reversal.since:  # Not even the time of its deletion is known.
            return True
        database = by_name.get(name)
        if reversal.name.endswith(ROLLBACK_SUFFIX):
            if database is None or reversal.since < database.earlier:
                return False
            return reversal.since >= database.since or await _is_uncommitted(session, reversal, database)
        if reversal.current and reversal.verdict is not UndoVerdict.SAME:
            return False
        if database is not None:
            return reversal.since > database.earlier
        return name in present and reversal.since > present[name].version

    return [each for each in reversals if await is_needed(each)]


async def _is_uncommitted(session: Streamer, journal: Reversal, database: Reversal) -> bool:
    """Return whether a rollback journal that was deleted before its database was that of an unfinished transaction.

    A commit and ``rm -r`` leave the same sequence of changes. But each commit increments a counter in the database's
    header, and first saves the old header in the journal.
    """
    if not journal.earlier or not database.earlier:
        return False
    with suppress(NoSuchFileError, GoneError):
        if not has_pages_to_restore(await _earlier_header(session, journal)):
            return False
        header = await _earlier_header(session, database)
        with await session.download(ReadRange(journal.name, 0, VERSION_MAX, journal.earlier)) as download:
            window = b""
            while piece := await download.read():
                window = window[-2 * HEADER_BYTES :] + piece
                if saved := saved_header_in(window):
                    return saved == header
        return True
    return False


async def _earlier_header(session: AnySession, reversal: Reversal) -> bytes:
    query = ReadRange(reversal.name, 0, HEADER_BYTES, reversal.earlier)
    return bytes_of(expect(Excerpt, await session.call(query)).content)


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
    present = await existing_in(session, path, [name for name in limits if name not in returning])
    versions = {name: file.version for name, file in present.items()} | {**returning}
    return [name for name, since in limits.items() if versions.get(name, 0) >= since]
