"""The changes that other clients make in a simulated standby."""

from __future__ import annotations

from typing import Final, TypeAlias

from fileserver.model import commands
from fileserver.model.commands import ANY_VERSION, Command
from fileserver.model.files import Name
from fileserver.model.locks.lock_marks import LOCK_MARK, QUEUE_INFIX, QUEUE_TOKEN_BYTES

_CONTENT: Final = b"written after the failover"
_TTL_SECONDS: Final = 100_000

FileChange: TypeAlias = commands.TransactionCommand | commands.SetTags | commands.DeleteVersion


def changed_names(change: FileChange) -> list[Name]:
    """Return files that one of the changes below is sure to affect."""
    if isinstance(change, commands.Copy):
        return [change.target]
    if isinstance(change, commands.Rename | commands.RenameAll):
        return [change.name, change.target]
    assert not isinstance(change, commands.CheckLease), "a check changes nothing"
    return [change.name]


def possible_changes(name: Name, version: int, unused_name: Name, size_max: int) -> list[FileChange]:
    """Return the changes that a copy must notice."""
    return [
        commands.Write(unused_name, _CONTENT),
        commands.Write(name, _CONTENT),
        commands.Append(name, _CONTENT, size_max),
        commands.SetTags(name, ANY_VERSION, b"after=failover"),
        commands.Cas(name, _CONTENT, version),
        commands.Patch(name, 0, b"!", size_max),
        commands.Truncate(name, 1, size_max),
        commands.SetAttributes(name, (("after", "failover"),)),
        commands.Touch(name, _TTL_SECONDS),
        commands.AddToCounter(unused_name, 1),
        commands.Copy(name, unused_name),
        commands.Rename(name, unused_name),
        commands.RenameAll(name, unused_name),
        commands.Delete(name),
        commands.DeleteAll(name),
        commands.DeleteVersion(name, version),
    ]


def harmless_sequences(name: Name, unused_name: Name) -> list[list[Command]]:
    """Return sequences of changes that leave all files as they were."""
    moved = unused_name + b"-moved"
    place = unused_name + QUEUE_INFIX + b"00" * QUEUE_TOKEN_BYTES  # This kind of lock changes without its version.
    deletion = commands.Delete(unused_name)
    return [
        [commands.Write(unused_name, _CONTENT), deletion],
        [commands.Copy(name, unused_name), commands.Rename(unused_name, moved), commands.Delete(moved)],
        [
            commands.Write(place, b"", _TTL_SECONDS, (LOCK_MARK,)),
            commands.Touch(place, 1000),
            commands.Delete(place),
        ],
    ]
