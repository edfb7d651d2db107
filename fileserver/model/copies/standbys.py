"""What a cluster knows about the standbys that follow it. Each ``copy --follow`` reports its own progress."""

from __future__ import annotations

import re
from typing import Annotated, Final, NamedTuple

from fileserver.model.files import MICROSECONDS, Name
from fileserver.model.health.status import StandbyStatus
from fileserver.model.schema import Since
from fileserver.model.versions import STANDBYS_SINCE

STANDBYS_MAX: Final = 100
"""Every status lists them all."""
STANDBYS_PER_USER_MAX: Final = 20
"""This doesn't apply to admins of all files."""


class StandbyRecord(NamedTuple):
    """The last report about one prefix in one standby. Backups omit it, since no copy follows a restored cluster."""

    prefix: Annotated[Name, Since(STANDBYS_SINCE)]
    address: Annotated[bytes, Since(STANDBYS_SINCE)]
    cluster_id: Annotated[bytes, Since(STANDBYS_SINCE)]
    is_filled: Annotated[bool, Since(STANDBYS_SINCE)] = False
    """Whether the first copy is complete. Until then, the times say when it began."""
    version: Annotated[int, Since(STANDBYS_SINCE)] = 0
    clock_us: Annotated[int, Since(STANDBYS_SINCE)] = 0
    date_us: Annotated[int, Since(STANDBYS_SINCE)] = 0
    """The standby has all changes up to this instant, which is recorded on the cluster clock and as a date."""
    user: Annotated[bytes, Since(STANDBYS_SINCE)] = b""
    """The user who reported it; empty if unauthenticated."""

    def status(self, clock_us: int, date_us: int) -> StandbyStatus:
        """Return the entry for the status. The clock misses outages and the date can stall, so use the larger age."""
        age_us = max(clock_us - self.clock_us, date_us - self.date_us, 0)
        age_seconds = age_us / MICROSECONDS
        status = StandbyStatus(
            address=self.address.decode(),
            cluster_id=self.cluster_id.decode(),
            prefix=self.prefix.decode(errors="replace"),
            user=self.user.decode(errors="replace"),
        )
        if self.is_filled:
            return StandbyStatus(**status.json, version=self.version, behind_seconds=age_seconds)
        return StandbyStatus(**status.json, version=None, behind_seconds=None, filling_seconds=age_seconds)


def is_label(word: bytes) -> bool:
    """Return whether a word can be a standby's id."""
    return re.fullmatch(rb"[\w.:%\[\]-]{1,300}", word) is not None


def is_address(word: bytes) -> bool:
    """Return whether a word is a host and a port.

    Advice passes it to ``members remove``, which mustn't take it for an option or the id of a server.
    """
    return is_label(word) and re.fullmatch(rb"[^-].*:\d+", word) is not None
