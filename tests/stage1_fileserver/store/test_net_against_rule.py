"""Random changes go to a store with the safety net, to one with a rule for everything, and to one with neither."""

from collections import Counter
from random import Random

import pytest

from fileserver.model.access.users import ALL_RIGHTS, Author, Rights
from fileserver.model.commands import ANY_VERSION, DeleteVersion, Patch, Purge, Revert, SetAttributes, Write
from fileserver.model.files import VERSION_MAX
from fileserver.model.keeping.kept import SUSPENDED_WITH_NET
from fileserver.model.keeping.tombstones import EXPIRED_MARK
from fileserver.model.keeping.undo import UndoVerdict
from fileserver.model.locks.lock_marks import LOCK_MARK
from fileserver.model.queries import ListAllVersions, ListChanges
from fileserver.store.invariants.check import check_invariants
from fileserver.store.queries import net_excess
from fileserver.store.queries.listings import all_versions
from fileserver.store.queries.past import Past
from fileserver.store.queries.undo.lister import Lister
from fileserver.store.tables.history.history import History
from fileserver.store.tables.kept.row import KEPT, TOMBSTONE
from tests.support.store import commands as c
from tests.support.store.net import planned, trim
from tests.support.store.retention import ENDED, KEEPING, SUSPENDED, TODAY_US, keep, prune

NAMES = b"a/1", b"a/2", b"a/b/3", b"c/4", b"5"
USERS = b"anna", b"ben"
STEPS = 70
SEEDS = range(15)
LEFT_ALONE = UndoVerdict.UNKNOWN, UndoVerdict.CHANGED, UndoVerdict.LOCKED
NOTHING_TO_DO = UndoVerdict.SAME, UndoVerdict.EXPIRED


def bare_store(has_net=True):
    return c.new_store(History(limit_bytes=0), has_net=has_net)


def random_change(random, *, skips):
    """With ``skips``, there are also locks and short TTLs."""
    name, other = random.sample(NAMES, 2)
    content = random.randbytes(random.randrange(1, 9))
    ttl = random.choice((0, 0, 0, 20_000, 50 if skips else 0))
    changes = [
        *[c.write(name, content, ttl)] * 6,
        *[c.delete(name)] * 3,
        c.append(name, content),
        c.rename(name, other),
        c.copy(name, other),
        c.touch(name, ttl),
        c.propose(Patch(name, 1, content, c.MAX_FILE_BYTES)),
        c.propose(SetAttributes(name, (("mode", random.choice(("600", "644"))),))),
        c.propose(SetAttributes(name, (("mtime", str(random.randrange(9))),))),
    ]
    if skips:
        changes.append(c.propose(Write(name, b"holder", 30, (LOCK_MARK,))))
    return random.choice(changes)


def random_batch(random, *, skips):
    author = Author(random.choice(USERS))
    if random.random() < 0.2:
        proposals = [c.together(*(random_change(random, skips=skips) for _ in range(random.randrange(2, 5))))]
    elif skips and random.random() < 0.2:  # Plain writes take the shortcut, and make files busy.
        proposals = [c.write(random.choice(NAMES[:3]), random.randbytes(3)) for _ in range(random.randrange(2, 20))]
    elif random.random() < 0.05:
        proposals = [c.delete_all(b"a/")]
    else:
        proposals = [random_change(random, skips=skips)]
    return [c.by(author, each) for each in proposals]


def run_everywhere(stores, clock_us, *proposals):
    results = [c.run(store, *proposals, clock_us=clock_us, date_us=TODAY_US + clock_us) for store in stores]
    assert all(each == results[0] for each in results)


def random_query(random, store):
    since = random.randint(1, max(store.version, 1))
    until = random.choice((VERSION_MAX, VERSION_MAX, since + random.randrange(20)))
    name = random.choice((b"", b"", b"a/", random.choice(NAMES)))
    return since, name, {"until": until, "by": random.choice((None, None, *USERS))}


def effect_of(reversal):
    return reversal.verdict, reversal.earlier, reversal.current, reversal.drops_ttl


