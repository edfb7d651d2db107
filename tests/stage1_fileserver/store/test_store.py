"""The effect and the result of each command, as the documentation describes them."""

from __future__ import annotations

from io import BytesIO

import cbor2
import pytest

from fileserver.model.commands import Aborted, CopyStaging, Proposal
from fileserver.model.content.contents import PIECE_BYTES, bytes_of, loaded_pieces
from fileserver.model.errors import NOT_FOUND, STAGING_LOST, TOO_LARGE, WrongVersion
from fileserver.model.files import File
from fileserver.store.formats.batches import BadBatch
from fileserver.store.formats.snapshot_chunks import STAGING
from fileserver.store.store import Store
from tests.support.store.commands import (
    SECOND_US,
    append,
    cas,
    check,
    content_of_file,
    delete,
    drop,
    encode,
    made_by,
    new_store,
    once,
    part,
    propose,
    run,
    together,
    touch,
    write,
)

pytestmark = pytest.mark.core

BIG = bytes(range(256)) * 512 * 5
"""Five full pieces."""


@pytest.fixture
def store() -> Store:
    return new_store()


def parts(upload: int, content: bytes) -> list[Proposal]:
    """Return the commands that stage a content."""
    return [part(upload, content[start : start + PIECE_BYTES]) for start in range(0, len(content), PIECE_BYTES)]


def file_x(version: int, deadline_us: int, content: bytes) -> File:
    """Return a file without attributes."""
    return File(version, deadline_us, len(content), content)


def test_a_new_store_is_empty(store: Store) -> None:
    assert (store.version, store.clock_us, store.files, store.bytes) == (0, 0, 0, 0)
    assert store.lookup(b"x") is None
    assert store.next_deadline_us() is None
    assert store.view().next_slice(10) == []


class TestWrite:
    def test_creates_and_replaces(self, store: Store) -> None:
        assert run(store, write(b"x", b"one")) == [1]
        assert store.lookup(b"x") == file_x(1, 0, b"one")
        assert run(store, write(b"x", b"three", exptime=60), clock_us=7) == [2]
        assert store.lookup(b"x") == file_x(2, 7 + 60 * SECOND_US, b"three")
        assert (store.files, store.bytes) == (1, 5)

    def test_versions_count_all_files_without_gaps(self, store: Store) -> None:
        assert run(store, write(b"x"), write(b"y"), write(b"x")) == [1, 2, 3]
        assert run(store, delete(b"x"), write(b"x")) == [0, 5]
        assert store.version == 5

    def test_takes_any_bytes(self, store: Store) -> None:
        content = bytes(range(256)) + b"\r\n\0"
        run(store, write("naïve/名".encode(), content))
        assert content_of_file(store, "naïve/名".encode()) == content

    def test_cuts_a_long_content_into_pieces(self, store: Store) -> None:
        run(store, write(b"x", BIG + b"z"))
        file = store.lookup(b"x")
        assert file is not None
        assert file.size == len(BIG) + 1
        assert content_of_file(store, b"x") == BIG + b"z"
        assert [*map(len, loaded_pieces(file.content))] == [PIECE_BYTES] * 5 + [1]

    def test_keeps_a_content_of_exactly_one_piece_as_bytes(self, store: Store) -> None:
        run(store, write(b"x", b"z" * PIECE_BYTES))
        file = store.lookup(b"x")
        assert file is not None
        assert file.content == b"z" * PIECE_BYTES


