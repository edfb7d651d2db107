"""What the safety net keeps, what it skips, and how it yields."""

import sys

import attrs
import cbor2
import pytest

from fileserver.model.access.users import ALL_RIGHTS, Author, Rights
from fileserver.model.commands import (
    ANY_VERSION,
    DeleteVersion,
    MarkDeleted,
    Patch,
    PauseNet,
    Purge,
    Revert,
    SetAttributes,
    SetNet,
    SetRule,
    TouchVersion,
    Write,
)
from fileserver.model.errors import NOT_FOUND, OVER_QUOTA, Invalid, Reason
from fileserver.model.files import VERSION_MAX
from fileserver.model.keeping.kept import BEGINNING, DAY_US, FOREVER, SUSPENDED_WITH_NET, Instant, RuleState
from fileserver.model.keeping.undo import UNKNOWN_SOURCE, UndoVerdict
from fileserver.model.locks.lock_marks import LOCK_MARK
from fileserver.model.queries import ListAllVersions, ListChanges
from fileserver.model.versions import SAFETY_NET_SINCE
from fileserver.store.formats.snapshot_chunks import NET, NET_CREATIONS, NET_HORIZON, BadSnapshot
from fileserver.store.invariants.check import check_invariants
from fileserver.store.queries import net_excess
from fileserver.store.queries.listings import net_versions, readable_versions
from fileserver.store.queries.past import Past
from fileserver.store.queries.undo.lister import Lister
from fileserver.store.tables.history.history import History
from fileserver.store.tables.kept.row import KEPT
from fileserver.store.tables.net import creations, horizons, net
from tests.support.store import commands as c
from tests.support.store.net import net_days, planned, trim
from tests.support.store.retention import ENDED, SUSPENDED, TODAY_US, keep, large, prune

READY, UNKNOWN = UndoVerdict.READY, UndoVerdict.UNKNOWN
MEMORY, DISK = 0, 1


@pytest.fixture
def store():
    """A store that has only the net to go by."""
    own = c.new_store(History(limit_bytes=0), has_net=True)
    yield own
    check_invariants(own)
    copy = c.restored(own.snapshot())
    assert (copy.state_hash(), copy.net.horizons.by_file) == (own.state_hash(), own.net.horizons.by_file)


def at(store, seconds, *proposals):
    clock_us = round(seconds * c.SECOND_US)
    return c.run(store, *proposals, clock_us=clock_us, date_us=TODAY_US + clock_us)


def held(store, name):
    """Return the content of a file's versions in the net, oldest first."""
    rows = store.net.rows.index.rows_of(name, mask=KEPT)
    return [c.joined(Past(store).version_in_net(name, row.version).content) for row in rows]


def verdicts(store, since, name=b"", **options):
    reversals, _ = planned(store, since, name, **options)
    return {name: (each.verdict, each.earlier) for name, each in reversals.items()}


def writes(name, count, **options):
    return [c.write(name, b"%d" % number, **options) for number in range(count)]


def test_a_deleted_file_returns_with_its_attributes_and_ttl(store):
    at(store, 0, c.propose(Write(b"a", b"one", 9000, (("mode", "600"),))))
    at(store, 1000, c.delete(b"a"))
    assert verdicts(store, 2) == {b"a": (READY, 1)}
    at(store, 5000, c.propose(Revert(b"a", 1)))
    file = store.lookup(b"a")
    assert (file.content, file.attributes, file.exptime(store.clock_us)) == (b"one", (("mode", "600"),), 8000)


def test_its_versions_are_listed_for_writers_unless_a_rule_has_them_too(store):
    def listed(writable):
        versions = net_versions(store, (b"",), ListAllVersions(9, only_net=True), b"", writable)
        return [(each.name, each.file.version) for each in versions if each]

    at(store, 0, *writes(b"a", 2), c.delete(b"a"), *writes(b"s/b", 2), keep(), c.write(b"s/b"))
    assert listed((b"",)) == [(b"a", 2), (b"a", 1), (b"s/b", 4)]
    assert (listed((b"s/",)), listed(())) == ([(b"s/b", 4)], [])


