"""When the leader searches for what is due, and when it rests."""

from io import BytesIO
from types import SimpleNamespace, coroutine

import pytest

from fileserver.model.commands import ANY_VERSION, Seal, SetRule
from fileserver.model.keeping.kept import DAY_US, RuleState
from fileserver.model.keeping.lifecycle import LifecycleRule
from fileserver.server.resources.pruner import POLL_US, Pruner
from fileserver.server.service.scheduler import Scheduler
from tests.support.store.commands import SECOND_US, new_store, propose, run, write
from tests.support.store.retention import lifecycle

TODAY_US = 20_000 * DAY_US


@coroutine
def sleep(duration_us):
    yield duration_us


class Leader:
    """Has one version, which is due after 100 seconds."""

    def __init__(self):
        self.store, self.clock_us, self.is_leader, self.lag_us = new_store(), 0, True, 0
        self.lacks_memory = False
        rule = propose(SetRule(b"s/", int(RuleState.KEEPING), 100 * SECOND_US, 0))
        run(self.store, rule, write(b"s/a"), write(b"s/a"), date_us=TODAY_US)
        date = SimpleNamespace(passed_us=lambda: TODAY_US, read_us=lambda: TODAY_US + self.clock_us)
        scheduler = Scheduler(lambda: 0, lambda: None, lambda: False)
        functions = self.execute, sleep, lambda: self.is_leader, lambda: self.clock_us
        self.task = Pruner(self.store, scheduler, *functions, date, lambda: self.lacks_memory).run()

    async def execute(self, batch):
        self.store.apply(self.clock_us - self.lag_us, 1, BytesIO(batch))

    def searches_until(self, seconds):
        """Let time pass, and count the pauses within searches."""
        pauses = 0
        while self.clock_us < seconds * SECOND_US:
            pause_us = self.task.send(None)
            self.clock_us += pause_us
            pauses += pause_us != POLL_US
        return pauses


@pytest.fixture
def leader():
    leader = Leader()
    assert leader.searches_until(2) == 1
    return leader


def test_the_leader_rests_until_a_version_is_due(leader):
    assert (leader.searches_until(100), leader.store.kept.versions) == (0, 1)
    leader.searches_until(103)
    assert leader.store.kept.versions == 0


def test_a_leader_that_is_elected_again_searches_again(leader):
    leader.is_leader = False
    assert leader.searches_until(4) == 0
    leader.is_leader = True
    assert leader.searches_until(10) == 1


def test_a_removal_that_the_store_finds_too_early_is_repeated(leader):
    leader.lag_us = 5 * SECOND_US
    leader.searches_until(104)
    assert leader.store.kept.versions == 1
    leader.searches_until(107)
    assert leader.store.kept.versions == 0


def test_a_lifecycle_rule_expires_files_on_disk_only_while_there_is_memory_for_their_versions(leader):
    store = leader.store
    files = write(b"s/sealed", b"x" * 2000), propose(Seal(b"s/sealed", ANY_VERSION))
    run(store, *files, lifecycle(LifecycleRule("all", date_us=TODAY_US)), date_us=TODAY_US)
    leader.lacks_memory = True
    leader.searches_until(5)
    assert [*store.table.files] == [b"s/sealed"]
    leader.lacks_memory = False
    leader.searches_until(8)
    assert not store.files
