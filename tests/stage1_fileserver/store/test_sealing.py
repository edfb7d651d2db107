"""Large content goes into blobs, the same on every server, and snapshots only name them."""

from __future__ import annotations

import gc
from random import Random

import cbor2
import pytest

from fileserver.model.commands import ForgetContent, Increment, Prepend
from fileserver.model.content.blobs import BLOB_BYTES_MAX, BlobId
from fileserver.model.content.contents import PIECE_BYTES, bytes_of, extents_of, pieces_of
from fileserver.model.errors import STAGING_LOST
from fileserver.store.formats.columns import pack_numbers
from fileserver.store.formats.snapshot_chunks import BLOBS, CURRENT_LINEAGES, LINEAGE, PIECES, PLAIN, ROPE, BadSnapshot
from fileserver.store.store import Store
from fileserver.store.tables.history.history import GRACE_US, History
from tests.support.store.commands import (
    append,
    begin_import,
    content_of_file,
    copy,
    delete,
    end_import,
    new_store,
    part,
    propose,
    restored,
    run,
    seal,
    together,
    write,
)

LARGE = Random(0).randbytes(2 * PIECE_BYTES + 7)


def own_store(history_bytes: int = 0, cluster_version: int = 2) -> Store:
    """Return a store that shares no blobs with others."""
    store = Store(History(history_bytes))
    store.upgrade(cluster_version)
    return store


def load(store: Store, chunks: list[bytes]) -> list[BlobId]:
    restore = store.begin_restore()
    for chunk in chunks:
        restore.feed(chunk)
    restore.finish()
    return [blob.id for blob in restore.blobs]


def blobs_of(store: Store, name: bytes) -> list[BlobId]:
    return [extent.blob.id for extent in extents_of(store.lookup(name).content)]


def loose_bytes(store: Store, name: bytes) -> int:
    return sum(len(piece) for piece in pieces_of(store.lookup(name).content) if isinstance(piece, bytes))


def test_only_large_content_is_sealed() -> None:
    store = new_store()
    run(store, write(b"small", LARGE[:PIECE_BYTES]), write(b"large", bytes(BLOB_BYTES_MAX + 1)))
    assert blobs_of(store, b"small") == []
    assert [blob_id[:2] for blob_id in blobs_of(store, b"large")] == [(1, BLOB_BYTES_MAX), (2, 1)]


def test_a_growing_file_keeps_little_in_memory() -> None:
    store = new_store()
    for start in range(0, len(LARGE), 20_000):
        run(store, append(b"log", LARGE[start : start + 20_000]))
        assert loose_bytes(store, b"log") <= PIECE_BYTES
    run(store, propose(Prepend(b"log", b"head", -1, 1 << 30, 0)))
    assert content_of_file(store, b"log") == b"head" + LARGE
    assert store.history.file(3).size == 60_000


def test_small_appends_between_large_ones_do_not_stay_in_memory() -> None:
    store = new_store()
    added = [LARGE, LARGE[:PIECE_BYTES], LARGE, LARGE[:20_000], LARGE, b"tiny", LARGE]
    for content in added:
        if content is LARGE:  # It arrives sealed.
            run(store, part(1, LARGE), seal(1, len(LARGE)), append(b"log", 1))
        else:
            run(store, append(b"log", content))
    assert content_of_file(store, b"log") == b"".join(added)
    assert loose_bytes(store, b"log") == len(b"tiny")


def test_the_size_of_large_files_is_counted() -> None:
    store = new_store()
    run(store, write(b"a", LARGE), copy(b"a", b"b"), write(b"c", b"small"))
    assert store.table.large_bytes == restored(store.snapshot()).table.large_bytes == 2 * len(LARGE)
    run(store, write(b"a", b"small"))
    run(store, delete(b"b"))
    assert store.table.large_bytes == 0


