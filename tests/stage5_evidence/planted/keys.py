"""Bugs in idempotency keys."""

from __future__ import annotations

from contextlib import AbstractContextManager
from unittest.mock import patch

from fileserver.store.tables.clients import REMEMBERED_US, ClientTable
from tests.stage5_evidence.planted.buggy_server import BuggyServer


class SnapshotExpiresKeys(BuggyServer):
    """A request that is repeated after a restart is applied twice."""

    conditions = (
        "keyed=3 clients=1 users=0 watchers=0 faults=kill-all snapshot-log-bytes=330 state-checked-every=100000"
    )
    first_seed = 2

    def patched(self) -> AbstractContextManager[object]:
        """Load receipts with a time long past. The clients of ``once`` stay intact."""
        restore = ClientTable.restore

        def with_expired_receipts(table, clients, last_changes):
            expired = [
                (number, result, made_at_us - REMEMBERED_US if isinstance(result, bytes) else made_at_us)
                for number, result, made_at_us in last_changes
            ]
            restore(table, clients, expired)

        return patch.object(ClientTable, "restore", with_expired_receipts)
