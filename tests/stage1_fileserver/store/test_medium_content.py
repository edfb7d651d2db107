"""Sealing content of medium size: it leaves memory and snapshots, and no command notices."""

from __future__ import annotations

import random

import cbor2
import pytest

from fileserver.model.commands import (
    ANY_VERSION,
    BeginUpload,
    CompleteUpload,
    CopyPart,
    ForgetDeleted,
    Increment,
    Proposal,
    Purge,
    PutPart,
    Revert,
    RevertAll,
    Seal,
    Unseal,
)
from fileserver.model.content.contents import FEW_PIECES, extents_of, is_loose
from fileserver.model.errors import OVER_QUOTA
from fileserver.store.commands.sealing import holder_of, pack_ranges
from fileserver.store.content.medium import cut_extents, is_equal
from fileserver.store.formats.snapshot_chunks import PLAIN, SMALL_ROPES, BadSnapshot
from fileserver.store.store import Store
from fileserver.store.tables.history.history import History
from fileserver.store.tables.kept.row import KEPT
from tests.support.effort import full
from tests.support.store.commands import (
    BLOBS,
    MAX_FILE_BYTES,
    append,
    content_of_file,
    copy,
    delete,
    joined,
    new_store,
    propose,
    quota,
    rename,
    restored,
    run,
    together,
    write,
)
from tests.support.store.edits import NAME, patch, truncate
from tests.support.store.retention import keep
from tests.support.store.sealing import SIZE, picture, seal_all


def unsealing(store: Store, name: bytes = NAME, version: int = ANY_VERSION) -> Proposal:
    extents = cut_extents(holder_of(store, name, version).content)
    return propose(Unseal(name, version, pack_ranges(extents), joined(tuple(extents))))


def unseal_all(store: Store) -> None:
    for version in [*((name, ANY_VERSION) for name in store.table.sealable.cut), *store.kept.sealable.cut]:
        run(store, unsealing(store, *version))


def sealed_store(*proposals: Proposal) -> Store:
    store = new_store()
    for proposal in proposals:
        run(store, proposal)
    seal_all(store)
    return store


def visible(store: Store) -> object:
    history = store.history
    changes = history.changes(0, history.next_version)
    replaced = [history.replaced[each].content for each in range(history.first_with_content, history.next_version)]
    return (
        store.state_hash(),
        {name: store.lookup(name)._replace(content=content_of_file(store, name)) for name in store.table.files},
        [joined(store.kept.file_of(row).content) for row in store.kept.index.rows_with(b"", KEPT)],
        [content and joined(content) for content in (*(event.content for event in changes), *replaced)],
        (history.small_bytes, history.size_bytes, history.replaced.size_bytes, history.lineages.large_bytes),
        [*store.quotas],
    )


def any_change(rng: random.Random, version: int) -> Proposal:
    name, other = rng.choices((b"s/a", b"s/b", b"t/a", b"t/b"), k=2)
    content, earlier = rng.choice((b"", b"12 ")) + picture(rng.randrange(1000)), max(version - rng.randrange(9), 1)
    short = content[: rng.choice((5, 5000))]
    return rng.choice(
        (
            *[write(name, content)] * 3,
            together(write(name, content), write(other, short)),
            append(name, short),
            patch(rng.randrange(5), short, name),
            together(append(name, content), truncate(rng.randrange(5, SIZE), name)),
            copy(name, other),
            rename(name, other),
            delete(name),
            propose(Revert(name, earlier)),
            propose(Purge(name, earlier)),
            propose(ForgetDeleted(earlier, version)),
        )
    )


@pytest.mark.parametrize("seed", [0, *full(1, 2, 3)])
def test_a_store_that_seals_behaves_like_one_that_does_not(seed: int) -> None:
    rng, limit_bytes = random.Random(seed), (15 * SIZE, 2 * SIZE)[seed % 2]
    plain, store = new_store(History(limit_bytes)), new_store(History(limit_bytes))
    for each in (plain, store):
        run(each, keep(b"s/", versions=4), quota(b"s/", 9 * SIZE), quota(b"t/", 2 * SIZE + 9))
    for _ in range(200):
        change = any_change(rng, store.version)
        assert run(store, change) == run(plain, change)
        rng.choice((seal_all, seal_all, unseal_all))(store)
        if rng.random() < 0.2:
            store, before = restored(store.snapshot()), store
            store.history.limit_bytes = limit_bytes
            assert store.table.resident_bytes == before.table.resident_bytes
            assert (store.sealable_bytes, {*store.table.sealable.cut}) == (
                before.sealable_bytes,
                {*before.table.sealable.cut},
            )
        assert visible(store) == visible(plain)


