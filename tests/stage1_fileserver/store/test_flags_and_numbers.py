"""What memcached's clients need of the store: flags, numbers, and changes of files that must exist."""

from __future__ import annotations

import pytest

from fileserver.model.commands import (
    ANY_VERSION,
    EXPIRE_NOW,
    FLUSHED_AT_ONCE,
    KEEP_EXPTIME,
    Extend,
    Fetch,
    Flush,
    Increment,
    Prepend,
    Proposal,
    Write,
)
from fileserver.model.errors import NOT_FOUND, STAGING_LOST, TOO_LARGE, Invalid, Reason, WrongVersion
from fileserver.model.files import File, flags_of, with_flags
from fileserver.store.store import Store
from tests.support.store.commands import (
    SECOND_US,
    append,
    cas,
    delete,
    made_by,
    new_store,
    part,
    propose,
    restored,
    run,
    touch,
    write,
)


def add(name: bytes, amount: bytes) -> Proposal:
    return propose(Increment(name, amount))


def flags_in(store: Store, name: bytes) -> int:
    return flags_of(store.lookup(name).attributes)


def test_flags_need_a_write_that_was_executed() -> None:
    store = new_store()
    assert run(store, write(b"a", flags=7), write(b"b"), cas(b"a", 0, flags=8)) == [1, 2, WrongVersion(1)]
    assert (flags_in(store, b"a"), flags_in(store, b"b")) == (7, 0)


@pytest.mark.parametrize(
    ("command", "flags"),
    [
        (Extend(b"a", b"", 1, 9, keep_flags=0b0100, add_flags=1), 0b0101),
        (Prepend(b"a", b"", 1, 9, keep_flags=0b1000), 0),
        (Fetch(b"a", KEEP_EXPTIME, add_flags=1), 0b0111),
    ],
)
def test_changing_flags_keeps_other_attributes(command: Extend | Prepend | Fetch, flags: int) -> None:
    store, others = new_store(), (("content-type", "text/plain"),)
    run(store, propose(Write(b"a", b"", attributes=with_flags(0b0110, others))), propose(command))
    assert store.lookup(b"a").attributes == with_flags(flags, others)
    assert store.lookup(b"a").origin == made_by(0 if isinstance(command, Fetch) else 1)


@pytest.mark.parametrize("command", [write(b"a", b"2"), write(b"a", b"2", exptime=9), cas(b"a", 1, b"2")])
def test_other_writes_reset_flags(command: Proposal) -> None:
    store = new_store()
    run(store, write(b"a", b"1", flags=7))
    run(store, command)
    assert flags_in(store, b"a") == 0


def test_appends_and_touches_keep_flags() -> None:
    store = new_store()
    run(store, write(b"a", b"1", flags=7))
    run(store, append(b"a", b"2"), touch(b"a", 5), propose(Prepend(b"a", b"0", ANY_VERSION, 9)), add(b"a", b"+1"))
    assert store.lookup(b"a") == File(4, 5 * SECOND_US, 2, b"13", with_flags(7), origin=made_by(1))


def test_flags_go_with_their_file() -> None:
    store = new_store()
    empty = store.state_hash()
    run(store, write(b"a", b"1", flags=7), write(b"b", b"1", exptime=1, flags=8))
    run(store, delete(b"a"), clock_us=SECOND_US)
    run(store, write(b"a"), write(b"b"))
    assert (flags_in(store, b"a"), flags_in(store, b"b")) == (0, 0)
    assert store.state_hash() != empty


def test_the_digest_covers_flags() -> None:
    stores = new_store(), new_store(), new_store()
    for store, number in zip(stores, (1, 2, 1), strict=True):
        run(store, write(b"a", b"1", flags=number))
    hashes = [store.state_hash() for store in stores]
    assert hashes[0] != hashes[1]
    assert hashes[0] == hashes[2]


def test_snapshots_have_the_flags_of_their_moment() -> None:
    store = new_store()
    run(store, write(b"a", b"1", flags=2**32 - 1), write(b"b", b"1", flags=1), write(b"c"))
    state = store.state_hash()
    snapshot = store.snapshot()
    run(store, write(b"a"), write(b"c", flags=5))
    copy = restored(snapshot)
    assert [flags_in(copy, name) for name in (b"a", b"b", b"c")] == [2**32 - 1, 1, 0]
    assert copy.state_hash() == state


