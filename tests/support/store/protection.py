"""A store with clocks, and the commands that protect its versions."""

from __future__ import annotations

from fileserver.model import commands as c
from fileserver.model.access.users import BY_SERVER, OPERATOR, Author
from fileserver.model.keeping.kept import DAY_US, Protection, RetentionMode, RuleState
from fileserver.model.locks.lock_marks import LOCK_MARK
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.invariants.check import check_invariants
from fileserver.store.queries.due import Due
from fileserver.store.queries.listings import find_version
from fileserver.store.queries.protected import with_retention_date
from tests.support.store.commands import by, new_store, propose, run, together

START_US = 20_000 * DAY_US
TOMORROW_US = START_US + DAY_US
ENDED, KEEPING, SUSPENDED = map(int, RuleState)
_, GOVERNANCE, COMPLIANCE = map(int, RetentionMode)
NAME = b"b/f"
WRITE = c.Write(NAME, b"data")
LOCK_FILE = c.Write(NAME, b"", 60, (LOCK_MARK,))
LOCK_RULE = c.LockRule(b"b/", DAY_US)
KEEP = c.SetRule(b"b/", KEEPING)
OBJECT_LOCK = KEEP, c.SetObjectLock(b"b/")
WITH_DEFAULT = KEEP, c.SetObjectLock(b"b/", COMPLIANCE, 1)


class Vault:
    """A store with its clocks."""

    def __init__(self, *commands, cluster_version: int = SUPPORTED_VERSION, error_days: int = 0) -> None:
        self.store = new_store(cluster_version=cluster_version)
        self.clock_us = 1
        self.offset_us = START_US - 1 + error_days * DAY_US
        self.due = Due(self.store, 0, 0)
        self.do(*commands)

    def results(self, *commands) -> list:
        """Apply a batch as the operator. A list is a transaction."""
        proposals = [together(*map(propose, it)) if type(it) is list else propose(it) for it in commands]
        signed = [by(Author(OPERATOR, BY_SERVER), each) for each in proposals]
        return run(self.store, *signed, clock_us=self.clock_us, date_us=self.clock_us + self.offset_us)

    def do(self, *commands) -> None:
        assert [result for result in self.results(*commands) if type(result) is not int] == []
        check_invariants(self.store)

    def refusal(self, command):
        rows = [*self.store.kept.index.all_rows()]
        (result,) = self.results(command)
        assert [*self.store.kept.index.all_rows()] == rows
        error = getattr(result, "error", result)
        return getattr(error, "reason", error)

    def search(self) -> list:
        self.due.clock_us = self.clock_us
        self.due.date_us = self.clock_us + self.offset_us
        return [*filter(None, self.due.commands())]

    def prune(self, after_days: float = 0) -> int:
        """Remove what is due, and return how many kept versions are left."""
        self.clock_us += int(after_days * DAY_US)
        if found := self.search():
            self.do(*found)
        return self.store.kept.versions

    def protection_of(self, version: int, name: bytes = NAME) -> Protection:
        """Return what clients see."""
        found = find_version(self.store, name, version)
        return with_retention_date(found, self.clock_us, self.clock_us + self.offset_us).protection


def many_writes(count: int, folder: bytes = b"b/") -> list[c.Write]:
    return [c.Write(b"%b%07d" % (folder, number), b"x") for number in range(count)]