class TestUploads:
    def test_small_files_of_a_transaction_stay_in_memory(self) -> None:
        store = new_store()
        files = write(b"number", b"41"), write(b"large", LARGE), write(b"after", b"x")
        run(store, part(1, b"41" + LARGE), seal(1, len(LARGE)), part(1, b"x"), together(*files, staging=1))
        assert [loose_bytes(store, name) for name in (b"number", b"large", b"after")] == [2, 0, 1]
        assert content_of_file(store, b"large") == LARGE
        assert run(store, propose(Increment(b"number", b"1", -1, -1)))[0].content == b"42"

    @pytest.mark.parametrize(("upload", "size"), [(2, 1), (1, 0), (1, -1), (1, 4)])
    def test_only_loose_bytes_that_are_there_are_sealed(self, upload: int, size: int) -> None:
        store = new_store()
        run(store, part(1, LARGE), seal(1, len(LARGE)), part(1, b"end"), seal(upload, size), write(b"x", 1))
        assert (content_of_file(store, b"x"), loose_bytes(store, b"x")) == (LARGE + b"end", 3)

    def test_a_command_never_reads_a_blob(self) -> None:
        store = new_store()
        run(store, begin_import(b"backup", 1), part(1, b"quota 1 1 a\n"), seal(1, 12))
        assert run(store, end_import(b"backup", 1)) == [STAGING_LOST]

    def test_an_upload_continues_after_a_snapshot(self) -> None:
        store = new_store()
        run(store, part(1, LARGE), seal(1, len(LARGE)), part(1, b"ab"))
        again = restored(store.snapshot())
        for each in store, again:
            run(each, part(1, b"c"), seal(1, 3), write(b"x", 1))
        assert blobs_of(again, b"x") == blobs_of(store, b"x")
        assert content_of_file(again, b"x") == LARGE + b"abc"


class TestLifetime:
    def freed_by(self, store: Store) -> list[BlobId]:
        freed: list[BlobId] = []
        store.sealer.table.on_freed = freed.append
        store.sealer.table.forget_freed()
        return freed

    def test_a_blob_lasts_until_its_last_user_is_gone(self) -> None:
        store = own_store(history_bytes=1000)
        run(store, write(b"a", LARGE), copy(b"a", b"b"))
        ids, view = blobs_of(store, b"a"), store.view(b"b")
        run(store, delete(b"a"), delete(b"b"))
        store.advance(GRACE_US)
        assert self.freed_by(store) == []
        assert view.saved_bytes < 1000  # A dump isn't ended for memory that it doesn't take.
        view.close()
        assert self.freed_by(store) == ids
        assert (store.sealer.table.get(ids[0]), store.sealer.table.ids()) == (None, [])

    def test_a_late_report_from_another_thread_does_not_free_a_blob_that_is_back(self) -> None:
        store = own_store()
        table, blob_id = store.sealer.table, BlobId(1, 1, 0)
        table.open(blob_id)
        late = table.freed.pop()
        blob = table.open(blob_id)
        table.freed.append(late)
        assert (self.freed_by(store), table.get(blob_id)) == ([], blob)

    def test_a_finished_snapshot_holds_nothing(self) -> None:
        store = own_store()
        run(store, write(b"a", LARGE))
        ids = blobs_of(store, b"a")
        load(store, [*store.snapshot()])
        run(store, delete(b"a"))
        assert self.freed_by(store) == ids

    def test_restoring_keeps_what_is_in_memory(self) -> None:
        store = own_store()
        run(store, write(b"a", LARGE))
        load(store, [*store.snapshot()])
        assert content_of_file(store, b"a") == LARGE


