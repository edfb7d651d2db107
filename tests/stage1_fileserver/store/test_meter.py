"""Long batches pause, costly ones end early, and neither changes what a proposal does."""

import pytest

from fileserver.model import commands as c
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.keeping.kept import RuleState
from fileserver.store.tables.history import trimming
from fileserver.store.tables.history.history import GRACE_US, History
from fileserver.store.tables.history.trimming import TRIMMED_AT_ONCE
from tests.support.store.commands import (
    MAX_FILE_BYTES,
    append,
    copy,
    delete,
    delete_all,
    new_store,
    propose,
    rename_all,
    restored,
    run,
    together,
    write,
)
from tests.support.store.slices import NAMES, TOO_MUCH, one_slice, sliced


def filled(cluster_version=4):
    store = new_store(History(30_000), cluster_version=cluster_version)
    run(store, propose(c.SetRule(b"", int(RuleState.KEEPING), 0, 2)), propose(c.SetQuota(b"", 0, 10**6)))
    run(store, *[write(name, content) for content in (b"old", b"new") for name in NAMES])
    run(store, *[propose(c.BeginUpload(name, b"u")) for name in NAMES])
    return store


@pytest.mark.full
@pytest.mark.parametrize("cluster_version", [3, 4])
@pytest.mark.parametrize(
    "batch",
    [
        [rename_all(b"d/", b"e/"), rename_all(b"e/", b"f/")],
        [together(delete_all(b"d/"))],
        [propose(c.RevertAll(b"d/", len(NAMES)))],
        [propose(c.Purge(b"d/", is_prefix=True))],
        [propose(c.SetQuota(b"d/", 0, 10**6))],
        [together(*[propose(c.Patch(name=name, offset=1, content=b"x", size_max=MAX_FILE_BYTES)) for name in NAMES])],
        [*map(write, NAMES)],
        [*map(delete, NAMES)],
    ],
)
def test_pauses_change_nothing(batch, cluster_version, monkeypatch):
    monkeypatch.setattr("fileserver.store.queries.past._LEAVES_AT_ONCE", 2)
    store, unpaused = filled(cluster_version), filled(cluster_version)
    unpaused.meter.slice_files = 10**6
    results, pauses = sliced(store, *batch)
    assert pauses >= 4
    assert {*map(type, results)} == {int}
    assert results == run(unpaused, *batch)
    assert (store.state_hash(), store.rule_set()) == (unpaused.state_hash(), unpaused.rule_set())


def test_a_batch_is_applied_once_if_a_restore_begins_and_fails_meanwhile():
    store, deleting = filled(), delete_all(b"d/")
    assert one_slice(store, deleting) is None
    store.begin_restore()
    assert not store.is_halfway
    assert [one_slice(store, deleting), one_slice(store, deleting)] == [[len(NAMES)], [0]]


@pytest.mark.parametrize(("cluster_version", "executed"), [(3, 2), (4, 1)])
def test_a_batch_ends_with_its_budget(cluster_version, executed, monkeypatch):
    monkeypatch.setattr("fileserver.store.meter.BATCH_STEPS_MAX", 10_000)
    results, _ = sliced(filled(cluster_version), rename_all(b"d/", b"e/"), delete_all(b"e/"))
    assert results == [len(NAMES)] * executed


def test_a_proposal_beyond_its_budget_changes_nothing(monkeypatch):
    store = filled()
    monkeypatch.setattr("fileserver.store.meter.STEPS_MAX", 10_000)
    before = store.state_hash()
    renamed, aborted = run(store, rename_all(b"d/", b"e/"), together(*[propose(c.Check(name, -1)) for name in NAMES]))
    assert (renamed, aborted.error, store.state_hash()) == (TOO_MUCH, TOO_MUCH, before)


def test_copying_waits_for_a_recent_check_of_the_memory():
    store, adding = new_store(), append(b"a", b"x")
    run(store, write(b"a", bytes(PIECE_BYTES - 1000)))
    assert 500 < len(sliced(store, *[adding] * 600)[0]) < 600
    for each in (restored(store.snapshot()), store):
        assert len(one_slice(each, write(b"b"), delete(b"b"), propose(c.ConfirmMemory(1)), adding)) == 3
        assert len(one_slice(each, propose(c.ConfirmMemory(each.meter.total_bytes)), adding)) == 2


