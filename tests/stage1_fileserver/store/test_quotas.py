"""Limits for all files with a prefix."""

from __future__ import annotations

import pytest

from fileserver.model.commands import (
    ANY_VERSION,
    Aborted,
    Extend,
    Increment,
    Prepend,
    Proposal,
)
from fileserver.model.errors import (
    OVER_QUOTA,
    OVER_QUOTA_KEPT,
)
from fileserver.store.formats.snapshot_chunks import QUOTAS, decode_chunk
from fileserver.store.store import Store
from tests.support.store.commands import (
    SECOND_US,
    append,
    cas,
    content_of_file,
    delete,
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
from tests.support.store.edits import patch, store_with
from tests.support.store.retention import keep

OVER = [OVER_QUOTA]


def used(store: Store) -> list[tuple[bytes, int, int]]:
    return [(quota.prefix, quota.used_bytes, quota.used_files) for quota in store.quotas]


@pytest.fixture
def store() -> Store:
    """A store with 8 of 10 bytes and 2 of 3 files used."""
    store = new_store()
    run(store, write(b"a/1", b"12345"), write(b"a/2", b"123"), write(b"b", b"1" * 100), quota(b"a/", 10, 3))
    assert used(store) == [(b"a/", 8, 2)]
    return store


@pytest.mark.parametrize(
    ("command", "fits"),
    [
        (write(b"a/3", b"12"), True),
        (write(b"a/3", b"123"), False),
        (write(b"a/1", b"1234567"), True),
        (write(b"a/1", b"12345678"), False),
        (cas(b"a/3", 0, b"123"), False),
        (append(b"a/1", b"12"), True),
        (append(b"a/1", b"123"), False),
        (propose(Extend(b"a/1", b"123", ANY_VERSION, 99)), False),
        (propose(Prepend(b"a/1", b"123", ANY_VERSION, 99)), False),
        (propose(Increment(b"a/1", b"100000000")), False),
        (write(b"a", b"1" * 100), True),
    ],
)
def test_what_fits(store: Store, command: Proposal, fits: bool) -> None:
    before = store.state_hash()
    result = run(store, command)
    assert (result != OVER) is fits
    assert (store.state_hash() == before) is not fits


def test_the_number_of_files(store: Store) -> None:
    assert run(store, write(b"a/3")) == [4]
    assert run(store, write(b"a/4"), write(b"a/3", b"1"), delete(b"a/3"), write(b"a/4")) == [*OVER, 5, 0, 7]
    assert used(store) == [(b"a/", 8, 3)]


def test_what_exceeds_the_limit_already_can_shrink(store: Store) -> None:
    run(store, quota(b"a/", 4, 1))
    assert run(store, write(b"a/1", b"1234")) == [4]
    assert run(store, write(b"a/1", b"12345")) == OVER


def test_a_transaction_counts_as_a_whole(store: Store) -> None:
    assert run(store, together(write(b"a/3", b"1" * 7), delete(b"a/1"))) == [5]
    assert used(store) == [(b"a/", 10, 2)]
    before = store.state_hash()
    assert run(store, together(delete(b"a/2"), write(b"a/3", b"1" * 11))) == [Aborted(OVER_QUOTA, 1)]
    assert store.state_hash() == before
    assert run(store, write(b"a/3", b"1" * 8)) == OVER


def test_expiry_and_uploads_count(store: Store) -> None:
    run(store, write(b"a/1", b"1" * 7, exptime=1), part(1, b"1" * 4))
    assert run(store, once(b"anna", 1, write(b"a/3", 1))) == OVER
    run(store, part(2, b"1" * 4))
    assert run(store, once(b"anna", 2, write(b"a/3", 2)), clock_us=SECOND_US) == [6]
    assert used(store) == [(b"a/", 7, 2)]


def test_several_quotas_and_none(store: Store) -> None:
    run(store, quota(b"", 110))
    assert run(store, write(b"c", b"123")) == run(store, write(b"a/3", b"123")) == OVER
    run(store, quota(b""))
    assert run(store, write(b"c", b"123")) == [4]
    run(store, quota(b"a/"))
    assert run(store, write(b"a/3", b"1" * 99)) == [5]
    assert used(store) == []


def test_snapshots(store: Store) -> None:
    copy = restored(store.snapshot())
    assert copy.state_hash() == store.state_hash()
    assert used(copy) == used(store)
    assert run(copy, write(b"a/3", b"123")) == OVER
    assert content_of_file(copy, b"a/1") == b"12345"
    assert QUOTAS not in {decode_chunk(chunk)[0] for chunk in new_store().snapshot()}


def test_plain_writes_count(store: Store) -> None:
    run(store, quota(b"a/", 100, 9), write(b"a/1", b"1"), write(b"a/3", b"12"), write(b"b"))
    assert used(store) == [(b"a/", 6, 3)]


def test_a_change_counts_once_for_each_of_its_quotas_among_many() -> None:
    store = new_store()
    run(store, *(quota(b"%d/" % number, 5, 0) for number in range(1000)), quota(b"7", 8, 0), quota(b"7/a", 0, 1))
    assert run(store, write(b"7/a", b"1234"), write(b"7/ab", b""), write(b"7/b", b"12")) == [1, *OVER, *OVER]
    assert run(store, write(b"7", b"123"), write(b"70/", b"12"), write(b"8/", b"12345")) == [2, *OVER, 3]
    assert [each for each in used(store) if each[1]] == [(b"7/", 4, 1), (b"8/", 5, 1), (b"7", 7, 2), (b"7/a", 4, 1)]
    run(store, quota(b"7", 0, 0), quota(b"7/", 0, 0))
    assert run(store, write(b"7/b", b"123456"), write(b"8/b", b"1")) == [4, *OVER]


def test_the_last_step_of_a_restore_does_not_count_the_files() -> None:
    def lines_with(count: int) -> int:
        (store, _), again = store_with(1 << 20, keep()), new_store()
        run(store, quota(b"", 1 << 30), quota(b"a/", 1 << 30), patch(9, b"x"))
        run(store, *[write(b"a/%d" % number, b"x") for number in range(count)], delete(b"a/0"))
        restore = again.begin_restore()
        for chunk in store.snapshot():
            restore.feed(chunk)
        lines = lines_of(restore.finish)
        assert used(again) == used(store)
        assert [each.unused_bytes for each in again.quotas] == [each.unused_bytes for each in store.quotas] == [1, 0]
        return lines

    assert lines_with(3000) == lines_with(10)


def test_the_state_hash_follows_the_limits_without_going_through_them_each_time() -> None:
    def lines_with(quotas: int) -> int:
        store = new_store()
        run(store, *[quota(b"%d/" % number, 5) for number in range(quotas)])
        hashes = [store.state_hash()]
        for size_bytes in (6, 0, 5):
            run(store, quota(b"0/", size_bytes))
            hashes.append(store.state_hash())
        assert len(set(hashes)) == 3
        assert hashes[0] == hashes[-1]
        return lines_of(store.state_hash)

    assert lines_with(300) == lines_with(3)


def test_the_advice_about_quotas_names_uploads_and_nothing_that_protection_forbids() -> None:
    assert all("unfinished S3 uploads count too" in each.message for each in (OVER_QUOTA, OVER_QUOTA_KEPT))
    assert "purge" not in OVER_QUOTA_KEPT.message


@pytest.mark.parametrize(("size_bytes", "files", "fullness"), [(10, 0, 0.6), (0, 4, 0.25), (100, 2, 0.5)])
def test_the_tighter_limit_says_how_full_a_quota_is(size_bytes: int, files: int, fullness: float) -> None:
    store = new_store()
    run(store, quota(b"", size_bytes, files), write(b"a", b"123456"))
    assert [each.fullness for each in store.quotas] == [fullness]