def test_appends_patches_and_renames_share_their_content(store):
    at(store, 0, c.write(b"a", b"x" * 1000), c.append(b"a", b"y"), c.propose(Patch(b"a", 0, b"z", 2000)))
    at(store, 0, c.rename(b"a", b"b"))
    assert held(store, b"a") == [b"x" * 1000, b"x" * 1000 + b"y", b"z" + b"x" * 999 + b"y"]
    assert store.net.rows.charged_bytes < 100


def test_a_rename_out_of_the_net_is_charged_because_the_rule_may_drop_the_content(store):
    at(store, 0, keep(b"s/", versions=1), c.write(b"a", b"x" * 1000), c.rename(b"a", b"s/a"))
    assert store.net.rows.charged_bytes == 1000


def test_new_files_get_no_rows_and_an_undo_deletes_those_of_one_author(store):
    at(store, 0, *(c.by(Author(name), c.write(name + b"/file")) for name in (b"anna", b"ben")))
    assert store.net.rows.rows == 0
    assert verdicts(store, 1, by=b"ben") == {b"ben/file": (READY, 0)}


def test_a_file_whose_creation_is_forgotten_is_left_alone(store, monkeypatch):
    monkeypatch.setattr(creations, "RUNS_MAX", 2)
    monkeypatch.setattr(creations, "_FORGOTTEN_AT_ONCE", 1)
    at(store, 0, *(c.by(Author(name), c.write(name)) for name in (b"a", b"b", b"c")))
    assert verdicts(store, 1) == {b"a": (UNKNOWN, 0), b"b": (READY, 0), b"c": (READY, 0)}


def test_a_new_file_takes_at_most_35_more_bytes(store):
    for start in range(0, 3000, 100):  # Two authors take turns, so each file needs a run of its own.
        at(store, 0, *(c.by(Author(b"user%d" % (it % 2)), c.write(b"%04d" % it)) for it in range(start, start + 100)))
    runs = store.net.rows.creations
    assert (store.net.rows.rows, len(runs.authors), len({*map(id, runs.authors)})) == (0, 3000, 2)
    assert sum(map(sys.getsizeof, attrs.astuple(runs, recurse=False))) <= 35 * 3000


def test_three_replacements_a_minute_are_always_kept(store):
    for number in range(30):
        at(store, 20.01 * number, c.write(b"a", b"%d" % number))
    assert len(held(store, b"a")) == 29


@pytest.mark.parametrize("wrap", [lambda each: each, c.together], ids=["shortcut", "general path"])
def test_a_busy_file_is_skipped_until_it_rests_or_is_deleted(store, wrap):
    at(store, 0, *map(wrap, writes(b"a", 11) + writes(b"b", 11)))
    rows = store.net.rows.rows
    at(store, 59, *map(wrap, writes(b"a", 100)))
    assert store.net.rows.rows == rows
    assert verdicts(store, 30) == {b"a": (UNKNOWN, 0)}

    at(store, 59, c.delete(b"b"))
    at(store, 119, wrap(c.write(b"a", b"mistake")))
    assert (held(store, b"a")[-1], held(store, b"b")[-1]) == (b"99", b"10")
    assert verdicts(store, 123) == {b"a": (READY, 122), b"b": (READY, 22)}


def test_appends_do_not_make_a_file_busy(store):
    at(store, 0, *[c.append(b"log", b"line ")] * 20, *writes(b"log", 3))
    assert held(store, b"log")[-3:] == [b"line " * 20, b"0", b"1"]


