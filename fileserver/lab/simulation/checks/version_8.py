"""How the model tells locks from data at cluster version 8, the only earlier one in which servers serve.

That version infers a lock from the mark and a deadline. The mark is stored like any other attribute, so new versions
inherit it, and only some commands remove it.
"""

from __future__ import annotations

import attrs

from fileserver.lab.simulation.checks.file_state import FileState
from fileserver.lab.simulation.checks.kept import KeptModel
from fileserver.model import commands as c
from fileserver.model.commands import KEEP_EXPTIME, Command
from fileserver.model.keeping.kept import RuleState
from fileserver.model.lock_marks import LOCK_MARK


@attrs.frozen
class Version8Marks:
    """Takes the place of :class:`~fileserver.lab.simulation.checks.marks.Marks`."""

    _kept: KeptModel

    def is_held(self, file: FileState) -> bool:
        """Return whether a current file counts as a lock. It also does if only a touch has given it a deadline."""
        return bool(file.deadline_us) and LOCK_MARK in file.attributes

    def ends_with_tags(self, _file: FileState) -> bool:
        """Return False, because a tagged lock keeps its version and its mark."""
        return False

    def new_version(self, command: Command | None, name: bytes, file: FileState) -> FileState:
        """Return a version as it is stored, given the command that creates it."""
        if self.is_held(file) and self._removes_mark(command, name):
            return file.unmarked()
        return file

    def same_version(self, _old: FileState, new: FileState) -> FileState:
        """Return a version as it is stored after a touch or a change of its tags. Neither affects the mark."""
        return new

    def _removes_mark(self, command: Command | None, name: bytes) -> bool:
        is_kept = self._kept.state_for(name) is RuleState.KEEPING
        match command:
            case c.Revert() | c.RevertAll() | c.CopyVersion() | c.DeleteVersion():
                return True
            case c.SetAttributes() | c.SetTags():
                return False
            case c.Write() | c.Cas():
                return is_kept and command.exptime == KEEP_EXPTIME
            case c.Rename() | c.RenameAll():
                source = command.name + name.removeprefix(command.target)
                return is_kept and not self._kept.share_rule(source, name)
        return is_kept and LOCK_MARK not in getattr(command, "attributes", ())
