"""Snapshots: restored stores equal the original, and damaged snapshots are refused."""

from __future__ import annotations

import cbor2
import pytest
from hypothesis import given
from hypothesis import strategies as st

from fileserver.model.access.users import Author
from fileserver.model.commands import (
    Write,
)
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.files import FLAGS_MAX, Attributes, with_flags
from fileserver.store.formats.released.record_chunks import FORMAT
from fileserver.store.formats.snapshot import CHUNK_BYTES_MAX, FILES_PER_CHUNK
from fileserver.store.formats.snapshot_chunks import (
    BLOBS,
    CHANGES,
    END,
    FILE_COLUMNS,
    FILES,
    HEADER,
    HISTORY,
    IN_PIECES,
    NET,
    PIECES,
    QUOTAS,
    REPLACED,
    STAGING,
    USERS,
    WRITES,
    BadSnapshot,
)
from fileserver.store.store import Store
from raftnode.versions import ReleaseTooOld
from tests.support.store.commands import (
    SECOND_US,
    append,
    by,
    content_of_file,
    delete,
    new_store,
    once,
    part,
    propose,
    restored,
    run,
    touch,
    write,
)

ONE = (1).to_bytes(8, "little")
"""A column with one version."""


def piece(letter: bytes) -> bytes:
    return letter * PIECE_BYTES


def busy_store() -> Store:
    """A store with something of each kind in it."""
    store = new_store()
    run(store, *(write(b"file/%04d" % number, b"%d" % number, exptime=number % 3) for number in range(40)))
    run(store, part(1, piece(b"1")), part(1, piece(b"2")), part(1, b"3"), write(b"file/0005", 1))
    run(store, append(b"file/0005", b"tail"), append(b"file/0006", piece(b"x")), write(b"empty"))
    run(store, part(2, b"staged"), part(4, b""), part(-1, b"below 0"), session=1)
    run(store, *(part(9, piece(b"%d" % number)) for number in range(3)), session=2)
    run(store, delete(b"file/0007"), touch(b"file/0008", 77), clock_us=SECOND_US)
    return store


def test_a_restored_store_behaves_like_the_original() -> None:
    original = busy_store()
    copy = restored(list(original.snapshot()))
    for _ in range(2):
        assert copy.state_hash() == original.state_hash()
        assert (copy.version, copy.clock_us, copy.files, copy.bytes, copy.next_deadline_us()) == (
            original.version,
            original.clock_us,
            original.files,
            original.bytes,
            original.next_deadline_us(),
        )
        assert list(copy.snapshot()) == list(original.snapshot())
        assert copy.view().next_slice(1000) == original.view().next_slice(1000)
        for store in (original, copy):
            run(store, append(b"file/0005", 9), write(b"new", 4), clock_us=2 * SECOND_US, session=2)
            run(store, append(b"empty", 2), write(b"new", 4), session=1)
    assert content_of_file(copy, b"empty") == b"staged"


def test_the_order_in_which_uploads_start_does_not_matter() -> None:
    """The hash and the snapshot are ordered by session and upload number."""
    one, other = new_store(), new_store()
    for session, upload in [(1, 1), (1, 2), (2, 1)]:
        run(one, part(upload, b"piece"), session=session)
    for session, upload in [(2, 1), (1, 2), (1, 1)]:
        run(other, part(upload, b"piece"), session=session)
    assert one.state_hash() == other.state_hash()
    assert list(one.snapshot()) == list(other.snapshot())


TEXTS = st.sampled_from(["", "content-type", "z", "é\0"])
ATTRIBUTES = st.dictionaries(TEXTS.filter(bool), TEXTS, max_size=3).map(lambda pairs: (*pairs.items(),))


@given(st.lists(st.builds(with_flags, st.sampled_from([0, 1, FLAGS_MAX]), ATTRIBUTES.map(sorted)), max_size=20))
def test_attributes_come_back(attributes: list[Attributes]) -> None:
    store = new_store()
    run(store, *(propose(Write(b"%02d" % number, b"", 0, each)) for number, each in enumerate(attributes)))
    copy = restored(store.snapshot())
    assert [file.attributes for _, file in copy.view().next_slice(99)] == attributes
    assert copy.state_hash() == store.state_hash()


