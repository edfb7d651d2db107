"""What a command does to a file. `Changes` collects these effects, and a `Commit` records them."""

from __future__ import annotations

from typing import Final

import attrs

from fileserver.model.events import EventKind
from fileserver.model.files import File, Name
from fileserver.store.content.layout import Layout
from fileserver.store.content.reverse_deltas import Range

# Looking up a member of an enum takes as long as two calls.
WRITE: Final = EventKind.WRITE
APPEND: Final = EventKind.APPEND
DELETE: Final = EventKind.DELETE


@attrs.define
class SharedFile:
    """The file whose content a copy or a rename shares."""

    name: Name
    file: File
    is_moved: bool = False
    """Whether the command replaces or removes this file."""


@attrs.define
class Effect:
    """What a command does to one file."""

    kind: EventKind | None
    """None if the file keeps its version."""
    version: int
    """The store's version afterwards."""
    name: Name
    old: File | None
    """Exactly what the table holds when the effect is applied. A deletion takes this out of the totals."""
    new: File | None
    old_layout: Layout | None = None
    new_layout: Layout | None = None
    """An edit has both layouts. Other effects may lack the layout of content that wastes no space."""
    source: SharedFile | None = None
    edited: Range | None = None
    """The bytes that a patch has overwritten, or a truncation has cut off."""
    is_revert: bool = False
    restores: int = 0
    """The version of the same name whose content a revert or a copy brings back."""
    is_by_lifecycle: bool = False

    @property
    def freed_bytes(self) -> int:
        """The unused space of blobs that only the old content holds."""
        return max(unused_in(self.old_layout) - unused_in(self.new_layout), 0)


def unused_in(layout: Layout | None) -> int:
    """Return the space that content wastes in its blobs."""
    return 0 if layout is None else layout.unused_bytes