class TestCas:
    def test_replaces_the_version_named(self, store: Store) -> None:
        run(store, write(b"x", b"one"))
        assert run(store, cas(b"x", 1, b"two", exptime=3)) == [2]
        assert content_of_file(store, b"x") == b"two"
        assert store.next_deadline_us() == 3 * SECOND_US

    def test_with_another_version_is_refused_with_the_current_one(self, store: Store) -> None:
        run(store, write(b"x", b"one"), write(b"x", b"two"))
        assert run(store, cas(b"x", 1, b"three"), cas(b"x", 3, b"three")) == [WrongVersion(2)] * 2
        assert content_of_file(store, b"x") == b"two"
        assert store.version == 2

    def test_with_version_0_creates(self, store: Store) -> None:
        assert run(store, cas(b"x", 0, b"one")) == [1]
        assert run(store, cas(b"x", 0, b"two")) == [WrongVersion(1)]
        assert content_of_file(store, b"x") == b"one"

    def test_on_a_missing_file_creates_nothing(self, store: Store) -> None:
        assert run(store, cas(b"x", 1, b"one")) == [NOT_FOUND]
        assert (store.version, store.files) == (0, 0)

    def test_does_not_match_a_file_deleted_and_made_again(self, store: Store) -> None:
        run(store, write(b"x", b"same"), delete(b"x"), write(b"x", b"same"))
        assert run(store, cas(b"x", 1)) == [WrongVersion(3)]


class TestDelete:
    def test_removes_the_file_and_takes_a_version(self, store: Store) -> None:
        run(store, write(b"x", b"one", exptime=9), write(b"y", b"two"))
        assert run(store, delete(b"x")) == [0]
        assert store.lookup(b"x") is None
        assert (store.version, store.files, store.bytes) == (3, 1, 3)
        assert store.next_deadline_us() is None

    def test_may_name_the_version(self, store: Store) -> None:
        run(store, write(b"x"), write(b"y"))
        assert run(store, delete(b"x", 2), delete(b"x", 0), delete(b"x", 1)) == [
            WrongVersion(1),
            WrongVersion(1),
            0,
        ]

    def test_of_a_missing_file_changes_nothing(self, store: Store) -> None:
        assert run(store, delete(b"x"), delete(b"x", 5)) == [NOT_FOUND] * 2
        assert store.version == 0


class TestAppend:
    def test_creates_and_adds(self, store: Store) -> None:
        assert run(store, append(b"x", b"one"), append(b"x", b"two"), append(b"x", b"")) == [1, 2, 3]
        assert store.lookup(b"x") == File(3, 0, 6, b"onetwo", origin=made_by(1))
        assert store.bytes == 6

    def test_up_to_the_limit_and_not_beyond(self, store: Store) -> None:
        assert run(store, append(b"x", b"12345", max_file_bytes=4)) == [TOO_LARGE]
        assert run(store, append(b"x", b"123", max_file_bytes=4), append(b"x", b"4", max_file_bytes=4)) == [1, 2]
        assert run(store, append(b"x", b"5", max_file_bytes=4)) == [TOO_LARGE]
        assert content_of_file(store, b"x") == b"1234"

    def test_many_small_ones_make_few_pieces(self, store: Store) -> None:
        piece = b"0123456789" * 1000
        for _ in range(100):
            run(store, append(b"x", piece))
        file = store.lookup(b"x")
        assert file is not None
        assert content_of_file(store, b"x") == piece * 100
        assert len(file.content) == 8  # of 13 x 10,000 bytes, and the rest

    def test_of_an_upload(self, store: Store) -> None:
        run(store, write(b"x", b"head"), *parts(1, BIG))
        assert run(store, append(b"x", 1), append(b"x", b"tail")) == [2, 3]
        file = store.lookup(b"x")
        assert file is not None
        assert content_of_file(store, b"x") == b"head" + BIG + b"tail"
        assert file.size == len(BIG) + 8

    def test_leaves_what_was_read_before_alone(self, store: Store) -> None:
        run(store, write(b"x", BIG))
        before = store.lookup(b"x")
        run(store, append(b"x", b"tail"))
        assert before is not None
        assert bytes_of(before.content) == BIG


def test_touch_of_a_missing_file(store: Store) -> None:
    assert run(store, touch(b"x", 5)) == [NOT_FOUND]
    assert store.version == 0


