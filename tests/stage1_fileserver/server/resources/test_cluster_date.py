"""The date that a server arrives at while clocks are wrong, over hours and across restarts."""

from io import BytesIO

import pytest

from fileserver.model.commands import BeginUpload, Proposal, SetLifecycle, SetRule, Write
from fileserver.model.health.skew import describe_skew
from fileserver.model.keeping.kept import DAY_US, RuleState
from fileserver.model.keeping.lifecycle import first_abort
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.server.resources.cluster_date import ClusterDate
from fileserver.store.formats.batches import encode_batch
from fileserver.store.queries.due import Due
from fileserver.store.queries.listings import readable_versions
from fileserver.store.store import Store
from fileserver.store.tables.date_table import LEAPS_MAX
from raftnode.network.date_report import DateReport

pytestmark = pytest.mark.full

SECOND_US = 1_000_000
MINUTE_US = 60 * SECOND_US
AHEAD_US, BEHIND_US = 60 * DAY_US, -60 * DAY_US
either_way = pytest.mark.parametrize("error_us", [AHEAD_US, BEHIND_US, -1_900_000_000 * SECOND_US])


class Server:
    """Server 1, with a lifecycle rule of 30 days. ``others`` are the errors of the other voters; None for silence."""

    def __init__(self, error_us=0, others=()):
        self.true_us, self.clock_us, self.others = 1_800_000_000 * SECOND_US, 0, others
        self.store = Store()
        self.store.upgrade(SUPPORTED_VERSION)
        self.restart(error_us)
        self.apply(SetLifecycle(b"b/", b'{"id":"x","days":30,"abort_days":7}'))

    def restart(self, error_us=0, down_us=0):
        chunks, restore = [*self.store.snapshot()], self.store.begin_restore()
        for chunk in chunks:
            restore.feed(chunk)
        restore.finish()
        self.true_us += down_us
        self.error_us = error_us
        clocks = lambda: self.true_us + self.error_us, lambda: self.clock_us + 77, lambda: self.clock_us
        self.date = ClusterDate(self.store, *clocks)
        self.run(0)

    def set_clock(self, error_us):
        self.error_us = error_us
        self.run(0)

    def run(self, duration_us):
        self.true_us += duration_us
        self.clock_us += duration_us
        for server_id, error_us in enumerate(self.others, 2):
            if error_us is not None:
                self.date.hear(server_id, DateReport(self.true_us + error_us, self.true_us))
        self.date.update(1, range(1, len(self.others) + 2), 2)
        self.store.advance(self.clock_us)
        for command in [*filter(None, Due(self.store, self.clock_us, self.date.passed_us()).commands())]:
            self.apply(command)

    def apply(self, command):
        batch = encode_batch([Proposal((command,))], SUPPORTED_VERSION, date_us=self.date.read_us())
        self.store.apply(self.clock_us, 1, BytesIO(batch))

    def write(self, name=b"b/k"):
        """Write a file, and return the error of its date."""
        self.apply(Write(name, b""))
        return self.store.lookup(name).modified_us - self.true_us

    def check_life_of_files(self):
        files = self.store.files
        for duration_us in (2 * MINUTE_US, 61 * MINUTE_US, 61 * MINUTE_US, 29 * DAY_US):
            self.run(duration_us)
        assert self.store.files == files > 0
        self.run(2 * DAY_US)
        assert not self.store.files


@either_way
def test_a_jump_of_under_an_hour_changes_nothing(error_us):
    server = Server()
    for _ in range(2):
        server.set_clock(error_us)
        server.run(59 * MINUTE_US)
        assert (server.write(), server.date.skew_us()) == (0, error_us)
        server.set_clock(0)
    server.check_life_of_files()


@either_way
@pytest.mark.parametrize("others", [(0, 0), (0, None), (0, 0, None, None), (0, None, None, None), (0, 0, 0, AHEAD_US)])
def test_a_minority_is_never_believed(error_us, others):
    server = Server(0, others)
    server.restart(error_us)
    server.run(DAY_US)
    assert server.write() == 0
    server.check_life_of_files()


@either_way
def test_the_latest_date_allows_for_a_jump_ahead_being_a_correction(error_us):
    server = Server()
    server.write()
    server.set_clock(error_us)
    assert server.date.latest_us() == server.true_us + max(error_us, 0)


def test_the_latest_date_ignores_a_clock_that_is_outvoted():
    server = Server(0, (0, 0))
    server.restart(AHEAD_US)
    assert server.date.latest_us() == server.true_us


