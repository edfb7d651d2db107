"""The history's index changes no result, and makes searches cost what they find."""

from __future__ import annotations

import gc
import tracemalloc
from io import BytesIO
from itertools import islice
from random import Random

import pytest

from fileserver.model.access.users import Author
from fileserver.model.commands import DeleteVersion, Patch, Purge, SetRule, Write
from fileserver.model.files import NAME_BYTES_MAX, VERSION_MAX
from fileserver.model.keeping.kept import RuleState
from fileserver.store.queries.listings import readable_versions
from fileserver.store.tables.history import name_index, search, trimming
from fileserver.store.tables.history.history import ALL_VERSIONS, History
from fileserver.store.tables.history.name_index import name_range
from fileserver.store.tables.history.replaced import LOST_VERSION
from fileserver.store.tables.purges import Purged
from tests.stage6_speed.counting import lines_run, peak_bytes
from tests.support.effort import examples
from tests.support.store.commands import (
    MAX_FILE_BYTES,
    SECOND_US,
    append,
    begin_import,
    by,
    delete,
    encode,
    end_import,
    import_file,
    new_store,
    propose,
    rename,
    run,
    together,
    write,
)

NAMES = [b"a", b"a/", b"a/x", b"a\xff", b"a".ljust(NAME_BYTES_MAX, b"\xff"), b"b", b"s/a", b"s/b"]
FORGOTTEN_SLOTS_MIN = "fileserver.store.tables.history.trimming.FORGOTTEN_SLOTS_MIN"
KEEP = propose(SetRule(b"s/", int(RuleState.KEEPING)))


def chunks_of(monkeypatch, changes):
    monkeypatch.setattr(name_index, "CHUNK_CHANGES", changes)


def index_all(store):
    while search.extend_index(store.history):
        pass
    return store


def versions_of(store, name, before=VERSION_MAX):
    return [*filter(None, readable_versions(store, name, before))]


def random_batch(chance, store):
    name, other, content = chance.choice(NAMES), chance.choice(NAMES), chance.randbytes(chance.choice((0, 9, 9)))
    version = chance.choice([each.id for each in versions_of(store, name)] or [1])
    purges = Purge(name), Purge(name[:1], is_prefix=True), Purge(name, version), *[DeleteVersion(name, version)] * 3
    batches = (
        [write(each, content + b"!") for each in chance.choices(NAMES, k=chance.randrange(1, 40))],
        [write(name, content, exptime=chance.choice((0, 2)))],
        [append(name, content), propose(Patch(other, 1, b"p", MAX_FILE_BYTES))],
        [together(write(other, content), delete(name), write(name, content))],
        [rename(name, other), delete(chance.choice(NAMES))],
        [propose(chance.choice(purges)), write(other, content)],
    )
    return chance.choice(batches)


def assert_searches_equal_scans(chance, history):
    events = [*history.changes(0, VERSION_MAX)]
    for name in NAMES:
        is_prefix, reverse = chance.random() < 0.5, chance.random() < 0.5
        versions = chance.choice((ALL_VERSIONS, range(*chance.choices(range(history.next_version + 9), k=2))))
        steps = [*search.find(history, name_range(name, is_prefix=is_prefix), versions, reverse=reverse)]
        assert [each for _, found in (steps[::-1] if reverse else steps) for each in found.items()] == [
            (it.version, it.name)
            for it in events
            if it.version in versions and (it.name.startswith(name) if is_prefix else it.name == name)
        ]
        own = [it.version for it in events if it.name == name and it.version >= history.first_with_content]
        for version in {history.replaced[change].version for change in own[:2] + own[-2:]} - {0, LOST_VERSION}:
            replacing = [change for change in own if history.replaced[change].version == version]
            assert [*search.changes_replacing(history, name, version)] == replacing


@pytest.mark.full
@pytest.mark.parametrize("seed", range(examples(12)))
def test_the_index_changes_no_answer_and_no_state(monkeypatch, seed):
    """The plain store's history never completes a chunk, and its purges search all changes."""
    monkeypatch.setattr(FORGOTTEN_SLOTS_MIN, 3)
    chance = Random(seed)
    limit_bytes, chunk_changes = chance.choice((9000, 40_000)), chance.choice((1, 7, 64))
    indexed, plain = (new_store(History(limit_bytes, changes_min=100)) for _ in range(2))
    batch = [KEEP]
    for turn in range(70):
        name, before, outcomes = chance.choice(NAMES), chance.randrange(plain.version + 2), []
        for store in plain, indexed:
            chunks_of(monkeypatch, chunk_changes if store is indexed else 1 << 16)
            with monkeypatch.context() as patches:
                if store is plain:
                    patches.setattr("fileserver.store.commands.kept_handlers.Purged", _without_hint)
                results = run(store, *batch, clock_us=turn * SECOND_US)
            if store is indexed and chance.random() < 0.3:
                index_all(store)
            lists = versions_of(store, name), versions_of(store, name, before)
            outcomes.append((results, lists, [*store.snapshot()], search.replaced_version(store.history, name)))
        assert outcomes[0] == outcomes[1]
        if not turn % 5:
            assert_searches_equal_scans(chance, indexed.history)
        batch = random_batch(chance, indexed)


def _without_hint(*fields, replacing=None, **others):
    return Purged(*fields, **others)


