"""Patches and truncations: their results, what they cost, compaction, and what the history and rules keep of them."""

from __future__ import annotations

import random

import pytest

from fileserver.model.commands import (
    ZEROS_MAX,
    Aborted,
    Compact,
    DeleteVersion,
    ImportVersion,
    Proposal,
    Purge,
    Revert,
    Write,
)
from fileserver.model.content.blobs import BLOB_BYTES_MAX
from fileserver.model.content.contents import PIECE_BYTES, as_content, extents_of, pieces_of, unused_bytes
from fileserver.model.errors import NOT_FOUND, OVER_QUOTA, OVERLOADED, TOO_LARGE, Invalid, Reason
from fileserver.model.events import EventKind
from fileserver.store.commands.compaction import WINDOW_BYTES, describe, is_wasteful, worst_window
from fileserver.store.content.layout import Layout
from fileserver.store.formats.dumped_rows import has_reverse_delta
from fileserver.store.queries.listings import readable_versions
from fileserver.store.queries.past import Past
from fileserver.store.store import Store
from fileserver.store.tables.history.history import EDITED_SHARE, History
from fileserver.store.tables.kept.row import EDITED, KEPT
from tests.support.effort import full
from tests.support.store.commands import (
    SECOND_US,
    append,
    begin_import,
    content_of_file,
    copy,
    delete,
    joined,
    new_store,
    part,
    propose,
    quota,
    rename,
    restored,
    run,
    seal,
    together,
    write,
)
from tests.support.store.edits import MIB, NAME, patch, random_edit, store_with, truncate
from tests.support.store.imports import from_backup, imports_of
from tests.support.store.retention import keep

PAGE = 4096


def compaction(store: Store) -> list[Proposal]:
    """Return what the leader would propose now. Large content comes as a blob."""
    layout = store.table.layouts.get(NAME)
    if layout is None or (start := worst_window(layout)) is None:
        return []
    content = joined(layout.slice(start, start + WINDOW_BYTES))
    sealing = [seal(1, len(content))] if len(content) > PIECE_BYTES else []
    return [part(1, as_content(content)), *sealing, propose(Compact(NAME, start, describe(layout, start), 1))]


def blob_bytes(*contents) -> int:
    return sum(each.size for each in {extent.blob.id for content in contents for extent in extents_of(content)})


def kept_contents(store: Store) -> dict[int, bytes]:
    return {row.id: joined(store.kept.file_of(row).content) for row in store.kept.index.rows_of(NAME, mask=KEPT)}


# Results


@pytest.mark.parametrize(
    ("edit", "content", "kind"),
    [
        (patch(1, b"EL"), b"hELlo", EventKind.WRITE),
        (patch(4, b"O!"), b"hellO!", EventKind.WRITE),
        (patch(5, b"!"), b"hello!", EventKind.APPEND),
        (patch(7, b"!"), b"hello\0\0!", EventKind.WRITE),
        (patch(2, b""), b"hello", EventKind.WRITE),
        (patch(6, b""), b"hello\0", EventKind.WRITE),
        (truncate(0), b"", EventKind.WRITE),
        (truncate(2), b"he", EventKind.WRITE),
        (truncate(6), b"hello\0", EventKind.WRITE),
    ],
)
def test_an_edit_keeps_the_rest_of_the_file(edit, content, kind):
    store, attributes = new_store(), (("checksum-md5", "0"), ("mode", "0600"), ("mtime", "1"))
    assert run(store, propose(Write(NAME, b"hello", 9, attributes)), edit) == [1, 2]
    assert store.lookup(NAME)[1:5] == (9 * SECOND_US, len(content), content, attributes[1:2])
    assert store.lookup(NAME).identity == 1
    assert [event.kind for event in store.history.changes(2, 3)] == [kind]
    assert (store.history.content(1), store.history.content(2)) == (b"hello", content)


def test_refusals():
    store, _ = store_with(5)
    assert run(store, patch(0, b"x", b"none"), truncate(0, b"none")) == [NOT_FOUND] * 2
    too_large = patch(5, b"x", size_max=5), truncate(6, size_max=5), patch(-1, b"x"), patch(2**63 - 1, b"x")
    assert run(store, *too_large) == [TOO_LARGE] * 4
    assert run(store, truncate(ZEROS_MAX + 6, size_max=2**62)) == [Invalid(Reason.TOO_MUCH_WORK)]
    assert run(store, patch(0, b"x", size_max=1), truncate(4, size_max=1)) == [2, 3]  # The limit has been lowered.