def compare_plans(random, with_net, with_rule, outcomes):
    since, name, options = random_query(random, with_rule)
    options["only_deletes"] = random.random() < 0.3
    found, scope = planned(with_net, since, name, **options)
    # Without a history, only the rows of the folder show a rule where a transaction begins.
    expected, expected_scope = planned(with_rule, scope.first_version, name, **options)
    if scope.first_version != expected_scope.first_version:
        outcomes["beginning skipped"] += 1
        return
    for each in found.keys() | expected.keys():
        own, ruled = found.get(each), expected.get(each)
        context = each, since, name, options, own, ruled
        if own and ruled and effect_of(own) == effect_of(ruled):
            outcomes["equal"] += 1
            if own.verdict is UndoVerdict.READY and own.earlier:
                assert content_of(with_net, each, own.earlier) == content_of(with_rule, each, own.earlier), context
        elif own and own.verdict in LEFT_ALONE:
            outcomes["left alone"] += 1
        elif own is None and (each.startswith(scope.unknown_prefixes) or ruled.verdict is not UndoVerdict.READY):
            outcomes["not listed"] += 1
        elif own and has_expired_unnoticed(with_net, with_rule, each, scope.first_version):
            # To the net, that file never existed. The undo must still replace only what it was asked to take back.
            if own.verdict is UndoVerdict.READY and own.current:
                row = with_rule.kept.find(each, own.current)
                assert scope.first_version <= row.since <= options["until"], context
                assert options["by"] in (None, row.client), context
            outcomes["expired unnoticed"] += 1
        else:
            assert all(it.verdict in NOTHING_TO_DO for it in (own, ruled) if it), context


def has_expired_unnoticed(with_net, with_rule, name, since):
    """Return whether a file with a short TTL has come and gone."""
    tombstones = with_rule.kept.index.rows_of(name, since, mask=TOMBSTONE)
    expiries = [row.id for row in tombstones if EXPIRED_MARK in row.attributes]
    return any(not any(table.find(name, each) for table in with_net.version_tables) for each in expiries)


def content_of(store, name, version):
    past = Past(store)
    file = past.version(name, version) or past.version_in_net(name, version)
    return c.joined(file.content), file.attributes


def listed(store, since, name, **options):
    query = ListChanges(since, name=name, **options)
    lister = Lister(store, query, (name,), ALL_RIGHTS, (store.clock_us, store.date_us))
    return [(each.version, each.name, each.client) for each in lister.changes() if each], lister.scope


