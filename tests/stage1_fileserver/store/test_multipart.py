"""Multipart uploads in the store."""

from __future__ import annotations

from functools import partial
from itertools import pairwise

import cbor2
import pytest
from hypothesis import given
from hypothesis import strategies as st

from fileserver.model.commands import Aborted, AbortUpload, BeginUpload, CompleteUpload, CopyPart, Proposal, PutPart
from fileserver.model.content.contents import PIECE_BYTES, as_content, join_all, pieces_of
from fileserver.model.errors import NO_UPLOAD, NOT_FOUND, OVER_QUOTA, TOO_LARGE, Invalid, Reason, WrongVersion
from fileserver.model.files import File
from fileserver.model.multipart import ABANDONED_SECONDS, PART_ATTRIBUTES_BYTES_MAX, PARTS_MAX
from fileserver.store.formats.snapshot_chunks import MULTIPART, PART, BadSnapshot
from fileserver.store.store import Store
from tests.support.store.commands import (
    MAX_FILE_BYTES,
    SECOND_US,
    check,
    content_of_file,
    joined,
    new_store,
    once,
    part,
    propose,
    quota,
    restored,
    run,
    together,
    write,
)
from tests.support.store.costs import lines_of

DAY_US = ABANDONED_SECONDS * SECOND_US
TYPE = (("content-type", "text/plain"),)
BEGIN = propose(BeginUpload(b"f", b"id", TYPE))
ABORT = propose(AbortUpload(b"f", b"id"))


def put(number: int, content: bytes | int, attributes: tuple = (), size_max: int = MAX_FILE_BYTES) -> Proposal:
    return propose(PutPart(b"f", b"id", number, content, size_max, attributes))


def complete(numbers: bytes, revision: int = 99, attributes: tuple = (), size_max: int = MAX_FILE_BYTES) -> Proposal:
    return propose(CompleteUpload(b"f", b"id", revision, numbers, size_max, attributes))


def used(store: Store) -> list[tuple[int, int]]:
    return [(each.used_bytes, each.used_files) for each in store.quotas]


@pytest.fixture
def store() -> Store:
    store = new_store()
    assert run(store, BEGIN, put(2, b"two", TYPE), put(1, b"one"), put(7, b""), date_us=5) == [0, 1, 2, 3]
    return store


def test_only_the_completion_takes_a_version(store: Store) -> None:
    assert (store.version, store.files, store.bytes) == (0, 0, 0)
    assert run(store, put(1, b"ONE"), put(3, b"unused"), complete(b"1 2 7"), date_us=8) == [4, 5, 1]
    assert store.lookup(b"f") == File(1, 0, 6, b"ONEtwo", TYPE, 8)
    assert run(store, complete(b"1"), put(1, b"x"), ABORT) == [NO_UPLOAD] * 3
    assert (store.multipart.entries, store.multipart.content_bytes, store.multipart.digest) == (0, 0, 0)


def test_the_completion_can_replace_the_attributes(store: Store) -> None:
    run(store, complete(b"7", attributes=(("a", "b"),)))
    assert store.lookup(b"f") == File(1, 0, 0, b"", (("a", "b"),), 5)


@pytest.mark.parametrize(
    ("proposal", "reason"),
    [
        (BEGIN, Reason.UPLOAD_EXISTS),
        (put(0, b"x"), Reason.BAD_PART),
        (put(PARTS_MAX + 1, b"x"), Reason.BAD_PART),
        (put(1, b"x", (("k", "x" * PART_ATTRIBUTES_BYTES_MAX),)), Reason.BAD_PART),
        (put(3, b"x", size_max=3), Reason.TOO_LARGE),
        *((complete(numbers), Reason.BAD_PART_LIST) for numbers in (b"", b"2 1", b"1 1", b"1,2", b"9" * 5000)),
        (complete(b"1 3"), Reason.PART_CHANGED),
        (complete(b"1 2", revision=1), Reason.PART_CHANGED),
        (complete(b"1 2", size_max=5), TOO_LARGE.reason),
    ],
)
def test_a_refusal_changes_nothing(store: Store, proposal: Proposal, reason: Reason) -> None:
    before = store.state_hash()
    (result,) = run(store, proposal)
    assert result.reason is reason
    assert store.state_hash() == before
    run(store, once(b"me", 1, proposal))
    assert run(restored(store.snapshot()), once(b"me", 1, ABORT)) == [result]


def test_a_failed_condition_leaves_the_upload(store: Store) -> None:
    assert run(store, write(b"f"), together(complete(b"1"), check(b"f", 0))) == [1, Aborted(WrongVersion(2), 1)]
    assert run(store, together(complete(b"1"), complete(b"2"))) == [Aborted(Invalid(Reason.TOO_MANY_UPLOADS), 1)]
    assert run(store, together(check(b"f", 1), complete(b"2", revision=1))) == [2]