class TestSnapshots:
    def long_file(self) -> Store:
        store = new_store(History(0))
        for number in range(300):
            run(store, part(1, b"%03d" % number), seal(1, 3))
        run(store, write(b"a", 1))
        return store

    def test_they_name_blobs_without_their_bytes(self) -> None:
        store, other = own_store(1 << 20), own_store(1 << 20)
        run(store, write(b"old", LARGE[1:]), write(b"old", LARGE), append(b"old", b"!"))
        chunks = [*store.snapshot()]
        assert sum(map(len, chunks)) < 1000
        assert sorted(load(other, chunks)) == store.sealer.table.ids()
        assert other.lookup(b"old") == store.lookup(b"old")

    def test_copies_of_a_long_file_take_little_room(self) -> None:
        store = self.long_file()
        size = sum(map(len, store.snapshot()))
        run(store, *[copy(b"a", b"%d" % number) for number in range(10)])
        assert sum(map(len, store.snapshot())) < 1.5 * size
        again = restored(store.snapshot())
        assert again.lookup(b"0").content is again.lookup(b"9").content
        assert content_of_file(again, b"9") == content_of_file(store, b"a")

    @pytest.mark.parametrize(
        "chunk",
        [
            *([PIECES, extent] for extent in ([0, 3, 0], [301, 3, 0], [1, 0, 0], [1, 3, 1 << 32], [1, 3, 0, 2, 4])),
            *([PIECES, extent] for extent in ([1, 3], [1, 3, 0, 1], [1, 3, "x"], [1, BLOB_BYTES_MAX + 1, 0])),
            *([ROPE, 0], [ROPE, -1], [ROPE], [BLOBS, 1, 0]),
            *(
                [PLAIN, b"\1", *(pack_numbers([field]) for field in blob_id)]
                for blob_id in ([0, 3, 0], [301, 3, 0], [1, 0, 0], [1, 3, 1 << 32], [1, BLOB_BYTES_MAX + 1, 0])
            ),
            *([PLAIN], [PLAIN, b"", 0, 0, 0], [PLAIN, b"\2", *[pack_numbers([1])] * 3]),
        ],
    )
    def test_bad_references_are_refused(self, chunk: list) -> None:
        header, blobs, *_ = self.long_file().snapshot()
        restore = own_store().begin_restore()
        restore.feed(header)
        restore.feed(blobs)
        with pytest.raises(BadSnapshot):
            restore.feed(cbor2.dumps(chunk))


class TestPhotos:
    """Many files of one blob each, between others."""

    def album(self, cluster_version: int = 3) -> Store:
        store = own_store(1 << 30, cluster_version)
        run(store, write(b"0", LARGE), append(b"0", b"loose end"), write(b"25-small", b"text"))
        for number in range(1, 50):
            run(store, part(1, b"photo %d" % number), seal(1, 7 + (number > 9)), write(b"%d" % number, 1))
        run(store, write(b"30", bytes(2 * BLOB_BYTES_MAX + 1)), copy(b"30", b"copy"), delete(b"7"))
        return store

    def test_they_share_chunks_and_come_back_unchanged(self) -> None:
        store = self.album()
        chunks = [*store.snapshot()]
        assert len(chunks) < 25
        again = own_store(1 << 30, 3)
        assert {*load(again, chunks)} == {*store.sealer.table.ids()}
        assert again.table.files == store.table.files
        assert again.table.resident_bytes == store.table.resident_bytes
        assert [*again.history.changes(1, 100)] == [*store.history.changes(1, 100)]
        assert [*again.snapshot()] == chunks

    def test_the_history_knows_what_it_takes(self) -> None:
        store = self.album()
        assert store.history.size_bytes < PIECE_BYTES, "current files have nearly all content"
        run(store, delete(b"copy"), delete(b"30"))
        assert 2 * BLOB_BYTES_MAX < store.history.size_bytes < 5 * BLOB_BYTES_MAX

    def test_a_run_with_the_number_of_another_is_noticed(self) -> None:
        chunks = [*self.album().snapshot()]
        place = [cbor2.loads(chunk)[0] for chunk in chunks].index(LINEAGE)
        _, _, *rest = cbor2.loads(chunks[place])
        chunks[place] = cbor2.dumps([LINEAGE, 0, *rest])
        with pytest.raises(BadSnapshot, match="no number of its own"):
            load(own_store(1 << 30, 3), chunks)

    @pytest.mark.parametrize("kind", [PLAIN, CURRENT_LINEAGES])
    @pytest.mark.parametrize("times", [0, 2])
    def test_a_chunk_that_is_missing_or_repeated_is_noticed(self, kind: int, times: int) -> None:
        chunks = [*self.album().snapshot()]
        place = [cbor2.loads(chunk)[0] for chunk in chunks].index(kind)
        chunks[place : place + 1] = [chunks[place]] * times
        with pytest.raises(BadSnapshot):
            load(own_store(1 << 30, 3), chunks)


