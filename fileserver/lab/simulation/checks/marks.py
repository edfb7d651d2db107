"""How the model tells locks from data.

A lock is one version, which a whole write with the mark and a TTL has created. It stays one while it is renewed. Any
other change yields data, and removes the mark.
"""

from __future__ import annotations

import attrs

from fileserver.lab.simulation.checks.file_state import FileState
from fileserver.model import commands as c
from fileserver.model.commands import Command
from fileserver.model.locks.lock_marks import LOCK_MARK


def new_version(command: Command | None, file: FileState) -> FileState:
    """Return a version as it is stored, given the command that creates it."""
    if isinstance(command, c.Write | c.Cas) and command.exptime > 0 and LOCK_MARK in command.attributes:
        return attrs.evolve(file, is_recorded_lock=True)
    return file.unmarked()


def same_version(old: FileState, new: FileState) -> FileState:
    """Return a version as it is stored after a touch or a change of its tags."""
    is_renewal = old.is_lock and new.deadline_us
    return new if is_renewal else new.unmarked()