class TestUploads:
    def test_a_copy_of_an_upload_is_independent(self, store: Store) -> None:
        run(store, part(1, b"a"), propose(CopyStaging(1, 2)), part(1, b"b"), propose(CopyStaging(3, 4)))
        assert run(store, write(b"x", 2), write(b"y", 1), write(b"z", 4)) == [1, 2, STAGING_LOST]
        assert (content_of_file(store, b"x"), content_of_file(store, b"y")) == (b"a", b"ab")

    def test_a_staged_content_is_used_by_its_command(self, store: Store) -> None:
        assert run(store, *parts(9, BIG), write(b"x", 9)) == [0, 0, 0, 0, 0, 1]
        file = store.lookup(b"x")
        assert file is not None
        assert file.size == len(BIG)
        assert content_of_file(store, b"x") == BIG
        assert run(store, write(b"x", 9)) == [STAGING_LOST]

    def test_a_short_one_is_plain_bytes(self, store: Store) -> None:
        run(store, part(1, b"ab"), part(1, b""), part(1, b"cd"), write(b"x", 1))
        assert store.lookup(b"x") == file_x(1, 0, b"abcd")

    def test_an_empty_one_is_empty(self, store: Store) -> None:
        assert run(store, part(1, b""), write(b"x", 1)) == [0, 1]
        assert store.lookup(b"x") == file_x(1, 0, b"")

    def test_sessions_do_not_see_each_others(self, store: Store) -> None:
        run(store, part(1, b"of one"), session=1)
        run(store, part(1, b"of two"), session=2)
        assert run(store, cas(b"x", 0, 1), session=3) == [STAGING_LOST]
        assert run(store, cas(b"x", 0, 1), session=2) == [1]
        assert run(store, append(b"x", 1), session=1) == [2]
        assert content_of_file(store, b"x") == b"of twoof one"

    def test_end_with_their_session(self, store: Store) -> None:
        run(store, part(1, b"a"), part(2, b"b"), session=1)
        run(store, part(1, b"c"), session=2)
        store.end_session(1)
        store.end_session(5)
        assert run(store, append(b"x", 1), write(b"x", 2), session=1) == [STAGING_LOST] * 2
        assert run(store, write(b"x", 1), session=2) == [1]

    def test_are_used_up_by_a_command_that_is_refused(self, store: Store) -> None:
        run(store, part(1, b"a"), part(2, b"b"))
        empty = new_store()
        assert run(store, cas(b"x", 7, 1), append(b"x", 2, max_file_bytes=0)) == [
            NOT_FOUND,
            TOO_LARGE,
        ]
        assert store.state_hash() == empty.state_hash()

    def test_can_be_dropped(self, store: Store) -> None:
        run(store, part(1, b"a"))
        assert run(store, drop(1), drop(1), drop(2), write(b"x", 1)) == [0, 0, 0, STAGING_LOST]

    def test_leave_nothing_of_their_session_behind(self, store: Store) -> None:
        for session in range(100):
            run(store, part(1, b"a"), write(b"x", 1), session=session)
        assert STAGING not in [cbor2.loads(chunk)[0] for chunk in store.snapshot()]

    def test_a_long_piece_is_cut(self, store: Store) -> None:
        run(store, part(1, BIG), write(b"x", 1))
        file = store.lookup(b"x")
        assert file is not None
        assert [*map(len, loaded_pieces(file.content))] == [PIECE_BYTES] * 5


