"""Since cluster version 8, the limit of versions also bounds the temporary files that are renamed over a file."""

import pytest

from fileserver.model.commands import Patch, RenameAll, SetAttributes, SetQuota, SetRule, Truncate
from fileserver.model.keeping.kept import RuleState
from fileserver.store.invariants.check import check_invariants
from fileserver.store.queries.due import Due
from fileserver.store.queries.past import Past
from fileserver.store.tables.kept import former_names, rule_table
from tests.support.store.commands import (
    SECOND_US,
    append,
    delete,
    new_store,
    propose,
    rename,
    restored,
    run,
    together,
    write,
)

pytestmark = pytest.mark.covered
NAME = b"d/state"
SAVES = {
    "write": lambda it: [write(it, b"data"), rename(it, NAME)],
    "empty": lambda it: [write(it), rename(it, NAME)],
    "transaction": lambda it: [together(write(it, b"data"), rename(it, NAME))],
    "create first": lambda it: [write(it), write(it, b"data"), rename(it, NAME)],
    "appends": lambda it: [write(it), append(it, b"da"), append(it, b"ta"), rename(it, NAME)],
    "patch": lambda it: [write(it, b"date"), propose(Patch(it, 3, b"a", 100)), rename(it, NAME)],
    "times": lambda it: [write(it, b"data"), propose(SetAttributes(it, (("mtime", "5"),))), rename(it, NAME)],
    "chmod later": lambda it: [write(it, b"data"), rename(it, NAME), propose(SetAttributes(NAME, (("mode", "0600"),)))],
    "delete first": lambda it: [write(it, b"data"), delete(NAME), rename(it, NAME)],
    "two renames": lambda it: [write(it + b".part", b"data"), rename(it + b".part", it), rename(it, NAME)],
    "by prefix": lambda it: [write(it + b"/state", b"data"), propose(RenameAll(it + b"/", b"d/", merges=True))],
    "backup": lambda it: [write(it, b"data"), rename(NAME, it + b"~"), rename(it, NAME), delete(it + b"~")],
    "backup at once": lambda it: [together(*SAVES["backup"](it))],
    "backup and write": lambda it: [rename(NAME, it), write(NAME, b"data"), delete(it)],
    "reserved name": lambda it: [write(it), delete(it), write(it, b"data"), rename(it, NAME)],
    "many appends": lambda it: [write(it), *[append(it, b"data")] * 5, rename(it, NAME)],
    "fixed name": lambda _: [write(b"d/tmp", b"data"), rename(b"d/tmp", NAME)],
}


def rule(prefix, versions, state=RuleState.KEEPING):
    return propose(SetRule(prefix, state.value, 0, versions))


def keeping(versions=3, cluster_version=8):
    store = new_store(cluster_version=cluster_version)
    run(store, rule(b"d/", versions), write(NAME, b"data"))
    return store


def save(store, count, way="write", folder=b"d/"):
    for _ in range(count):
        run(store, *SAVES[way](b"%b.tmp%d" % (folder, store.version)), date_us=SECOND_US)


@pytest.mark.parametrize("way", SAVES)
def test_more_saves_keep_no_more(way):
    store = keeping()
    save(store, 10, way)
    rows = store.kept.rows
    charged_bytes = store.kept.charged_bytes
    store = restored(store.snapshot())
    save(store, 30, way)
    assert store.kept.rows == rows
    assert store.kept.charged_bytes == charged_bytes
    check_invariants(store)


def test_cluster_version_7_keeps_every_temporary_file():
    store = keeping(cluster_version=7)
    save(store, 10)
    assert store.kept.versions == 13


def test_the_folder_is_known_for_as_long_as_the_file_is():
    store = keeping()
    save(store, 10)
    oldest = store.kept.index.next_of(NAME).since
    past = Past(store)
    assert past.unknown([b"d/"], oldest) is None
    assert past.unknown([b"d/"], oldest - 1) is not None


def test_saves_go_on_within_a_quota():
    store = keeping()
    run(store, propose(SetQuota(b"d/", 40, 12)))
    save(store, 30)
    assert store.version == 91


def test_lowering_the_limit_removes_the_temporary_files_too():
    store = keeping(versions=0)
    save(store, 10)
    run(store, rule(b"d/", 2))
    due = Due(store, store.clock_us, store.date_us)
    for commands in due.entries([*filter(None, due.commands())]):
        run(store, *map(propose, commands))
    assert store.kept.versions == 5
    check_invariants(store)


def test_a_file_that_moves_to_an_unused_name_keeps_its_past():
    store = keeping()
    run(store, rename(NAME, b"d/final"), *[write(b"d/final")] * 10)
    assert Past(store).version(NAME, 1).content == b"data"


@pytest.mark.parametrize("versions", [0, 1, 3, 4])
def test_a_save_removes_nothing_under_another_rule(versions):
    store = keeping()
    run(store, rule(b"tmp/", versions))
    save(store, 10, folder=b"tmp/")
    save(store, 10, "backup and write", folder=b"tmp/")
    assert store.kept.usage(b"tmp/")[0] == 20