def test_a_quota_ignores_the_hidden_bytes_of_a_file_that_was_sealed_before_it_grew() -> None:
    start = quota(b"s/", 10 * SIZE), write(NAME, picture(1) * 5)
    plain, store = new_store(), sealed_store(*start)
    run(plain, *start)
    for each in (plain, store):
        run(each, append(NAME, picture(2) * 4), patch(1, picture(3), NAME))
    stores = plain, restored(plain.snapshot()), store, restored(store.snapshot())
    assert [run(each, append(NAME, b"x")) for each in stores] == [[OVER_QUOTA], [OVER_QUOTA], [4], [4]]


def test_snapshots_only_name_sealed_files_and_versions_with_their_history() -> None:
    writes = [write(NAME, picture(number)) for number in range(5)]
    others = write(b"new", picture(5)), rename(b"new", b"t"), append(b"s/log", picture(6)), delete(b"s/log")
    store = sealed_store(keep(b"s/"), *writes, together(write(b"u", picture(7))), *others)
    run(store, delete(b"u"), write(b"t"))
    assert sum(map(len, store.snapshot())) < 4000
    assert store.table.resident_bytes + store.kept.resident_bytes < 1000
    assert visible(restored(store.snapshot())) == visible(store)


def test_files_from_before_an_upgrade_are_found() -> None:
    old = new_store(cluster_version=3)
    run(old, keep(b"s/"), write(NAME, picture(1)), write(NAME, picture(2)), write(b"short", bytes(4096)))
    assert restored(old.snapshot()).sealable_bytes == 2 * SIZE


def test_numbers_stay_numbers() -> None:
    store = sealed_store(write(b"padded", b"41".ljust(SIZE)), write(NAME, b"41" + picture(1)))
    run(store, truncate(2))
    assert [run(store, propose(Increment(name, b"1")))[0].content for name in (b"padded", NAME)] == [b"42"] * 2


def test_a_revert_skips_files_that_were_rewritten_with_the_same_content() -> None:
    names = b"s/sealed", b"s/loose", b"s/other"
    store = sealed_store(keep(b"s/"), *(write(name, b"7" + picture(1)) for name in (*names, names[0])))
    run(store, write(names[1], b"7" + picture(1)), write(names[2], b"7" + picture(2)))
    assert run(restored(store.snapshot()), propose(RevertAll(b"s/", 3))) == [1]


def test_a_copy_replaces_an_equal_blob_because_that_may_be_lost() -> None:
    store = sealed_store(write(b"a", picture(1)))
    run(store, write(b"b", picture(1)), copy(b"b", b"a"))
    assert store.lookup(b"a").content == picture(1)


@pytest.mark.parametrize("is_cached", [True, False])
def test_only_equal_content_shares_the_blob_of_a_twin(is_cached: bool) -> None:
    store = sealed_store(write(b"a", picture(1)))
    if not is_cached:
        (extent,) = extents_of(store.lookup(b"a").content)
        extent.blob.blocks = {}
    run(
        store,
        write(b"b", picture(1)),
        write(b"c", picture(2)),
        propose(Seal(b"b", 2, b"a", 1)),
        propose(Seal(b"c", 3, b"a", 1)),
    )
    assert store.lookup(b"a").content == store.lookup(b"b").content
    assert content_of_file(store, b"c") == picture(2)


def test_late_and_invalid_commands_change_nothing() -> None:
    store = sealed_store(write(NAME, picture(1)))
    run(store, truncate(9))
    (late,) = unsealing(store).commands
    run(store, write(NAME, picture(2)), propose(Seal(NAME, 2)), propose(Seal(b"none", 1)))
    assert store.lookup(NAME).content == picture(2)
    seal_all(store)
    before = store.lookup(NAME)
    run(store, *map(propose, (late, Seal(NAME, 3), Unseal(NAME, 3, b"?", b""), Unseal(NAME, 3, late.ranges, b"short"))))
    assert store.lookup(NAME) == before


