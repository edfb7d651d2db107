"""Keeps a transfer, a copy or a move from separating a SQLite database from a journal that isn't empty.

The names alone show which journals could be separated, so other files are never read. The checks precede the change
and aren't atomic with it. They take paths as well as names.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from fileserver.client.errors import ClientError, DeniedError, GoneError, NoSuchFileError, SplitDatabaseError
from fileserver.client.history.past import AnySession
from fileserver.client.session import Reply, Session, files_in
from fileserver.model.answers import Excerpt
from fileserver.model.commands import BY_PREFIX_FILES_MAX, Check, Copy, Rename, RenameAll
from fileserver.model.content.contents import bytes_of
from fileserver.model.files import Name
from fileserver.model.keeping.kept import At
from fileserver.model.names import is_too_long, path_of
from fileserver.model.queries import ListFiles, ReadRange
from fileserver.model.sqlite_files import (
    JOURNAL_SUFFIXES,
    MAGIC_BYTES,
    database_of,
    files_of,
    has_magic_number,
    how_to_checkpoint,
    journals_of,
)

_LISTED_MAX: Final = 20_000
"""In a larger target, it is cheaper to ask for each possible journal."""


class Side(NamedTuple):
    """The source or the target."""

    journals: Collection[bytes]
    """The journals that may exist."""
    read_heads: Callable[[Collection[bytes]], Awaitable[Mapping[bytes, bytes]]]
    """Returns the first bytes of those files that exist."""
    path_of: Callable[[bytes], bytes]
    """Returns the path that the user knows."""

    def shown(self, name: bytes) -> str:
        """Return a path for a message."""
        return self.path_of(name).decode(errors="backslashreplace")


def journals_among(names: Iterable[bytes]) -> set[bytes]:
    """Return the files that are named like journals."""
    return {name for name in names if name.endswith(JOURNAL_SUFFIXES) and not database_of(name).endswith(b"/")}


def journals_around(names: Collection[bytes]) -> set[bytes]:
    """Return the journals that matter to files whose folders aren't listed: their own, and those among them."""
    return journals_among(names).union(*map(journals_of, names))


async def check_source(source: Side, targets: Mapping[bytes, bytes]) -> None:
    """Raise SplitDatabaseError unless each database and its journal stay together. ``targets`` has the new names."""

    def is_separated(journal: bytes) -> bool:
        database = database_of(journal)
        if database not in targets:
            return journal in targets
        return targets.get(journal) != targets[database] + journal.removeprefix(database)

    separated = await source.read_heads([*filter(is_separated, source.journals)])
    for journal, head in sorted(separated.items()):
        database = database_of(journal)
        heads = await source.read_heads(files_of(database)) if head else {}
        if database in heads and any(map(has_magic_number, heads.values())):
            raise SplitDatabaseError(
                f"nothing was changed: this would separate the SQLite database {source.shown(database)} from its "
                f"journal {source.shown(journal)}; take both, for example with their whole folder, or checkpoint "
                f"the database first, {how_to_checkpoint(journal)}"
            )


async def check_target(
    source: Side,
    target: Side,
    origins: Mapping[bytes, bytes],
    removed: Collection[bytes],
    is_unchanged: Callable[[bytes], Awaitable[bool]] | None = None,
) -> None:
    """Raise SplitDatabaseError if only one of a database and its journal would change.

    ``origins`` has the source of each file that is written, unless ``is_unchanged`` finds that it needn't be.
    """

    def is_touched(name: bytes) -> bool:
        return name in origins or name in removed

    arriving = journals_among(origins)
    suspects = [each for each in {*target.journals, *arriving} if is_touched(each) != is_touched(database_of(each))]
    present = await target.read_heads(suspects)
    for journal in sorted(arriving.intersection(suspects).union(present)):
        database = database_of(journal)
        group = files_of(database)
        old = await target.read_heads(group)
        new = await source.read_heads([origins[name] for name in group if name in origins])
        has_content = old.get(journal) or (journal in origins and new.get(origins[journal]))
        has_database = database in old or database in origins
        if not (has_content and has_database and any(map(has_magic_number, (*old.values(), *new.values())))):
            continue
        touched = journal if is_touched(journal) else database
        if touched in origins and is_unchanged is not None and await is_unchanged(touched):
            continue
        advice = f"take both if the source has both, or checkpoint the target's database, {how_to_checkpoint(journal)}"
        if touched == database:
            advice += "; if you no longer need the target's database, remove its journal"
        raise SplitDatabaseError(
            f"nothing was changed: at the target, this would change only one of the SQLite database "
            f"{target.shown(database)} and its journal {target.shown(journal)}; {advice}"
        )


async def read_heads(session: AnySession, names: Collection[Name], at: At | None = None) -> dict[Name, bytes]:
    """Return the first bytes of those files of a cluster that exist and may be read."""
    queries = [ReadRange(name, 0, MAGIC_BYTES, at) for name in sorted(names) if not is_too_long(name)]
    replies: dict[Name, Reply | ClientError] = {}
    if isinstance(session, Session):
        replies.update(zip((query.name for query in queries), await session.ask_all(queries), strict=True))
    else:
        for query in queries:
            with suppress(NoSuchFileError, GoneError, DeniedError):
                replies[query.name] = await session.call(query)
    return {name: bytes_of(reply.content) for name, reply in replies.items() if isinstance(reply, Excerpt)}


async def check_within_cluster(
    session: AnySession, targets: Mapping[Name, Name], journals: Collection[Name], *, moves: bool
) -> None:
    """Check both ends of a copy or a move. ``journals`` are those that may exist at either."""
    side = Side(await read_heads(session, journals), partial(read_heads, session), path_of)
    if side.journals:
        await check_source(side, targets)
    await check_target(side, side, {new: name for name, new in targets.items()}, targets if moves else ())


async def check_file(session: AnySession, command: Copy | Rename) -> None:
    """Check the copy or the move of one file."""
    journals = journals_around((command.name, command.target))
    await check_within_cluster(session, {command.name: command.target}, journals, moves=isinstance(command, Rename))


def guards_for(command: Copy | Rename) -> list[Check]:
    """Return conditions under which a command needs no `check_file`, or an empty list if it always does."""
    names = (command.name, command.target)
    if command.name == command.target or journals_among(names):
        return []
    return [Check(journal, 0) for journal in sorted(journals_around(names)) if not is_too_long(journal)]


async def check_prefix(session: AnySession, command: RenameAll) -> None:
    """Check the move of all files with a prefix."""
    are_folders = command.name.endswith(b"/") and command.target.endswith(b"/")
    try:
        if are_folders and not files_in(await session.call(ListFiles(command.target, limit=1))):
            return
        listing = files_in(await session.call(ListFiles(command.name, limit=BY_PREFIX_FILES_MAX)))
    except DeniedError:  # The move is about to be denied too, with a better message.
        return
    targets = {name: command.target + name.removeprefix(command.name) for name, _ in listing}
    present = [name for name, _ in files_in(await session.call(ListFiles(command.target, limit=_LISTED_MAX)))]
    journals = journals_among((*targets, *present))
    if len(present) == _LISTED_MAX:
        journals |= journals_around(targets.values())
    await check_within_cluster(session, targets, journals, moves=True)