@pytest.mark.parametrize("way", SAVES)
def test_saves_leave_the_past_of_other_files_known(way, monkeypatch):
    monkeypatch.setattr(rule_table, "NAMES_WITH_GAPS_MAX", 8)
    store = keeping()
    save(store, 30, way)
    past = Past(store)
    for at in range(1, store.version):
        assert past.unknown([b"d/other"], at, is_prefix=False) is None


def test_the_past_omits_a_temporary_file():
    store = keeping()
    run(store, *SAVES["fixed name"](b""))
    assert Past(store).file(b"d/tmp", 2).content == b"data"
    run(store, *[write(NAME)] * 4)
    assert Past(store).file(b"d/tmp", 2) is None


def test_the_gap_of_an_overwritten_version_stays():
    store = keeping(versions=1)
    run(store, write(b"d/tmp", b"earlier"), *SAVES["fixed name"](b""), *[write(NAME)] * 2)
    assert Past(store).unknown([b"d/tmp"], 2, is_prefix=False) is not None


@pytest.mark.parametrize(
    ("changes", "seconds"),
    [
        ([write(b"d/draft", b"second")], 1),
        ([write(b"d/draft"), append(b"d/draft", b"second")], 1),
        ([propose(Truncate(b"d/draft", 2, 100))], 1),
        ([propose(Patch(b"d/draft", 0, b"F", 100))], 61),
        ([write(b"d/other", b"second"), rename(b"d/other", b"d/draft")], 1),
        ([write(b"d/draft", b"second"), rename(b"d/draft", b"d/tmp"), rename(b"d/tmp", b"d/draft")], 1),
    ],
)
def test_a_file_with_a_history_of_its_own_is_no_temporary_file(changes, seconds):
    store = keeping()
    run(store, write(b"d/draft", b"first"))
    run(store, *changes, rename(b"d/draft", NAME), date_us=seconds * SECOND_US)
    rows = [row.id for row in store.kept.index.rows_of(b"d/draft")]
    run(store, *[write(NAME)] * 10)
    assert [row.id for row in store.kept.index.rows_of(b"d/draft")] == rows


def test_a_file_that_another_one_has_displaced_is_no_step_in_writing_that_one():
    store = keeping()
    run(store, write(b"d/a/f"), write(b"d/a/a/f", b"data"), propose(RenameAll(b"d/a/", b"d/", merges=True)))
    run(store, rename(b"d/a/f", NAME), *[write(NAME)] * 10)
    assert store.kept.usage(b"d/a/f")[0] == 2


@pytest.mark.parametrize(
    "changes",
    [
        [delete(b"d/old"), write(NAME)],
        [write(NAME), write(b"d/old", b"edited"), delete(b"d/old")],
        [write(NAME), rename(b"d/old", b"d/older")],
    ],
)
def test_a_moved_file_is_no_backup(changes):
    store = keeping()
    run(store, rename(NAME, b"d/old"), *changes, *[write(NAME)] * 10, date_us=SECOND_US)
    assert Past(store).version(b"d/old", 2).content == b"data"


def test_what_an_ended_rule_has_kept_stays():
    store = keeping()
    run(store, rule(b"d/tmp/", 3), write(b"d/tmp/a", b"first"), rule(b"d/tmp/", 3, RuleState.ENDED))
    run(store, rule(b"d/tmp/", 3), write(b"d/tmp/a", b"second"), rule(b"d/tmp/", 3, RuleState.ENDED))
    run(store, rename(b"d/tmp/a", NAME), *[write(NAME)] * 10)
    assert [row.id for row in store.kept.index.rows_of(b"d/tmp/a")] == [2, 3, 5]


def test_an_earlier_file_with_the_temporary_name_stays():
    store = keeping()
    run(store, write(b"d/tmp", b"earlier"), delete(b"d/tmp"))
    for _ in range(5):
        run(store, *SAVES["fixed name"](b""), *[write(NAME)] * 4)
    kept, tombstone = store.kept.index.rows_of(b"d/tmp")
    assert kept.content == b"earlier"
    assert tombstone.until == 0


def test_a_file_with_a_long_past_is_no_temporary_file(monkeypatch):
    monkeypatch.setattr(former_names, "TEMPORARY_VERSIONS_MAX", 2)
    store = keeping()
    save(store, 1, "appends")
    run(store, *[write(NAME)] * 4)
    assert store.kept.versions == 6


def test_an_earlier_file_that_ended_empty_stays(monkeypatch):
    monkeypatch.setattr(former_names, "TEMPORARY_VERSIONS_MAX", 2)
    store = keeping()
    run(store, write(b"d/tmp", b"earlier"), *SAVES["reserved name"](b"d/tmp"), *[write(NAME)] * 4)
    assert store.kept.usage(b"d/tmp")[0] == 2
    check_invariants(store)
