"""Bugs with which one member stops the whole cluster. These patch the product."""

from __future__ import annotations

from contextlib import AbstractContextManager
from unittest.mock import patch

from fileserver.server.resources.headroom import Headroom
from raftnode.disk_tasks import disk_space
from raftnode.disk_tasks.disk_space import DiskSpace
from tests.stage5_evidence.planted.buggy_server import BuggyServer


class _FailingMinority(BuggyServer):
    conditions = "faults=none fails-minority=yes"
    seconds = 1


def _room_on_every_disk(headroom: Headroom, reports: dict) -> int:
    own = headroom._own_report()  # noqa: SLF001 - the bug is in a private method
    return min(report.room_limit for report in (own, *reports.values())) - own.next_number


class DeadMemberLimitsSealing(_FailingMinority):
    """Small files stay in memory once they have used up the last report of a dead server, and writes are refused."""

    first_seed = 2

    def patched(self) -> AbstractContextManager[object]:
        """Obey every report, however old it is."""
        return patch.object(Headroom, "_blobs_with_room", lambda it: _room_on_every_disk(it, it._reports))  # noqa: SLF001


class FullestDiskLimitsSealing(_FailingMinority):
    """One disk that is 80% full keeps small files in memory on all servers, and writes are refused."""

    first_seed = 5

    def patched(self) -> AbstractContextManager[object]:
        """Obey every recent report."""
        return patch.object(Headroom, "_blobs_with_room", lambda it: _room_on_every_disk(it, it._recent_reports()))  # noqa: SLF001


class HungMemberStillLacksMemory(_FailingMinority):
    """A server runs short of memory and hangs, and the others refuse writes until somebody kills it."""

    first_seed = 3

    def patched(self) -> AbstractContextManager[object]:
        """Trust its last message for ever."""
        return patch.object(disk_space, "SILENCE_US_MAX", 1 << 60)


class FullMemberLacksMemoryForAll(_FailingMinority):
    """A server with a full disk can't apply the deletes that would free its memory, and the others refuse writes."""

    first_seed = 7

    def patched(self) -> AbstractContextManager[object]:
        """Let it report its memory."""
        return patch.object(DiskSpace, "may_fall_behind", new=False)


class HistoryDroppedDuringAStall(_FailingMinority):
    """One disk is full and another server stalls, so the history forgets a deleted file to make room."""

    first_seed = 26

    def patched(self) -> AbstractContextManager[object]:
        """Reclaim space during any refusal."""
        return patch.object(DiskSpace, "are_most_disks_full", DiskSpace.refuses_changes)
