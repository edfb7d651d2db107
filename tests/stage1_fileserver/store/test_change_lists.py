"""The list of changes selects what an undo does, from the history and from kept versions."""

from collections import Counter
from random import Random

import pytest

from fileserver.model.access.users import ALL_RIGHTS, Author, Rights
from fileserver.model.commands import MarkDeleted, Purge, Write
from fileserver.model.events import EventKind
from fileserver.model.keeping.kept import BEGINNING
from fileserver.model.keeping.undo import UNKNOWN_SOURCE, UndoVerdict
from fileserver.model.locks.lock_marks import LOCK_MARK
from fileserver.model.queries import ListChanges
from fileserver.model.values import replace
from fileserver.store.queries.undo import lister, selection
from fileserver.store.queries.undo.lister import Lister
from fileserver.store.queries.undo.planner import Planner
from fileserver.store.tables.history.history import History
from tests.support.store.commands import (
    SECOND_US,
    append,
    by,
    delete,
    new_store,
    propose,
    rename,
    restored,
    run,
    together,
    write,
)
from tests.support.store.retention import TODAY_US, keep

EXPIRE, WRITE, DELETE, APPEND = EventKind
AUTHORS = (b"anna", b"eve")


def small_store(*, has_rule):
    store = new_store(History(limit_bytes=20_000, changes_min=10))
    if has_rule:
        run(store, keep(), date_us=TODAY_US)
    return store


def roll_over(store):
    for _ in range(10):
        run(store, *[write(b"elsewhere", b"x" * 100)] * 100)


@pytest.fixture(params=["history", "rows", "rows alone"])
def source(request):
    """A store, and a function to call before listing, which leaves the changes in only one place."""
    if request.param == "rows alone":
        store = new_store(History(limit_bytes=0))
        run(store, keep(), date_us=TODAY_US)
        return store, lambda: None
    store = small_store(has_rule=request.param == "rows")
    return store, lambda: roll_over(store) if request.param == "rows" else None


def lister_for(store, query, readable=(b"",)):
    return Lister(store, query, (query.name,), Rights(readable, readable, ()), (store.clock_us, store.date_us))


def listing(store, since=1, name=b"s/", readable=(b"",), **options):
    """Return all parts of a list, and from when on it is complete."""
    query = ListChanges(since, name=name, **options)
    changes = []
    known_since = BEGINNING
    while True:
        search = lister_for(store, query, readable)
        changes += filter(None, search.changes())
        known_since = max(known_since, search.scope.known_since)
        if not search.scope.next:
            return changes, known_since
        query = replace(query, first=search.scope.next, last=search.scope.last)


def versions(store, *arguments, **options):
    return [each.version for each in listing(store, *arguments, **options)[0]]


def make_random_changes(store, rng, count):
    for _ in range(count):
        one, other, third = rng.sample([b"s/a", b"s/b", b"s/c", b"s/d/e", b"s/ab"], 3)
        content = b"%d" % rng.randrange(10**9)
        choices = [write(one, content), append(one, content), delete(one), rename(one, other)]
        choices.append(together(write(one, content), write(other, content), write(third, content)))
        later_us = rng.choice((0, 1, SECOND_US))
        proposal = by(Author(rng.choice(AUTHORS)), rng.choice(choices))
        run(store, proposal, clock_us=store.clock_us + later_us, date_us=max(store.date_us, TODAY_US) + later_us)


