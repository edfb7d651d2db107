"""Turns the changes of a cluster into the files to send, and notices when changes were missed."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Sequence
from typing import Final

import attrs

from fileserver.backup.standby.comparing import ABSENT, EXPIRED
from fileserver.backup.standby.reading import Side
from fileserver.client import Change
from fileserver.client.watches.watch import Watcher
from fileserver.model.files import File, Name, deadline_after

LONG_AGO: Final = -math.inf
"""A time that has passed on every clock, so nothing has to wait for it."""


class Gap(Exception):
    """Changes were missed, so only a full comparison can tell what the target needs."""


@attrs.frozen
class Position:
    """A point in the source's history. It needs a time too, because changes such as ``touch`` take no version."""

    version: int
    confirmed_at: float
    """Every change that was acknowledged by this `Driver.lease_time` is included."""

    def limited_to(self, other: Position) -> Position:
        """Return the latest point that both positions include."""
        return Position(min(self.version, other.version), min(self.confirmed_at, other.confirmed_at))


class ClusterWatch:
    """Reports which files of one cluster change, without their content.

    A broken connection isn't a gap, because the watcher resumes where it left off. If the server no longer remembers
    all changes since then, the feed delivers a ``reset`` in their place, and `note` raises `Gap`.
    """

    def __init__(self, side: Side, confirm_seconds: float, *, with_amendments: bool = True) -> None:
        self.watcher: Final = Watcher(
            side.session, side.prefix, None, confirm_seconds=confirm_seconds, with_content=False
        )
        self.feed: Final = self.watcher.feed
        if with_amendments:
            self.feed.amendments = deque()  # Also ask for the changes that take no version.
        self.created_at: Final = side.session.driver.lease_time()
        self._side: Final = side

    @property
    def position(self) -> Position:
        """How far the changes have been received."""
        return Position(self.feed.boundary, self.feed.confirmed_at)

    def is_drained_up_to(self, time: float) -> bool:
        """Return whether all changes up to a lease time were received, and none is waiting to be taken."""
        return not self.feed.transactions and self.feed.confirmed_at >= time

    def note(self, changes: Sequence[Change], files: dict[Name, File]) -> None:
        """Record the latest state of each changed file in ``files``. Raises Gap."""
        for change in changes:
            match change.what:
                case "reset":
                    raise Gap
                case "delete":
                    files[change.name] = ABSENT
                case "expire":
                    files[change.name] = EXPIRED
                case _:
                    deadline_us = deadline_after(change.expires_in_seconds, self._side.now_us())
                    files[change.name] = File(change.version, deadline_us, size=0, content=b"")