def test_the_digest_covers_attributes() -> None:
    stores = [new_store() for _ in range(4)]
    for store, attributes in zip(stores, [(), (("a", "b"),), (("a", "c"),), (("ab", ""),)], strict=True):
        run(store, propose(Write(b"x", b"", 0, attributes)))
    assert len({store.state_hash() for store in stores}) == len(stores)


def test_a_restore_keeps_the_cluster_version() -> None:
    assert restored(new_store(cluster_version=1).snapshot()).cluster_version == new_store().cluster_version > 1


def test_a_deleted_file_to_which_nothing_was_appended() -> None:
    """Its content is in the history, and is empty."""
    store = new_store()
    run(store, append(b"x", b""), delete(b"x"))
    assert restored(store.snapshot()).state_hash() == store.state_hash()


def test_an_empty_store() -> None:
    chunks = list(new_store().snapshot())
    assert [cbor2.loads(chunk)[0] for chunk in chunks] == [HEADER, BLOBS, NET, HISTORY, END]
    assert restored(chunks).state_hash() == new_store().state_hash()


def test_a_restore_replaces_what_was_there() -> None:
    store = busy_store()
    restore = store.begin_restore()
    before = store.state_hash()
    other = new_store()
    run(other, write(b"only", b"this"))
    for chunk in other.snapshot():
        restore.feed(chunk)
        assert store.state_hash() == before
    restore.finish()
    assert store.state_hash() == other.state_hash()
    assert [name for name, _ in store.view().next_slice(9)] == [b"only"]


def test_later_changes_are_not_in_it() -> None:
    store = busy_store()
    unchanged = list(store.snapshot())
    snapshot = store.snapshot()
    chunks = []
    for number, chunk in enumerate(snapshot):
        chunks.append(chunk)
        run(store, delete(b"file/%04d" % (39 - number)), append(b"file/0005", b"more"), write(b"file/new%d" % number))
        run(store, part(9, b"more"), session=2)
    assert chunks == unchanged


def test_a_closed_snapshot_has_no_more_chunks() -> None:
    store = busy_store()
    snapshot = store.snapshot()
    next(snapshot)
    snapshot.close()
    snapshot.close()
    assert list(snapshot) == []


def test_chunks_are_of_bounded_size() -> None:
    store = new_store()
    run(store, *(write(b"big%d" % number * 60, piece(b"x")) for number in range(3)))
    run(store, *(write(b"small%d" % number, b"y" * 1000) for number in range(300)))
    run(store, *(write(b"tiny%d" % number) for number in range(2 * FILES_PER_CHUNK)))
    run(store, write(b"a", b"r" * (9 * PIECE_BYTES + 1)), write(b"z", b"r" * (2 * PIECE_BYTES)))
    chunks = list(store.snapshot())
    assert max(map(len, chunks)) <= CHUNK_BYTES_MAX
    assert (
        max(len(cbor2.loads(chunk)[1]) for chunk in chunks if cbor2.loads(chunk)[0] == FILE_COLUMNS) <= FILES_PER_CHUNK
    )
    assert len(chunks) < 30
    assert restored(chunks).state_hash() == store.state_hash()


def test_long_attributes_and_names_fit_into_chunks() -> None:
    store = new_store()
    run(store, *(propose(Write(b"%d" % number, b"", 0, (("a", "x" * 8000),))) for number in range(100)))
    run(store, *[by(Author(b"a" * 255), write(b"n" * 255, bytes(512), exptime=10**12))] * 1000)
    assert max(map(len, store.snapshot())) <= CHUNK_BYTES_MAX


