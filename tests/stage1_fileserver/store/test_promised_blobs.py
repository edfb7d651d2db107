"""Blobs that the log creates without their bytes, and what quotas count of blobs."""

from __future__ import annotations

from io import BytesIO

import cbor2
import pytest
from hypothesis import given
from hypothesis import strategies as st

from fileserver.model.commands import (
    AbortUpload,
    BeginUpload,
    CompleteUpload,
    CopyPart,
    CopyStaging,
    PutPart,
    StageBlob,
)
from fileserver.model.content.blob_checksums import checksum_of
from fileserver.model.content.blobs import BLOB_BYTES_MAX, BlobId
from fileserver.model.content.contents import PIECE_BYTES, extents_of, pieces_of, size_of, unused_bytes
from fileserver.model.errors import OVER_QUOTA, STAGING_LOST
from fileserver.store.formats.batches import BadBatch, blobs_in, with_blobs
from fileserver.store.formats.snapshot_chunks import RESERVED, BadSnapshot
from fileserver.store.store import Store
from tests.support.store.commands import (
    MAX_FILE_BYTES,
    append,
    copy,
    delete,
    drop,
    encode,
    new_store,
    part,
    propose,
    quota,
    rename,
    rename_all,
    restored,
    run,
    together,
    touch,
    write,
)

MIB = 1 << 20
FIRST, SECOND = BlobId(1, MIB, 7), BlobId(2, 5, checksum_of([b"bytes"]))


def promise(blob_id: BlobId, staging: int = 1, name: bytes = b"x", reserved_bytes: int = MIB + 5):
    return propose(StageBlob(staging, blob_id.size, blob_id.checksum, name, reserved_bytes))


def uploading() -> Store:
    store = Store()
    store.upgrade(3)
    assert run(store, promise(FIRST), promise(SECOND)) == [1, 2]
    return store


class TestPromises:
    def test_a_staging_names_the_blob_that_it_begins_with(self) -> None:
        store = uploading()
        run(store, part(2, b"loose"), promise(FIRST, staging=2))
        assert [store.stagings.first_blob(1, staging) for staging in (1, 2, 3)] == [FIRST, None, None]

    def test_a_proposal_turns_them_into_a_file(self) -> None:
        store = uploading()
        assert (store.stagings.promised, [*store.stagings.reservations.values()]) == (
            {FIRST, SECOND},
            [{b"x": MIB + 5}],
        )
        assert [*store.apply(0, 1, BytesIO(with_blobs((FIRST, SECOND), encode(write(b"x", 1)))))] == [1]
        assert [extent.blob.id for extent in extents_of(store.lookup(b"x").content)] == [FIRST, SECOND]
        assert not store.stagings.promised
        assert not store.stagings.reservations

    @pytest.mark.parametrize("end", ["drop", "session", "deadline", "replaced"])
    def test_they_hold_their_blobs_until_the_staging_ends(self, end: str) -> None:
        store = uploading()
        assert not store.sealer.has_freed(FIRST)
        if end == "drop":
            run(store, drop(1))
        elif end == "session":
            store.end_session(1)
        elif end == "deadline":
            store.advance(store.next_deadline_us())
        else:
            run(store, part(2, b"other"), propose(CopyStaging(2, 1)))
        assert store.sealer.has_freed(FIRST)
        assert not store.sealer.has_freed(FIRST._replace(number=3))
        assert not store.stagings.promised

    def test_a_snapshot_does_not_need_them_unless_a_file_has_them_too(self) -> None:
        store = uploading()
        run(store, promise(FIRST, 2, b"y"), promise(FIRST, 2, b"z"), propose(CopyStaging(1, 3)), write(b"x", 3))
        again = new_store()
        restore = again.begin_restore()
        for chunk in store.snapshot():
            restore.feed(chunk)
        assert {blob.id for blob in restore.blobs} == {FIRST, SECOND}
        assert len(restore.promised) == 4
        restore.finish()
        assert again.stagings.staged() == store.stagings.staged()

    @pytest.mark.parametrize("fields", [[1, 2, b"x", 1], [1, 1, "x", 1], [1, 1, b"x", -1], [1, 1]])
    def test_an_invalid_reservation_is_noticed(self, fields: list) -> None:
        chunks = [*uploading().snapshot()]
        chunks[[cbor2.loads(chunk)[0] for chunk in chunks].index(RESERVED)] = cbor2.dumps([RESERVED, *fields])
        with pytest.raises(BadSnapshot):
            restored(chunks)

    @pytest.mark.parametrize("fields", [(0, 0, 0), (BLOB_BYTES_MAX + 1, 0, 0), (1, 1 << 32, 0), (1, -1, 0), (1, 0, -1)])
    def test_an_impossible_blob_is_refused(self, fields: tuple[int, int, int]) -> None:
        size, checksum, reserved_bytes = fields
        assert run(new_store(), propose(StageBlob(1, size, checksum, b"x", reserved_bytes))) == [STAGING_LOST]