class TestTransactions:
    def test_commands_see_the_changes_before_them(self, store: Store) -> None:
        commands = write(b"x", b"1"), check(b"x", 1), append(b"x", b"2"), touch(b"x", 5), cas(b"y", 0), delete(b"y", 3)
        assert run(store, together(*commands, check(b"y", 0))) == [4]
        assert store.view().next_slice(9) == [(b"x", File(2, 5 * SECOND_US, 2, b"12", origin=made_by(1)))]
        assert [event.kind.name for event in store.history.changes(1, 5)] == ["WRITE", "APPEND", "WRITE", "DELETE"]

    def test_the_first_refusal_is_the_result_and_nothing_changes(self, store: Store) -> None:
        before = list(store.snapshot())
        assert run(store, together(write(b"x"), check(b"x", 0), delete(b"y"))) == [Aborted(WrongVersion(1), 1)]
        assert list(store.snapshot()) == before

    def test_an_upload_is_distributed_among_the_commands(self, store: Store) -> None:
        whole = together(write(b"x", b"123"), check(b"x", 1), write(b"y", BIG), staging=1)
        assert run(store, part(1, b"abc" + BIG), whole) == [0, 2]
        assert (content_of_file(store, b"x"), content_of_file(store, b"y")) == (b"abc", BIG)
        assert run(store, part(1, BIG), whole) == [0, STAGING_LOST]


class TestApply:
    def test_plain_writes_have_a_range_as_their_result(self, store: Store) -> None:
        assert store.apply(0, 1, BytesIO(encode(write(b"x"), once(b"anna", 1, write(b"y", exptime=1))))) == range(1, 3)

    def test_runs_a_batch_in_order_and_answers_each(self, store: Store) -> None:
        assert run(
            store, write(b"x", b"1"), cas(b"x", 9), append(b"x", b"2"), touch(b"x", 9), delete(b"x", 2), touch(b"x", 9)
        ) == [1, WrongVersion(1), 2, 2, 0, NOT_FOUND]

    def test_an_empty_batch_advances_the_clock(self, store: Store) -> None:
        run(store, write(b"x", exptime=1))
        assert run(store, clock_us=SECOND_US) == []
        assert (store.clock_us, store.files) == (SECOND_US, 0)

    def test_an_invalid_batch_changes_nothing(self, store: Store) -> None:
        run(store, write(b"x", exptime=1))
        before = store.state_hash()
        with pytest.raises(BadBatch):
            store.apply(5 * SECOND_US, 1, BytesIO(b"\x83\x01\x02\x03"))
        assert store.state_hash() == before

    def test_a_negative_exptime_means_never(self, store: Store) -> None:
        run(store, write(b"x", exptime=-5))
        assert store.next_deadline_us() is None


class TestStateHash:
    def test_is_equal_for_equal_histories(self, store: Store) -> None:
        other = new_store()
        for each in (store, other):
            run(each, write(b"x", b"1", exptime=5), part(3, b"piece"), write(b"y"), clock_us=9)
        assert store.state_hash() == other.state_hash()
        assert len(store.state_hash()) == 32

    def test_shows_another_history(self, store: Store) -> None:
        """The rest of the hash covers versions, not contents."""
        assert store.state_hash(1) != store.state_hash(2)

    def test_shows_a_store_that_differs_from_its_log(self) -> None:
        histories = [
            [],
            [write(b"x", b"1")],
            [write(b"x", b"12")],
            [write(b"x", b"1", exptime=1)],
            [write(b"x", b"1", exptime=2)],
            [write(b"x", b"1"), write(b"x", b"1")],
            [write(b"x", b"1"), delete(b"x")],
            [write(b"x", b"1"), write(b"y", b"2")],
            [write(b"x", b"1"), write(b"y", b"2"), write(b"x", b"1")],
            [write(b"x", b"1"), write(b"y", b"2"), write(b"y", b"2")],
            [part(1, b"piece")],
            [part(2, b"piece")],
            [part(1, b"pieces")],
            [part(1, b"piece"), part(2, b"")],
        ]
        hashes = set()
        for history in histories:
            store = new_store()
            run(store, *history)
            hashes.add(store.state_hash())
        later = new_store()
        later.advance(1)
        other_session = new_store()
        run(other_session, part(1, b"piece"), session=2)
        assert len(hashes | {later.state_hash(), other_session.state_hash()}) == len(histories) + 2
