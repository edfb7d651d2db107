"""Bugs that believe a wrong wall clock."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Any
from unittest.mock import patch

from fileserver.server.resources import cluster_date
from fileserver.server.resources.cluster_date import ClusterDate
from fileserver.server.resources.pruner import Pruner
from fileserver.store.tables.date_table import DateTable
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_KEEPERS = "faults=none servers=3 keepers=2 folders=0.5 think-us=100000 files=2"


class _OwnDate:
    def __init__(self, date: ClusterDate) -> None:
        self.read_us = self.passed_us = lambda: date.read_us() + date.skew_us()


class LifecycleByLeadersClock(BuggyServer):
    """Lifecycle rules delete new files while the leader's clock is ahead."""

    # With three servers, a run that misses the bug takes most of the processor time that it may have.
    conditions = _KEEPERS.replace("servers=3", "servers=1 clients=2")

    @contextmanager
    def patched(self) -> Iterator[None]:
        """Give the pruner the wall clock, and trust the dates of files."""
        original = Pruner.__init__

        def with_own_date(*arguments: Any) -> None:
            original(*(_OwnDate(each) if isinstance(each, ClusterDate) else each for each in arguments))

        with patch.object(Pruner, "__init__", with_own_date), patch.object(DateTable, "at_latest_us", lambda _, it: it):
            yield


class ClockJumpBelieved(BuggyServer):
    """A short jump of the clocks gives changes wrong dates."""

    conditions = _KEEPERS.replace("servers=3", "servers=1")

    def patched(self) -> AbstractContextManager[object]:
        """End the probation at once."""
        return patch.object(cluster_date, "PROBATION_US", 0)


class OwnClockNeverOutvoted(BuggyServer):
    """A server that starts with a wrong clock gives changes wrong dates."""

    conditions = "faults=kill servers=3 think-us=100000"

    def patched(self) -> AbstractContextManager[object]:
        """Count each server as the only voter."""
        original = ClusterDate.update
        return patch.object(ClusterDate, "update", lambda date, *_, **__: original(date))