@either_way
def test_a_start_with_a_wrong_clock_deletes_nothing_and_spoils_no_later_date(error_us):
    server = Server()
    server.write(b"b/old")
    server.restart(error_us)
    server.run(59 * MINUTE_US)
    server.set_clock(0)
    assert (server.write(), server.store.files) == (0, 2)
    server.check_life_of_files()


def test_a_change_after_such_a_start_deletes_nothing_and_dates_stay_in_order():
    server = Server()
    server.write(b"b/old")
    server.run(DAY_US)
    for _ in range(2):
        server.write()
        server.restart(AHEAD_US)
    server.set_clock(0)
    assert server.write() == AHEAD_US
    server.run(DAY_US)
    assert server.store.files == 2


def test_files_get_their_full_days_after_a_clock_that_was_behind_from_the_beginning():
    server = Server(BEHIND_US)
    server.write()
    server.set_clock(0)
    server.run(61 * MINUTE_US)
    assert server.write(b"b/new") == 0
    for _ in range(LEAPS_MAX + 1):
        server.restart(down_us=5 * SECOND_US)
        server.write(b"b/new")
    server.check_life_of_files()


def test_after_an_outage_dates_are_right_at_once_and_rules_follow_within_an_hour():
    server = Server()
    server.write(b"b/old")
    server.run(DAY_US)
    server.write()
    server.restart(down_us=40 * DAY_US)
    assert server.write() == 0
    server.run(61 * MINUTE_US)
    assert server.store.lookup(b"b/old") is None


@pytest.mark.parametrize("stale_us", [0, MINUTE_US, -MINUTE_US])
def test_files_get_their_full_days_if_one_of_two_clocks_has_missed_an_outage(stale_us):
    server = Server(0, (0, 0))
    server.write(b"b/old")
    server.run(DAY_US)
    server.write(b"other")
    server.others = stale_us - 40 * DAY_US, None
    server.restart(down_us=40 * DAY_US)
    for name in (b"b/first", b"b/second"):
        assert server.write(name) < -39 * DAY_US
        server.run(DAY_US)
        server.write(b"other")
        server.restart(down_us=MINUTE_US)
    server.others = 0, 0
    server.run(0)
    assert server.write(b"other") == 0
    server.restart()
    server.run(27 * DAY_US)
    assert [*server.store.table.files] == [b"b/first", b"b/second", b"other"]
    server.run(4 * DAY_US)
    assert [*server.store.table.files] == [b"other"]


def test_doubts_that_the_voters_have_dispelled_delay_no_rule():
    server = Server(0, (AHEAD_US, None))
    server.write()
    server.others = 0, 0
    server.run(DAY_US)
    server.write(b"other")
    server.restart(down_us=40 * DAY_US)
    server.write(b"other")
    server.run(61 * MINUTE_US)
    assert [*server.store.table.files] == [b"other"]


def test_a_change_after_an_expiry_has_no_earlier_date():
    server = Server()
    server.apply(SetRule(b"", RuleState.KEEPING.value))
    server.apply(Write(b"b/k", b"", 1))
    server.run(SECOND_US)
    server.set_clock(-SECOND_US)
    server.write()
    dates = [each.file.modified_us - server.true_us for each in readable_versions(server.store, b"b/k", 9) if each]
    assert dates == [0, 0, -SECOND_US]


def test_an_idle_upload_lasts_until_the_date_of_its_rule():
    server = Server()
    for name in (b"b/k", b"other/k"):
        server.apply(BeginUpload(name, b"id", ()))
    server.run(7 * DAY_US)
    assert [each.name for each in server.store.multipart.scan((b"",))] == [b"b/k"]
    server.run(DAY_US)
    assert not server.store.multipart.entries


def test_an_idle_upload_ends_at_the_announced_date_although_the_server_restarts():
    server = Server()
    server.apply(BeginUpload(b"b/a%20b", b"id", ()))
    (upload,) = server.store.multipart.scan((b"",))
    announced_us, _ = first_abort(server.store.kept.rules.lifecycles[b"b/"], b"a b", upload.began_us)
    for _ in range(6):
        server.run(DAY_US)
        server.restart()
    server.run(announced_us - server.true_us - SECOND_US)
    assert server.store.multipart.entries
    server.run(MINUTE_US)
    assert not server.store.multipart.entries


def test_a_skew_is_described_with_its_direction():
    assert describe_skew(1.5) is None
    assert describe_skew(-7200).startswith("7,200 s behind the cluster's date")