@pytest.mark.parametrize("has_rule", [False, True])
@pytest.mark.parametrize("event", ["nothing", "rollover", "restart"])
@pytest.mark.parametrize("seed", range(2))
def test_a_list_and_an_undo_select_the_same_changes(has_rule, event, seed, monkeypatch):
    rng = Random(seed)
    monkeypatch.setattr(lister, "EXAMINED_MAX", 7)
    store = small_store(has_rule=has_rule)
    make_random_changes(store, rng, 30)
    known = listing(store)[0]
    if event == "rollover":
        roll_over(store)
    elif event == "restart":
        store = restored(store.snapshot())
    make_random_changes(store, rng, 15)
    known += listing(store, known[-1].version + 1)[0]
    compared = 0
    for _ in range(25):
        first, last = sorted(rng.sample(known, 2))
        options = {"by": rng.choice((None, *AUTHORS)), "name": rng.choice((b"s/", b"s/", b"s/d/", b"s/a"))}
        options |= rng.choice(({"since": first.version}, {"since": first.date_us, "since_is_date": True}))
        options |= rng.choice(({}, {"until": last.version}, {"until": last.date_us, "until_is_date": True}))
        changes, known_since = listing(store, **options)
        planner = Planner(store, ListChanges(**options).selection, (options["name"],), ALL_RIGHTS)
        reversals = [*filter(None, planner.plan())]
        is_unknown = planner.scope.unknown_prefixes or any(each.verdict is UndoVerdict.UNKNOWN for each in reversals)
        assert [each.version for each in changes] == sorted({each.version for each in changes})
        if known_since != BEGINNING:
            assert (bool(is_unknown), has_rule, event) == (True, False, "rollover"), options
        elif not is_unknown:
            assert Counter(each.name for each in changes) == {each.name: each.changes for each in reversals}, options
            compared += 1
    for prefix in b"s", b"s/a", b"s/d":
        changes, known_since = listing(store, name=prefix, is_unfiltered=True)
        expected = [each.version for each in known if each.name.startswith(prefix)]
        complete = [version for version in expected if version >= known_since.version]
        assert [each.version for each in changes if each.version >= known_since.version] == complete, prefix
    assert compared == 25 or (compared and not has_rule and event == "rollover")


def test_each_kind_of_change_is_described(source):
    store, forget = source
    run(store, write(b"s/a", b"123"), append(b"s/a", b"45"), write(b"s/b", b"1", 5), date_us=TODAY_US + 1)
    run(store, by(Author(b"eve"), delete(b"s/a")), write(b"s/c", b"12"), date_us=TODAY_US + 2)
    run(store, write(b"other"), clock_us=10 * SECOND_US, date_us=TODAY_US + 10 * SECOND_US)
    forget()
    changes, known_since = listing(store)
    assert [(each.kind, each.name, each.size, each.client, each.other_name) for each in changes] == [
        (WRITE, b"s/a", 3, b"", None),
        (APPEND, b"s/a", 2, b"", None),
        (WRITE, b"s/b", 1, b"", None),
        (DELETE, b"s/a", 0, b"eve", None),
        (WRITE, b"s/c", 2, b"", None),
        (EXPIRE, b"s/b", 0, b"", None),
    ]
    assert (changes[3].date_us, changes[3].age_seconds in (9, 10), known_since) == (TODAY_US + 2, True, BEGINNING)
    assert listing(store, is_unfiltered=True)[0] == changes


def test_both_halves_of_a_rename_name_each_other(source):
    store, forget = source
    run(store, write(b"s/a"), rename(b"s/a", b"s/b"), rename(b"s/b", b"s/c"))
    run(store, write(b"s/x", b"1"), rename(b"s/x", b"s/y"), write(b"s/y", b"2"))
    forget()
    renames = [(each.kind, each.name, each.other_name) for each in listing(store)[0] if each.other_name is not None]
    pairs = (b"s/a", b"s/b"), (b"s/b", b"s/c"), (b"s/x", b"s/y")
    assert renames == [half for old, new in pairs for half in ((WRITE, new, old), (DELETE, old, new))]
    assert listing(store, is_unfiltered=True) == listing(store)
    assert [each.other_name for each in listing(store, name=b"s/b")[0]] == [b"s/a", b"s/c"]
    assert [each.other_name for each in listing(store, name=b"s/b", readable=(b"s/b",))[0]] == [UNKNOWN_SOURCE] * 2


def test_an_edit_whose_earlier_version_is_gone_is_no_rename():
    store = small_store(has_rule=True)
    run(store, write(b"outside"), rename(b"outside", b"s/moved"), write(b"s/a", b"1"), append(b"s/a", b"2"))
    run(store, propose(Purge(b"s/a", 4)))
    roll_over(store)
    changes, known_since = listing(store)
    assert [(each.name, each.other_name) for each in changes] == [(b"s/moved", UNKNOWN_SOURCE), (b"s/a", None)]
    assert known_since.version == 6


def test_only_an_unfiltered_list_has_locks_and_any_prefix():
    store = small_store(has_rule=True)
    lock = propose(Write(b"s/lock", b"holder", 60, (LOCK_MARK,)))
    run(store, lock, delete(b"s/lock", 1), propose(MarkDeleted(b"s/none")), write(b"s/long", b"", 60), write(b"t"))
    assert versions(store) == versions(store, name=b"s/long") == [4]
    assert versions(store, name=b"s/lo") == []
    assert versions(store, name=b"s/lo", is_unfiltered=True) == [1, 2, 4]
    assert versions(store, name=b"", is_unfiltered=True) == [1, 2, 3, 4, 5]