def test_a_short_ttl_is_skipped_until_the_file_is_deleted(store):
    at(store, 0, *writes(b"session", 2, exptime=3600), c.write(b"cache", b"x", 60), c.write(b"report", b"x", 7200))
    at(store, 100, c.delete(b"session"))
    store.advance(7200 * c.SECOND_US)
    assert [held(store, name) for name in (b"session", b"cache", b"report")] == [[b"1"], [], [b"x"]]


@pytest.mark.parametrize("mistake", [c.touch(b"a", 5), c.write(b"a", b"other", 5)], ids=["touch", "write"])
def test_a_permanent_file_that_gets_a_short_ttl_is_kept_even_if_it_was_busy(store, mistake):
    at(store, 0, *writes(b"a", 20), mistake)
    store.advance(10 * c.SECOND_US)
    assert b"19" in held(store, b"a")


def test_locks_and_folders_that_are_left_out_are_skipped(store):
    at(store, 0, keep(b"out/", seconds=1000, state=SUSPENDED), c.propose(Write(b"lock", b"me", 9000, (LOCK_MARK,))))
    at(store, 0, c.delete(b"lock"), c.write(b"out/a"), c.delete(b"out/a"))
    assert store.net.rows.rows == 0


@pytest.mark.parametrize("state", [SUSPENDED, ENDED])
def test_a_bucket_without_versioning_has_the_net_again(store, state):
    at(store, 0, keep(), *writes(b"s/other", 2), keep(state=state), c.write(b"s/a", b"one"), c.delete(b"s/a"))
    assert verdicts(store, 4, b"s/") == {b"s/a": (READY, 3)}


def test_a_rule_that_is_set_after_the_mistake_hides_nothing(store):
    at(store, 0, c.write(b"s/a", b"good"), c.write(b"s/b", b"good"), c.write(b"s/a", b"bad"), c.delete(b"s/b"))
    at(store, 0, keep(), c.write(b"s/a", b"worse"))
    assert verdicts(store, 3, b"s/") == {b"s/a": (READY, 1), b"s/b": (READY, 2)}


def test_a_rule_that_has_disappeared_leaves_its_folder_unknown(store):
    at(store, 0, keep(seconds=1), c.write(b"s/a"), c.delete(b"s/a"), keep(seconds=1, state=ENDED))
    for _ in range(3):
        prune(store, 10 * c.SECOND_US, TODAY_US + 10 * c.SECOND_US)
    assert not store.kept.rules.by_prefix
    assert planned(store, 2)[1].unknown_prefixes == (b"s/",)


def test_only_writers_see_the_net(store):
    at(store, 0, c.write(b"a/1"), c.write(b"b/1"), c.delete(b"a/1"), c.delete(b"b/1"))
    reversals, scope = planned(store, 3, rights=Rights((b"",), (b"a/",), ()))
    assert ([*reversals], scope.unknown_prefixes) == ([b"a/1"], (b"",))
    assert not any(readable_versions(store, b"b/1", VERSION_MAX, with_net=False))


def test_a_revert_from_the_net_must_fit_into_the_quota(store):
    at(store, 0, c.quota(b"", 10), c.write(b"a", b"x" * 8), c.delete(b"a"), c.write(b"b", b"x" * 8))
    assert at(store, 0, c.propose(Revert(b"a", 1))) == [OVER_QUOTA]


@pytest.mark.parametrize(
    "purge", [Purge(b"s/a", 1), Purge(b"s/a"), Purge(b"s/", ANY_VERSION, True)], ids=["version", "file", "folder"]
)
def test_a_purge_reaches_the_net(store, purge):
    at(store, 0, c.write(b"s/a", b"secret"), c.write(b"s/a", b"harmless"), c.write(b"t/a"), c.delete(b"t/a"))
    assert at(store, 0, c.propose(purge), c.propose(Revert(b"s/a", 1))) == [1, NOT_FOUND]
    assert b"secret" not in b"".join(store.snapshot())
    assert verdicts(store, 2) == {b"s/a": (UNKNOWN, 0), b"t/a": (UndoVerdict.SAME, 0)}


