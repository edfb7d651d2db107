"""Rules that keep versions: what they keep, for how long, and what the past looks like."""

from __future__ import annotations

import gc
import random
import tracemalloc

import cbor2
import pytest

from fileserver.model.access.users import BY_SERVER, Author
from fileserver.model.commands import (
    SAME_LIMIT,
    Aborted,
    BeginUpload,
    Checkpoint,
    CompleteUpload,
    CopyPart,
    CopyVersion,
    DeleteVersion,
    ImportVersion,
    MarkDeleted,
    Patch,
    Proposal,
    Purge,
    RemoveDue,
    RemoveDueVersions,
    ReplaceLifecycle,
    Revert,
    RevertAll,
    SetAttributes,
    SetLifecycle,
    SetRule,
    SetTags,
    SetUser,
    Write,
)
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.errors import DENIED, NOT_FOUND, OVER_QUOTA, OVER_QUOTA_KEPT, Gone, Invalid, Reason, WrongVersion
from fileserver.model.files import FOLDER, VERSION_MAX, File
from fileserver.model.formats.released import LAST_CLUSTER_VERSION
from fileserver.model.keeping.kept import DAY_US, LATEST_ID, NULL_ID, PURGED_AT_ONCE, RuleState, VersionKind
from fileserver.model.keeping.lifecycle import LifecycleRule, encode_lifecycle, lifecycle_checksum
from fileserver.model.locks.lock_marks import LOCK_MARK
from fileserver.model.names import path_of
from fileserver.model.queries import ListAllVersions
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.formats.dumped_rows import gap_without, has_reverse_delta, row_from
from fileserver.store.formats.snapshot import CHUNK_BYTES_MAX
from fileserver.store.formats.snapshot_chunks import ROWS, RULES, BadSnapshot, decode_chunk
from fileserver.store.queries.due import REMOVED_AT_ONCE, REST_US_MAX, Due
from fileserver.store.queries.listings import all_versions, find_version, readable_versions
from fileserver.store.queries.past import Past
from fileserver.store.store import Store
from fileserver.store.tables.history.history import History
from fileserver.store.tables.kept.dump_view import SEPARATOR, is_charged_elsewhere
from fileserver.store.tables.kept.former_names import FormerNames
from fileserver.store.tables.kept.row import EDITED, KEPT
from tests.support.effort import examples, full
from tests.support.store.commands import (
    SECOND_US,
    WITH_ORIGINS,
    append,
    begin_import,
    by,
    content_of_file,
    copy,
    delete,
    delete_all,
    import_file,
    joined,
    new_store,
    once,
    propose,
    quota,
    rename,
    restored,
    run,
    together,
    touch,
    write,
)
from tests.support.store.imports import from_backup, imports_of, saved_row
from tests.support.store.retention import ENDED, KEEPING, SUSPENDED, TODAY_US, keep, kept, large, lifecycle, prune


def off(prefix=b"s/") -> Proposal:
    return propose(SetRule(prefix, int(ENDED)))


def state_at(store: Store, prefix: bytes, at: int):
    past, start, files = Past(store), b"", {}
    if gone := past.unknown((prefix,), at):
        return gone
    while start is not None:
        page, start = past.page((prefix,), start, at, 3, None)
        files |= {name: joined(past.file(name, at).content) for name, _ in page}
    return files


def search_again(due: Due, clock_us: int, date_us: int = TODAY_US) -> list:
    """Return the units of the next search: none while it rests."""
    due.clock_us, due.date_us = clock_us, date_us
    return [*due.commands()]


def rows_of(store: Store) -> list:
    return [row._replace(content=joined(row.content)) for row in store.kept.index.all_rows()]


@pytest.fixture
def store() -> Store:
    """A store without a history, whose file s/a is older than the rule for s/."""
    store = new_store(History(0))
    run(store, write(b"s/a", b"one"), keep(), date_us=TODAY_US)
    return store


# What is kept


@pytest.mark.parametrize(
    "change",
    [write(b"s/a", b"two"), append(b"s/a", b"+"), delete(b"s/a"), rename(b"s/a", b"b"), delete_all(b"s")],
)
def test_every_change_keeps_the_version_before_it(store, change):
    run(store, change)
    assert kept(store, b"s/a")[0] == (1, b"one")


def test_an_expired_version_is_kept_with_the_date_of_its_expiry(store):
    run(store, write(b"s/b", b"brief", 5), write(b"other", b"", 5), clock_us=SECOND_US, date_us=TODAY_US)
    store.advance(60 * SECOND_US)
    assert kept(store, b"s/b") == [(2, b"brief"), (4, None)]
    assert find_version(store, b"s/b", 2).replaced_us == TODAY_US + 5 * SECOND_US


def test_a_version_has_its_date_attributes_and_author(store):
    run(store, by(Author(b"anna"), propose(Write(b"s/a", b"two", 0, (("mode", "0600"),)))), date_us=TODAY_US + 1)
    run(store, by(Author(b"bob"), write(b"s/a", b"3")), by(Author(b"eve"), write(b"s/a", b"4")), date_us=TODAY_US + 2)
    second, third = find_version(store, b"s/a", 2), find_version(store, b"s/a", 3)
    assert (second.client, second.file[4:6], third.client) == (b"anna", ((("mode", "0600"),), TODAY_US + 1), b"bob")


def test_nothing_is_kept_outside_the_rules_or_for_a_new_expiry(store):
    run(store, touch(b"s/a", 5))
    run(store, keep(b"u/"), *(write(name) for name in (b"a", b"s", b"t/a", b"v") * 2), delete(b"t/a"))
    assert store.kept.rows == 0


def test_appends_share_their_content(store):
    run(store, *[append(b"s/a", b"x" * 100)] * 500)
    assert (store.kept.versions, store.kept.resident_bytes) == (500, 0)
    assert joined(Past(store).version(b"s/a", 3).content) == b"one" + b"x" * 200
    run(store, delete(b"s/a"), propose(Purge(b"s/a", 501)))
    assert joined(Past(store).version(b"s/a", 500).content) == b"one" + b"x" * 49_900


