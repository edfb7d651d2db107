"""Keeps an undo from pairing a SQLite database with a journal or a write-ahead log of another instant.

SQLite commits by deleting its journal, so bringing that back would roll back the commit. An outdated log would corrupt
the database.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress

from fileserver.client.errors import GoneError, NoSuchFileError
from fileserver.client.history.past import AnySession
from fileserver.client.selection.clashes import existing
from fileserver.client.session import expect
from fileserver.model.answers import Excerpt
from fileserver.model.content.contents import bytes_of
from fileserver.model.files import Name
from fileserver.model.keeping.undo import Reversal, UndoVerdict
from fileserver.model.queries import ReadRange
from fileserver.model.sqlite_files import (
    COMPANION_HEADS,
    HEAD_BYTES,
    ROLLBACK_SUFFIX,
    SHARED_MEMORY_SUFFIX,
    database_of,
)


async def without_routine_deletions(session: AnySession, reversals: Sequence[Reversal]) -> list[Reversal]:
    """Leave out the companion files that SQLite has deleted itself, or doesn't need."""
    by_name = {each.name: each for each in reversals if each.verdict is not UndoVerdict.SAME}
    companions = await _companions_among(session, by_name.values())
    present = await existing(session, {database_of(each.name) for each in companions})

    def is_needed(companion: Reversal) -> bool:
        name = database_of(companion.name)
        database = by_name.get(name)
        if companion.name.endswith(ROLLBACK_SUFFIX):
            return database is not None and companion.since >= database.since
        if companion.name.endswith(SHARED_MEMORY_SUFFIX) or companion.current:
            return False
        if database is not None:
            return companion.since > database.earlier
        return name in present and companion.since > present[name].version

    routine = {each.name for each in companions if not is_needed(each)}
    return [each for each in reversals if each.name not in routine]


async def outdated_companions(
    session: AnySession, ready: Collection[Reversal], returning: Collection[Name]
) -> list[Name]:
    """Return the companion files that would go back without their database, although that was changed later."""
    alone = (each for each in ready if each.earlier and database_of(each.name) not in returning)
    companions = await _companions_among(session, alone)
    present = await existing(session, {database_of(each.name) for each in companions})
    versions = {name: file.version for name, file in present.items()}
    return [each.name for each in companions if versions.get(database_of(each.name), 0) > each.since]


async def _companions_among(session: AnySession, reversals: Iterable[Reversal]) -> list[Reversal]:
    """Return the files that are SQLite's, and not just named like them."""
    return [each for each in reversals if database_of(each.name) != each.name and await _is_sqlite(session, each)]


async def _is_sqlite(session: AnySession, reversal: Reversal) -> bool:
    if reversal.earlier:
        with suppress(NoSuchFileError, GoneError):  # The undo itself reports that.
            head = expect(Excerpt, await session.call(ReadRange(reversal.name, 0, HEAD_BYTES, reversal.earlier)))
            return bytes_of(head.content) in COMPANION_HEADS
    return False
