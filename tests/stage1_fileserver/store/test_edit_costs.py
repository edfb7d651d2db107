"""What holes, long ropes and patched versions cost in calls, memory and snapshots."""

from __future__ import annotations

import random
import tracemalloc

import cbor2
import pytest

from fileserver.model import commands
from fileserver.model.content.blobs import BLOB_BYTES_MAX
from fileserver.model.content.contents import PIECE_BYTES, as_content
from fileserver.model.errors import Invalid, Reason
from fileserver.store.formats.snapshot_chunks import PIECES, ROPE_PART, BadSnapshot
from fileserver.store.formats.survey import SnapshotSurvey
from fileserver.store.queries.listings import readable_versions
from fileserver.store.queries.past import Past
from fileserver.store.store import Store
from fileserver.store.tables.history.history import History
from fileserver.store.tables.kept.row import EDITED, KEPT
from tests.support.store.commands import (
    content_of_file,
    copy,
    joined,
    new_store,
    propose,
    restored,
    run,
    together,
    write,
)
from tests.support.store.costs import lines_of
from tests.support.store.edits import MIB, NAME, patch, random_edit, store_with, truncate
from tests.support.store.retention import keep

HUGE = 1 << 40
TOO_MUCH_WORK = Invalid(Reason.TOO_MUCH_WORK)


def with_memory(action):
    """Return an action's result, and the most bytes that it has allocated."""
    tracemalloc.start()
    try:
        return action(), tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def with_long_rope(pieces: int) -> Store:
    store, _ = store_with(0)
    run(store, truncate(pieces * BLOB_BYTES_MAX, size_max=HUGE))
    return store


def with_patches(count: int) -> Store:
    store, _ = store_with(4000, keep())
    run(store, *(patch(2 * number, b"x") for number in range(count)))
    return store


# Holes


@pytest.mark.parametrize("size", [PIECE_BYTES, PIECE_BYTES + 9, BLOB_BYTES_MAX, 200 * MIB])
@pytest.mark.parametrize("first", [b"", b"x"])
def test_a_gap_takes_neither_memory_nor_a_blob(first, size):
    store, names = new_store(), [b"%d" % number for number in range(20)]
    run(store, *(write(name, first) for name in names))
    results, peak_bytes = with_memory(lambda: run(store, *(truncate(size, name, HUGE) for name in names)))
    assert (results[-1], store.sealer.next_number, store.table.unused) == (40, 1, {})
    assert peak_bytes < 20 * 20_000
    file = restored(store.snapshot()).lookup(b"0")
    assert file == store.lookup(b"0")
    assert joined(store.table.slice(b"0", file.content, 0, MIB)) == first.ljust(min(size, MIB), b"\0")


def test_a_file_that_grows_in_steps_has_one_hole():
    store, content = store_with(5)
    run(store, *(truncate(size) for size in range(100, 20_001, 100)), *(truncate(n * 50_000) for n in range(1, 9)))
    assert (content_of_file(store, NAME), len(store.lookup(NAME).content)) == (content.ljust(400_000, b"\0"), 2)


# Long ropes


@pytest.mark.parametrize("size", [10, PIECE_BYTES + 1])
def test_adding_to_a_file_does_not_go_through_its_pieces(size):
    def lines_with(pieces: int) -> int:
        store, content = with_long_rope(pieces), as_content(bytes(size))
        at_end = patch(pieces * BLOB_BYTES_MAX, bytes(size), size_max=HUGE)
        lines = lines_of(lambda: run(store, at_end, propose(commands.Append(NAME, content, size_max=HUGE))))
        assert store.lookup(NAME).size == pieces * BLOB_BYTES_MAX + 2 * size
        return lines

    assert lines_with(4000) < 1.5 * lines_with(100)


def test_listing_versions_does_not_go_through_their_pieces():
    def lines_with(pieces: int) -> int:
        store = with_long_rope(pieces)
        run(store, *[patch(9, b"x")] * 5)
        return lines_of(lambda: [*readable_versions(store, NAME, 99)])

    assert lines_with(4000) < 1.5 * lines_with(100)


def test_a_transaction_is_charged_for_the_copies_of_a_long_rope(monkeypatch):
    monkeypatch.setattr("fileserver.store.meter.NEW_BYTES_MAX", 4 * MIB)
    store = with_long_rope(4000)
    run(store, *(truncate(pieces * BLOB_BYTES_MAX, size_max=HUGE) for pieces in range(8000, 28_001, 4000)))
    (result,), peak_bytes = with_memory(lambda: run(store, together(*[patch(9, b"x")] * 30)))
    assert (result.error, peak_bytes < 6 * MIB) == (TOO_MUCH_WORK, True)


# Snapshots


@pytest.mark.parametrize("cluster_version", [3, 4])
def test_patched_copies_share_their_pieces_after_a_restart(cluster_version):
    store, chance = new_store(cluster_version=cluster_version), random.Random(0)
    run(store, write(NAME, as_content(bytes(MIB))), *(patch(n * 9000, chance.randbytes(1000)) for n in range(100)))
    store.history.restart(store.version + 1)
    names = [b"%d" % number for number in range(20)]
    for name in names:
        run(store, copy(NAME, name), patch(chance.randrange(MIB), b"y", name))
    chunks = [*store.snapshot()]
    again, peak_bytes = with_memory(lambda: restored(chunks, cluster_version))
    assert [*map(again.lookup, names)] == [*map(store.lookup, names)]
    assert peak_bytes < MIB
    if cluster_version == 3:
        assert ROPE_PART not in {cbor2.loads(chunk)[0] for chunk in chunks}  # Release 0.4.0 has to read them.
    else:
        assert sum(map(len, chunks)) < 150_000