def test_many_uploads_expire_in_steps():
    store, calls = filled(), 0
    before = store.state_hash()
    while not store.begin_to_advance(10**12):
        calls += 1
        assert store.state_hash() == before, "the status still names the previous entry"
    assert (calls, store.multipart.entries) == (len(NAMES), 0)
    store.advance(10**12)
    assert store.state_hash() == restored(store.snapshot(), store.cluster_version).state_hash() != before


def test_replacing_a_copied_range_frees_its_blob_for_the_quota():
    store = new_store()
    run(store, write(b"large", bytes(PIECE_BYTES + 1)), propose(c.SetQuota(b"d/", 10**9, 0)))
    run(store, propose(c.BeginUpload(b"d/a", b"u")))
    (quota,) = store.quotas
    for length in (1, PIECE_BYTES + 1):
        run(store, propose(c.CopyPart(b"large", -1, 0, length, b"d/a", b"u", 1, MAX_FILE_BYTES)))
        assert (quota.used_bytes, quota.unused_bytes) == (length, PIECE_BYTES + 1 - length)


def test_a_charge_does_not_depend_on_whether_python_reuses_an_object():
    store = new_store()
    run(store, write(b"a", bytes(100)), append(b"a", b""), propose(c.Touch(b"a", 9)))
    assert store.meter.total_bytes == 100


def test_a_checkpoint_pauses_among_many_rules():
    store = new_store()
    run(store, propose(c.SetLifecycle(b"b/", b'{"id":"r","days":1}\n' * 500)))
    results, pauses = sliced(store, propose(c.Checkpoint(b"name")))
    assert (results, store.checkpoint.summary.count(b'lifecycle {"bucket":"b/"')) == ([0], 500)
    assert pauses >= 5


def test_the_history_holds_few_enough_patched_versions_to_drop_them_at_once(monkeypatch):
    monkeypatch.setattr(trimming, "EDITED_MAX", 10)
    store = new_store()
    run(store, write(b"f", b"ab"), *[propose(c.Patch(b"f", 1, b"%d" % (n % 10), 99)) for n in range(30)])
    assert [version for version in range(2, 31) if store.history.file(version)] == [*range(21, 31)]


@pytest.mark.parametrize("cause", [propose(c.ForgetContent(10**9)), delete(b"huge")], ids=["forget", "delete"])
def test_many_large_versions_leave_the_history_in_steps(cause):
    store = new_store(History(1 << 20))
    run(store, write(b"huge", b"x"), append(b"huge", bytes((1 << 20) - 1000)), write(b"large", bytes(1 << 18)))
    run(store, propose(c.Truncate(b"large", 1, 99)), propose(c.ForgetContent(10**9)))
    run(store, *[copy(b"large", b"a"), delete(b"a")] * (2 * TRIMMED_AT_ONCE + 100))
    assert len(store.history.lineages.by_number) > 2 * TRIMMED_AT_ONCE
    assert sliced(store, cause)[1] >= 2
    assert len(store.history.lineages.by_number) < 100


def test_the_history_drops_a_large_deletion_in_steps():
    stores = new_store(History(400_000)), new_store(History(400_000))
    for store in stores:
        run(store, *[write(b"d/%d" % number, bytes(4000)) for number in range(300)])
        run(store, *[append(b"log", b"x")] * (3 * TRIMMED_AT_ONCE), delete_all(b"d/"))
    stepped, at_once = stores
    steps = sum(1 for _ in iter(lambda: stepped.begin_to_advance(GRACE_US), True))
    for store in stores:
        store.advance(GRACE_US)
    assert steps >= 3
    assert [*stepped.snapshot()] == [*at_once.snapshot()]


def test_reverting_a_folder_is_charged_for_the_rules_in_it():
    store = new_store()
    prefixes = [b"d/", *(b"d/%d/" % number for number in range(1000))]
    run(store, *[propose(c.SetRule(prefix, int(RuleState.KEEPING), 0, 2)) for prefix in prefixes])
    assert sliced(store, *[propose(c.RevertAll(b"d/", store.version))] * 10) == ([0] * 10, 9)
