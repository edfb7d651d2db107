"""Bugs in what servers remember of earlier changes, and in what they tell about them."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from unittest.mock import patch

import cbor2

from fileserver.store.formats.snapshot_chunks import CHANGES, HISTORY, IN_LINEAGES, LINEAGE, REPLACED, SPANS, WRITES
from fileserver.store.store import Store
from fileserver.store.tables.history import search, trimming
from fileserver.store.tables.history.history import History
from fileserver.store.tables.history.name_index import NameIndex
from lab.simulation.cluster.server import AnyConnection
from raftnode.sessions.replica import Machine
from tests.stage5_evidence.planted.buggy_machine import ApplicationBug, BuggyMachine
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_ASKED_FOR = "faults=none past=0.5 think-us=100000 history-bytes=67108864 history-changes=1000"
_LARGE = "faults=none big=0.3 think-us=500000 history-bytes=700000 history-changes=20"


class HistoryMissingInSnapshots(ApplicationBug):
    """Some servers can say who has changed a file, and one that was repaired can't."""

    conditions = "faults=partition,lost-disk snapshot-log-bytes=330 segment-bytes=1000 think-us=100000"

    class Application(BuggyMachine):
        """Leaves the history out."""

        def snapshot(self) -> Iterator[bytes]:
            """Return the other chunks."""
            for chunk in self._machine.snapshot():
                if cbor2.loads(chunk)[0] not in (HISTORY, SPANS, IN_LINEAGES, LINEAGE, CHANGES, WRITES, REPLACED):
                    yield chunk


class ChangesForgottenEarly(BuggyServer):
    """A program that was away for a minute has to read all files again."""

    conditions = "faults=none think-us=100000 history-bytes=2000 history-changes=20"

    def make_machine(self, store: Store) -> Machine:
        """Keep half of what the configuration says."""
        store.history.limit_bytes //= 2
        return super().make_machine(store)


class LargeContentDisplacesSmall(BuggyServer):
    """Somebody's upload ends everybody's undo."""

    conditions = _LARGE

    def patched(self) -> AbstractContextManager[object]:
        """Count all content as small."""
        trim = trimming.trim

        def with_one_budget(history: History, *arguments: int, **options: int) -> bool:
            history.lineages.small_bytes += (large_bytes := min(history.lineages.large_bytes, history.limit_bytes))
            is_done = trim(history, *arguments, **options)
            history.lineages.small_bytes -= large_bytes
            return is_done

        return patch.object(trimming, "trim", with_one_budget)


class LargeContentForgottenEarly(BuggyServer):
    """A large file that was just overwritten can't be brought back."""

    conditions = _LARGE

    def patched(self) -> AbstractContextManager[object]:
        """Keep none."""
        trim_large = trimming.trim_large
        return patch.object(trimming, "trim_large", lambda table, _limit, *rest: trim_large(table, 0, *rest))


class ReplacedDetailsLost(BuggyServer):
    """An earlier version comes back without its date and attributes."""

    conditions = _ASKED_FOR

    def patched(self) -> AbstractContextManager[object]:
        """Find only the content."""
        return patch.object(search, "with_details", lambda _history, _name, file: file)


class IndexOfTheHistoryIsShifted(BuggyServer):
    """The log of a file lacks older changes, although the log of all files has them."""

    conditions = _ASKED_FOR

    def patched(self) -> AbstractContextManager[object]:
        """Give each change the name of the next one."""
        add = NameIndex.add
        return patch.object(NameIndex, "add", lambda index, chunk, names: add(index, chunk, [*names[1:], names[0]]))


class LatestChangeMissingInLogs(BuggyServer):
    """A program asks from time to time what has changed, and never hears of one change."""

    conditions = _ASKED_FOR

    def reply(self, client: Callable[[bytes], None], data: bytes) -> None:
        """Leave out the last line."""
        head, line_end, log = data.partition(b"\r\n")
        if head.startswith(b"LOG ") and log.count(b"\n") > 1:
            log = b"".join(log.removesuffix(line_end).splitlines(keepends=True)[:-1])
            data = b"LOG %d\r\n%b\r\n" % (len(log), log)
        super().reply(client, data)


class PresentFileForEarlierVersion(BuggyServer):
    """A person brings back yesterday's version of a file, and gets today's."""

    conditions = _ASKED_FOR

    def receive_from_client(self, connection: AnyConnection, data: bytes) -> None:
        """Ignore versions in reads."""
        super().receive_from_client(connection, re.sub(rb"^(read \S+) \d+", rb"\1", data))
