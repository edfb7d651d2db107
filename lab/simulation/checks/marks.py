"""How the model tells locks from data.

A lock is one version, which a whole write with the mark and a TTL has created. It stays one while it is renewed. Any
other change yields data, and removes the mark. From cluster version 11, few changes of a held lock are allowed at all.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

import attrs

from fileserver.model import commands as c
from fileserver.model.commands import Command
from fileserver.model.locks.lock_marks import ANNOUNCER_KEY, LOCK_MARK
from lab.simulation.checks.file_state import FileState


def new_version(command: Command | None, file: FileState) -> FileState:
    """Return a version as it is stored, given the command that creates it."""
    if isinstance(command, c.Write | c.Cas) and command.exptime > 0 and LOCK_MARK in command.attributes:
        return attrs.evolve(file, is_recorded_lock=True)
    return file.unmarked()


def same_version(old: FileState, new: FileState) -> FileState:
    """Return a version as it is stored after a touch or a change of its tags."""
    is_renewal = old.is_lock and new.deadline_us
    return new if is_renewal else new.unmarked()


def is_held(name: bytes, file: FileState) -> bool:
    """Return whether a file is a lock or an election, and neither a place in a queue nor an announcement."""
    is_place = re.search(rb"\.waiting-.{16}\Z", name)
    return file.is_lock and not is_place and ANNOUNCER_KEY not in dict(file.attributes)


def is_on_purpose(command: Command, transaction: Sequence[Command], version: int) -> bool:
    """Return whether a command may change the held lock that has this version."""
    if isinstance(command, c.Fetch) and command.exptime == c.KEEP_EXPTIME:
        return True
    if isinstance(command, c.Delete | c.Touch) and c.Check(command.name, version) in transaction:
        return True
    return isinstance(command, c.Cas | c.Delete | c.TouchVersion | c.Fetch) and command.if_version == version
