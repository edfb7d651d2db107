"""Bugs in the settings of buckets, in public files and in tags. All of them patch the product."""

from __future__ import annotations

from contextlib import AbstractContextManager
from unittest.mock import patch

from fileserver.model.s3.buckets import BucketSettings
from fileserver.store.state import State
from fileserver.store.tables.bucket_table import BucketTable
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_PUBLISHING = "publishers=3 keepers=0 users=1 watchers=0 clients=2 think-us=100000 folders=0.4 files=2 old-servers=0"
_CALM = f"{_PUBLISHING} faults=none servers=1"


class ReadingAllowsListing(BuggyServer):
    """A bucket with public pictures reveals the names of all of them."""

    conditions = _CALM

    def patched(self) -> AbstractContextManager[object]:
        """Ignore the level of a public permission."""

        def allows(settings: BucketSettings, _level: bytes, name: bytes) -> bool:
            return any(name.startswith(prefix) for _, prefix in settings.public)

        return patch.object(BucketSettings, "allows", allows)


class TagsArePublic(BuggyServer):
    """Anonymous clients see the tags of public files."""

    conditions = _CALM

    def patched(self) -> AbstractContextManager[object]:
        """Show public files as they are."""
        return patch.object(BucketTable, "public_view", lambda _table, _name, file: file)


class SettingsMissingInSnapshots(BuggyServer):
    """After a restart, one server refuses what the others serve."""

    conditions = f"{_PUBLISHING} faults=kill fault-pause-us=1000000 snapshot-log-bytes=330"

    def patched(self) -> AbstractContextManager[object]:
        """Load only the rules."""
        return patch.object(State, "load_rules", lambda state, rule_set: state.kept.rules.load(rule_set))