def test_a_version_that_s3_deletes_by_its_id_is_not_kept_and_uncovers_nothing(store):
    at(store, 0, c.write(b"s/a", b"old"), c.write(b"s/a", b"new"))
    assert at(store, 0, c.propose(DeleteVersion(b"s/a", 1)), c.propose(DeleteVersion(b"s/a", 2))) == [NOT_FOUND, 0]
    assert (store.lookup(b"s/a"), held(store, b"s/a")) == (None, [b"old"])


@pytest.mark.parametrize("work", ["purges", "rule"])
def test_a_loss_in_one_folder_spares_the_past_of_its_siblings(store, monkeypatch, work):
    monkeypatch.setattr(horizons, "ENTRIES_MAX", 2)
    at(store, 0, c.write(b"s/photos/a"), c.delete(b"s/photos/a"))
    if work == "purges":
        for name in (b"s/tmp/1", b"s/tmp/2", b"s/tmp/3"):
            at(store, 0, c.write(name), c.delete(name), c.propose(Purge(name)))
    else:
        at(store, 0, *(c.propose(SetRule(b"s/tmp/", int(state))) for state in (RuleState.KEEPING, ENDED)))
    found, scope = planned(store, 2, b"s/photos/")
    assert (found[b"s/photos/a"].verdict, scope.unknown_prefixes) == (READY, ())
    assert store.net.horizons.of_file(b"s/tmp/deeper/file").version >= 2


def test_a_full_table_widens_a_folder_to_its_top_folder(monkeypatch):
    monkeypatch.setattr(horizons, "ENTRIES_MAX", 2)
    table = horizons.Horizons()
    for version, folder in enumerate((b"a/x/", b"a/y/", b"b/z/"), 1):
        table.advance_prefix(folder, Instant(version, version))
    assert [table.of_file(name).version for name in (b"a/x/f", b"a/w/f", b"b/z/f", b"b/f", b"f")] == [2, 2, 3, 0, 0]


