"""Requests stay cheap with many users, permissions and quotas."""

from __future__ import annotations

from collections.abc import Callable
from io import BytesIO

import pytest

from fileserver.model.access.users import BY_SERVER, GET, LIST, READ, Author, Rights
from fileserver.model.commands import SetKey
from fileserver.model.formats.released.users import user_from
from fileserver.model.quotas import Quota
from fileserver.model.s3.buckets import BucketSettings
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from tests.stage6_speed.counting import lines_run, peak_bytes
from tests.support.store.commands import by, propose, run
from tests.support.store.many_users import store_with
from tests.support.store.users import add, remove

OPERATOR = Author(b"operator", BY_SERVER)


@pytest.mark.parametrize(
    ("action", "lines_per_user"),
    [
        (lambda store: run(store, by(OPERATOR, add(b"new", b"read a/")), by(OPERATOR, remove(b"new"))), 0.1),
        (lambda store: store.advance(1), 6),
    ],
    ids=["change", "expiry"],
)
def test_other_users_add_little_work(action: Callable[[Store], object], lines_per_user: float) -> None:
    action(store_with(10))  # The first call in a process fills caches.
    small, large = store_with(10), store_with(210)
    assert lines_run(lambda: action(large)) - lines_run(lambda: action(small)) < 200 * lines_per_user


def test_a_batch_pauses_between_changes_of_a_user_with_many_permissions() -> None:
    store = store_with(0)
    store.users.put(user_from(b"wide", 2, b"\n".join(b"read %d/" % number for number in range(2000))))
    payload = encode_batch([by(OPERATOR, propose(SetKey(b"wide", b"k" * 20)))] * 2, 4)
    assert store.apply_slice(0, 1, BytesIO(payload)) is None
    assert store.apply_slice(0, 1, BytesIO(payload)) == [0, 0]


def test_prefixes_are_found_among_many_permissions_by_bisection() -> None:
    prefixes = [b"b/%04d/" % number for number in range(2000)]
    rights = Rights.of([(READ, each) for each in prefixes])
    settings = BucketSettings(public=tuple((GET, each) for each in prefixes))

    def look_up() -> None:
        assert rights.readable(b"b/123") == tuple(prefixes[1230:1240])
        assert rights.readable(b"b/1234/x") == (b"b/1234/x",)
        assert rights.readable(b"a") == rights.readable(b"b/1234x") == rights.readable(b"c") == ()
        assert settings.allows(GET, b"b/1999/x")
        assert not settings.allows(GET, b"b/1999")
        assert not settings.allows(LIST, b"b/1999/x")

    assert lines_run(look_up) < 200


def test_the_state_hash_does_not_go_through_the_quotas() -> None:
    store = store_with(0)
    for number in range(1000):
        store.set_quota(Quota(b"%d/" % number, 1, 1))
    assert peak_bytes(store.state_hash) < 5000
    before = store.state_hash()
    store.set_quota(Quota(b"5/", 1, 2))
    assert store.state_hash() != before
    store.set_quota(Quota(b"5/", 1, 1))
    assert store.state_hash() == before