def test_unsealing_keeps_the_patches_that_came_meanwhile() -> None:
    store = sealed_store(write(NAME, picture(1)))
    run(store, patch(10, b"a"))
    run(store, patch(20, b"b"), unsealing(store))
    assert store.lookup(NAME).content == b"%ba%bb%b" % (picture(1)[:10], picture(1)[11:20], picture(1)[21:])


@pytest.mark.parametrize("later", [truncate(100), write(NAME)])
def test_the_blob_with_purged_bytes_is_freed(later: Proposal) -> None:
    store = sealed_store(keep(b"s/"), write(NAME, picture(1)), append(NAME, b"secret"))
    (blob_id,) = (extent.blob.id for extent in extents_of(store.lookup(NAME).content))
    run(store, later, propose(Purge(NAME, 2)))
    unseal_all(store)
    assert BLOBS.get(blob_id) is None
    assert joined(store.kept.file_of(store.kept.find(NAME, 1)).content) == picture(1)


def test_a_fragmented_file_is_not_unsealed_into_memory() -> None:
    store, numbers = sealed_store(write(b"a", picture(1)), propose(BeginUpload(NAME, b"u"))), range(1, FEW_PIECES + 2)
    run(store, *(copied_part(number, 5000) for number in numbers), completion(numbers))
    first = store.lookup(NAME).content[:1]
    run(store, propose(Unseal(NAME, ANY_VERSION, pack_ranges(first), joined(first))))
    assert [blob.id.size for blob in {extent.blob for extent in store.lookup(NAME).content}] == [5000]
    assert content_of_file(store, NAME) == picture(1)[:5000] * len(numbers)


def copied_part(number: int, length: int) -> Proposal:
    return propose(
        CopyPart(
            name=b"a",
            if_version=1,
            start=0,
            length=length,
            target=NAME,
            upload=b"u",
            number=number,
            size_max=MAX_FILE_BYTES,
        )
    )


def completion(numbers: range) -> Proposal:
    listed = b" ".join(b"%d" % number for number in numbers)
    return propose(
        CompleteUpload(name=NAME, upload=b"u", content=listed, revision=len(numbers), size_max=MAX_FILE_BYTES)
    )


def test_a_copied_part_pays_for_the_blob_that_it_holds() -> None:
    store = sealed_store(write(b"a", picture(1)), quota(b"s/", SIZE - 1), propose(BeginUpload(NAME, b"u")))
    assert run(store, copied_part(1, 1)) == [OVER_QUOTA]


@pytest.mark.parametrize("cluster_version", [3, 4])
def test_small_parts_are_sealed_once_there_are_many(cluster_version: int) -> None:
    store, numbers, content = new_store(cluster_version=cluster_version), range(1, 101), picture(1) * 6
    run(store, propose(BeginUpload(NAME, b"u")))
    for number in numbers:
        run(store, propose(PutPart(name=NAME, upload=b"u", number=number, content=content, size_max=MAX_FILE_BYTES)))
    parts = store.multipart.get(NAME, b"u").parts
    assert (is_loose(parts[1].content), is_loose(parts[100].content)) == (True, cluster_version == 3)
    run(store, completion(numbers))
    assert content_of_file(store, NAME) == content * 100


@pytest.mark.parametrize(("kind", "last_field"), [(PLAIN, [7]), (SMALL_ROPES, [b"loose"])])
def test_a_damaged_snapshot_is_refused(kind: int, last_field: object) -> None:
    chunks = map(cbor2.loads, sealed_store(write(NAME, picture(1))).snapshot())
    with pytest.raises(BadSnapshot):
        restored([cbor2.dumps([*it[:-1], last_field] if it[0] == kind else it) for it in chunks])


@pytest.mark.parametrize("cluster_version", [3, 4])
def test_small_content_is_counted_before_an_upgrade_too(cluster_version) -> None:
    store = new_store(cluster_version=cluster_version)
    run(store, write(b"medium", bytes(5_000)), write(b"large", bytes(200_000)))
    assert store.table.small_bytes == 5_000


def test_loose_content_equals_its_sealed_form_in_both_directions() -> None:
    tail = picture(1)
    with_head = (b"12 ", new_store().sealer.seal_medium(tail))
    assert is_equal(b"12 " + tail, with_head)
    assert is_equal(with_head, b"12 " + tail)
    assert not is_equal(b"13 " + tail, with_head)
