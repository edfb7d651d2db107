"""Lets a held lock change only on purpose, so that commands for data can't give it a second holder."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property

from fileserver.model.commands import KEEP_EXPTIME, Cas, Check, Command, Delete, Fetch, SetTags, Touch, TouchVersion
from fileserver.model.files import File, Name
from fileserver.model.locks.lock_marks import is_held_lock, lock_held
from fileserver.model.versions import HELD_LOCKS_GUARDED_SINCE
from fileserver.store.refused import Refused
from fileserver.store.state import State


def is_guarded(state: State, name: Name, file: File) -> bool:
    """Return whether a file is a held lock. One that the current proposal has written has no holder yet."""
    if state.cluster_version < HELD_LOCKS_GUARDED_SINCE:
        return False
    return file.version <= state.version and is_held_lock(name, file)


def refuse_if_guarded(state: State, name: Name, file: File | None) -> None:
    """Raise Refused if a file is a held lock. This is for commands that can never change one."""
    if file is not None and is_guarded(state, name, file):
        raise Refused(lock_held(name, file.version))


class LockGuard:
    """Judges the changes that the commands of one proposal make to held locks."""

    def __init__(self, commands: Sequence[Command]) -> None:
        self._commands = commands

    def check(self, command: Command, name: Name, lock: File, new: File | None) -> None:
        """Raise Refused unless a command may turn a held lock into ``new``, which is None for a deletion."""
        match command:
            case Fetch() if command.exptime == KEEP_EXPTIME:  # A memcached read only sets hidden flags.
                is_allowed = True
            case Cas():
                is_allowed = command.if_version == lock.version
            case Delete() | TouchVersion() | Fetch() if command.if_version == lock.version:
                is_allowed = True
            case Delete() | Touch():
                is_allowed = (name, lock.version) in self._checked
            case _:
                is_allowed = isinstance(command, SetTags) and new == lock
        if not is_allowed:
            raise Refused(lock_held(name, lock.version))

    @cached_property
    def _checked(self) -> set[tuple[Name, int]]:
        return {(each.name, each.if_version) for each in self._commands if isinstance(each, Check)}