def test_forgetting_content_frees_the_blobs_of_deleted_files() -> None:
    store = own_store(history_bytes=1 << 30)
    run(store, write(b"a", LARGE), delete(b"a"), write(b"b", LARGE), delete(b"b"))
    for last_version, numbers in ((1, [1, 2]), (2, [2]), (99, [])):
        run(store, propose(ForgetContent(last_version)))
        store.sealer.table.forget_freed()
        assert [blob_id.number for blob_id in store.sealer.table.ids()] == numbers
        assert (store.version, store.history.first_with_content) == (4, 1)
    assert len([*store.history.changes(1, 5)]) == 4


class TestUpgrade:
    def test_the_history_keeps_no_second_copy(self) -> None:
        store = own_store(history_bytes=1 << 30, cluster_version=1)
        run(store, write(b"written", LARGE), append(b"appended", LARGE[1:]))
        store.upgrade(2)
        assert sum(map(len, store.snapshot())) < 2000
        assert [bytes_of(store.history.content(version)) for version in (1, 2)] == [LARGE, LARGE[1:]]

    def old_store(self, piece_bytes: int) -> Store:
        store = own_store(cluster_version=1)
        run(store, write(b"b", LARGE[1:]), write(b"small", b"x"))
        for start in range(0, len(LARGE), piece_bytes):
            run(store, append(b"a", LARGE[start : start + piece_bytes]))
        assert store.sealer.table.ids() == []
        return store

    def test_all_servers_seal_the_same_blobs_however_they_get_there(self) -> None:
        in_steps, at_once, by_snapshot = stores = [self.old_store(size) for size in (70_000, 100_000, PIECE_BYTES)]
        for store in stores:
            store.upgrade(2)
        steps = 0
        while not in_steps.begin_to_advance(1):
            steps += 1
            assert content_of_file(in_steps, b"a") == LARGE
        assert (steps, in_steps.is_migrating, at_once.is_migrating) == (2, False, True)
        load(by_snapshot, [*by_snapshot.snapshot()])
        for store in stores:
            run(store, write(b"c", LARGE))
            assert [blobs_of(store, name)[0].number for name in (b"a", b"b", b"c")] == [1, 2, 3]
            assert store.sealer.table.ids() == in_steps.sealer.table.ids()


def test_a_closed_view_keeps_no_blob_of_the_files_that_a_snapshot_has_replaced() -> None:
    store = own_store()
    run(store, write(b"large", LARGE))
    (blob_id,) = blobs_of(store, b"large")
    view = store.view()
    view.close()
    load(store, [*own_store().snapshot()])
    assert store.sealer.table.get(blob_id) is None
    assert view.next_slice(1) == []


def test_a_state_that_a_snapshot_replaces_is_freed_without_the_garbage_collector() -> None:
    store, empty = own_store(1 << 30, 3), [*own_store(1 << 30, 3).snapshot()]
    gc.disable()
    try:
        run(store, write(b"a", LARGE), write(b"b", LARGE), delete(b"b"), part(1, LARGE), seal(1, len(LARGE)))
        load(store, [*store.snapshot()])
        load(store, empty)
        store.sealer.table.forget_freed()
        assert store.sealer.table.ids() == []
    finally:
        gc.enable()
