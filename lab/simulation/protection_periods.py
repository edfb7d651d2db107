"""Runs a store and its server's date through weeks of wrong clocks, corrections and outages.

A simulated cluster runs for seconds, which is too short for a jump of its clocks to be believed. So this has no network
and no consensus, and skips from one event to the next. It judges by the true time alone, and knows nothing of how the
store guards its dates: protection has to last as long as was promised, and it has to end.
"""

from __future__ import annotations

from io import BytesIO
from random import Random
from typing import Final

import attrs

from fileserver.model import commands as c
from fileserver.model.access.users import BY_SERVER, OPERATOR, Author
from fileserver.model.errors import Invalid, Reason
from fileserver.model.keeping.kept import DAY_US, RetentionMode, RuleState
from fileserver.server.resources.cluster_date import ClusterDate
from fileserver.store.formats.batches import encode_batch
from fileserver.store.queries.due import Due
from fileserver.store.queries.listings import find_version
from fileserver.store.queries.protected import with_retention_date
from fileserver.store.store import Store
from lab.simulation.checks.requests import Violation
from lab.simulation.cluster.wall_clocks import START_US

LOCKED_RULE: Final = b"locked-rule/"
DEFAULT_RETENTION: Final = b"default-retention/"
NAMED_DATE: Final = b"named-date/"
FOLDERS: Final = (LOCKED_RULE, DEFAULT_RETENTION, NAMED_DATE)

_MINUTE_US: Final = 60_000_000
_HOUR_US: Final = 60 * _MINUTE_US
_DAYS: Final = 2
_PERIOD_US: Final = _DAYS * DAY_US
_PAUSES_US: Final = (_MINUTE_US, 20 * _MINUTE_US, 4 * _HOUR_US, DAY_US)
_ERRORS_US: Final = (3 * _HOUR_US, DAY_US, 10 * DAY_US, 400 * DAY_US)
_SETTLED_US: Final = 4 * _HOUR_US
"""After this long with a correct clock, no earlier error may have any effect."""
_REPORT_ERROR_US: Final = 16 * _MINUTE_US
_STEPS: Final = 120
_COMPLIANCE: Final = int(RetentionMode.COMPLIANCE)


@attrs.frozen
class _Version:
    """A kept version, and when it was written and replaced."""

    name: bytes
    number: int
    uptime_us: int
    true_us: int


def check_protection_periods(seed: int, cluster_version: int, folders: tuple[bytes, ...] = FOLDERS) -> None:
    """Run the events that a seed determines, for some kinds of protection. Raises Violation."""
    _Run(seed, cluster_version, folders).run()


