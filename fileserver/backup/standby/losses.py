"""What a copy asks about, and how it tells the files that came from the source from the target's own."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import Enum, auto
from typing import TypeAlias

from fileserver.backup.standby.comparing import Pair
from fileserver.backup.standby.reading import Inventory
from fileserver.model.files import MTIME_ATTRIBUTE, Name


class Concern(Enum):
    """Why changing a file in the target could lose something. A file counts under the first one that applies."""

    EMPTY_SOURCE = auto()
    """The source has no files, and its history doesn't show that these were deleted."""
    NEWER_BACKUP = auto()
    """The target was restored from a backup with a version that the source, a former standby, never received."""
    CHANGED = auto()
    """The target has a change that the source lacks."""
    FOREIGN = auto()
    """The file would be deleted, and never came from the source."""
    PREEXISTING = auto()
    """The first copy would overwrite the file."""
    UNEXPLAINED = auto()
    """There is no record, so either side may be newer."""
    MISSING = auto()
    """The target has no files. It may be new, or they may have been deleted there."""

    @property
    def is_loss(self) -> bool:
        """Whether there is evidence of a loss. The other concerns are doubts, which don't stop a script."""
        return self not in (Concern.PREEXISTING, Concern.UNEXPLAINED, Concern.MISSING)


Confirm: TypeAlias = Callable[[Sequence[Name], Concern], None]
"""Gets the files that are at risk, and can veto by raising."""


def copied_from_source(pair: Pair, copies: Inventory) -> set[Name]:
    """Return the target's files that a copy from this source has written."""
    if source_id := pair.source.cluster_id:
        return {name for name in copies.files if copies.source_of(name) == source_id}
    # An in-memory server has no id to stamp its copies with.
    return {name for name, copy in copies.files.items() if MTIME_ATTRIBUTE in dict(copy.attributes)}


def written_since_copy(pair: Pair, copies: Inventory) -> set[Name]:
    """Return the files that others have written after a copy from this source, judging by stamps alone."""
    copied = copied_from_source(pair, copies)
    if not copied:
        return set()
    oldest = min(copies.files[name].version for name in copied)
    return {name for name, copy in copies.files.items() if copy.version > oldest} - copied