@pytest.mark.parametrize("chunk", [(ROPE_PART, 0, 5, 101), (ROPE_PART, 9, 0, 1), (PIECES, -BLOB_BYTES_MAX - 1)])
def test_a_restore_checks_holes_and_parts_of_ropes(chunk):
    *chunks, end = with_long_rope(100).snapshot()
    with pytest.raises(BadSnapshot, match="damaged"):
        restored([*chunks, cbor2.dumps(chunk), end])


# Patched versions


@pytest.mark.parametrize("scale", [200, 400_000])
def test_every_range_of_a_kept_version_is_right(scale):
    chance, (store, content) = random.Random(scale), store_with(scale, keep())
    versions = {1: content}
    for _ in range(40):
        edit, content = random_edit(chance, content, scale)
        versions[run(store, edit)[0]] = content
    for version, expected in versions.items():
        file = Past(store).version(NAME, version, with_content=False)
        for _ in range(5):
            start, end = sorted(chance.choices(range(len(expected) + scale // 5), k=2))
            assert joined(Past(store).range_of(NAME, file, start, end)) == expected[start:end]


@pytest.mark.parametrize("cluster_version", [3, 4])
def test_a_part_is_copied_from_a_patched_version(cluster_version):
    store = new_store(cluster_version=cluster_version)
    run(store, keep(), write(NAME, b"hello"), patch(1, b"EL"), propose(commands.BeginUpload(b"t", b"u")))
    run(
        store,
        propose(
            commands.CopyPart(
                name=NAME, if_version=1, start=2, length=9, target=b"t", upload=b"u", number=1, size_max=HUGE
            )
        ),
    )
    assert store.multipart.get(b"t", b"u").parts[1].content == b"llo"


@pytest.mark.parametrize(
    "command", [commands.CheckTags(NAME, 1, 0), commands.SetTags(name=NAME, content=b"a=b", version=1)]
)
def test_tags_need_no_content(command):
    few, many = with_patches(2), with_patches(300)
    assert lines_of(lambda: run(many, propose(command))) < 2 * lines_of(lambda: run(few, propose(command)))


def test_rebuilding_is_charged_but_one_version_is_always_allowed(monkeypatch):
    store, revert = with_patches(300), propose(commands.Revert(NAME, 1))
    monkeypatch.setattr("fileserver.store.meter.STEPS_MAX", 10_000)
    assert run(store, together(revert, revert), revert) == [commands.Aborted(TOO_MUCH_WORK, 1), 302]


@pytest.mark.parametrize(("cluster_version", "whole"), [(3, []), (4, [41, 91, 141])])
def test_a_chain_ends_at_a_number_of_ranges(monkeypatch, cluster_version, whole):
    monkeypatch.setattr("fileserver.store.tables.kept.version_table.RANGES_MAX", 40)
    store = new_store(cluster_version=cluster_version)
    run(store, keep(), write(NAME, bytes(99)), *[together(*(patch(2 * n, b"x") for n in range(10)))] * 16)
    assert [row.id for row in store.kept.index.rows_of(NAME, mask=KEPT) if not row.flags & EDITED] == whole


@pytest.mark.no_cover
@pytest.mark.full
def test_a_restart_does_not_change_where_chains_end(monkeypatch):
    monkeypatch.setattr("fileserver.store.tables.kept.version_table.RANGES_MAX", 6)
    chance, (store, content) = random.Random(0), store_with(200, keep())
    for _ in range(100):
        proposals = [together(*(random_edit(chance, content, 200)[0] for _ in range(chance.randint(1, 3))))]
        if chance.random() < 0.3 and (rows := [*store.kept.index.rows_of(NAME)][-6:]):
            proposals.append(propose(commands.DeleteVersion(NAME, chance.choice(rows).id)))
        twin = restored(store.snapshot())
        assert (run(store, *proposals), store.state_hash()) == (run(twin, *proposals), twin.state_hash())


def test_a_follower_needs_the_blobs_that_a_file_shares_with_an_open_staging() -> None:
    store = new_store()
    run(store, *[propose(commands.StageBlob(1, MIB, 0, NAME, 20 * MIB))] * 20)
    run(store, propose(commands.CopyStaging(1, 2)), write(NAME, 2))
    survey = SnapshotSurvey(store.sealer.table)
    for chunk in store.snapshot():
        survey.feed(chunk)
    assert len([*survey.blobs]) == 20
    assert restored(store.snapshot()).lookup(NAME) == store.lookup(NAME)


def snapshot_bytes_after_growing_with_a_header(store):
    dice = random.Random(1)
    run(store, write(NAME, as_content(dice.randbytes(MIB))))
    for _ in range(100):
        run(store, patch(0, dice.randbytes(4)))
        for name in (NAME, NAME, b"unpatched"):
            run(store, propose(commands.Append(name, dice.randbytes(500), size_max=HUGE)))
    return sum(map(len, store.snapshot()))


def test_the_history_stays_within_its_budget_while_a_growing_file_updates_its_header():
    assert snapshot_bytes_after_growing_with_a_header(new_store(History(MIB))) < MIB // 2
