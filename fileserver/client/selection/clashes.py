"""Keeps a file and a folder from getting the same name. The cluster allows that, but no directory can hold both.

An *obstacle* is a file where a folder is about to appear, or a folder (with its slash) where a file is. Only new names
meet obstacles: a file and a folder that already share a name may both change, since programs do that on purpose.
The functions without a session take paths as well as names.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable
from contextlib import suppress
from itertools import filterfalse
from typing import Final

from fileserver.client.errors import BadRequestError, ClientError, DeniedError, NoSuchFileError
from fileserver.client.history.past import AnySession
from fileserver.client.selection.nearby import LISTED_PER_LOOKUP, Nearby
from fileserver.client.selection.paths import ancestors_of, counterpart_of, is_directory, parents_of
from fileserver.client.session import Reply, Session, expect, files_in
from fileserver.model.answers import Details
from fileserver.model.files import File, Name
from fileserver.model.names import is_too_long
from fileserver.model.queries import Info, ListFiles

_NOTHING_LISTED: Final = Nearby()


class ClashError(BadRequestError):
    """A file and a folder would have the same name."""


def namesakes_in(names: Collection[Name]) -> set[Name]:
    """Return the files that have the name of a folder."""
    taken = _with_folders(names)
    return {name for name in names if not is_directory(name) and name + b"/" in taken}


def obstacles_among(present: Collection[Name], new: Collection[Name]) -> set[Name]:
    """Return the obstacles that new files or folders meet among the present ones."""
    taken = _with_folders(present)
    return _counterparts(_with_folders(new) - taken) & taken


async def find_obstacles(
    session: AnySession, new: Collection[Name], nearby: Nearby = _NOTHING_LISTED
) -> dict[Name, File]:
    """Return the obstacles that new files or folders meet in the cluster. A folder comes with its first file."""
    found = await existing(session, filterfalse(nearby.lacks, _counterparts(_with_folders(new))))
    shared = await existing(session, _counterparts(found))
    return {name: file for name, file in found.items() if counterpart_of(name) not in shared}


def obstacle_for(name: Name, obstacles: Container[Name]) -> Name | None:
    """Return the obstacle that is in the way of a file or folder."""
    return next((each for each in _counterparts((name, *ancestors_of(name))) if each in obstacles), None)


def explain_clash(obstacle: Name, subject: str = "") -> str:
    """Say why an obstacle is in the way. ``subject`` replaces its name."""
    kind, other = ("folder", "file") if is_directory(obstacle) else ("file", "folder")
    subject = subject or obstacle.removesuffix(b"/").decode(errors="replace")
    return f"{subject} is a {kind} now, so it can't be a {other} too"


async def refuse_clash(session: AnySession, name: Name, version: int) -> None:
    """Raise ClashError if a file or folder can't come back, because an obstacle has appeared since a version."""
    for obstacle, file in (await find_obstacles(session, [name])).items():
        appeared_at = file.version if is_directory(obstacle) else file.identity
        if appeared_at > version:
            how = "it and all its files with rm -r" if is_directory(obstacle) else "it with rm"
            raise ClashError(f"{explain_clash(obstacle)}: first move it away, or delete {how}")


async def existing(session: AnySession, names: Iterable[Name], *, is_exact: bool = False) -> dict[Name, File]:
    """Return those of some files and folders that exist. A denial counts as no: a permission for conf/ lacks conf.

    A folder's first file stands for it. With ``is_exact``, only the folder's own marker does.
    """
    names = sorted(name for name in names if not is_too_long(name))  # The order of a set differs between processes.
    folders = set() if is_exact else {*filter(is_directory, names)}
    queries = [ListFiles(name, limit=1) if name in folders else Info(name) for name in names]
    replies: dict[Name, Reply | ClientError] = {}
    if len(queries) > 1 and isinstance(session, Session):
        replies.update(zip(names, await session.ask_all(queries), strict=True))
    else:
        for name, query in zip(names, queries, strict=True):
            with suppress(NoSuchFileError, DeniedError):
                replies[name] = await session.call(query)
    found: dict[Name, File] = {}
    for name, reply in replies.items():
        if isinstance(reply, ClientError):
            continue
        if name in folders:
            for _, file in files_in(reply):
                found[name] = file
        else:
            found[name] = expect(Details, reply).file
    return found


async def existing_in(session: AnySession, path: Name, names: Collection[Name]) -> dict[Name, File]:
    """Return those of some files that exist. If they are in a small enough folder, one listing replaces the lookups."""
    if names and is_directory(path):
        limit = LISTED_PER_LOOKUP * len(names)
        listed = dict(files_in(await session.call(ListFiles(path, limit=limit))))
        if len(listed) < limit:
            return {name: listed[name] for name in names if name in listed}
    return await existing(session, names, is_exact=True)


def _with_folders(names: Collection[Name]) -> set[Name]:
    return parents_of(names).union(names)


def _counterparts(names: Iterable[Name]) -> set[Name]:
    """Return the counterpart of each name. The top has none, nor has a folder whose own name is empty, as in a//b."""
    return {counterpart_of(name) for name in names if not is_directory(name.removesuffix(b"/"))}