def test_a_refused_transaction_leaves_no_trace():
    store, content = store_with(MIB)
    run(store, patch(PAGE, content[PAGE : 2 * PAGE]))
    assert run(store, together(patch(9, b"x"), delete(b"none")), patch(0, b"")) == [Aborted(NOT_FOUND, 1), 3]
    assert (content_of_file(store, NAME), store.table.unused) == (content, {NAME: PAGE})


@pytest.mark.parametrize(("cluster_version", "stored_bytes"), [(3, PIECE_BYTES + BLOB_BYTES_MAX), (4, 0)])
def test_zeros_take_next_to_no_room(cluster_version, stored_bytes):
    store = new_store(cluster_version=cluster_version)
    run(store, write(NAME, b"hello"))
    run(store, together(truncate(MIB), truncate(2 * MIB + 1), truncate(ZEROS_MAX, size_max=ZEROS_MAX)))
    file = store.lookup(NAME)
    assert (file.size, blob_bytes(file.content)) == (ZEROS_MAX, stored_bytes)
    assert joined(store.table.slice(NAME, file.content, 5, 3 * MIB)) == bytes(3 * MIB - 5)


def test_patches_in_a_row_become_blobs_but_scattered_ones_do_not():
    store, _ = store_with(MIB)
    run(store, *(patch(at, bytes(PAGE)) for at in range(0, MIB, PAGE)))
    assert Layout.of(store.lookup(NAME).content).loose_bytes <= PIECE_BYTES
    blobs = store.sealer.next_number
    run(store, *(patch(at, bytes(2 * PAGE)) for at in range(PAGE, MIB // 2, 8 * PAGE)), append(NAME, b"x"))
    assert store.sealer.next_number == blobs


def test_patches_wait_while_compaction_is_far_behind(monkeypatch):
    monkeypatch.setattr("fileserver.store.commands.changes.PATCHED_PIECES_MAX", 1)
    store, _ = store_with(PIECE_BYTES + 1)
    assert run(store, patch(9, b"x"), patch(99, b"x"), truncate(PIECE_BYTES)) == [2, OVERLOADED, 3]
    assert run(store, *compaction(store), patch(99, b"x"))[-1] == 4


def test_quotas_count_what_patches_hide_until_it_is_compacted():
    store, _ = store_with(MIB, quota(b"s/", MIB + PAGE))
    assert run(store, patch(PAGE, bytes(PAGE)), patch(9 * PAGE, b"x"), patch(PAGE, b"x")) == [2, OVER_QUOTA, 3]
    assert run(store, *compaction(store), patch(9 * PAGE, b"x"))[-1] == 4


# Compaction


def test_compaction_takes_no_version_and_skips_what_has_changed_meanwhile():
    store, content = store_with(MIB)
    run(store, *(patch(at, content[at : at + PAGE]) for at in range(PAGE, MIB, 2 * PAGE)))
    assert is_wasteful(store.table.layouts[NAME])
    late = compaction(store)
    run(store, patch(PAGE, b"in a patch"), patch(4 * PAGE + 9, b"in a blob"))
    before, expected, digest = store.lookup(NAME), content_of_file(store, NAME), store.state_hash()
    assert run(store, *late)[-1] == 0
    after = store.lookup(NAME)
    assert (after._replace(content=b""), store.state_hash()) == (before._replace(content=b""), digest)
    assert (joined(after.content), len(after.content), blob_bytes(after.content)) == (expected, 5, MIB)
    assert not is_wasteful(store.table.layouts[NAME])


@pytest.mark.parametrize("change", [delete(NAME), write(NAME, b""), write(NAME, b"other"), truncate(MIB // 2)])
def test_compaction_never_changes_a_byte(change):
    store, _ = store_with(MIB)
    run(store, patch(9, b"x"))
    late = compaction(store)
    run(store, change)
    expected = content_of_file(store, NAME)
    assert run(store, *late, propose(Compact(NAME, 0, b"short", b"x")))[-2:] == [0, 0]
    assert content_of_file(store, NAME) == expected


def test_a_short_rest_of_a_blob_becomes_a_small_file():
    store, content = store_with(MIB)
    run(store, truncate(9))
    assert is_wasteful(store.table.layouts[NAME])
    run(store, *compaction(store))
    assert (store.lookup(NAME).content, store.table.unused, store.table.rope_bytes) == (content[:9], {}, 0)
    assert restored(store.snapshot()).history.content(2) == content[:9]


@pytest.mark.parametrize("history_bytes", [0, 1000])
def test_a_server_with_little_or_no_history_compacts_too(history_bytes):
    store, content = store_with(MIB, history=History(history_bytes))
    run(store, patch(9, content[9:99]), rename(NAME, b"t"), rename(b"t", NAME))
    run(store, *compaction(store))
    assert (content_of_file(store, NAME), store.table.layouts) == (content, {})
    assert store.history.lineages.edited_bytes == 0


@pytest.mark.full
def test_disk_space_and_pieces_stay_bounded_while_compaction_lags():
    size, chance = 8 * MIB, random.Random(0)
    store, _ = store_with(size, history=History(size))
    late = []
    for _ in range(25):
        run(store, *(patch(chance.randrange(size - PAGE), bytes(PAGE)) for _ in range(100)), *late)
        late = compaction(store) if is_wasteful(store.table.layouts[NAME]) else []
        assert blob_bytes(*(each.content for each in store.history.lineages.by_number.values())) <= 2 * size
        assert len(store.lookup(NAME).content) < 1300


# The history


@pytest.mark.parametrize("size", [PAGE, MIB])
def test_patches_leave_the_history_of_other_files_alone(size):
    large, limit_bytes = as_content(bytes(MIB // 2)), MIB
    first = write(b"small", b"1"), write(b"small", b"2"), write(b"large", large), delete(b"large")
    store, _ = store_with(size, *first, history=History(limit_bytes))
    for _ in range(1000):
        run(store, patch(1, bytes(PAGE // 2)))
    history = store.history
    assert (history.content(1), joined(history.content(3))) == (b"1", bytes(MIB // 2))
    assert [history.has_content(store.version - back) for back in (0, 9, 999)] == [True, True, False]
    assert history.lineages.edited_bytes <= limit_bytes // EDITED_SHARE


def test_edited_versions_go_with_the_content_that_they_share():
    store, _ = store_with(2 * MIB, history=History(MIB))
    run(store, patch(1, b"x"), patch(9, b"x"))
    assert store.history.has_content(2)
    run(store, delete(NAME))
    assert (store.history.lineages.by_number, store.history.lineages.edited_bytes) == ({}, 0)


@pytest.mark.parametrize("edits", [[truncate(0), patch(0, b"new")], [patch(1, bytes(MIB // 4))]])
def test_rewriting_much_of_a_file_can_be_undone_like_a_write(edits):
    store, content = store_with(MIB // 2, history=History(MIB))
    run(store, together(*edits), write(b"other", bytes(PAGE)), *[patch(1, b"x", b"other")] * 99)
    assert joined(store.history.content(1)) == content


def test_what_a_file_was_within_a_transaction_is_not_listed():
    store, _ = store_with(9)
    run(store, together(truncate(0), patch(0, b"new")), together(patch(0, b"N"), patch(2, b"W")))
    assert [each.file.version for each in filter(None, readable_versions(store, NAME, 99))] == [5, 3, 1]


# Kept versions


def test_a_rule_keeps_only_what_a_transaction_has_overwritten():
    store, content = store_with(MIB, keep())
    run(store, together(patch(0, bytes(PAGE)), patch(9, b"x"), patch(MIB, b"end"), patch(MIB // 2, bytes(PAGE))))
    assert kept_contents(store) == {1: content}
    assert 2 * PAGE < store.kept.charged_bytes < 2 * PAGE + 100
    assert Past(store).file(NAME, 3).version == 5
    run(store, *compaction(store))  # Only the kept version holds the old blob now.
    assert (kept_contents(store), store.kept.charged_bytes > MIB) == ({1: content}, True)


def test_a_file_that_is_created_or_emptied_and_then_patched_is_one_version():
    store, content = store_with(MIB, keep())
    run(store, together(truncate(0), patch(0, b"new")), together(write(b"s/b", b"12"), patch(0, b"x", b"s/b")))
    assert (kept_contents(store), store.kept.versions, store.kept.charged_bytes) == ({1: content}, 1, MIB)


def test_some_versions_are_whole_so_that_reading_stays_fast(monkeypatch):
    monkeypatch.setattr("fileserver.store.tables.kept.version_table.DELTAS_MAX", 100)
    store, _ = store_with(9, keep())
    run(store, *[patch(1, b"x")] * 250)
    assert [row.id for row in store.kept.index.rows_of(NAME, mask=KEPT) if not row.flags & EDITED] == [101, 202]


def test_a_backup_without_a_patched_version_gives_no_version_the_wrong_content():
    store, _ = store_with(9, keep())
    run(store, patch(0, b"a"), patch(1, b"b"), truncate(3))
    imports = imports_of(store)
    assert [has_reverse_delta(each.commands[0].details) for each in imports] == [False, True, True, True]
    assert kept_contents(from_backup(store, [*imports[:2], imports[3]])) == {3: kept_contents(store)[3]}


@pytest.mark.parametrize("record", [b"", b"\1\0\0\0", b"\0\0\0\0x", b"\1\0\0\0" + bytes(16), (bytes(PIECE_BYTES),) * 2])
def test_an_import_checks_reverse_deltas(record):
    version = propose(ImportVersion(NAME, record, 1, b"%d,1,1,0,2,0,0,5," % (KEPT | EDITED)))
    assert run(new_store(), begin_import(b"b", 5), version)[1] == Invalid(Reason.BAD_VERSION)


# Against plain bytes


@pytest.mark.no_cover
@pytest.mark.parametrize(("seed", "scale"), [(0, 200), (1, 200), (2, 400_000), *full((3, 400_000), (4, 400_000))])
def test_all_versions_are_right_and_a_restored_store_goes_on_alike(seed, scale):
    chance, limit_bytes = random.Random(seed), 40 * scale
    store, content = store_with(scale, keep(), quota(b"", 1 << 40), history=History(limit_bytes))
    twin, late, versions = store, [], {1: content}
    for step in range(80):
        edits, kind = [], chance.random()
        for number in range(1, chance.choice((2, 2, 5))):
            edit, content = random_edit(chance, content, scale)
            edits.append(edit)
            versions[store.version + number] = content
        proposals = [together(*edits), *late]
        old = chance.choice([*store.kept.index.rows_of(NAME, mask=KEPT)] or [None])
        last = store.version + len(edits)
        if kind < 0.1 and old:
            proposals.append(propose(Purge(NAME, old.id)))
        elif kind < 0.15 and old:
            proposals.append(propose(Revert(NAME, old.id)))
            content = versions[last + 1] = versions[old.id]
        elif kind < 0.2:
            proposals.append(together(rename(NAME, b"t"), copy(b"t", b"u"), rename(b"t", NAME)))
            versions[last + 4] = content
        late = compaction(store) if chance.random() < 0.3 else []
        results = run(store, *proposals)
        assert all(isinstance(each, int) for each in results)
        assert twin is store or run(twin, *proposals) == results
        file = store.lookup(NAME)
        assert (joined(file.content), file.size) == (content, len(content))
        assert store.table.unused.get(NAME, 0) == unused_bytes(pieces_of(file.content))
        assert store.table.layouts.get(NAME) in (None, Layout.of(file.content))
        assert (twin.lookup(NAME), [*twin.quotas], twin.state_hash()) == (file, [*store.quotas], store.state_hash())
        assert (twin.history.lineages.by_number, twin.table.rope_bytes) == (
            store.history.lineages.by_number,
            store.table.rope_bytes,
        )
        if step % 20 == 9:
            twin = new_store(History(limit_bytes))
            restore = twin.begin_restore()
            for chunk in store.snapshot():
                restore.feed(chunk)
            restore.finish()
    for version, expected in versions.items():
        assert (found := store.history.content(version)) is None or joined(found) == expected
    kept = kept_contents(store)
    assert kept == {version: versions[version] for version in kept} == kept_contents(twin)
    run(store, patch(1, b"last"), propose(DeleteVersion(NAME, store.version + 1)))
    assert content_of_file(store, NAME) == content


@pytest.mark.parametrize("cluster_version", [3, 4])
def test_a_compaction_that_arrives_after_the_file_was_begun_anew_spoils_no_snapshot(cluster_version):
    store = Store()
    store.upgrade(cluster_version)
    run(store, write(NAME, b"header"), truncate(MIB), patch(10_000, b"x"))
    late = compaction(store)
    run(store, write(NAME, b"header"))
    version = store.version
    run(store, *late)
    store = restored(store.snapshot())
    run(store, write(NAME, b"other"))
    assert joined(restored(store.snapshot()).history.content(version)) == b"header"


def test_a_file_of_many_tiny_blobs_is_compacted():
    store = new_store()
    tiny = [each for number in range(200) for each in (part(1, b"%03d" % number * 500), seal(1, 1500))]
    run(store, *tiny, write(NAME, 1))
    assert is_wasteful(store.table.layouts[NAME])
    run(store, *compaction(store))
    assert len(store.lookup(NAME).content) == 1