@pytest.mark.full
@pytest.mark.parametrize("versions", [1, 20])
def test_a_version_takes_less_than_300_bytes(versions):
    def memory(*rules: Proposal) -> int:
        store = new_store(History(0))
        run(store, *rules)
        gc.collect()  # This empties the lists of free objects.
        tracemalloc.start()
        for _ in range(versions + 1):
            run(store, *(write(b"s/photos/%d" % n) for n in range(1000 // versions)), date_us=TODAY_US)
        gc.collect()
        size = tracemalloc.get_traced_memory()[0]
        tracemalloc.stop()
        return size

    memory(keep())  # When coverage is measured, the first run of each line allocates memory.
    assert memory(keep()) - memory() < 300 * 1000


# Limits


def test_the_longest_prefix_applies(store):
    run(store, keep(b"s/t", versions=1), keep(b"", versions=2))
    run(store, *(write(name) for name in (b"s/a", b"s/t", b"x") for _ in range(5)))
    assert [len(kept(store, name)) for name in (b"s/a", b"s/t", b"x")] == [5, 1, 2]


def test_a_deletion_doesnt_count_as_a_version(store):
    run(store, keep(versions=1), delete(b"s/a"))
    assert kept(store, b"s/a") == [(1, b"one"), (2, None)]
    run(store, write(b"s/a", b"two"), delete(b"s/a"))
    assert kept(store, b"s/a") == [(3, b"two"), (4, None)]


def test_a_version_stays_until_its_replacement_is_old_enough(store):
    run(store, keep(seconds=10), write(b"s/a", b"two"), clock_us=100 * SECOND_US)
    run(store, delete(b"s/a"), clock_us=105 * SECOND_US)
    prune(store, 110 * SECOND_US - 1, date_us=100 * TODAY_US // 10)
    assert len(kept(store, b"s/a")) == 3
    prune(store, 110 * SECOND_US)
    assert kept(store, b"s/a") == [(2, b"two"), (3, None)]
    prune(store, 115 * SECOND_US)
    assert store.kept.rows == 0


def test_a_lower_limit_applies_to_what_is_there(store):
    run(store, *[write(b"s/a")] * 5, keep(versions=2))
    prune(store)
    assert [version for version, _ in kept(store, b"s/a")] == [4, 5]


def test_what_is_no_longer_due_stays(store):
    run(store, write(b"s/a"), keep(seconds=1), lifecycle(LifecycleRule("x", date_us=1)))
    commands = [*filter(None, Due(store, 5 * SECOND_US, TODAY_US).commands())]
    assert len(commands) == 2
    others = RemoveDue(b"s/", 0), RemoveDue(b"t/", 0), RemoveDue(b"s/a", 99), RemoveDue(b"s/a", 0, b"id")
    others += (RemoveDueVersions(b"s/a 1\ns/a 2\ns/b 1\n"),)
    run(store, keep(), lifecycle(), *map(propose, (*commands, *others)), clock_us=5 * SECOND_US)
    assert (store.kept.versions, store.files) == (1, 1)


@pytest.mark.parametrize(("cluster_version", "left"), [(4, []), (5, [b"s/held"]), (9, [b"s/held"])])
def test_a_lifecycle_rule_spares_a_held_lock(cluster_version, left):
    store = new_store(cluster_version=cluster_version)
    files = Write(b"s/held", b"me", 10, (LOCK_MARK,)), Write(b"s/copy", b"", 0, (LOCK_MARK,)), Write(b"s/data", b"", 10)
    run(store, *map(propose, files), lifecycle(LifecycleRule("x", date_us=1)))
    prune(store, SECOND_US, TODAY_US)
    assert [*store.table.files] == left


def test_ending_a_rule_removes_nothing_even_under_a_stricter_one(store):
    run(store, keep(b"", seconds=1, versions=1), write(b"s/a", b"two"), write(b"s/a", b"three"), off())
    run(store, write(b"s/a", b"four"), write(b"s/a", b"five"))
    prune(store, 60 * SECOND_US)
    assert kept(store, b"s/a") == [(1, b"one"), (2, b"two")]
    run(store, propose(Purge(b"s/a")))
    prune(store, 60 * SECOND_US)
    assert [*store.kept.rules.by_prefix] == [b""]


def test_an_ended_rule_keeps_nothing_more_and_goes_with_its_last_version(store):
    run(store, *(write(b"s/%d" % n) for n in range(PURGED_AT_ONCE + 1)), append(b"s/a", b"+"), off())
    assert run(store, write(b"s/a", b"lost"), delete(b"s/a"), propose(MarkDeleted(b"s/a")))[-1] == NOT_FOUND
    assert kept(store, b"s/a") == [(1, b"one")]
    assert run(store, propose(Purge(b"s/", is_prefix=True)), off()) == [1, NOT_FOUND]
    prune(store)
    prune(store)
    assert (store.kept.rules.by_prefix, store.kept.rows) == ({}, 0)


def test_limits_stay_unless_they_are_given_or_the_rule_has_ended(store):
    run(store, write(b"s/a"), keep(versions=3), propose(SetRule(b"s/", int(SUSPENDED), SAME_LIMIT, SAME_LIMIT)))
    assert store.kept.rules.by_prefix[b"s/"].versions == 3
    run(store, off(), propose(SetRule(b"s/", int(KEEPING))))
    assert store.kept.rules.by_prefix[b"s/"].versions == 0


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (SetRule(b"s/", 4), Reason.BAD_RULE),
        (SetRule(b"s/", 1, -2), Reason.BAD_RULE),
        (SetRule(b"a\nb", 1), Reason.BAD_RULE),
        (SetLifecycle(b"s/t/", b""), Reason.BAD_LIFECYCLE),
        (SetLifecycle(b"s/", b"[]"), Reason.BAD_LIFECYCLE),
        (SetLifecycle(b"s/", b'{"id":1}'), Reason.BAD_LIFECYCLE),
        (SetLifecycle(b"s/", b'{"id":"","days":-1}'), Reason.BAD_LIFECYCLE),
        (SetRule(b"t/", 1), Reason.TOO_MANY_RULES),
        (SetLifecycle(b"s/", b'{"id":"a"}\n{"id":"b"}'), Reason.TOO_MANY_RULES),
        (Purge(b"s/a", 1), Reason.IS_CURRENT),
        (RevertAll(b"s/", 9), Reason.FUTURE_VERSION),
        (RemoveDueVersions(b"s/a 1\ns/a\n"), Reason.BAD_VERSION),
        (RemoveDueVersions(b"s/a one\n"), Reason.BAD_VERSION),
    ],
)
def test_what_is_refused(store, command, reason, monkeypatch):
    monkeypatch.setattr("fileserver.store.commands.kept_handlers.RULES_MAX", 1)
    assert run(store, propose(command))[0].reason is reason


def test_lifecycle_rules_are_replaced_only_if_they_have_the_checksum(store):
    theirs, mine = (LifecycleRule("theirs", abort_days=1),), (LifecycleRule("mine", days=9),)
    run(store, propose(SetLifecycle(b"s/", encode_lifecycle(theirs))))
    late = ReplaceLifecycle(b"s/", encode_lifecycle(mine), lifecycle_checksum(()))
    assert run(store, propose(late)) == [WrongVersion(lifecycle_checksum(theirs))]
    assert store.kept.rules.lifecycles[b"s/"] == theirs
    run(store, propose(ReplaceLifecycle(b"s/", encode_lifecycle(mine), lifecycle_checksum(theirs))))
    assert store.kept.rules.lifecycles[b"s/"] == mine


def test_a_writer_can_destroy_nothing(store):
    users = (b"root", b"admin \ntoken a b"), (b"anna", b"write s/\ntoken a b"), (b"bob", b"admin s/\ntoken a b")
    run(store, write(b"s/a"), by(Author(b"", BY_SERVER), propose(SetUser(*users[0], False))))
    run(store, *(by(Author(b"", BY_SERVER), propose(SetUser(*each, False))) for each in users[1:]))
    anna, bob = (Author(name, store.users.by_name[name].credential) for name in (b"anna", b"bob"))
    changes = [keep(b"s/a", versions=1), lifecycle(), propose(DeleteVersion(b"s/a", 2)), propose(Purge(b"s/a")), off()]
    assert run(store, *(by(anna, each) for each in changes)) == [DENIED] * 5
    assert run(store, by(bob, keep(b"")), by(bob, propose(Purge(b"s", is_prefix=True)))) == [DENIED] * 2
    assert run(store, *(by(bob, each) for each in changes)) == [0] * 5


@pytest.mark.parametrize("switch", [gc.disable, gc.enable])
def test_a_change_leaves_the_garbage_collector_as_it_was(store, switch):
    switch()
    try:
        assert run(store, delete(b"s/a"), delete(b"s/a")) == [0, NOT_FOUND]
        assert gc.isenabled() == (switch is gc.enable)
    finally:
        gc.enable()


def test_the_gaps_of_a_rule_end_with_it_if_no_wider_rule_takes_them(monkeypatch):
    monkeypatch.setattr("fileserver.store.tables.kept.rule_table.NAMES_WITH_GAPS_MAX", 0)
    store = new_store()
    run(store, keep(), keep(b"t/"), write(b"s/a"), write(b"s/a"), propose(Purge(b"s/a")))
    assert [prefix for prefix, _ in store.rule_set().rule_gaps] == [b"s/"]
    run(store, off())
    assert ([*store.kept.rules.by_prefix], store.rule_set().rule_gaps) == ([b"t/"], [])


# The search for what is due


@pytest.mark.parametrize(("cluster_version", "sizes"), [(4, [REMOVED_AT_ONCE, 2]), (5, [1, 2])])
def test_due_versions_share_a_command_once_all_servers_know_it(cluster_version, sizes):
    store = new_store(cluster_version=cluster_version)
    run(store, keep(seconds=1), *[write(b"s/a")] * (REMOVED_AT_ONCE + 2), lifecycle(LifecycleRule("x", date_us=1)))
    due = Due(store, SECOND_US, TODAY_US)
    found = [*dict.fromkeys(filter(None, due.commands()))]
    assert [*map(len, due.entries(found))] == sizes
    prune(store, SECOND_US, TODAY_US)
    assert (store.kept.versions, store.files) == (1, 0)


def test_the_search_rests_until_the_oldest_version_is_due_whatever_is_written(store):
    run(store, keep(seconds=1000, versions=2), write(b"s/a"), write(b"s/b"))
    due = prune(store, 400 * SECOND_US, TODAY_US)
    run(store, *[write(b"s/b")] * 5, delete(b"s/b"), write(b"s/b"), clock_us=500 * SECOND_US)
    assert not search_again(due, 999 * SECOND_US)
    assert RemoveDue(b"s/a", 1) in search_again(due, 1010 * SECOND_US)


def test_a_short_rule_doesnt_wake_the_search_of_a_long_one_around_it(store):
    run(store, keep(seconds=1000), keep(b"s/cache/", seconds=1), *(write(b"s/%d" % (n // 2)) for n in range(100)))
    run(store, write(b"s/cache/a"), write(b"s/cache/a"))
    due = prune(store, 0, TODAY_US)
    assert search_again(due, 2 * SECOND_US) == [RemoveDue(b"s/cache/a", store.version - 1), None, None]


def test_the_search_for_lifecycle_rules_rests_until_midnight_or_for_an_hour(store):
    run(store, lifecycle(LifecycleRule("x", days=1, noncurrent_days=1, expires_markers=True, abort_days=1)))
    due = prune(store, 0, TODAY_US + 1)
    run(store, write(b"s/a"), delete(b"s/a"))
    moments = (REST_US_MAX - 1, DAY_US - 1), (REST_US_MAX, DAY_US - 1), (REST_US_MAX, DAY_US), (REST_US_MAX, DAY_US)
    assert [bool(search_again(due, clock_us, TODAY_US + us)) for clock_us, us in moments] == [False, True, True, False]


def test_a_write_during_the_search_leaves_no_version_beyond_a_lowered_limit(store):
    run(store, *[write(b"s/a")] * 6, keep(versions=2))
    due = Due(store, 0, TODAY_US)
    run(store, write(b"s/a"), *map(propose, filter(None, due.commands())))
    run(store, *map(propose, filter(None, search_again(due, SECOND_US))))
    assert store.kept.versions == 2


def test_a_limit_applies_at_once_to_a_file_whose_older_versions_an_ended_rule_keeps(store):
    run(store, keep(versions=1), keep(b"s/d/"), *[write(b"s/d/a")] * 2, off(b"s/d/"))
    due = prune(store, 0, TODAY_US)
    run(store, *[write(b"s/d/a")] * 3)
    assert [each.version for each in search_again(due, SECOND_US) if each] == [store.version - 3, store.version - 2]


@pytest.mark.full
@pytest.mark.parametrize("seed", range(examples(24)))
def test_nothing_is_overdue_while_the_search_rests(seed, monkeypatch):
    monkeypatch.setattr("fileserver.store.tables.kept.row_index.LEAF_ROWS_MAX", 6)
    monkeypatch.setattr("fileserver.store.tables.kept.row_index.LEAF_ROWS_MIN", 2)
    for module in ("store.queries.due", "model.keeping.lifecycle"):
        monkeypatch.setattr(f"fileserver.{module}.DAY_US", 10 * SECOND_US)
    chance, store, clock_us, rests = random.Random(seed), new_store(), 0, 0
    actions = [{"noncurrent_days": 1, "newer_versions": 1}, {"expires_markers": True}, {"days": 1}]
    run(store, keep(versions=chance.choice([0, 1])), keep(b"s/d/"))
    due = prune(store, 0, TODAY_US)
    for step in range(300):
        clock_us += SECOND_US
        name = chance.choice([b"s/a", b"s/b", b"s/d/a"])
        changes = [write(name), write(name), write(name), delete(name), rename(name, b"s/b")]
        if not step % 3:
            ids = [row.id for row in store.kept.index.rows_of(name)] or [1]
            changes += [propose(kind(name, chance.choice(ids))) for kind in (Purge, DeleteVersion)]
            changes.append(propose(MarkDeleted(name)))
        if step % 30 == 29:
            limits = {"seconds": chance.choice([0, 20]), "versions": chance.choice([0, 2])}
            action = chance.choice([*actions, {"date_us": TODAY_US + clock_us + 20 * SECOND_US}])
            changes = [keep(chance.choice([b"s/", b"s/d/"]), **limits, state=it) for it in (KEEPING, *RuleState)]
            changes.append(lifecycle(LifecycleRule("x", **action)))
        run(store, chance.choice(changes), clock_us=clock_us, date_us=TODAY_US + clock_us)
        rests += not (units := search_again(due, clock_us, TODAY_US + clock_us))
        if any(units) and chance.random() < 0.5:  # A write gets ahead of the removals.
            run(store, write(name), clock_us=clock_us, date_us=TODAY_US + clock_us)
        for commands in due.entries([*filter(None, units)]):
            run(store, *map(propose, commands), clock_us=clock_us, date_us=TODAY_US + clock_us)
        if not any(units):
            assert not any(Due(store, clock_us - SECOND_US // 2, TODAY_US + clock_us).commands())
    assert rests


def test_a_copy_of_the_index_keeps_its_rows(store):
    copies = []
    for step in range(60):
        run(store, keep(versions=3), *(write(b"s/%d" % (step * n % 50), b"%d" % step) for n in range(9)))
        copies.append((store.kept.index.copy(), [*store.kept.index.all_rows()]))
    assert all([*index.all_rows()] == rows for index, rows in copies)


# Quotas


def test_kept_versions_count_and_deleting_still_works(store):
    assert run(store, write(b"s/a", b"12345"), quota(b"s/", 10), quota(b"t/", 1)) == [2, 0, 0]
    assert run(store, write(b"s/a", b"123"), write(b"t/a", b"12")) == [OVER_QUOTA_KEPT, OVER_QUOTA]
    assert run(store, quota(b"s/", 1, 1), delete(b"s/a")) == [0, 0]
    assert [(each.used_bytes, each.used_files) for each in restored(store.snapshot()).quotas] == [(0, 0), (8, 2)]
    assert run(store, propose(Purge(b"s/a")), write(b"s/a", b"1")) == [3, 4]


def test_a_marker_that_removes_no_file_counts_as_one(store):
    mark = propose(MarkDeleted(b"s/never"))
    assert run(store, mark, quota(b"s/", 0, 3), mark, mark, delete(b"s/a")) == [2, 0, 3, OVER_QUOTA_KEPT, 0]
    assert [each.used_files for each in (*store.quotas, *restored(store.snapshot()).quotas)] == [3, 3]
    assert run(store, propose(Purge(b"s/never", 2)), mark, mark) == [1, 5, OVER_QUOTA_KEPT]


def test_a_file_with_all_its_versions_can_be_replaced_under_a_full_quota(store):
    run(store, keep(versions=2), write(b"s/a", b"two"), write(b"s/a", b"333"), quota(b"s/", 9, 3))
    assert run(store, write(b"s/a", b"444"), write(b"s/a", b"5555")) == [4, OVER_QUOTA_KEPT]


def test_a_mistake_that_has_used_up_the_quota_can_be_reverted(store):
    run(store, quota(b"s/", 9), write(b"s/a", b"ransom"))
    assert run(store, propose(RevertAll(b"s/", 1))) == [1]
    assert content_of_file(store, b"s/a") == b"one"


def test_reverts_are_no_way_around_a_quota(store):
    users = (b"root", b"admin \ntoken a b"), (b"anna", b"write s/\ntoken a b")
    run(store, delete(b"s/a"), quota(b"s/", 4, files=1))
    run(store, *(by(Author(b"", BY_SERVER), propose(SetUser(*each, False))) for each in users))
    root, anna = (Author(name, store.users.by_name[name].credential) for name, _ in users)
    revert = propose(Revert(b"s/a", 1))
    smuggling = together(revert, delete(b"s/a"), write(b"s/b", b"12"))
    results = run(store, by(anna, smuggling), by(anna, revert), by(anna, revert), by(root, revert))
    assert results == [Aborted(OVER_QUOTA_KEPT, 2), 3, OVER_QUOTA_KEPT, 4]


# The past


def test_no_instant_shows_half_of_a_transaction(store):
    run(store, together(write(b"s/b", b"x"), write(b"s/b", b"y"), delete(b"s/a")), write(b"s/c"))
    assert [state_at(store, b"s/", at) for at in range(1, 5)] == [{b"s/a": b"one"}, *[{b"s/b": b"y"}] * 3]


def test_the_past_is_known_from_the_rule_on_and_a_purge_ends_only_that_of_its_folders(store, monkeypatch):
    monkeypatch.setattr("fileserver.store.tables.kept.rule_table.NAMES_WITH_GAPS_MAX", 1)
    run(store, write(b"s/x/1"), write(b"s/y/1"), write(b"s/x/1"), write(b"s/y/1"), propose(Purge(b"s/x/1")))
    assert [state_at(store, prefix, 3) for prefix in (b"s/", b"s/y/", b"")] == [Gone(4), {b"s/y/1": b""}, Gone(5)]
    assert (state_at(store, b"s/y/", 0), Past(store).file(b"s/x/1", 3)) == (Gone(1), Gone(4))
    run(store, propose(Purge(b"s/y/1")))
    assert state_at(restored(store.snapshot()), b"s/z/", 3) == Gone(4)


def test_no_removal_hides_an_instant_whose_versions_are_all_there(store, monkeypatch):
    monkeypatch.setattr("fileserver.store.tables.kept.rule_table.NAMES_WITH_GAPS_MAX", 2)
    run(store, keep(seconds=9), keep(b"s/cache/", versions=1), write(b"s/a", b"good"), propose(Purge(b"s/a")))
    run(store, write(b"s/b"), date_us=TODAY_US + 1)
    for n in range(30):
        junk = [write(b"s/cache/%d" % n)] * 3
        run(store, *junk, write(b"s/c"), delete(b"s/c"), propose(Purge(b"s/c")), date_us=TODAY_US + DAY_US + n)
    run(store, propose(MarkDeleted(b"s/never")), delete(b"s/a"))
    run(store, propose(DeleteVersion(b"s/a", store.version)), write(b"s/a", b"bad", 60), delete(b"s/b"))
    run(store, propose(Purge(b"s/b", store.version)))
    prune(store)
    assert state_at(store, b"s/", 3) == {b"s/a": b"good", b"s/b": b""}
    assert run(store, propose(RevertAll(b"s/", 3))) == [32]
    assert (store.files, store.lookup(b"s/a").deadline_us) == (2, 60 * SECOND_US)


def test_a_folder_is_listed_only_if_it_had_a_file(store):
    run(store, write(b"s/d/1"), write(b"s/d/2"), delete_all(b"s/d/"), write(b"s/e/1"))
    pages = [Past(store).page((b"s/",), b"s/b", at, 9, b"s/")[0] for at in (3, 5, 6)]
    assert pages == [[(b"s/d/", FOLDER)], [], [(b"s/e/", FOLDER)]]


def test_a_revert_is_one_transaction_that_moves_no_content_and_can_be_undone(store):
    run(store, write(b"s/big", large(b"b")), write(b"s/same", b"s"))
    blob_number, before = store.sealer.next_number, state_at(store, b"s/", 3)
    run(store, delete(b"s/big"), write(b"s/a", b"two", 50), write(b"s/new"), write(b"s/same", b"s"))
    after = state_at(store, b"s/", 7)
    assert run(store, propose(RevertAll(b"s/", 3)), propose(RevertAll(b"s/", 3))) == [3, 0]
    assert (state_at(store, b"s/", 8), store.sealer.next_number) == (before, blob_number)
    assert store.lookup(b"s/a").deadline_us == 50 * SECOND_US
    assert (run(store, propose(RevertAll(b"s/", 7))), state_at(store, b"s/", store.version)) == ([3], after)


@pytest.mark.parametrize(
    ("cluster_version", "left"),
    [
        (3, {b"s/data": b"old", b"s/released": b"old", b"s/retaken": b"old", b"s/overwritten": b"old"}),
        (4, {b"s/data": b"old", b"s/retaken": b"new", b"s/taken": b"new"}),
        (9, {b"s/data": b"new", b"s/retaken": b"new", b"s/taken": b"new"}),
    ],
)
def test_a_revert_neither_brings_back_nor_deletes_a_lock(cluster_version, left):
    def lock(name, holder, seconds=10):
        return propose(Write(name, holder, seconds, (LOCK_MARK,)))

    store = new_store(cluster_version=cluster_version)
    run(store, keep(), write(b"s/data", b"old"))
    run(store, *(lock(name, b"old") for name in (b"s/released", b"s/retaken", b"s/overwritten")))
    at = store.version
    run(store, *(lock(name, b"new") for name in (b"s/data", b"s/retaken", b"s/taken")))
    run(store, delete(b"s/released"), write(b"s/overwritten", b"new"), lock(b"s/copy", b"new", 0))
    run(store, propose(RevertAll(b"s/", at)))
    names = b"s/data", b"s/released", b"s/retaken", b"s/overwritten", b"s/taken", b"s/copy"
    assert {name: file.content for name in names if (file := store.lookup(name))} == left


def test_a_revert_that_is_impossible_changes_nothing(store, monkeypatch):
    monkeypatch.setattr("fileserver.store.commands.changes.BY_PREFIX_FILES_MAX", 1)
    run(store, write(b"s/b"), write(b"s/c"))
    too_early = once(b"c", 1, propose(RevertAll(b"s/", 0)))
    assert run(store, too_early, propose(RevertAll(b"s/", 1))) == [Gone(1), Invalid(Reason.TOO_MANY_CHANGED, (1,))]
    assert run(restored(store.snapshot()), too_early) == [Gone(1)]
    assert run(store, together(delete(b"s/b"), propose(Revert(b"s/a", 2)))) == [Aborted(NOT_FOUND, 1)]


def test_a_kept_version_can_be_copied_whole_or_into_a_part(store):
    run(store, write(b"s/a", b"two"), propose(CopyVersion(b"s/a", 1, b"c")), propose(BeginUpload(b"u", b"id")))
    run(
        store, propose(CopyPart(b"s/a", 1, 1, 2, b"u", b"id", 1, 99)), propose(CompleteUpload(b"u", b"id", 1, b"1", 99))
    )
    assert (content_of_file(store, b"c"), content_of_file(store, b"u")) == (b"one", b"ne")


def test_the_history_doesnt_offer_what_was_purged():
    store = new_store(History(40_000, 1))
    run(store, write(b"s/a", b"older"), write(b"s/a", b"secret"), keep(), write(b"s/a"), propose(Purge(b"s/a", 2)))
    assert [each.file.version for each in readable_versions(restored(store.snapshot()), b"s/a", 9) if each] == [3, 1]
    assert run(store, propose(Purge(b"s/a", 2)), propose(Purge(b"s/a", 99))) == [0, NOT_FOUND]
    for _ in range(600):
        run(store, write(b"x"))
    assert not store.history.purged


def test_a_purge_hides_what_the_end_of_a_half_forgotten_transaction_has_replaced():
    store = new_store(History(4000, 100))
    others = [write(b"x/%d" % number, bytes(1000)) for number in range(10)]
    run(store, keep(), write(b"s/a", b"secret"), together(*others, delete(b"s/a")))
    assert 2 < store.history.first_with_content <= store.version
    run(store, propose(Purge(b"s/a")))
    assert not any(readable_versions(store, b"s/a", VERSION_MAX))


def test_the_versions_in_the_history_include_the_one_that_its_oldest_change_has_replaced():
    store = new_store(History(100_000, 1))
    run(store, write(b"a", b"old"))
    for _ in range(1000):
        run(store, write(b"x"))
    run(store, delete(b"a"), write(b"a"))
    listed = [(each.file.version, each.kind) for each in readable_versions(store, b"a", VERSION_MAX) if each]
    assert listed == [(1003, VersionKind.CURRENT), (1002, VersionKind.RECENT_DELETION), (1, VersionKind.RECENT)]


def test_a_version_that_is_too_large_for_the_history_isnt_listed():
    store = new_store(History(1000))
    run(store, write(b"a", b"x" * 2000), write(b"a"))
    assert [each.file.version for each in readable_versions(store, b"a", 9) if each] == [2]


def test_a_prefix_that_ends_within_an_escape_selects_by_name(store):
    names = b"s/a%20", b"s/a%25%20", b"s/a\xc2\xa9"
    run(store, *(write(name, b"x") for name in names * 2))
    listed = all_versions(store, (b"s/a%2",), ListAllVersions(9), b"")
    assert {each.name for each in listed if each} == {*names[:2]}
    assert store.kept.usage(b"s/a%2") == (2, 2)


def test_a_folder_with_several_readable_prefixes_is_listed_once(store):
    run(store, write(b"s/d/a", b"x"), write(b"s/d/b", b"x"))
    listed = all_versions(store, (b"s/d/a", b"s/d/b"), ListAllVersions(9, with_folders=True, prefix=b"s/"), b"")
    assert [each.name for each in listed if each] == [b"s/d/"]


def test_a_listing_continues_at_any_version_across_leaves(store):
    names = [b"s/%02d" % number for number in range(60)]
    run(store, *(write(name, b"x") for name in (*names, *names[::2], *[names[30]] * 200)))

    def listed(start, before):
        query = ListAllVersions(999, prefix=b"s/", before=before)
        return [(each.name, each.id) for each in all_versions(store, (b"s/",), query, start) if each]

    whole = listed(b"", store.version + 1)
    assert len(whole) == 291  # With s/a.
    assert whole == sorted(whole, key=lambda each: (each[0], -each[1]))
    for at in range(0, len(whole), 7):
        assert listed(*whole[at]) == whole[at + 1 :]


def test_the_usage_of_many_prefixes_is_that_of_each(store):
    names = [b"s/%d%b" % (n, b"%20" * (n % 3)) for n in range(300)]
    run(store, *(write(name, name) for name in names * 3))
    prefixes = [b"", b"r", b"s/", b"s/1", b"s/25", b"s/1%2", b"s/1%20", b"s/99", b"t"]
    assert store.kept.usages(prefixes) == {prefix: store.kept.usage(prefix) for prefix in prefixes}


def test_many_changes_at_once_keep_what_they_would_one_by_one(store):
    single = restored(store.snapshot())
    names = [b"s/%d%b" % (n, b"%20" * (n % 3)) for n in range(300)]
    for step in (1, 1, 7, 50):
        writes = [write(name, name) for name in names[::step]]
        run(store, *writes)
        for each in writes:
            run(single, each)
    assert (rows_of(store), store.state_hash()) == (rows_of(single), single.state_hash())


def test_removing_the_last_of_many_rows(store):
    run(store, *[write(b"s/a")] * 200)
    run(store, *(propose(Purge(b"s/a", version)) for version in range(200, 10, -1)))
    assert [version for version, _ in kept(store, b"s/a")] == [*range(1, 11)]


# As S3 sees it


def test_deleting_the_latest_version_brings_back_the_one_before_it_with_its_id(store):
    run(store, append(b"s/a", b"+"), delete(b"s/a"), propose(MarkDeleted(b"s/a")), propose(DeleteVersion(b"s/a", 4)))
    assert find_version(store, b"s/a", LATEST_ID).id == 3
    run(store, propose(DeleteVersion(b"s/a", 3)))
    assert (content_of_file(store, b"s/a"), find_version(store, b"s/a", LATEST_ID).id) == (b"one+", 2)
    assert (Past(store).file(b"s/a", 2).version, Past(store).file(b"s/a", 3)) == (2, Gone(5))
    assert run(store, propose(MarkDeleted(b"s/a")), propose(DeleteVersion(b"s/a", 2))) == [WrongVersion(5), 0]
    assert (content_of_file(store, b"s/a"), find_version(store, b"s/a", NULL_ID).is_latest) == (b"one", True)
    assert run(store, *[propose(DeleteVersion(b"s/a", 1))] * 2) == [0, NOT_FOUND]
    assert (store.files, store.kept.rows) == (0, 0)


def test_deleting_a_version_that_has_no_row(store):
    run(store, write(b"t"), propose(DeleteVersion(b"s/a", 1)), propose(DeleteVersion(b"t", 2)))
    assert (store.files, state_at(store, b"s/", 1)) == (0, Gone(3))


def test_a_suspended_rule_has_one_null_version(store):
    run(store, write(b"s/a", b"two"), keep(state=SUSPENDED), write(b"s/a", b"three"), write(b"s/a", b"four"))
    assert (kept(store, b"s/a"), find_version(store, b"s/a", NULL_ID).file.version) == ([(2, b"two")], 4)
    run(store, delete(b"s/a"), propose(MarkDeleted(b"s/a")))
    assert (kept(store, b"s/a"), find_version(store, b"s/a", NULL_ID).id) == ([(2, b"two"), (6, None)], 6)


def test_objects_expire_at_midnight_after_their_days_and_the_bucket_stays(store):
    rules = LifecycleRule("a", prefix="l o", days=2), LifecycleRule("b", False, days=1)
    big = LifecycleRule("c", days=1, size_above=3, size_below=6)
    names = b"s/", b"s/l%20og", b"s/x", b"s/y"
    run(store, lifecycle(*rules, big), *map(write, names, (b"", b"", b"1234", b"123456")), date_us=TODAY_US + 1)
    prune(store, 3 * DAY_US - 1, TODAY_US + 3 * DAY_US - 1)
    assert [*store.table.files] == [b"s/", b"s/a", b"s/l%20og", b"s/y"]
    prune(store, 3 * DAY_US, TODAY_US + 3 * DAY_US)
    assert find_version(store, b"s/l%20og", LATEST_ID).client == b"lifecycle"


def test_noncurrent_versions_need_both_their_days_and_enough_newer_ones(store):
    run(store, *[write(b"s/a")] * 3, delete(b"s/a"), lifecycle(LifecycleRule("a", noncurrent_days=1, newer_versions=2)))
    prune(store, DAY_US - 1)
    assert store.kept.versions == 4
    prune(store, DAY_US)
    assert [version for version, _ in kept(store, b"s/a")] == [3, 4, 5]
    run(store, lifecycle(LifecycleRule("a", noncurrent_days=1, expires_markers=True)))
    prune(store, DAY_US)
    assert store.kept.rows == 0


def test_unfinished_uploads_are_aborted(store):
    run(store, propose(BeginUpload(b"s/u", b"id")), lifecycle(LifecycleRule("a", abort_days=1)), date_us=TODAY_US)
    prune(store, DAY_US - 1, TODAY_US + DAY_US - 1)
    assert store.multipart.entries
    prune(store, DAY_US, TODAY_US + DAY_US)
    assert not store.multipart.entries


# Snapshots, backups and comparisons


@pytest.fixture
def varied(store) -> Store:
    attributes = tuple((f"{n:03}", "x" * 70) for n in range(100))
    run(store, write(b"s/big", large(b"a")), write(b"s/big", large(b"b", 130)), append(b"s/big", b"+"))
    run(store, copy(b"s/big", b"s/copy"), delete(b"s/copy"), append(b"s/a", b"+"), append(b"s/a", b"+"))
    run(store, *[propose(Write(b"s/%20", b"z" * PIECE_BYTES, 0, attributes))] * 4, lifecycle(LifecycleRule("a")))
    return store


def test_a_snapshot_has_the_versions_of_its_instant(varied):
    rows, snapshot = rows_of(varied), varied.snapshot()
    state_hash, _blobs = varied.state_hash(), varied.kept.index.copy()  # Snapshots don't have their bytes.
    run(varied, propose(Purge(b"", is_prefix=True)), off())
    chunks = [*snapshot]
    assert max(map(len, chunks)) <= CHUNK_BYTES_MAX
    assert (rows_of(restored(chunks)), restored(chunks).state_hash()) == (rows, state_hash)


@pytest.mark.parametrize(
    ("kind", "damage"),
    [
        (ROWS, lambda fields: fields[1:]),
        (ROWS, lambda fields: fields[::-1]),
        (ROWS, lambda fields: [[*fields[0], ["b", ""], ["a", ""]], *fields[1:]]),
        (ROWS, lambda fields: [["s/a", *fields[0][1:]], *fields[1:]]),
        (ROWS, lambda fields: [[*fields[0][:5], 1 << 63, *fields[0][6:]], *fields[1:]]),
        (RULES, lambda fields: [*fields[:3], "text"]),
        (RULES, lambda fields: [*fields[:3], b"keep 1 2 s/"]),
        (RULES, lambda fields: [*fields[:3], b"unknown 1"]),
    ],
)
def test_a_damaged_snapshot_of_format_4_is_refused(kind, damage):
    store = new_store(cluster_version=LAST_CLUSTER_VERSION)
    run(store, propose(SetRule(b"s/", 1)), write(b"s/a"), write(b"s/a"))
    chunks = [*map(decode_chunk, store.snapshot())]
    with pytest.raises(BadSnapshot):
        restored(cbor2.dumps([its, *(damage(fields) if its == kind else fields)]) for its, fields in chunks)


def test_a_backup_has_the_versions_and_the_past(varied):
    named = from_backup(varied, imports_of(varied, dump_format=SUPPORTED_VERSION))
    assert rows_of(named) == [row._replace(origin=()) for row in rows_of(varied)]
    new = from_backup(varied)  # The oldest format has no field for the TTL.
    assert rows_of(new) == [row._replace(origin=(), ttl_seconds=0) for row in rows_of(varied)]
    assert [state_at(new, b"s/", at) for at in (0, 1, 7)] == [state_at(varied, b"s/", at) for at in (0, 1, 7)]


@pytest.mark.parametrize("dump_format", [WITH_ORIGINS, SUPPORTED_VERSION])
def test_a_dumped_row_says_whether_it_is_charged_and_whether_it_is_a_reverse_delta(store, dump_format):
    run(store, write(b"s/a", bytes(1000)), propose(Patch(b"s/a", 5, b"x", 1000)), rename(b"s/a", b"s/b"))
    rows = [*store.kept.index.rows_of(b"s/a", mask=KEPT)]
    assert any(row.flags & EDITED for row in rows)
    assert any(is_charged_elsewhere(row) for row in rows)
    for row in rows:
        dumped_name, file = saved_row(row, 0, dump_format)
        details = dumped_name.partition(SEPARATOR)[2]
        assert has_reverse_delta(details) == bool(row.flags & EDITED)
        assert is_charged_elsewhere(row_from(b"s/a", details, file, 0)) == is_charged_elsewhere(row)


def test_a_backup_without_some_content_gives_no_version_the_wrong_content(store):
    run(store, append(b"s/a", b"+"), write(b"s/a", b"other"), write(b"s/a", b"last"))
    imports = imports_of(store)
    new = from_backup(store, [*imports[:2], imports[3]])
    lost = imports[2].commands[0]
    assert (kept(new, b"s/a"), gap_without(lost.name + SEPARATOR + lost.details)[1].end.version) == ([(3, b"other")], 3)


def test_files_that_expire_during_a_restore_are_kept():
    store = new_store()
    imports = import_file(b"s/a", 1, b"early", 1), import_file(b"s/b", 2, b"late", 1)
    run(store, begin_import(b"b", 5), keep(), imports[0])
    for seconds in (2, 3, 4):
        run(store, *imports, clock_us=seconds * SECOND_US)
    assert (store.files, store.kept.versions, kept(store, b"s/b")[0]) == (0, 2, (2, b"late"))


def test_a_file_that_a_backup_lacks_leaves_its_earlier_versions(store):
    run(store, append(b"s/a", b"+"))
    new = from_backup(store, with_files=False)
    assert Past(new).version(b"s/a", 2) is None
    run(new, write(b"s/a", b"new"))
    assert kept(new, b"s/a") == [(1, b"one")]


@pytest.mark.parametrize("details", [b"1", b"3,1,1,0,0,0,0,0,", b"18,1,1,0,2,0,0,5,", b"4,2,1,0,0,0,0,0,"])
def test_an_import_checks_each_version(details):
    store, version = new_store(), propose(ImportVersion(b"a", b"", 1, details))
    assert run(store, version, begin_import(b"b", 5), version)[::2] == [WrongVersion(0), Invalid(Reason.BAD_VERSION)]


def test_a_checkpoint_has_the_kept_versions(store):
    run(store, delete(b"s/a"), propose(Checkpoint(b"c")), propose(Purge(b"s/a")))
    assert [file[:4] for _, file in store.checkpoint.next_slice(9, 99)] == [(2, 0, 0, b""), File(1, 0, 3, b"one")[:4]]


def test_a_restore_does_not_charge_renamed_content_twice(store):
    run(store, rename(b"s/a", b"s/b"))
    new = from_backup(store, imports_of(store, dump_format=WITH_ORIGINS))
    assert kept(new, b"s/a")[0] == (1, b"one")
    assert new.kept.find(b"s/a", 1).charged_bytes == 0


def test_the_first_name_is_charged_when_all_later_names_are_purged(store):
    run(store, rename(b"s/a", b"s/b"), rename(b"s/b", b"s/c"), propose(Purge(b"s/b")))
    assert store.kept.find(b"s/a", 1).charged_bytes == 0
    run(store, delete(b"s/c"), propose(Purge(b"s/c")))
    assert store.kept.find(b"s/a", 1).charged_bytes == 3


def test_new_times_keep_no_version_of_a_file_that_is_older_than_its_rule():
    store = new_store()
    run(store, write(b"s/a", b"one"), keep())
    assert run(store, propose(SetAttributes(b"s/a", (("mtime", "5"),)))) == [2]
    assert kept(store, b"s/a") == []
    assert find_version(store, b"s/a", LATEST_ID).file.version == 2


@pytest.mark.parametrize(("cluster_version", "result"), [(3, 1), (4, DENIED)])
def test_a_writer_can_tag_a_kept_version_only_before_cluster_version_4(cluster_version, result):
    store = new_store(cluster_version=cluster_version)
    run(store, keep(), write(b"s/a", b"one"), write(b"s/a", b"two"))
    users = (b"root", b"admin \ntoken a b"), (b"anna", b"write s/\ntoken a b")
    run(store, *(by(Author(b"", BY_SERVER), propose(SetUser(*each, False))) for each in users))
    anna = Author(b"anna", store.users.by_name[b"anna"].credential)
    assert run(store, by(anna, propose(SetTags(b"s/a", 1, b"a=b")))) == [result]


# Against a plain record of every state


@pytest.fixture
def pruned(monkeypatch):
    """Collect the names and lifetimes of the temporary files that are pruned with their saves."""
    lifetimes = []
    temporary_files = FormerNames.temporary_files

    def recording(*arguments):
        files = temporary_files(*arguments)
        lifetimes.extend((rows[0].name, range(rows[0].since, rows[-1].until)) for rows in files)
        return files

    monkeypatch.setattr(FormerNames, "temporary_files", recording)
    return lifetimes


@pytest.mark.no_cover
@pytest.mark.parametrize("seed", [0, 1, *full(2, 3, 4, 5)])
def test_the_past_is_exact_or_unknown(seed, monkeypatch, pruned):
    monkeypatch.setattr("fileserver.store.tables.kept.row_index.LEAF_ROWS_MAX", 6)
    monkeypatch.setattr("fileserver.store.tables.kept.row_index.LEAF_ROWS_MIN", 2)
    chance, store, is_gentle = random.Random(seed), new_store(History(3000, 1)), seed < 2
    names = [b"s/a", b"s/a%20b", b"s/a%", b"s/a!", b"s/d/a", b"s/d/b", b"t"]
    run(store, keep(), quota(b"s/a%", 1 << 30))
    states = {0: {}}
    for step in range(250):
        name, other, version = chance.choice(names), chance.choice(names), chance.randint(0, store.version)
        content = b"%d;" % step
        plain = [write(name, content), append(name, content), delete(name), rename(name, other), copy(name, other)]
        changes = [*plain * 2, together(*chance.choices(plain, k=3)), propose(MarkDeleted(name))]
        changes += [propose(Revert(name, version)), propose(RevertAll(b"s/", version))]
        if not is_gentle:
            ids = [row.id for row in store.kept.index.rows_of(name)] or [1]
            changes += [propose(kind(name, chance.choice(ids[-3:]))) for kind in (Purge, DeleteVersion)]
            prefix, limit = chance.choice([b"s/", b"s/d/"]), chance.choice([0, 0, 4])
            changes += [keep(prefix, versions=limit, state=it) for it in (KEEPING, chance.choice([*RuleState]))]
        first = store.version + 1
        run(store, chance.choice(changes), date_us=TODAY_US + step)
        now = {each: content_of_file(store, each) for each in names if store.lookup(each)}
        states |= dict.fromkeys(range(first, store.version + 1), now)
        if step % 50 == 49:
            prune(store)
            loaded = restored(store.snapshot())
            assert (rows_of(loaded), [*loaded.quotas]) == (rows_of(store), [*store.quotas])
            assert loaded.kept.rules.rule_set() == store.kept.rules.rule_set()
        for at in {version, max(store.version - chance.randint(0, 4), 0)}:
            omitted = {each for each, lifetime in pruned if at in lifetime}
            then = {each: it for each, it in states[at].items() if each not in omitted}
            for prefix in (b"s/", b"s/a%", b"s/d/"):
                found = state_at(store, prefix, at)
                if is_gentle or not isinstance(found, Gone):
                    assert found == {each: it for each, it in then.items() if each.startswith(prefix)}
                    assert [*found] == sorted(found, key=path_of)
    for row in store.kept.index.all_rows():
        if (file := Past(store).version(row.name, row.version)) and 0 < row.since < (row.until or VERSION_MAX):
            assert joined(file.content) == states[row.version][row.name]


def test_a_snapshot_preserves_the_author_of_each_version(store: Store) -> None:
    run(store, *(by(Author(name), write(b"s/a", name)) for name in (b"anna", b"ben")))
    again = restored(store.snapshot())
    assert find_version(again, b"s/a", 2).client == b"anna"
    assert find_version(again, b"s/a", 3).client == b"ben"


def test_a_later_page_of_versions_omits_the_current_one(store: Store) -> None:
    run(store, write(b"s/a", b"two"))
    assert [each.id for each in readable_versions(store, b"s/a", 2) if each] == [1]


def test_a_skipped_version_never_existed(store: Store) -> None:
    store.skip_versions()
    assert Past(store).nonexistent(1) is None
    assert Past(store).nonexistent(2) == Invalid(Reason.SKIPPED_VERSION, (2,))


def test_a_restore_restarts_the_days_of_noncurrent_versions(store: Store) -> None:
    run(store, write(b"s/a", b"two"), lifecycle(LifecycleRule("old", noncurrent_days=1)))
    store.restored_us[b"s/"] = TODAY_US
    assert not any(Due(store, 5 * DAY_US, TODAY_US + DAY_US - 1).commands())
    assert RemoveDue(b"s/a", 1) in Due(store, 5 * DAY_US, TODAY_US + DAY_US).commands()
