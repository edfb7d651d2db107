"""Bugs in what users may do, and in what belongs to their files."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractContextManager
from unittest.mock import patch

import cbor2

from fileserver.model.access.users import ALL_RIGHTS, Author, Rights
from fileserver.server.resources.cluster_date import ClusterDate
from fileserver.store.formats.snapshot_chunks import ATTRIBUTES, FLAGGED, QUOTAS, RECORDS, USERS
from fileserver.store.store import Store
from fileserver.store.tables.users import UserTable
from raftnode.sessions.replica import Machine
from tests.stage5_evidence.planted.buggy_machine import ApplicationBug, BuggyMachine
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_REPAIRED = "faults=partition,lost-disk snapshot-log-bytes=330 segment-bytes=1000 think-us=100000"


class _Incomplete(BuggyMachine):
    """Leaves some chunks out of its snapshots."""

    kinds: tuple[int, ...]
    records: tuple[bytes, ...] = ()
    """How the omitted records begin, in snapshots with named fields."""

    def snapshot(self) -> Iterator[bytes]:
        """Return the other chunks."""
        for chunk in self._machine.snapshot():
            kind, *fields = cbor2.loads(chunk)
            has_records = kind == RECORDS and fields[0].startswith(self.records)
            if kind not in self.kinds and not has_records:
                yield chunk


class UsersMissingInSnapshots(ApplicationBug):
    """Everybody can change every file of a server that was repaired."""

    conditions = f"{_REPAIRED} users=2"

    class Application(_Incomplete):
        """Leaves the users out."""

        kinds = (USERS,)
        records = (b"user ",)


class QuotasMissingInSnapshots(ApplicationBug):
    """A server that was repaired accepts more files than the others do."""

    conditions = f"{_REPAIRED} users=2"

    class Application(_Incomplete):
        """Leaves the quotas out."""

        kinds = (QUOTAS,)
        records = (b"quota ",)


class FlagsMissingInSnapshots(ApplicationBug):
    """Programs that use memcached's protocol take numbers for text after a server was repaired."""

    conditions = f"{_REPAIRED} flagged=0.5 insistent=0.0"

    class Application(_Incomplete):
        """Leaves the flags out."""

        kinds = (FLAGGED, ATTRIBUTES)


class DeniedChangesMade(BuggyServer):
    """A user whose permission was taken away goes on changing files."""

    conditions = "faults=none users=3 think-us=100000"

    def make_machine(self, store: Store) -> Machine:
        """Allow everything."""
        store.users = _Generous()
        return super().make_machine(store)


class _Generous(UserTable):
    def rights(self, author: Author | None) -> Rights:
        """Return all."""
        return ALL_RIGHTS


class UsersExpireByOwnClock(BuggyServer):
    """Users are shut out long before their date, because the leader's wall clock has jumped ahead."""

    conditions = "faults=none keepers=1 users=4 clients=1 watchers=0 think-us=1000000"

    def patched(self) -> AbstractContextManager[object]:
        """Believe the own wall clock."""
        return patch.object(ClusterDate, "guarded_us", lambda date: date.read_us() + date.skew_us())


class UsersNeverExpire(BuggyServer):
    """A contractor keeps access after the date that an admin has set."""

    conditions = "servers=1 faults=none users=4 clients=1 watchers=0 think-us=1000000"

    def patched(self) -> AbstractContextManager[object]:
        """Find nobody who is due."""
        return patch.object(UserTable, "expiring_by", lambda _table, _date_us: iter(()))
