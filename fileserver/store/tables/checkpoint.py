"""What a store has at one point of the log, so that servers can compare it.

Every server reaches a `Checkpoint` with the same state, unless a file was damaged in its memory or there is a bug. The
files are read later, piece by piece, from a view that keeps them as they are now.
"""

from __future__ import annotations

from collections.abc import Callable

import attrs

from fileserver.model.files import File, Name
from fileserver.store.tables.files.views import StoreView
from fileserver.store.tables.kept.dump_view import DumpView, next_of_both


@attrs.frozen(slots=True, eq=False)
class CheckpointState:
    """The state at one point of the log."""

    name: bytes
    summary: bytes
    """Whatever isn't in the views: the version, the clock, users, quotas and rules."""
    view: StoreView
    kept: DumpView
    details_of: Callable[[File], bytes]
    """Returns what a file's deadline, date, attributes and origin add to the digest."""
    digests: dict[int, bytes] = attrs.field(factory=dict)
    """The digest that each server has reported so far, by its id."""

    def next_slice(self, limit: int, limit_bytes: int) -> list[tuple[Name, File]] | None:
        """Return the next files, and after them the kept versions; None at the end. A slice may be empty."""
        return next_of_both(self.view, self.kept, limit, limit_bytes)

    def close(self) -> None:
        """Release the content that only this checkpoint still needs."""
        self.view.close()
        self.kept.close()