class _Run:
    def __init__(self, seed: int, cluster_version: int, folders: tuple[bytes, ...]) -> None:
        self._rng: Final = Random(f"protection periods {seed}")
        self._folders: Final = folders
        self._true_us = START_US
        self._uptime_us = 1
        """The cluster clock, which stops during an outage."""
        self._error_us = self._rng.choice((0, self._any_error_us()))
        self._correct_us = 0
        """How long the server has run with a correct wall clock since it last restarted or had a wrong one."""
        self._ahead_us = _HOUR_US if self._error_us > 0 else 0
        """How long the clock was ahead since the dates last settled. A new cluster has to believe its first date."""
        self._versions: Final[list[_Version]] = []
        self._store = Store()
        self._store.upgrade(cluster_version)
        self._start_server()

    def run(self) -> None:
        keeping = int(RuleState.KEEPING)
        self._apply(c.LockRule(LOCKED_RULE, _PERIOD_US))
        for bucket, mode, days in (DEFAULT_RETENTION, _COMPLIANCE, _DAYS), (NAMED_DATE, 0, 0):
            self._apply(c.SetRule(bucket, keeping, 1, 0))
            self._apply(c.SetObjectLock(bucket, mode, days))
        events = (self._write, self._set_clock, self._correct_clock, self._restart, self._delete, self._prune)
        for event in self._rng.choices(events, weights=(6, 1, 3, 1, 4, 2), k=_STEPS):
            event()
            self._wait(self._rng.randint(1, self._rng.choice(_PAUSES_US)))
            self._check_reported_dates()
        self._correct_clock()
        for _ in range(_PERIOD_US // _SETTLED_US + 2):
            self._wait(_SETTLED_US)
            self._prune()
        if self._versions:
            raise Violation(f"{self._versions[0]} is never pruned, although its protection has ended")

    # Clocks

    def _any_error_us(self) -> int:
        return self._rng.choice((-1, 1)) * self._rng.choice(_ERRORS_US)

    def _set_clock(self) -> None:
        self._error_us = self._any_error_us()
        self._correct_us = 0
        self._date.update()

    def _correct_clock(self) -> None:
        self._error_us = 0
        self._date.update()

    def _wait(self, duration_us: int) -> None:
        """Let time pass. A real server looks at its clock every second, and this one at least every hour."""
        while duration_us:
            step_us = min(duration_us, _HOUR_US)
            duration_us -= step_us
            self._true_us += step_us
            self._uptime_us += step_us
            self._date.update()
            self._apply(c.Write(b"heartbeat", b""))
            if self._error_us > 0:
                self._ahead_us += step_us
            elif self._error_us == 0:
                self._correct_us += step_us
            if self._is_settled:
                self._ahead_us = 0

    @property
    def _is_settled(self) -> bool:
        return self._correct_us >= _SETTLED_US

    def _restart(self) -> None:
        """Start from a snapshot, after an outage."""
        store = Store()
        store.upgrade(self._store.cluster_version)
        restore = store.begin_restore()
        for chunk in self._store.snapshot():
            restore.feed(chunk)
        restore.finish()
        self._store = store
        self._true_us += self._rng.choice(_PAUSES_US)
        self._correct_us = 0
        self._start_server()

    def _start_server(self) -> None:
        def uptime_us() -> int:
            return self._uptime_us

        self._date = ClusterDate(self._store, lambda: self._true_us + self._error_us, uptime_us, uptime_us)
        self._date.update()
        self._due = Due(self._store, 0, 0)

    # Requests

    def _apply(self, *commands: c.Command) -> object:
        proposal = c.Proposal(commands, is_transaction=len(commands) > 1, author=Author(OPERATOR, BY_SERVER))
        payload = encode_batch([proposal], self._store.cluster_version, date_us=self._date.read_us())
        (result,) = self._store.apply(self._uptime_us, 1, BytesIO(payload))
        return result

    def _write(self) -> None:
        """Write a version and replace it at once, so that all kinds of protection begin at the same time."""
        folder = self._rng.choice(self._folders)
        name = b"%b%d" % (folder, self._store.version)
        write = c.Write(name, b"data")
        if folder == NAMED_DATE:
            self._apply(write, c.ProtectNew(name, _COMPLIANCE, self._true_us + _PERIOD_US, is_held=False))
        else:
            self._apply(write)
        self._versions.append(_Version(name, self._store.version, self._uptime_us, self._true_us))
        self._apply(write)

    def _delete(self) -> None:
        for version in self._rng.sample(self._versions, len(self._versions) // 2):
            result = self._apply(c.DeleteVersion(version.name, version.number))
            is_refused = isinstance(result, Invalid) and result.reason is Reason.PROTECTED
            if not is_refused:
                self._note_removal(version)
            elif self._must_have_ended(version):
                raise Violation(f"{self._describe(version)} is still protected")

    def _prune(self) -> None:
        self._due.clock_us = self._uptime_us
        self._due.date_us = self._date.passed_us()
        for command in [*filter(None, self._due.commands())]:
            self._apply(command)
        for version in [*self._versions]:
            if find_version(self._store, version.name, version.number) is None:
                self._note_removal(version)

    # Judging

    def _note_removal(self, version: _Version) -> None:
        if self._must_last(version):
            raise Violation(f"{self._describe(version)} was removed before its protection had ended")
        self._versions.remove(version)

    def _must_last(self, version: _Version) -> bool:
        if version.name.startswith(NAMED_DATE):
            return self._true_us < version.true_us + _PERIOD_US and self._ahead_us < _HOUR_US
        return self._uptime_us < version.uptime_us + _PERIOD_US

    def _must_have_ended(self, version: _Version) -> bool:
        if version.name.startswith(NAMED_DATE):
            return self._true_us >= version.true_us + _PERIOD_US and self._is_settled
        return self._uptime_us >= version.uptime_us + _PERIOD_US

    def _check_reported_dates(self) -> None:
        """With a correct clock, no default is reported to end early. Once the dates have settled, none late either."""
        if self._error_us:
            return
        for version in self._versions:
            found = find_version(self._store, version.name, version.number)
            if found is None or not version.name.startswith(DEFAULT_RETENTION):
                continue
            reported_us = with_retention_date(found, self._uptime_us, self._date.latest_us()).protection.until_us
            end_us = self._true_us + version.uptime_us + _PERIOD_US - self._uptime_us
            late_us = reported_us - end_us
            if late_us < -_REPORT_ERROR_US or (late_us > _MINUTE_US and self._is_settled):
                raise Violation(f"{self._describe(version)} is reported to end {late_us / DAY_US:+.2f} days off")

    def _describe(self, version: _Version) -> str:
        days = (self._uptime_us - version.uptime_us) / DAY_US
        return f"{version.name!r}, after {days:.2f} of {_DAYS} days of cluster time,"
