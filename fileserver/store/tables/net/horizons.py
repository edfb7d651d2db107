"""Up to when the safety net may have lost changes.

Losses are noted as narrowly as a bounded table allows, so that one purge or one busy folder doesn't end the past of
the others: by file, then by folder, then by top-level folder, and finally for all files.
"""

from __future__ import annotations

from typing import Final

import attrs

from fileserver.model.files import Name
from fileserver.model.keeping.kept import BEGINNING, Instant
from fileserver.model.names import up_to_slash

ENTRIES_MAX: Final = 1000
"""For files, and again for folders."""


def top_folder(name: Name) -> Name:
    """Return the top-level folder of a file; empty if it is in none."""
    return name[: name.find(b"/") + 1]


@attrs.define(eq=False)
class Horizons:
    """Each dictionary begins with the entry that has gone unchanged for longest. They are for reading only."""

    of_all: Instant = BEGINNING
    by_folder: dict[Name, Instant] = attrs.Factory(dict)
    by_file: dict[Name, Instant] = attrs.Factory(dict)

    def advance_file(self, name: Name, instant: Instant) -> None:
        """Note that a file's changes up to an instant may be missing."""
        if evicted := _advance(self.by_file, name, instant):
            evicted_name, evicted_instant = evicted
            self._advance_folder(up_to_slash(evicted_name), evicted_instant)

    def advance_folder_of(self, name: Name, instant: Instant) -> None:
        """Note the same for all files in a file's top-level folder."""
        self._advance_folder(top_folder(name), instant)

    def _advance_folder(self, folder: Name, instant: Instant) -> None:
        while evicted := _advance(self.by_folder, folder, instant):
            evicted_folder, instant = evicted
            folder = top_folder(evicted_folder)
            if folder == evicted_folder:
                self.of_all = self.of_all.at_least(instant)
                return

    def advance_prefix(self, prefix: Name, instant: Instant) -> None:
        """Note the same for all files with a prefix."""
        if folder := up_to_slash(prefix):
            self._advance_folder(folder, instant)
        else:
            self.of_all = self.of_all.at_least(instant)

    def of_file(self, name: Name) -> Instant:
        """Return the instant after which the net has lost nothing of a file."""
        return self._of_folder(name).at_least(self.by_file.get(name, BEGINNING))

    def of_files(self, prefix: Name) -> list[tuple[Name, Instant]]:
        """Return the horizons of single files with a prefix."""
        return [(name, instant) for name, instant in self.by_file.items() if name.startswith(prefix)]

    def of_prefixes(self, prefix: Name) -> list[tuple[Name, Instant]]:
        """Return the horizons that count for all files with this prefix or a longer one, each with that prefix."""
        within = [each for each in self.by_folder.items() if each[0] != prefix and each[0].startswith(prefix)]
        return [(prefix, self._of_folder(prefix)), *within]

    def _of_folder(self, name: Name) -> Instant:
        horizon = self.of_all.at_least(self.by_folder.get(top_folder(name), BEGINNING))
        end = name.find(b"/") + 1
        while self.by_folder and (end := name.find(b"/", end) + 1):
            horizon = horizon.at_least(self.by_folder.get(name[:end], BEGINNING))
        return horizon

    def copy(self) -> Horizons:
        """Return a copy that later changes don't affect."""
        return Horizons(self.of_all, self.by_folder.copy(), self.by_file.copy())


def _advance(table: dict[Name, Instant], key: Name, instant: Instant) -> tuple[Name, Instant] | None:
    """Raise an entry, and return the one that no longer fits, if any."""
    table[key] = instant.at_least(table.pop(key, BEGINNING))
    if len(table) <= ENTRIES_MAX:
        return None
    oldest = next(iter(table))
    return oldest, table.pop(oldest)
