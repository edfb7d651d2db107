"""Recognizes the SQLite databases among a cluster's files, and the journals that would no longer match them."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from contextlib import suppress

from fileserver.client.errors import DeniedError, GoneError, NoSuchFileError, NotAppliedError
from fileserver.client.history.past import AnySession
from fileserver.client.session import Session, expect
from fileserver.model.answers import Excerpt
from fileserver.model.content.contents import bytes_of
from fileserver.model.files import Name
from fileserver.model.names import is_too_long
from fileserver.model.queries import ReadRange
from fileserver.model.sqlite_files import MAGIC_BYTES, database_of, files_of, has_magic_number, is_journal, journals_of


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


async def find_stale_journals(session: AnySession, earlier: Mapping[Name, int], staying: Iterable[Name]) -> list[Name]:
    """Return the journals that end up beside a database from another instant.

    Some files return to the versions in ``earlier``, while the ``staying`` ones keep their later changes.
    """
    versions: dict[Name, int | None] = {}
    for name in staying:
        if name == database_of(name):
            versions |= {journal: earlier[journal] for journal in journals_of(name) if earlier.get(journal)}
        elif earlier.get(database_of(name)):
            versions[name] = None
    return [name for name in sorted(versions) if is_journal(name, await _head_of(session, name, versions[name]))]


async def find_journals(session: Session, names: Iterable[Name]) -> list[Name]:
    """Return those of some names that are journals now. It only serves a warning, so a failure counts as none."""
    names = sorted(name for name in names if not is_too_long(name))
    try:
        replies = await session.ask_all([ReadRange(name, 0, MAGIC_BYTES) for name in names])
    except NotAppliedError:
        return []
    heads = {name: reply for name, reply in zip(names, replies, strict=True) if isinstance(reply, Excerpt)}
    return [name for name, head in heads.items() if is_journal(name, bytes_of(head.content))]


def explain_leftover_journal(journal: bytes) -> str:
    """Return the warning for a journal that stays where a transfer, a copy or a move puts a database."""
    return (
        f"only the target has {journal.decode(errors='backslashreplace')}: if that is the journal of an earlier "
        "SQLite database, move it away before a program opens the new one, or SQLite may corrupt that"
    )


def explain_stale_journal(journal: Name) -> str:
    """Return the warning for a result of `find_stale_journals`."""
    return (
        f"SQLite would apply {journal.decode(errors='replace')} to its database, but only one of the two goes back: "
        "before a program opens it, make sure that both are from the same instant, or move the journal away if it "
        "didn't exist then"
    )


def log_stale_journals(journals: Iterable[Name]) -> None:
    """Warn the user of a Python client of the results of `find_stale_journals`."""
    for journal in journals:
        logging.getLogger("fileserver.client").warning("%s", explain_stale_journal(journal))


async def _head_of(session: AnySession, name: Name, version: int | None = None) -> bytes:
    """Return the first bytes of a file, or none if it can't be read."""
    if not is_too_long(name):
        with suppress(NoSuchFileError, GoneError, DeniedError):
            return bytes_of(expect(Excerpt, await session.call(ReadRange(name, 0, MAGIC_BYTES, version))).content)
    return b""