def test_a_part_is_copied_from_one_version(store: Store) -> None:
    def copy(name: bytes, version: int) -> Proposal:
        return propose(CopyPart(name, version, 2, 3, b"f", b"id", 3, MAX_FILE_BYTES))

    run(store, write(b"source", b"0123456"))
    assert run(store, copy(b"none", 1), copy(b"source", 2), copy(b"source", 1)) == [NOT_FOUND, WrongVersion(1), 4]
    run(store, write(b"source", b"other"), complete(b"1 3"))
    assert content_of_file(store, b"f") == b"one234"


def test_large_parts_are_joined_without_copying(store: Store) -> None:
    for number in (1, 2):
        run(store, *[part(number, bytes([number]) * PIECE_BYTES)] * 2, put(number, number))
    store = restored(store.snapshot())
    parts = store.multipart.get(b"f", b"id").parts
    run(store, complete(b"1 2"))
    assert [*map(id, store.lookup(b"f").content)] == [*map(id, parts[1].content + parts[2].content)]


@given(st.lists(st.sampled_from([0, 1, PIECE_BYTES // 2, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1]), max_size=6))
def test_joined_content_keeps_its_invariants(sizes: list[int]) -> None:
    parts = [bytes([number]) * size for number, size in enumerate(sizes)]
    content = join_all(map(as_content, parts))
    assert joined(content) == b"".join(parts)
    lengths = [*map(len, pieces_of(content))]
    assert isinstance(content, bytes) == (sum(sizes) <= PIECE_BYTES)
    assert max(lengths) <= PIECE_BYTES
    assert all(left + right > PIECE_BYTES for left, right in pairwise(lengths))


def test_parts_count_for_quotas(store: Store) -> None:
    run(store, quota(b"f", 8, 1), quota(b"other", 1))
    assert used(store) == used(restored(store.snapshot())) == [(6, 1), (0, 0)]
    assert run(store, put(3, b"abc"), write(b"f2"), propose(BeginUpload(b"f", b"id2"))) == [OVER_QUOTA] * 3
    assert run(store, put(1, b"12345"), complete(b"1")) == [4, 1]
    assert used(store) == [(5, 1), (0, 0)]


def test_many_empty_parts_count_as_files(store: Store) -> None:
    run(store, quota(b"", files=1))
    assert run(store, *(put(number, b"") for number in range(1, 1001)))[-2:] == [1002, OVER_QUOTA]
    assert run(store, ABORT) == [0]
    assert used(store) == [(0, 0)]


def test_an_upload_expires_a_day_after_its_last_part(store: Store) -> None:
    run(store, quota(b"", 100), propose(BeginUpload(b"g", b"id")), put(3, b"x"), clock_us=DAY_US - 1)
    assert store.next_deadline_us() == 2 * DAY_US - 1
    store.advance(2 * DAY_US - 2)
    assert used(store) == [(7, 2)]
    store.advance(2 * DAY_US - 1)
    assert (used(store), store.version, store.next_deadline_us()) == ([(0, 0)], 0, None)
    assert run(store, ABORT) == [NO_UPLOAD]


def test_a_snapshot_has_the_uploads_of_its_moment(store: Store) -> None:
    run(store, propose(BeginUpload(b"g", b"empty")))
    uploads, state_hash, snapshot = store.multipart.copy(), store.state_hash(), store.snapshot()
    run(store, put(1, b"eno"))
    copy = restored(snapshot)
    assert copy.multipart.copy() == uploads
    assert copy.state_hash() == state_hash != store.state_hash()


def test_a_snapshot_with_damaged_uploads_is_refused(store: Store) -> None:
    chunks = [*store.snapshot()]
    for at, chunk in enumerate(chunks):
        fields = cbor2.loads(chunk)
        if fields[0] in (MULTIPART, PART):
            for wrong in ([], [fields, fields], [[*fields, [1, 2]]], [[fields[0], "text", *fields[2:]]]):
                with pytest.raises(BadSnapshot):
                    restored([*chunks[:at], *map(cbor2.dumps, wrong), *chunks[at + 1 :]])


def test_no_step_of_a_restore_counts_all_uploads_for_a_quota() -> None:
    def longest_step(uploads: int) -> int:
        store, again = new_store(), new_store()
        run(store, quota(b"f", 1 << 30), *[propose(BeginUpload(b"f", b"%d" % each)) for each in range(uploads)])
        assert run(store, BEGIN, put(1, b"one")) == [0, 1]
        restore = again.begin_restore()
        steps = [*(partial(restore.feed, chunk) for chunk in store.snapshot()), restore.finish]
        lines = max(map(lines_of, steps))
        assert used(again) == used(store) == [(3, uploads + 1)]
        return lines

    assert longest_step(500) < 2 * longest_step(5)