def test_a_period_has_whole_transactions_but_a_range_of_versions_does_not(source):
    store, forget = source
    run(store, write(b"s/early"), together(write(b"s/a"), write(b"s/b"), write(b"s/c")), write(b"s/late"))
    forget()
    assert versions(store, 3, until=3) == [2, 3, 4]
    assert versions(store, first=3, last=3) == [3]


def test_a_list_says_from_when_on_it_is_complete():
    store = small_store(has_rule=False)
    run(store, write(b"s/a"), date_us=TODAY_US)
    roll_over(store)
    (last,) = run(store, write(b"s/a"))
    changes, known_since = listing(store)
    assert ([each.version for each in changes], known_since) == ([last], (store.history.first_version, TODAY_US))
    assert listing(store, known_since.version)[1] == BEGINNING
    run(store, keep())
    roll_over(store)
    assert listing(store)[1].version == last + 1


def test_a_row_supplies_what_the_history_has_forgotten():
    store = new_store(History(limit_bytes=1000))
    run(store, keep(), write(b"s/a", b"1"), rename(b"s/a", b"s/b"), date_us=TODAY_US)
    run(store, write(b"elsewhere", b"x" * 800), date_us=TODAY_US + 5)
    for each in store, restored(store.snapshot()):
        assert [(it.date_us, it.other_name) for it in listing(each, 2)[0]] == [(TODAY_US, b"s/a"), (TODAY_US, b"s/b")]


@pytest.mark.parametrize("has_rule", [False, True])
def test_changes_that_leave_the_history_during_the_search_are_listed_or_reported(has_rule):
    store = small_store(has_rule=has_rule)
    run(store, *(write(b"s/%d" % number) for number in range(5)))
    search = lister_for(store, ListChanges(name=b"s/"))
    steps = search.changes()
    assert next(steps).version == 1
    roll_over(store)
    rest = [each.version for each in steps if each]
    assert (rest, search.scope.known_since == BEGINNING) == (([2, 3, 4, 5], True) if has_rule else ([], False))


def test_no_change_is_listed_twice_if_the_search_returns_to_the_rows():
    store = small_store(has_rule=True)
    run(store, write(b"s/old"))
    roll_over(store)
    recent = run(store, write(b"s/a"), write(b"s/b"))
    found = filter(None, lister_for(store, ListChanges(name=b"s/")).changes())
    assert [next(found).version, next(found).version] == [1, recent[0]]
    roll_over(store)
    assert [each.version for each in found] == recent[1:]


def test_the_cost_follows_the_period(monkeypatch):
    monkeypatch.setattr(selection, "_LEAVES_AT_ONCE", 10)
    monkeypatch.setattr(lister, "EXAMINED_MAX", 20)
    store = new_store(History(limit_bytes=0))
    run(store, keep(), *(write(b"s/%04d" % number) for number in reversed(range(3000))), date_us=TODAY_US)
    run(store, delete(b"s/0500"), date_us=TODAY_US + 1)
    for query in ListChanges(3001, name=b"s/"), ListChanges(TODAY_US + 1, since_is_date=True, name=b"s/"):
        steps = [*lister_for(store, query).changes()]
        assert [each.version for each in steps if each] == [3001]
        assert len(steps) < 30
    search = lister_for(store, ListChanges(name=b"s/"))
    assert ([each.version for each in search.changes() if each], search.scope.next) == ([*range(1, 21)], 21)


def test_polling_reads_only_the_new_changes(monkeypatch):
    """``/log?from=`` and ``log --since`` without a path send this query, often every second."""
    monkeypatch.setattr(selection, "_LEAVES_AT_ONCE", 1)
    store = small_store(has_rule=True)
    for number in range(1000):
        run(store, write(b"s/%d" % number))
    assert store.history.first_version > 1
    last = store.version
    steps = [*lister_for(store, ListChanges(first=last - 1, is_unfiltered=True, name=b"s/")).changes()]
    assert [each.version for each in steps if each] == [last - 1, last]
    assert len(steps) <= 4