def test_trimming_frees_little_more_than_the_excess_although_rows_are_indivisible(store):
    for number in range(16):
        at(store, 0, c.write(b"%d/video" % number, large(b"x")), c.delete(b"%d/video" % number))
    trim(store, net_excess.beyond(store.net.rows, DISK, store.net.rows.size.disk_bytes * 7 // 8))
    assert [bool(held(store, b"%d/video" % number)) for number in range(16)] == [False] * 2 + [True] * 14


def test_many_purges_end_only_the_past_of_their_folder(store, monkeypatch):
    monkeypatch.setattr(horizons, "ENTRIES_MAX", 2)
    for name in (b"a/1", b"a/2", b"a/3"):
        at(store, 0, c.write(name), c.delete(name), c.propose(Purge(name)))
    assert planned(store, 1)[1].unknown_prefixes == (b"a/",)


@pytest.mark.parametrize(("content", "resource"), [(b"x" * 100, MEMORY), (large(b"x"), DISK)], ids=["small", "large"])
def test_a_queue_loses_its_oldest_jobs_before_another_folder_loses_anything(store, content, resource):
    photos = [b"photos/%d" % number for number in range(3)]
    at(store, 0, *(c.write(name, content) for name in photos), c.delete_all(b"photos/"))
    for number in range(30):
        at(store, 0, c.write(b"queue/%d" % number, content), c.delete(b"queue/%d" % number))
    total = store.net.rows.size[resource] // 3
    trim(store, net_excess.beyond(store.net.rows, resource, total))

    assert 0.8 * total < store.net.rows.size[resource] <= total
    assert all(held(store, name) for name in photos)
    jobs = [bool(held(store, b"queue/%d" % number)) for number in range(30)]
    assert jobs == sorted(jobs)
    assert planned(store, 4, only_deletes=True)[1].unknown_prefixes == (b"queue/",)


def test_a_mass_delete_that_is_too_large_keeps_as_much_as_fits(store):
    at(store, 0, *(c.write(b"a/%d" % number, large(b"x")) for number in range(20)), c.delete_all(b"a/"))
    trim(store, net_excess.beyond(store.net.rows, DISK, store.net.rows.size.disk_bytes // 2))
    found = [verdict for verdict, _ in verdicts(store, 21, b"a/").values()]
    assert (found.count(READY), store.net.rows.versions) == (10, 10)


def test_trimming_spares_a_row_that_has_changed_since_it_was_chosen(store):
    at(store, 0, *writes(b"a", 2))
    chosen = [*net_excess.older_than(store.net.rows, TODAY_US + 1)]
    at(store, 100, c.delete(b"a"))
    trim(store, chosen, last_version=2)
    assert held(store, b"a") == [b"1"]


def test_turning_the_net_off_drops_it_and_it_returns_without_a_past(store):
    at(store, 0, c.write(b"a"), c.delete(b"a"), net_days(0), c.write(b"b"), c.delete(b"b"), net_days(1))
    assert (store.net.rows.rows, store.net.age_us) == (0, DAY_US)
    assert planned(store, 3)[1].unknown_prefixes == (b"",)
    assert at(store, 0, c.propose(SetNet(VERSION_MAX))) == [Invalid(Reason.BAD_RULE)]


def test_a_paused_net_keeps_its_setting_but_no_version(store):
    pause, resume = (c.propose(PauseNet(is_paused=each)) for each in (True, False))
    at(store, 0, c.write(b"a", b"before"), c.delete(b"a"), pause, pause, net_days(3), c.write(b"b"), c.delete(b"b"))
    assert store.net.rows.rows == 0
    restored = c.restored(store.snapshot())
    assert restored.state_hash() == store.state_hash()
    at(restored, 1, resume, c.write(b"a", b"after"), c.delete(b"a"), resume)
    assert (held(restored, b"a"), restored.net.age_us) == ([b"after"], 3 * DAY_US)


def test_the_net_begins_with_the_upgrade_and_takes_no_earlier_file_for_a_busy_one():
    store = c.new_store(History(limit_bytes=0), SAFETY_NET_SINCE - 1, has_net=True)
    at(store, 0, *writes(b"a", 20))
    store.upgrade(SAFETY_NET_SINCE)
    at(store, 1, c.write(b"a", b"mistake"))
    assert verdicts(store, 21) == {b"a": (READY, 20)}
    assert planned(store, 20)[1].unknown_prefixes == (b"",)


def test_versions_lists_the_net_without_promising_that_it_is_kept(store):
    anna = Author(b"anna")
    at(store, 0, c.by(anna, c.write(b"a", b"one", 9000)), c.by(anna, c.delete(b"a")), *writes(b"a", 2))
    listed = [(it.id, it.kind.name, it.client, it.ttl_seconds) for it in readable_versions(store, b"a", 9) if it]
    assert listed == [
        (4, "CURRENT", b"", 0),
        (3, "RECENT", b"", FOREVER),
        (2, "RECENT_DELETION", b"anna", 0),
        (1, "RECENT", b"anna", 9000),
    ]


def test_a_range_of_a_version_in_the_net_is_read_without_the_rest(store):
    at(store, 0, c.write(b"a", b"0123"), c.append(b"a", b"45"), c.write(b"empty"))
    past = Past(store)
    assert past.range_of(b"a", past.version_in_net(b"a", 1, with_content=False), 2, 9) == b"23"
    assert past.range_of(b"empty", store.lookup(b"empty"), 0, 9) == b""


def test_a_list_is_complete_if_its_period_begins_after_a_hole(store):
    at(store, 0, *writes(b"a", 20), c.delete(b"a"))
    query = ListChanges(21)
    lister = Lister(store, query, (b"",), ALL_RIGHTS, (store.clock_us, store.date_us))
    assert ([each.version for each in lister.changes() if each], lister.scope.known_since) == ([21], BEGINNING)


def test_files_become_busy_wherever_their_rows_lie_and_however_small_the_cache_is(store, monkeypatch):
    monkeypatch.setattr(net, "_SKIPPED_NAMES_MAX", 3)
    names = [b"%02d" % number for number in range(70)]
    for _ in range(10):
        at(store, 0, *map(c.write, names))
    assert {len(held(store, name)) for name in names} == {net.BUSY_REPLACEMENTS}


def test_a_lock_that_becomes_data_is_kept_from_then_on(store):
    at(store, 0, c.propose(Write(b"a", b"holder", 30, (LOCK_MARK,))), c.propose(TouchVersion(b"a", 0, 1)))
    at(store, 0, c.write(b"a", b"next"))
    assert held(store, b"a") == [b"holder"]


def test_a_delete_marker_for_a_missing_file_adds_nothing(store):
    assert at(store, 0, keep(state=SUSPENDED), c.propose(MarkDeleted(b"s/a"))) == [0, 1]
    assert store.net.rows.rows == 0


def test_trimming_a_row_twice_is_harmless_and_many_folders_share_one_horizon(store, monkeypatch):
    monkeypatch.setattr(horizons, "ENTRIES_MAX", 1)
    at(store, 0, c.write(b"a/1"), c.delete(b"a/1"), c.write(b"b/1"), c.delete(b"b/1"))
    chosen = [*net_excess.older_than(store.net.rows, TODAY_US + 1)]
    trim(store, chosen + chosen)
    assert (store.net.horizons.of_all.version, [*store.net.horizons.by_folder]) == (2, [b"b/"])


@pytest.mark.parametrize(
    ("chunk", "complaint"),
    [
        ((NET, 1, 0, 0, 0, 0, 0, 0, b"0"), "begins twice"),
        ((NET_HORIZON, True, "text", 0, 0), "isn't a byte string"),
        ((NET_CREATIONS, ["text"], 1, 2, 0), "isn't a byte string"),
        ((NET_CREATIONS, [b""], 0, 0, 0), "out of order"),
    ],
)
def test_a_damaged_snapshot_is_refused(store, chunk, complaint):
    *chunks, end = store.snapshot()
    with pytest.raises(BadSnapshot, match=complaint):
        c.restored([*chunks, cbor2.dumps(chunk), end])


@pytest.mark.parametrize("removal", [Purge(b"s/a", 3), DeleteVersion(b"s/a", 2)])
def test_a_version_that_got_new_times_under_a_rule_leaves_the_net_too(store, removal):
    new_times = c.propose(SetAttributes(b"s/a", (("mtime", "5"),)))
    at(store, 0, c.write(b"s/a", b"first"), c.write(b"s/a", b"secret"), keep(), new_times, c.write(b"s/a", b"last"))
    at(store, 1, c.propose(removal))
    assert held(store, b"s/a") == [b"first"]
    assert b"secret" not in b"".join(store.snapshot())


@pytest.mark.parametrize("wrap", [lambda each: each, c.together], ids=["shortcut", "general path"])
def test_a_version_from_before_a_rule_leaves_the_net_when_it_exceeds_the_limit(store, wrap):
    at(store, 0, c.write(b"s/a", b"first"), c.write(b"s/a", b"second"), keep(versions=1))
    at(store, 1, *map(wrap, writes(b"s/a", 2)))
    assert held(store, b"s/a") == [b"first"]
    assert store.net.horizons.of_file(b"s/a") == (3, TODAY_US + c.SECOND_US)


def test_a_temporary_file_from_before_a_rule_leaves_the_net_with_its_saved_version(store):
    at(store, 0, c.write(b"s/a"), c.write(b"s/tmp", b"one"), c.append(b"s/tmp", b"two"), keep(versions=1))
    at(store, 1, c.rename(b"s/tmp", b"s/a"), *writes(b"s/a", 2))
    assert b"onetwo" not in held(store, b"s/tmp")


@pytest.mark.parametrize(
    ("writable", "other"), [((b"s/", b"t/"), b"t/a"), ((b"s/",), UNKNOWN_SOURCE), ((), UNKNOWN_SOURCE)]
)
def test_only_writers_learn_a_name_that_only_the_net_has(store, writable, other):
    at(store, 0, keep(), c.write(b"t/a"), c.rename(b"t/a", b"s/a"), c.rename(b"s/a", b"t/a"), c.delete(b"t/a"))
    rights = Rights((b"",), writable, ())
    lister = Lister(store, ListChanges(1, name=b"s/"), (b"s/",), rights, (store.clock_us, store.date_us))
    assert [each.other_name for each in lister.changes() if each] == [other, other]
    assert planned(store, 2, b"s/", rights, until=3)[0][b"s/a"].sources == (other,)


def test_only_from_cluster_version_12_can_a_suspended_rule_with_limits_have_the_net():
    store = c.new_store(History(limit_bytes=0), SAFETY_NET_SINCE - 1, has_net=True)
    suspension = keep(seconds=1000, state=SUSPENDED_WITH_NET)
    assert at(store, 0, keep(b"out/", seconds=1000, state=SUSPENDED), suspension) == [0, Invalid(Reason.BAD_RULE)]
    store.upgrade(SAFETY_NET_SINCE)
    at(store, 0, suspension)
    store = c.restored(store.snapshot())
    at(store, 0, *writes(b"s/a", 2), *writes(b"out/a", 2))
    assert (held(store, b"s/a"), held(store, b"out/a")) == ([b"0"], [])


def test_content_that_an_undo_has_restored_is_charged_once_it_is_replaced_again(store):
    at(store, 0, c.write(b"a", large(b"x")), c.delete(b"a"))
    disk_bytes = store.net.rows.size.disk_bytes
    for version in 1, 3:
        at(store, 0, c.propose(Revert(b"a", version)))
        assert store.net.rows.size.disk_bytes == 0
        at(store, 0, c.delete(b"a"))
        assert store.net.rows.size.disk_bytes == disk_bytes


@pytest.mark.parametrize(
    "sharing",
    [(c.delete(b"s/a"), c.propose(Revert(b"s/a", 1))), (c.rename(b"s/a", b"s/b"),)],
    ids=["restored", "renamed"],
)
def test_shared_content_is_charged_again_when_s3_deletes_its_file_by_id(store, sharing):
    at(store, 0, c.write(b"s/a", b"x" * 1000), *sharing)
    assert store.net.rows.charged_bytes == 0
    store = c.restored(store.snapshot())
    name = b"s/a" if store.lookup(b"s/a") else b"s/b"
    assert at(store, 0, c.propose(DeleteVersion(name, store.lookup(name).version))) == [0]
    assert store.net.rows.charged_bytes == 1000
    check_invariants(store)


def test_the_shortcut_gives_a_first_overwrite_the_rows_of_the_general_path(store):
    general = c.new_store(History(limit_bytes=0), has_net=True)
    names = [b"%02d" % number for number in range(70)]
    anna, ben = Author(b"anna"), Author(b"ben")
    for each, wrap in (store, lambda proposal: proposal), (general, c.together):
        at(each, 1, c.write(names[0]), c.delete(names[0]))
        at(each, 2, c.by(anna, c.together(*(c.write(name, b"old") for name in names))))
        at(each, 3, *(c.by(ben, wrap(c.write(name, b"newer"))) for name in names))
    assert [*store.net.rows.index.all_rows()] == [*general.net.rows.index.all_rows()]


@pytest.mark.parametrize(("total", "level"), [(100, 30), (40, 30), (30, 20), (9, 4)])
def test_only_the_largest_folders_are_cut(total, level):
    assert net_excess.level_for([30, 10], total) == level
