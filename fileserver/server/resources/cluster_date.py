"""The cluster's date: what a server puts on its batches, and what lifecycle rules go by. Pure: clocks are passed in.

Theory of operation
    Every date is kept as an offset from this server's monotonic clock. Three defences follow each other:

    1. A server ignores a jump of its own wall clock until the jump has lasted an hour (`_OwnClock`).
    2. Servers report the result to each other, and use the median of the voters. If silent voters leave several
       possibilities, the date is a `DoubtfulDate`, and lifecycle rules allow for a later correction.
    3. Neither helps if most servers start with a wrong clock. A date before that of the log is then ignored for an
       hour. A later one can't be told from an outage, so changes get it at once, but lifecycle rules wait for an hour.

    The store keeps the dates of changes in order (:mod:`fileserver.store.tables.date_table`).
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final, NamedTuple

import attrs

from fileserver.model.files import DATE_US_MAX, MICROSECONDS
from fileserver.model.health.skew import TOLERANCE_US, DoubtfulDate
from fileserver.model.health.status import ServerStatus
from fileserver.protocol.details import format_date
from fileserver.store.store import Store
from fileserver.store.tables.date_table import PROBATION_US
from raftnode.network.date_report import DateReport

REFRESH_US: Final = 300_000_000
"""How often clocks that agree are compared. Even a poor one drifts by far less than the tolerance in this time."""
REPORT_LIFE_US: Final = 10_000_000
"""How long a report counts once it needs a refresh."""


def _agree(one_us: int, other_us: int | None) -> bool:
    return other_us is not None and abs(one_us - other_us) <= TOLERANCE_US


def _valid(date_us: int) -> int:
    return min(max(date_us, 1), DATE_US_MAX)


class _Jump(NamedTuple):
    since_us: int
    offset_us: int
    is_followed: bool


class _Heard(NamedTuple):
    at_us: int
    report: DateReport

    def refresh_us(self, offset_us: int) -> int:
        """Return when to ask again. A report that differs from the own offset may just have been delayed."""
        if _agree(self.report.own_us - self.at_us, offset_us):
            return self.at_us + REFRESH_US
        return self.at_us


@attrs.define
class _OwnClock:
    """A wall clock without its short jumps."""

    _offset_us: int
    _jump: _Jump | None = None

    def look(self, now_us: int, offset_us: int, *, is_confirmed: bool, may_be_correction: bool) -> int:
        """Take the present offset of the wall clock, and return the offset to believe."""
        jump = self._jump
        if jump is None or not _agree(offset_us, jump.offset_us):
            if jump is not None and jump.is_followed and not _agree(offset_us, self._offset_us):
                self._offset_us = jump.offset_us
            # A clock that was ahead at the start has to be left at once, because dates can't go back later.
            is_followed = may_be_correction and offset_us < self._offset_us - TOLERANCE_US
            jump = self._jump = _Jump(now_us, offset_us, is_followed)
        if jump.is_followed and now_us < jump.since_us + PROBATION_US:
            return offset_us  # The old offset stays, in case the clock returns to it.
        if is_confirmed or _agree(offset_us, self._offset_us) or now_us >= jump.since_us + PROBATION_US:
            self._offset_us = offset_us
            self._jump = None
        return self._offset_us


class ClusterDate:
    """One server's reading of the date. Call `update` about once a second."""

    def __init__(
        self, store: Store, wall_us: Callable[[], int], now_us: Callable[[], int], clock_us: Callable[[], int]
    ) -> None:
        """The functions read the wall clock, the monotonic clock and the cluster clock."""
        self._store: Final = store
        self._wall_us: Final = wall_us
        self._now_us: Final = now_us
        self._clock_us: Final = clock_us
        self._started_us = self._advanced_us = now_us()
        self._offset_us = self._chosen_us = self._own_us = wall_us() - self._started_us
        self._own: Final = _OwnClock(self._offset_us)
        self._heard: Final[dict[int, _Heard]] = {}
        self._certain_us: int | None = None
        """The last offset about which the voters left no doubt."""
        self._is_guess = False
        self._has_doubts = True
        self.is_known = False
        """Whether the date rests on more than this server's own clock, where there are others."""

    def read_us(self) -> int:
        """Return the date. If the own wall clock agrees, it is used, since no message has delayed it."""
        wall_us = self._wall_us()
        date_us = self._now_us() + self._offset_us
        date_us = wall_us if -TOLERANCE_US <= wall_us - date_us <= TOLERANCE_US and wall_us > 0 else _valid(date_us)
        return DoubtfulDate(date_us) if self._is_guess else date_us

    def read_seconds(self) -> float:
        """Return the date as `time.time` does."""
        return self.read_us() / MICROSECONDS

    def latest_us(self) -> int:
        """Return the date in case a recent jump ahead is a correction, for saying when a period will end."""
        is_outvoted = not _agree(self._own_us, self._chosen_us)
        return self.read_us() if is_outvoted else max(self.read_us(), self._wall_us())

    def guarded_us(self) -> int:
        """Return the date without any recent jump ahead, which may yet turn out to be a mistake."""
        now_us = self._now_us()
        store = self._store
        date_us = now_us + self._chosen_us
        if now_us < self._advanced_us + PROBATION_US or not _agree(self._chosen_us, self._certain_us):
            date_us = min(date_us, store.dates.passed_us(self._clock_us()) or store.date_us)
        return date_us

    def passed_us(self) -> int:
        """Return a date that has certainly passed, for deleting what is due."""
        return self.guarded_us() - 2 * TOLERANCE_US  # A file's date and this one can each be off.

    def skew_us(self) -> int:
        """Return how far this server's wall clock is ahead of the date."""
        return self._wall_us() - self._now_us() - self._offset_us

    def status(self) -> ServerStatus:
        """Return the fields for the server's status."""
        return ServerStatus(date=format_date(self.read_us()), clock_skew_seconds=round(self.skew_us() / 1000) / 1000)

    def hear(self, server_id: int, report: DateReport) -> None:
        """Note another server's report for the next `update`."""
        self._heard[server_id] = _Heard(self._now_us(), report)

    def needs_report(self, server_id: int) -> bool:
        """Return whether to ask a server for a report. While all clocks agree, that is rare."""
        heard = self._heard.get(server_id)
        return self._has_doubts or heard is None or self._now_us() >= heard.refresh_us(self._offset_us)

    def update(self, server_id: int = 1, voters: Collection[int] = (1,), leader_id: int | None = None) -> DateReport:
        """Compare the clocks, and return the report for the others. The defaults are for an in-memory server."""
        now_us = self._now_us()
        wall_us = self._wall_us() - now_us
        logged_us = self._store.dates.passed_us(self._clock_us()) - now_us
        is_young = now_us < self._started_us + PROBATION_US
        own_us = self._own_us = self._own.look(
            now_us,
            wall_us,
            is_confirmed=_agree(wall_us, self._certain_us),
            may_be_correction=is_young and wall_us >= logged_us - TOLERANCE_US,
        )
        heard = {server: it for server, it in self._heard.items() if now_us < it.refresh_us(own_us) + REPORT_LIFE_US}
        offsets = {server: report.own_us - at_us for server, (at_us, report) in heard.items()} | {server_id: own_us}
        agreed_us = self._median([offsets[each] for each in voters if each in offsets], len(voters), logged_us)
        if agreed_us is not None:
            self._choose(agreed_us, now_us)
        elif (leader := heard.get(leader_id or 0)) and leader.report.agreed_us:
            self._choose(leader.report.agreed_us - leader.at_us, now_us)
        is_behind_log = self._chosen_us < logged_us - TOLERANCE_US
        self._offset_us = logged_us if is_behind_log and is_young else self._chosen_us
        self._is_guess = not _agree(self._chosen_us, self._certain_us)
        self._has_doubts = is_behind_log or not _agree(wall_us, agreed_us)
        return DateReport(_valid(now_us + own_us), 0 if agreed_us is None else _valid(now_us + self._offset_us))

    def _median(self, offsets: list[int], voters: int, logged_us: int) -> int | None:
        """Return the median of all voters; None without a majority.

        If voters are silent, several offsets could be the median. The one closest to the date so far is taken then.
        """
        majority = voters // 2 + 1
        if len(offsets) < majority:
            return None
        possible = sorted(offsets)[len(offsets) - majority : majority]
        if _agree(possible[0], possible[-1]):
            self._certain_us = possible[-1]
        known_us = logged_us if self._certain_us is None else self._certain_us
        return min(possible, key=lambda offset_us: abs(offset_us - known_us))

    def _choose(self, offset_us: int, now_us: int) -> None:
        if offset_us > self._chosen_us + TOLERANCE_US:
            self._advanced_us = now_us
        self._chosen_us = offset_us
        self.is_known = True
