"""Content that a change in the history has replaced, although the change that wrote it is no longer there.

For each name that is at most one version: the one before the oldest change of that name whose content is kept.
"""

from __future__ import annotations

from operator import itemgetter
from typing import Final, TypeAlias

import attrs

from fileserver.model.contents import Content
from fileserver.model.files import File, Name

Kept: TypeAlias = tuple[int, int, Content]
"""The version, the size and the content."""
NOTHING_KEPT: Final = (-1, 0, b"")


@attrs.define(repr=False)
class ReplacedContent:
    """The replaced content of one history."""

    by_name: dict[Name, Kept] = attrs.field(factory=dict)
    size_bytes: int = 0

    def add(self, name: Name, version: int, size: int, content: Content) -> None:
        """Keep a version of a file, instead of any other."""
        self.size_bytes += size - self.by_name.get(name, NOTHING_KEPT)[1]
        self.by_name[name] = version, size, content

    def add_new(self, by_name: dict[Name, Kept]) -> None:
        """Keep versions of files for which nothing is kept yet."""
        self.by_name.update(by_name)
        self.size_bytes += sum(map(itemgetter(1), by_name.values()))

    def discard(self, name: Name) -> None:
        """Drop what is kept for a name, if anything."""
        if kept := self.by_name.pop(name, None):
            self.size_bytes -= kept[1]

    def find(self, name: Name, version: int) -> File | None:
        """Return a version of a file if it is kept."""
        kept_version, size, content = self.by_name.get(name, NOTHING_KEPT)
        return File(version, 0, size, content) if kept_version == version else None

    def copy(self) -> ReplacedContent:
        """Return a copy that shares the content."""
        return ReplacedContent(self.by_name.copy(), self.size_bytes)
