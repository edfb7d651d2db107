"""Asks the cluster whether a suspicious name really is a lock or a folder.

These checks precede the change and aren't atomic with it. That is enough to expose a mistake in a program.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from fileserver.client.arguments import folder_target_error
from fileserver.client.core.messages import expect, files_in
from fileserver.client.core.session import Session
from fileserver.client.errors import BadRequestError, LockAsDataError, NoSuchFileError
from fileserver.client.selection.clashes import existing
from fileserver.model import commands
from fileserver.model.answers import Metadata
from fileserver.model.queries import ListFiles, Stat


def lock_error(name: bytes, version: int) -> LockAsDataError:
    """Return the error for treating a lock's file as data."""
    text = name.decode()
    error = LockAsDataError(
        f"{text} is the file of a held lock, election or announcement, so it can't store data (version {version}): "
        f"use two different names, such as lock({text + '.lock'!r}) for the data in {text!r}. "
        "To change an announcement, call announce() again"
    )
    error.escaped_name = text
    return error


async def refuse_own_locks(session: Session, changes: Iterable[commands.Command]) -> None:
    """Raise LockAsDataError if a change would overwrite a lock that this client holds."""
    held = session.held_locks.copy()
    for change in changes:
        match change:
            case commands.Delete():  # This is how a lock is broken on purpose.
                held.pop(change.name, None)
                continue
            case commands.Cas() if change.if_version != held.get(change.name):  # This fails by itself.
                continue
            case commands.Copy() | commands.Rename():
                name = change.target
            case commands.Write() | commands.Cas() | commands.Append() | commands.AddToCounter():
                name = change.name
            case commands.Patch() | commands.Truncate() | commands.SetAttributes():
                name = change.name
            case _:
                continue
        if name in held:
            with suppress(NoSuchFileError):  # The lock may have been lost without the holder noticing yet.
                current = expect(Metadata, await session.call(Stat(name))).file
                if current.version == held[name]:
                    raise lock_error(name, current.version)


async def refuse_existing_folders(session: Session, transfers: Iterable[commands.Copy | commands.Rename]) -> None:
    """Raise ValueError if a target that was given as a PurePosixPath, and so has lost its slash, is a folder."""
    sources = {each.target + b"/": each.name for each in transfers}
    for folder in await existing(session, sources):
        raise folder_target_error(sources[folder], folder)


async def refuse_existing_file(session: Session, folder: bytes) -> None:
    """Raise ValueError if a PurePosixPath to watch is a file. Its watch would wait for ever for files below it."""
    name = folder.removesuffix(b"/")
    if not name or await _has_files(session, folder):
        return
    with suppress(NoSuchFileError, BadRequestError):  # A user of the folder may not be allowed to look at this name.
        await session.call(Stat(name))
        raise ValueError(f"a path as a prefix means a folder, but {name.decode()!r} is a file: pass its name as a str")


async def _has_files(session: Session, folder: bytes) -> bool:
    try:
        return bool(files_in(await session.call(ListFiles(folder, limit=1))))
    except BadRequestError:  # The added slash can make a valid name invalid.
        return False