@pytest.mark.parametrize(
    ("before", "difference", "after"),
    [
        (b"5", b"+3", b"8"),
        (b"5", b"-3", b"2"),
        (b"5", b"-6", b"0"),
        (b"18446744073709551615", b"+2", b"1"),
        (b"10  ", b"-1", b"9"),
    ],
)
def test_numbers_are_added_to(before: bytes, difference: bytes, after: bytes) -> None:
    store = new_store()
    run(store, write(b"n", before, flags=3))
    assert run(store, add(b"n", difference)) == [File(2, 0, len(after), after, with_flags(3), origin=made_by(1))]


@pytest.mark.parametrize("content", [b"", b"x", b"-1", b"1.5", b"1" * 21, b"18446744073709551616", b"1\n"])
def test_nothing_is_added_to_other_contents(content: bytes) -> None:
    store = new_store()
    run(store, write(b"n", content))
    assert run(store, add(b"n", b"+1"), add(b"none", b"+1")) == [Invalid(Reason.NOT_A_NUMBER), NOT_FOUND]


def test_each_of_several_additions_has_its_own_result() -> None:
    store = new_store()
    run(store, write(b"n", b"0"))
    results = run(store, *[add(b"n", b"+1")] * 3)
    assert [result.content for result in results] == [b"1", b"2", b"3"]


def test_only_existing_files_are_extended() -> None:
    store = new_store()
    run(store, write(b"a", b"bc", exptime=9))
    extended = run(
        store,
        propose(Extend(b"a", b"d", ANY_VERSION, 10)),
        propose(Prepend(b"a", b"a", 2, 10)),
        propose(Extend(b"a", b"x", 2, 10)),
        propose(Extend(b"a", b"x", ANY_VERSION, 4)),
        propose(Prepend(b"a", b"x", ANY_VERSION, 4)),
        propose(Extend(b"none", b"x", ANY_VERSION, 10)),
        propose(Prepend(b"none", b"x", ANY_VERSION, 10)),
    )
    version, too_large, missing = WrongVersion(3), TOO_LARGE, NOT_FOUND
    assert extended == [2, 3, version, too_large, too_large, missing, missing]
    assert store.lookup(b"a") == File(3, 9 * SECOND_US, 4, b"abcd", origin=made_by(1))


@pytest.mark.parametrize("command", [Extend, Prepend])
def test_a_refused_extension_uses_up_its_upload(command: type) -> None:
    store = new_store()
    empty = store.state_hash()
    run(store, part(1, b"x"), propose(command(b"none", 1, ANY_VERSION, 10)))
    assert store.state_hash() == empty


def test_a_fetch_returns_the_file_with_its_new_expiry() -> None:
    store = new_store()
    run(store, write(b"a", b"x", exptime=5, flags=3))
    fetched = run(store, propose(Fetch(b"a", 7)), write(b"a", b"y"), propose(Fetch(b"a", 0)))
    assert fetched == [File(1, 7 * SECOND_US, 1, b"x", with_flags(3)), 2, File(2, 0, 1, b"y", with_flags(0))]


def test_a_fetch_can_end_a_file() -> None:
    store = new_store()
    run(store, write(b"a", b"x", flags=3))
    fetch = propose(Fetch(b"a", EXPIRE_NOW))
    assert run(store, fetch, fetch) == [File(1, 0, 1, b"x", with_flags(3)), NOT_FOUND]
    assert (store.files, store.version) == (0, 2)


def test_a_flush_deletes_what_was_there_when_it_began() -> None:
    store = new_store()
    run(store, *[write(b"%d" % number) for number in range(FLUSHED_AT_ONCE + 1)])
    last = store.version
    assert run(store, propose(Flush(0))) == [last]
    run(store, write(b"new"))
    assert run(store, propose(Flush(last))) == [0]
    assert [name for name, _ in store.view().next_slice(9)] == [b"new"]


def test_a_prepend_whose_upload_was_lost() -> None:
    store = new_store()
    run(store, write(b"x"))
    assert run(store, propose(Prepend(b"x", 7, ANY_VERSION, 99))) == [STAGING_LOST]