def filled(changes):
    """Return a store with two versions of some files under a rule, far apart, among many other changes."""
    store, names = new_store(), [b"s/%d" % number for number in range(10)]
    run(store, KEEP, *[write(name, b"old") for name in names])
    for _ in range(changes // 200):
        run(store, *[write(b"%d" % number, b"x") for number in range(199)], delete(b"0"))
    run(store, *[write(name, b"new") for name in names])
    return store


@pytest.mark.full
@pytest.mark.parametrize(
    "action",
    [
        lambda store: versions_of(store, b"s/1"),
        lambda store: search.replaced_version(store.history, b"s/1"),
        lambda store: (run(store, propose(Purge(b"s/1"))), store.advance(1)),
        lambda store: (run(store, propose(Purge(b"s/", is_prefix=True))), store.advance(1)),
    ],
)
def test_a_search_takes_a_few_lines_for_each_chunk_and_copies_nothing(monkeypatch, action):
    chunks_of(monkeypatch, 200)
    action(index_all(filled(400)))  # The first call in a process fills caches.
    short, long, other = (index_all(filled(changes)) for changes in (400, 8400, 8400))
    assert lines_run(lambda: action(long)) - lines_run(lambda: action(short)) <= 10 * 40
    assert peak_bytes(lambda: action(other)) < 100_000


def test_deleting_versions_needs_no_index(monkeypatch):
    chunks_of(monkeypatch, 200)
    monkeypatch.setattr("fileserver.store.commands.kept_handlers._TRANSACTION_VERSIONS_MAX", 100)

    def cost(store):
        batch = [propose(DeleteVersion(b"s/1", version)) for version in (2, store.lookup(b"s/1").version)]
        lines = lines_run(lambda: (run(store, *batch), store.advance(1)))
        assert versions_of(store, b"s/1") == []
        return lines

    assert cost(filled(400)) == cost(filled(4400))


@pytest.mark.parametrize(("cluster_version", "count"), [(4, 300), (5, 83)])
def test_the_meter_counts_searches_even_without_a_history(cluster_version, count):
    for history in History(), History(0):
        store = new_store(history, cluster_version)
        payload = encode(*[propose(Purge(b"a"))] * 300, cluster_version=cluster_version)
        run(store, write(b"a"))
        while (results := store.apply_slice(0, 1, BytesIO(payload))) is None:
            pass
        assert len(results) == count


def test_a_list_of_versions_ends_where_the_history_begins_by_then(monkeypatch):
    chunks_of(monkeypatch, 100)
    store = new_store()
    run(store, *[write(b"a", b"x")] * 350)
    steps = filter(None, readable_versions(store, b"a", VERSION_MAX))
    assert [each.id for each in islice(steps, 3)] == [350, 349, 348]
    store.skip_versions()
    assert [each.id for each in steps] == [347], "merging has looked one version ahead"


@pytest.mark.parametrize("steps", range(1, 5))
def test_a_list_of_versions_repeats_none_if_the_history_moves_on_meanwhile(monkeypatch, steps):
    monkeypatch.setattr(FORGOTTEN_SLOTS_MIN, 1)
    store = new_store(History(1000, changes_min=8))
    for name in [b"b", b"a", b"b", b"b", b"a", b"a", b"b", b"b"]:
        run(store, write(name, b"x"))
    listing = readable_versions(store, b"a", VERSION_MAX)
    found = [*islice(listing, steps)]
    run(store, *[write(b"b", b"x")] * 2)
    assert store.history.first_version == 3
    assert [each.id for each in (*found, *listing) if each] in ([6, 5, 2], [6, 5])


def test_the_index_holds_no_chunk_that_the_history_has_dropped(monkeypatch):
    chunks_of(monkeypatch, 50)
    store = new_store(History(15_000, changes_min=10))

    def churn():
        for number in range(1500):
            store.history.add_deletions([(b"%1000d" % number, None, 0)], 0, b"")
            trimming.trim(store.history, 0)
            search.extend_index(store.history)

    assert peak_bytes(churn) < 900_000


@pytest.mark.full
def test_the_worst_history_takes_no_more_memory_than_the_manual_says(monkeypatch):
    """The manual says nine times the limit, of which the allocator's rounding takes a part."""
    chunks_of(monkeypatch, 64)
    monkeypatch.setattr(FORGOTTEN_SLOTS_MIN, 3)
    store, author = new_store(History(1 << 17, changes_min=10)), Author(b"c" * 64, 0)
    store.skip_versions()  # Small numbers are shared.

    tracemalloc.start()
    try:
        for number in range(1200):
            command = Write(b"%0250d" % (number % 5), b"xy", 1000, (("content-type", f"{number:0275}"),))
            run(store, by(author, propose(command)), clock_us=10**12 + number, date_us=10**15 + number)
            search.extend_index(store.history)
        gc.collect()  # This also empties the interpreter's lists of free tuples.
        full_bytes, _ = tracemalloc.get_traced_memory()
        store.history.restart(store.version + 1)
        gc.collect()
        freed_bytes = full_bytes - tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert 6 << 17 < freed_bytes < 8.5 * (1 << 17)


def test_a_purge_reaches_a_version_that_a_restore_has_imported_twice():
    store = new_store()
    run(store, begin_import(b"x", 1), import_file(b"s/a", 1, b"secret", exptime=1))
    run(store, import_file(b"s/a", 1, b"secret"), end_import(b"x"), KEEP, write(b"s/a"), clock_us=SECOND_US)
    assert run(store, propose(DeleteVersion(b"s/a", 1))) == [0]
    assert b"secret" not in b"".join(store.snapshot())
