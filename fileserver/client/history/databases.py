"""Recognizes the SQLite databases among a cluster's files, and keeps them together with their journals."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

from fileserver.client.errors import DeniedError, GoneError, NoSuchFileError, SplitDatabaseError
from fileserver.client.history.past import AnySession
from fileserver.client.history.transactions import find_reversal
from fileserver.client.session import expect, versions_in
from fileserver.model.answers import Excerpt
from fileserver.model.content.contents import bytes_of
from fileserver.model.files import Name
from fileserver.model.names import is_too_long
from fileserver.model.queries import ListVersions, ReadRange
from fileserver.model.sqlite_files import (
    MAGIC_BYTES,
    database_of,
    files_of,
    has_magic_number,
    how_to_checkpoint,
    journals_of,
)

_PAGE_VERSIONS: Final = 1000


async def find_databases(session: AnySession, names: Iterable[Name], earlier: Mapping[Name, int]) -> set[Name]:
    """Return the databases to which any of some files belong. ``earlier`` has the versions that would come back."""
    return {each for each in sorted({*map(database_of, names)}) if await _is_database(session, each, earlier)}


async def _is_database(session: AnySession, database: Name, earlier: Mapping[Name, int]) -> bool:
    for name in files_of(database):
        if earlier.get(name) and has_magic_number(await _head_of(session, name, earlier[name])):
            return True
        if has_magic_number(await _head_of(session, name)):
            return True
    return False


async def refuse_split(session: AnySession, changing: Mapping[Name, int], left_out: Mapping[Name, int]) -> None:
    """Raise SplitDatabaseError if a database would go back without a journal that isn't empty, or the reverse.

    Args:
        session: reads the first bytes of the files.
        changing: the files that go back, each with the version that it returns to, or 0 if it is deleted.
        left_out: their relatives that aren't named or are excluded, each with its version at that instant, if any.
    """
    earlier = {**left_out, **changing}
    for database in sorted(await find_databases(session, left_out, earlier)):
        for journal in journals_of(database):
            pair = {database, journal}
            if pair.isdisjoint(changing) or pair.isdisjoint(left_out):
                continue
            was_in_use = bool(earlier[journal]) and bool(await _head_of(session, journal, earlier[journal]))
            if was_in_use or await _head_of(session, journal):
                raise _split_by_revert(database, journal, is_only_at_target=not was_in_use and journal in left_out)


async def journals_needed_by(session: AnySession, database: Name, version: int) -> dict[Name, int]:
    """Return the journals that a version of a database has never been without, and their versions when it began."""
    if database != database_of(database) or not has_magic_number(await _head_of(session, database, version)):
        return {}
    reversal = await find_reversal(session, database, version, is_strict=True)
    end = reversal.since if reversal else version + 1
    journals = [each for each in journals_of(database) if not is_too_long(each)]
    found = {each: await _version_in_use(session, each, version, end) for each in journals}
    return {journal: then for journal, then in found.items() if then}


async def _version_in_use(session: AnySession, journal: Name, start: int, end: int) -> int:
    """Return a journal's version at ``start``; 0 if it was missing or empty then, or at any time before ``end``."""
    with suppress(NoSuchFileError, DeniedError):
        while page := versions_in(await session.call(ListVersions(journal, _PAGE_VERSIONS, end))):
            for each in page:
                if each.is_deletion or not each.file.size:
                    return 0
                if each.file.version <= start:
                    return each.file.version
            end = page[-1].file.version
    return 0


def _split_by_revert(database: Name, journal: Name, *, is_only_at_target: bool) -> SplitDatabaseError:
    names = [each.decode(errors="replace") for each in (database, journal)]
    text = (
        f"nothing was changed, because the SQLite database {names[0]} and its journal {names[1]} must go back "
        "together: take both, by naming their folder and excluding neither"
    )
    if is_only_at_target:
        text += (
            f"; or stop the program and checkpoint the database, {how_to_checkpoint(journal)}; "
            "if you no longer need its current content, remove that journal"
        )
    return SplitDatabaseError(text)


async def _head_of(session: AnySession, name: Name, version: int | None = None) -> bytes:
    """Return the first bytes of a file, or none if it can't be read."""
    if not is_too_long(name):
        with suppress(NoSuchFileError, GoneError, DeniedError):
            return bytes_of(expect(Excerpt, await session.call(ReadRange(name, 0, MAGIC_BYTES, version))).content)
    return b""