class TestPrefixOfBatches:
    BATCH = with_blobs((FIRST, SECOND), encode(write(b"x", 1)))

    def test_it_names_the_blobs(self) -> None:
        assert (blobs_in(self.BATCH), blobs_in(encode(write(b"x")))) == ((FIRST, SECOND), ())

    @pytest.mark.parametrize("batch", [BATCH[:1], BATCH[:20], BATCH[:37], with_blobs((BlobId(1, 0, 0),), b"\2\xff")])
    def test_a_damaged_one_is_refused(self, batch: bytes) -> None:
        with pytest.raises(BadBatch):
            new_store().apply(0, 1, BytesIO(batch))


def with_source(cluster_version: int = 3) -> Store:
    store = new_store(cluster_version=cluster_version)
    run(store, write(b"source", bytes(BLOB_BYTES_MAX + MIB)))
    return store


def copy_range(name: bytes, start: int, length: int, number: int = 1):
    return propose(CopyPart(b"source", -1, start, length, name, b"id", number, MAX_FILE_BYTES))


def assemble(name: bytes, *ranges: tuple[int, int]) -> list:
    parts = [copy_range(name, *each, number) for number, each in enumerate(ranges, 1)]
    numbers = b" ".join(b"%d" % number for number in range(1, len(ranges) + 1))
    complete = CompleteUpload(name, b"id", 99, numbers, MAX_FILE_BYTES)
    return [propose(BeginUpload(name, b"id")), *parts, propose(complete)]


def used_bytes(store: Store) -> int:
    found = store.table.quotas.by_prefix[b"q/"]
    return found.used_bytes + found.unused_bytes


class TestQuotasCountWholeBlobs:
    def test_a_byte_of_a_blob_counts_as_the_blob(self) -> None:
        store = with_source()
        run(store, quota(b"q/", BLOB_BYTES_MAX + MIB), *assemble(b"q/a", (0, 1)))
        assert used_bytes(store) == BLOB_BYTES_MAX
        assert run(store, *assemble(b"q/b", (0, 1)))[1] == OVER_QUOTA
        assert run(store, copy(b"q/a", b"q/c")) == [OVER_QUOTA]
        assert run(store, together(delete(b"q/a"), write(b"q/c", bytes(BLOB_BYTES_MAX)))) == [store.version]

    def test_a_copy_in_ranges_counts_no_more_than_its_source(self) -> None:
        store, size = with_source(), BLOB_BYTES_MAX + MIB
        run(store, quota(b"q/", size), *assemble(b"q/a", (0, 3_000_000), (3_000_000, 1_500_000), (4_500_000, size)))
        assert used_bytes(store) == store.lookup(b"q/a").size == size

    def test_they_do_so_from_the_upgrade_on(self) -> None:
        store = with_source(2)
        run(store, quota(b"q/", 10), *assemble(b"q/a", (0, 1)), *assemble(b"q/b", (BLOB_BYTES_MAX, 1))[:2])
        assert used_bytes(store) == used_bytes(restored(store.snapshot(), 2)) == 2
        store.upgrade(3)
        assert used_bytes(store) == BLOB_BYTES_MAX + MIB

    NAMES = st.sampled_from([b"q/a", b"q/b", b"a"])
    RANGES = st.tuples(st.sampled_from([0, MIB, BLOB_BYTES_MAX - 1]), st.sampled_from([1, MIB, BLOB_BYTES_MAX]))
    CHANGES = st.one_of(
        st.builds(copy, NAMES, NAMES),
        st.builds(rename, NAMES, NAMES),
        st.builds(rename_all, st.just(b"q/"), st.just(b"q/a")),
        st.builds(delete, NAMES),
        st.builds(touch, NAMES, st.just(1)),
        st.builds(write, NAMES, st.sampled_from([b"small", bytes(PIECE_BYTES + 1)])),
        st.builds(append, NAMES, st.sampled_from([b"small", bytes(PIECE_BYTES + 1)])),
    )
    STEPS = st.one_of(
        st.lists(CHANGES, min_size=1, max_size=3).map(lambda changes: [together(*changes)]),
        CHANGES.map(lambda change: [change]),
        st.builds(lambda name, ranges: assemble(name, *ranges), NAMES, st.lists(RANGES, min_size=1, max_size=2)),
        st.builds(lambda name, each: assemble(name, each)[:2], NAMES, RANGES),
        NAMES.map(lambda name: [propose(PutPart(name, b"id", 3, b"part", MAX_FILE_BYTES))]),
        NAMES.map(lambda name: [propose(AbortUpload(name, b"id"))]),
        st.just([quota(b"q/", 1 << 40)]),
    )
    SOURCE = tuple(with_source().snapshot())

    @given(st.lists(STEPS, max_size=10))
    def test_the_count_is_always_that_of_a_recount(self, steps: list) -> None:
        store = restored(self.SOURCE)
        run(store, quota(b"q/", 3 * BLOB_BYTES_MAX), *assemble(b"q/a", (5, 5)))
        for number, proposals in enumerate(steps):
            run(store, *proposals, clock_us=number * 400_000)
        ropes = [pieces_of(store.lookup(name).content) for name in store.table.names_with(b"q/")]
        uploads = [upload.parts.values() for upload in store.multipart.scan((b"q/",))]
        ropes += [[piece for each in parts for piece in pieces_of(each.content)] for parts in uploads]
        wanted = sum(size_of(tuple(rope)) + unused_bytes(rope) for rope in ropes)
        assert used_bytes(store) == used_bytes(restored(store.snapshot())) == wanted
