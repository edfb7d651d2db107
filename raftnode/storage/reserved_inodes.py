"""Empty files that hold inodes for the attachments of the next snapshot (:mod:`raftnode.storage.reserve`)."""

from __future__ import annotations

import contextlib
from itertools import count
from pathlib import Path
from typing import Final

import attrs

from raftnode.storage.filesystem import FileSystem, OpenMode

PREFIX: Final = "reserve-inode-"
_HEADROOM_FRACTION: Final = 16
"""A top-up creates this part more than is wanted, so that a rising demand doesn't cause one after every write."""
_SURPLUS_FACTOR: Final = 4
"""The demand rises and falls with each burst of attachments, which shouldn't create and remove files every time."""


@attrs.define(eq=False)
class ReservedInodes:
    """The files are numbered from 1. The caller serializes all calls."""

    _filesystem: FileSystem
    _directory: Path
    wanted: int = attrs.field(default=0, init=False)
    held: int = attrs.field(default=0, init=False)

    def top_up(self) -> None:
        """Create the missing files. Raises OSError."""
        if self.held >= self.wanted:
            return
        target = self.wanted + self.wanted // _HEADROOM_FRACTION
        while self.held < target:
            with contextlib.suppress(FileExistsError):
                self._filesystem.close(self._filesystem.open(self._path(self.held + 1), OpenMode.CREATE))
            self.held += 1

    def recount(self) -> None:
        """Count the files up to the first that is missing. Raises OSError."""
        names = {*self._filesystem.list_directory(self._directory)}
        self.held = next(held for held in count() if f"{PREFIX}{held + 1}" not in names)

    def trim(self) -> None:
        """Free a large surplus."""
        while self.held > _SURPLUS_FACTOR * self.wanted:
            self.release()

    def release(self) -> bool:
        """Free one inode. Return False if none is left."""
        if not self.held:
            return False
        with contextlib.suppress(OSError):
            self._filesystem.unlink(self._path(self.held))
        self.held -= 1
        return True

    def _path(self, number: int) -> Path:
        return self._directory / f"{PREFIX}{number}"
