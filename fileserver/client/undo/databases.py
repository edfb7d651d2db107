"""Keeps an undo from pairing a SQLite database with a journal of another instant."""

from __future__ import annotations

import shlex
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from hashlib import sha256

from fileserver.client.errors import GoneError, NoSuchFileError, SplitDatabaseError
from fileserver.client.file_revert import Streamer
from fileserver.client.history.past import AnySession
from fileserver.client.selection.clashes import existing, existing_in
from fileserver.client.session import Download, expect
from fileserver.model.answers import Excerpt
from fileserver.model.content.contents import bytes_of
from fileserver.model.files import VERSION_MAX, Name
from fileserver.model.keeping.undo import Reversal, UndoVerdict
from fileserver.model.names import text_of
from fileserver.model.queries import ReadRange
from fileserver.model.sqlite_files import (
    FRAME_HEADER,
    HEADER_BYTES,
    PAGE_BYTES_MAX,
    ROLLBACK_SUFFIX,
    SHARED_MEMORY_SUFFIX,
    WAL_HEADER,
    database_of,
    has_magic_number,
    has_pages_to_restore,
    journals_of,
    saved_header_in,
)


async def without_routine_deletions(
    session: Streamer, reversals: Sequence[Reversal], databases: Collection[Name], is_covered: Callable[[Name], bool]
) -> list[Reversal]:
    """Leave out the companion files that SQLite has deleted itself, or doesn't need.

    SQLite commits by deleting its rollback journal, so bringing that back would roll back the commit. SQLite deletes
    a log once the database has all of its pages. Any other log returns, unless the database has changed since.

    Raises SplitDatabaseError if a database would come back, and nothing tells whether it needs its rollback journal.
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
            if reversal.since >= database.since:
                return True
            is_uncommitted = await _is_uncommitted(session, reversal, database)
            if is_uncommitted is None and database.verdict is UndoVerdict.READY and is_covered(name):
                raise _undecidable(reversal, database)
            return bool(is_uncommitted)
        if reversal.current and reversal.verdict is not UndoVerdict.SAME:
            return False
        if database is not None and reversal.since >= database.since:
            return True
        if database is None and name not in present:
            return False
        version = present[name].version if database is None else database.earlier
        return reversal.since > version and not await _is_checkpointed(session, reversal, version)

    return [each for each in reversals if await is_needed(each)]


async def _is_checkpointed(session: Streamer, log: Reversal, database_version: int) -> bool:
    """Return whether a version of a database has all that its deleted write-ahead log has committed."""
    if not log.earlier or not database_version:
        return False
    with suppress(NoSuchFileError, GoneError):
        header = await _earlier_header(session, log, WAL_HEADER.size)
        if len(header) < WAL_HEADER.size:
            return not header
        page_bytes, salt = WAL_HEADER.unpack(header)
        if page_bytes > PAGE_BYTES_MAX:
            return False
        with await session.download(ReadRange(log.name, WAL_HEADER.size, VERSION_MAX, log.earlier)) as frames:
            digests = await _committed_pages(frames, page_bytes, salt)
        for number, digest in digests.items():
            query = ReadRange(database_of(log.name), (number - 1) * page_bytes, page_bytes, database_version)
            page = bytes_of(expect(Excerpt, await session.call(query)).content)
            if sha256(page).digest() != digest:
                return False
        return bool(digests)
    return False


async def _committed_pages(frames: Download, page_bytes: int, salt: bytes) -> dict[int, bytes]:
    """Return the digest of each page that a log has committed, by its number."""
    committed: dict[int, bytes] = {}
    uncommitted = {}
    final_count = 0
    async for frame in _split(frames, FRAME_HEADER.size + page_bytes):
        number, page_count, frame_salt = FRAME_HEADER.unpack_from(frame)
        if frame_salt == salt:
            uncommitted[number] = sha256(frame[FRAME_HEADER.size :]).digest()
            if page_count:
                committed |= uncommitted
                uncommitted = {}
                final_count = page_count
    return {number: digest for number, digest in committed.items() if 0 < number <= final_count}


async def _split(download: Download, size_bytes: int) -> AsyncIterator[bytes]:
    """Yield the complete records of a fixed size."""
    rest = b""
    while piece := await download.read():
        rest += piece
        end = len(rest) - len(rest) % size_bytes
        for start in range(0, end, size_bytes):
            yield rest[start : start + size_bytes]
        rest = rest[end:]


async def _is_uncommitted(session: Streamer, journal: Reversal, database: Reversal) -> bool | None:
    """Return whether a rollback journal that was deleted before its database was that of an unfinished transaction.

    A commit and ``rm -r`` leave the same sequence of changes. But each commit increments a counter in the database's
    header, and first saves the old header in the journal. Returns None if that header is encrypted, as by SQLCipher.
    """
    if not journal.earlier or not database.earlier:
        return False
    with suppress(NoSuchFileError, GoneError):
        if not has_pages_to_restore(await _earlier_header(session, journal)):
            return False
        header = await _earlier_header(session, database)
        if not has_magic_number(header):
            return None
        with await session.download(ReadRange(journal.name, 0, VERSION_MAX, journal.earlier)) as download:
            window = b""
            while piece := await download.read():
                window = window[-2 * HEADER_BYTES :] + piece
                if saved := saved_header_in(window):
                    return saved == header
        return True
    return False


def _undecidable(journal: Reversal, database: Reversal) -> SplitDatabaseError:
    journal_name, name = (shlex.quote(text_of(each.name)) for each in (journal, database))
    return SplitDatabaseError(
        f"nothing was changed, because the SQLite database {name} is encrypted or damaged, so it isn't known whether "
        f"it needs its journal {journal_name}, which would roll back its last transaction: bring back the database "
        f"alone with `quintet-fs undo {name} --since {database.since} --only-deletes`, and then repeat this undo. Only "
        "if its program crashed during that transaction, put the journal beside it before you open it: "
        f"`quintet-fs read {journal_name} --version {journal.earlier}` prints that"
    )


async def _earlier_header(session: AnySession, reversal: Reversal, size_bytes: int = HEADER_BYTES) -> bytes:
    query = ReadRange(reversal.name, 0, size_bytes, reversal.earlier)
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