class TestBadSnapshots:
    """Errors are detected, and leave the store unchanged."""

    @pytest.mark.parametrize("missing", ["header", "upload", "pieces", "files", "end"])
    def test_a_missing_chunk(self, missing: str) -> None:
        chunks = list(busy_store().snapshot())
        kinds = [cbor2.loads(chunk)[0] for chunk in chunks]
        place = {
            "header": 0,
            "upload": kinds.index(STAGING),
            "pieces": kinds.index(PIECES, kinds.index(FILE_COLUMNS)),
            "files": kinds.index(FILE_COLUMNS),
            "end": -1,
        }[missing]
        del chunks[place]
        self.check_refused(chunks)

    def test_a_chunk_twice(self) -> None:
        chunks = list(busy_store().snapshot())
        for place in range(len(chunks)):
            self.check_refused([*chunks[: place + 1], *chunks[place:]])

    def test_a_client_twice(self) -> None:
        store = new_store()
        run(store, once(b"anna", 1, write(b"x")))
        header, blobs, clients, *others = store.snapshot()
        self.check_refused([header, blobs, clients, clients, *others])

    @pytest.mark.parametrize("kinds", [(REPLACED,), (CHANGES, WRITES), (CHANGES, WRITES, REPLACED)])
    def test_a_missing_part_of_the_history(self, kinds: tuple) -> None:
        store = new_store()
        run(store, write(b"x", b"old"), write(b"x", b"new"))
        self.check_refused([chunk for chunk in store.snapshot() if cbor2.loads(chunk)[0] not in kinds])

    def test_a_history_that_ends_before_it_begins(self) -> None:
        header, *_, end = new_store().snapshot()
        self.check_refused([header, cbor2.dumps([HISTORY, 1, 2, 2, 0]), end])

    def test_a_run_of_appends_without_its_content(self) -> None:
        store = new_store()
        run(store, append(b"x", b"line"), delete(b"x"))
        self.check_refused([chunk for chunk in store.snapshot() if cbor2.loads(chunk)[0] != PIECES])

    def test_a_chunk_after_the_end(self) -> None:
        chunks = list(busy_store().snapshot())
        self.check_refused([*chunks, cbor2.dumps((PIECES, b"x"))])

    @given(st.data())
    def test_a_damaged_byte_is_found_or_harmless(self, data: st.DataObject) -> None:
        store = new_store()
        run(store, write(b"x", b"", exptime=5), write(b"y", b""), part(1, b"piece"))
        chunks = list(store.snapshot())
        place = data.draw(st.integers(0, len(chunks) - 1))
        damaged = bytearray(chunks[place])
        damaged[data.draw(st.integers(0, len(damaged) - 1))] ^= data.draw(st.integers(1, 255))
        target = busy_store()
        before = target.state_hash()
        restore = target.begin_restore()
        try:
            for number, chunk in enumerate(chunks):
                restore.feed(bytes(damaged) if number == place else chunk)
            restore.finish()
        except (BadSnapshot, ReleaseTooOld):  # The damage may be in the name of a field.
            assert target.state_hash() == before

    @pytest.mark.parametrize(
        "chunk",
        [
            pytest.param(b"", id="nothing"),
            pytest.param(b"\x81" * 1000, id="nested deep"),
            pytest.param(cbor2.dumps(5), id="not an array"),
            pytest.param(cbor2.dumps([]), id="an empty array"),
            pytest.param(cbor2.dumps([b"FILES"]), id="a kind of bytes"),
            pytest.param(cbor2.dumps([99]), id="an unknown kind"),
            pytest.param(cbor2.dumps([HEADER, FORMAT, 0, 0, 0, 0, b"0", 0]), id="a second header"),
            pytest.param(cbor2.dumps([PIECES, 5]), id="a piece that is a number"),
            pytest.param(cbor2.dumps([PIECES, b""]), id="an empty piece"),
            pytest.param(cbor2.dumps([PIECES, piece(b"x") + b"x"]), id="a long piece"),
            pytest.param(cbor2.dumps([STAGING, 1, 1]), id="an upload with a field too few"),
            pytest.param(cbor2.dumps([STAGING, 1, 1, 0, 0, 0]), id="an upload with a field too many"),
            pytest.param(cbor2.dumps([STAGING, 1, "upload", 0]), id="an upload with a field of text"),
            pytest.param(cbor2.dumps([STAGING, 1, 1, 5]), id="an upload without its pieces"),
            pytest.param(cbor2.dumps([FILES]), id="no columns"),
            pytest.param(cbor2.dumps([FILES, [], b"", 0, []]), id="no files"),
            pytest.param(cbor2.dumps([FILES, [b"x"], ONE, 0]), id="a missing column"),
            pytest.param(cbor2.dumps([FILES, b"x", ONE, 0, [b""]]), id="names that are not an array"),
            pytest.param(cbor2.dumps([FILES, [b"x"], ONE, 0, b"c"]), id="contents that are not an array"),
            pytest.param(cbor2.dumps([FILES, [b"x", b"y"], ONE + ONE, 0, [b""]]), id="a missing content"),
            pytest.param(cbor2.dumps([FILES, ["x"], ONE, 0, [b""]]), id="text as a name"),
            pytest.param(cbor2.dumps([FILES, [b"x"], 1, 0, [b""]]), id="versions that are a number"),
            pytest.param(cbor2.dumps([FILES, [b"x"], ONE[1:], 0, [b""]]), id="a version of seven bytes"),
            pytest.param(cbor2.dumps([FILES, [b"x"], ONE, 1, [b""]]), id="deadlines that are another number than 0"),
            pytest.param(cbor2.dumps([FILES, [b"x"], ONE, False, [b""]]), id="deadlines that are false"),
            pytest.param(cbor2.dumps([FILES, [b"x"], ONE, 0, ["text"]]), id="text as a content"),
            pytest.param(cbor2.dumps([FILES, [b"x"], ONE, 0, [7]]), id="a content that is a number"),
            pytest.param(cbor2.dumps([FILES, [b"x"], ONE, 0, [IN_PIECES]]), id="a rope without pieces"),
            pytest.param(
                cbor2.dumps([FILES, [b"x", b"y"], ONE + ONE, 0, [b"", IN_PIECES]]), id="a rope that isn't the first"
            ),
            pytest.param(cbor2.dumps([FILES, [b"y", b"x"], ONE + ONE, 0, [b"", b""]]), id="names out of order"),
            pytest.param(cbor2.dumps([USERS, 1, [5, 1, b""]]), id="a number as a user's name"),
            pytest.param(cbor2.dumps([QUOTAS, [5, 1, 1]]), id="a number as the prefix of a quota"),
            pytest.param(cbor2.dumps([END, 5]), id="an end with something in it"),
        ],
    )
    def test_an_invalid_chunk(self, chunk: bytes) -> None:
        restore = new_store().begin_restore()
        restore.feed(next(new_store().snapshot()))
        with pytest.raises(BadSnapshot):
            restore.feed(chunk)

    @pytest.mark.parametrize(
        "header",
        [
            pytest.param([HEADER, FORMAT + 1, 0, 0, 0, 0, b"0", 0, 0], id="a later format without its release"),
            pytest.param([HEADER, FORMAT, 0, 0, 0, 0, b"0", 0], id="a missing field"),
            pytest.param([HEADER, FORMAT, -1, 0, 0, 0, b"0", 0, 0], id="a version below 0"),
            pytest.param([HEADER, FORMAT, False, 0, 0, 0, b"0", 0, 0], id="false as a version"),
            pytest.param([HEADER, 2, 0, 0, 0, 0, b"0", 0], id="a format that was never released"),
            pytest.param([END], id="no header"),
        ],
    )
    def test_an_invalid_header(self, header: list[int | bytes]) -> None:
        with pytest.raises(BadSnapshot):
            new_store().begin_restore().feed(cbor2.dumps(header))

    @pytest.mark.parametrize("second", [b"x", b"y"])
    def test_names_out_of_order_over_two_chunks(self, second: bytes) -> None:
        restore = new_store().begin_restore()
        restore.feed(next(new_store().snapshot()))
        restore.feed(cbor2.dumps([FILES, [b"y"], ONE, 0, [b""]]))
        with pytest.raises(BadSnapshot):
            restore.feed(cbor2.dumps([FILES, [second], ONE, 0, [b""]]))

    def test_a_wrong_version(self) -> None:
        """The digest in the header covers versions."""
        store = new_store()
        run(store, write(b"x", b"content"))
        chunks = list(store.snapshot())
        assert any(ONE in chunk for chunk in chunks)
        self.check_refused([chunk.replace(ONE, b"\2" + ONE[1:]) for chunk in chunks])

    def test_pieces_that_belong_to_no_file(self) -> None:
        restore = new_store().begin_restore()
        restore.feed(next(new_store().snapshot()))
        restore.feed(cbor2.dumps([PIECES, b"x"]))
        with pytest.raises(BadSnapshot):
            restore.feed(cbor2.dumps([FILES, [b"x"], ONE, 0, [b""]]))

    def test_nothing_at_all(self) -> None:
        with pytest.raises(BadSnapshot):
            new_store().begin_restore().finish()

    def check_refused(self, chunks: list[bytes]) -> None:
        """Restoring fails at some chunk or at the end, and leaves the store unchanged."""
        store = new_store()
        run(store, write(b"mine"))
        before = store.state_hash()
        restore = store.begin_restore()
        with pytest.raises(BadSnapshot):  # noqa: PT012 - any of them may find it
            for chunk in chunks:
                restore.feed(chunk)
            restore.finish()
        assert store.state_hash() == before