def disturb(random, store, clock_us):
    """Change rules, trim the net or purge. None of that takes a version."""
    prefix = random.choice((b"a/", b"a/b/", b""))
    limits = random.choice(({}, {}, {"seconds": 10}, {"seconds": 100}, {"versions": 1}))
    state = random.choice((KEEPING, KEEPING, ENDED, ENDED, SUSPENDED, SUSPENDED_WITH_NET))
    action = random.randrange(6)
    if action < 3:
        c.run(store, keep(prefix, state=state, **limits), clock_us=clock_us, date_us=TODAY_US + clock_us)
    elif action == 3:
        trim(store, net_excess.beyond(store.net.rows, 0, store.net.rows.size.memory_bytes * 2 // 3))
    elif action == 4:
        prune(store, clock_us, TODAY_US + clock_us)
    else:
        version = random.choice((ANY_VERSION, random.randint(1, store.version + 1)))
        purge = c.propose(Purge(random.choice(NAMES), version, False))
        c.run(store, purge, clock_us=clock_us, date_us=TODAY_US + clock_us)


def run_trial(seed, *, skips, disturbs):
    random = Random(seed)
    with_net, restarted, with_rule = bare_store(), bare_store(), bare_store(has_net=False)
    c.run(with_rule, keep(b""), date_us=TODAY_US)
    outcomes = Counter()
    clock_us = 0
    for _ in range(STEPS):
        clock_us += random.choice((1, 1, 5, 70) if skips else (61,) * 9 + (25_000,)) * c.SECOND_US
        run_everywhere((with_net, restarted, with_rule), clock_us, *random_batch(random, skips=skips))
        held = [*with_net.net.rows.index.rows_with(b"", KEPT)]
        if held and random.random() < 0.1:
            row = random.choice(held)
            run_everywhere((with_net, restarted, with_rule), clock_us, c.propose(Revert(row.name, row.version)))
        if disturbs and random.random() < 0.15:
            choice = random.random()
            disturb(Random(choice), with_net, clock_us)
            disturb(Random(choice), restarted, clock_us)
        if random.random() < 0.15:
            restarted = c.restored(restarted.snapshot())
            restarted.history.limit_bytes = 0
            check_invariants(with_net)
        assert restarted.state_hash() == with_net.state_hash()
        compare_plans(random, with_net, with_rule, outcomes)
    return with_net, with_rule, outcomes


def test_without_skipped_changes_every_plan_and_list_equals_the_one_under_a_rule():
    for seed in SEEDS:
        with_net, with_rule, outcomes = run_trial(seed, skips=False, disturbs=False)
        assert outcomes.keys() == {"equal"}, seed
        since, _, options = random_query(Random(seed), with_rule)
        assert listed(with_net, since, b"", **options) == listed(with_rule, since, b"", **options), seed


@pytest.mark.parametrize("disturbs", [False, True], ids=["busy files", "rules, trimming and purges"])
def test_each_plan_equals_the_one_under_a_rule_or_leaves_the_file_alone(disturbs):
    total = Counter()
    for seed in SEEDS:
        with_net, with_rule, outcomes = run_trial(seed, skips=True, disturbs=disturbs)
        total += outcomes
        if not disturbs:
            changes, scope = listed(with_net, 1, b"")
            expected, _ = listed(with_rule, 1, b"")
            assert {*changes} <= {*expected}, seed
            for version, name, _ in {*expected} - {*changes}:
                is_short_lived = has_expired_unnoticed(with_net, with_rule, name, version)
                assert version < scope.known_since.version or is_short_lived, seed
    assert min(total["equal"], total["left alone"]) > 100


def test_the_net_holds_no_version_that_a_limit_has_removed():
    removed = 0
    for seed in SEEDS:
        random = Random(seed)
        store = bare_store()
        for step in range(1, 13):
            run_everywhere([store], step * 61 * c.SECOND_US, *random_batch(random, skips=False))
        current = {name: file.version for name in NAMES if (file := store.lookup(name))}
        run_everywhere([store], store.clock_us, keep(b"", versions=random.randint(1, 2)))
        for step in range(13, 40):
            run_everywhere([store], step * 61 * c.SECOND_US, *random_batch(random, skips=True))
        for name, version in current.items():
            if not store.kept.find(name, version) and getattr(store.lookup(name), "version", 0) != version:
                removed += 1
                assert not store.net.rows.find(name, version), seed
        check_invariants(store)
    assert removed > 10


def test_content_that_no_file_has_is_always_charged():
    for seed in SEEDS:
        random = Random(seed)
        store = bare_store()
        for step in range(1, STEPS):
            name, other = random.sample(NAMES[:3], 2)
            versions = [row.version for row in store.net.rows.index.rows_of(name)] or [1]
            commands = (Revert(name, random.choice(versions)), Purge(name, random.choice(versions)))
            commands += (DeleteVersion(name, versions[-1]),)
            changes = c.write(name, b"%100d" % step), c.delete(name), c.rename(name, other)
            run_everywhere(
                [store], step * 61 * c.SECOND_US, random.choice((*changes, *changes, *map(c.propose, commands)))
            )
            held = {row.content for row in store.net.rows.index.all_rows() if row.content}
            held -= {c.content_of_file(store, each) for each in NAMES}
            assert store.net.rows.charged_bytes >= 100 * len(held), (seed, step)
        check_invariants(store)


def seen_by_reader(store, since, name, options):
    rights = Rights((b"",), (), ())
    lister = Lister(store, ListChanges(since, name=name, **options), (name,), rights, (store.clock_us, store.date_us))
    return [*filter(None, lister.changes())], lister.scope, planned(store, since, name, rights, **options)


@pytest.mark.parametrize("history_bytes", [0, 1 << 20])
def test_a_reader_gets_the_same_plans_and_lists_without_the_net(history_bytes):
    for seed in SEEDS:
        random = Random(seed)
        stores = [c.new_store(History(limit_bytes=history_bytes), has_net=has_net) for has_net in (True, False)]
        run_everywhere(stores, 0, keep(b"a/"))
        for step in range(1, 40):
            run_everywhere(stores, step * 9 * c.SECOND_US, *random_batch(random, skips=False))
            query = random_query(random, stores[0])
            assert seen_by_reader(stores[0], *query) == seen_by_reader(stores[1], *query), seed


def seen_by_s3_quotas_and_backups(store):
    versions = [each for each in all_versions(store, (b"",), ListAllVersions(VERSION_MAX), b"") if each]
    folders = [each for each in all_versions(store, (b"",), ListAllVersions(VERSION_MAX, True), b"") if each]
    # Only the origins differ, in their hidden dates of touches.
    versions, folders = ([it._replace(file=it.file._replace(origin=())) for it in each] for each in (versions, folders))
    rows = [row._replace(origin=()) for row in store.kept.index.all_rows()]
    files = [file._replace(origin=()) for file in map(store.lookup, NAMES) if file]
    return versions, folders, rows, files, store.rule_set(), [(it.used_bytes, it.used_files) for it in store.quotas]


def test_s3_quotas_and_backups_get_the_same_answers_without_the_net():
    for seed in SEEDS:
        random = Random(seed)
        stores = bare_store(), bare_store(has_net=False)
        run_everywhere(stores, 0, c.quota(b"a/", 150), c.quota(b"", 0, 40))
        for step in range(1, STEPS):
            name = random.choice(NAMES)
            current = stores[0].lookup(name)
            others = (
                keep(random.choice((b"a/", b"")), state=random.choice((KEEPING, ENDED, SUSPENDED))),
                c.propose(DeleteVersion(name, random.choice((current.version if current else 1, step)))),
            )
            batch = [random.choice(others)] if random.random() < 0.2 else random_batch(random, skips=True)
            run_everywhere(stores, step * 9 * c.SECOND_US, *batch)
            assert seen_by_s3_quotas_and_backups(stores[0]) == seen_by_s3_quotas_and_backups(stores[1]), seed
        check_invariants(stores[0])
