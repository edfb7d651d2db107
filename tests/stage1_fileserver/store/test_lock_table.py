"""Leases, and the locks on ranges of files that they hold."""

from __future__ import annotations

import cbor2
import pytest

from fileserver.model.commands import Aborted, CheckIdentity, CheckLease, Proposal, ResumeLease, SetLease
from fileserver.model.errors import DENIED, IMPORTING, LEASE_LOST, LOCKED, Invalid, Reason
from fileserver.model.locks.file_locks import LEASE_SECONDS_MAX, SPANS_MAX
from fileserver.store.formats.snapshot import CHUNK_BYTES_MAX
from fileserver.store.formats.snapshot_chunks import CLAIMS, LEASES, BadSnapshot
from fileserver.store.store import Store
from fileserver.store.tables import lock_table
from tests.support.store.commands import (
    SECOND_US,
    begin_import,
    delete,
    new_store,
    once,
    propose,
    rename,
    restored,
    run,
    together,
    write,
)
from tests.support.store.lock_table import begin, claims, lock, resume
from tests.support.store.users import add, change, remove, run_by

AFTER_ONE_US = 15 * SECOND_US
"""The fixture's first lease has expired, and its second one hasn't."""
TOO_MANY = Invalid(Reason.TOO_MANY_LOCKS)
MOST_SPANS = b",".join(b"s%d-%d" % (2 * at, 2 * at + 1) for at in range(SPANS_MAX))


def renew(lease: bytes, seconds: int = 10) -> Proposal:
    return propose(SetLease(b"", lease, seconds, is_new=False))


@pytest.fixture
def store() -> Store:
    """A store with one file and two leases."""
    store = new_store()
    assert run(store, write(b"d/a"), begin(b"one"), begin(b"two", 20)) == [1, 1, 1]
    return store


@pytest.fixture
def guarded() -> Store:
    """A store with one file, which anna can change, bob can read, and eve can't. Each has a lease of that name."""
    store = new_store()
    users = add(b"anna", b"write d/"), add(b"bob", b"read d/"), add(b"eve", b"write e/")
    run(store, write(b"d/a"), add(b"root", b"admin"))
    for proposal in (*users, remove(b"anyone")):
        run_by(store, b"root", proposal)
    for name in (b"anna", b"bob", b"eve"):
        assert run_by(store, name, begin(name)) == [1]
    return store


def test_a_conflict_changes_nothing_but_tells_the_holders(store: Store) -> None:
    run(store, begin(b"three"))
    assert run(store, lock(b"one", b"s0-10"), lock(b"two", b"s5-10,x10-11"), lock(b"three", b"c20-21")) == [1, 1, 1]
    assert run(store, *[lock(b"two", b"x9-11")] * 2) == [LOCKED] * 2
    assert claims(store) == [(b"one", b"s0-10", True), (b"three", b"c20-21", False), (b"two", b"s5-10,x10-11", False)]
    assert run(store, lock(b"one", b"s0-9"), lock(b"two", b"x9-11"), lock(b"three", b"")) == [1, 1, 1]
    assert claims(store) == [(b"one", b"s0-9", False), (b"two", b"x9-11", False)]
    assert (store.version, store.files) == (1, 1)


def test_a_repeated_request_does_not_take_a_lock_that_was_released(store: Store) -> None:
    taking = once(b"me", 1, lock(b"one", b"x0-1"))
    assert run(store, taking, lock(b"one", b""), taking) == [1, 1, 1]
    assert claims(store) == []


def test_locks_follow_their_file(store: Store) -> None:
    run(store, lock(b"one", b"x0-1"), rename(b"d/a", b"d/b"), write(b"d/a"))
    assert run(store, lock(b"two", b"x0-1", b"d/b"), lock(b"two", b"x0-1", b"d/a")) == [LOCKED, LOCKED]
    assert run(store, lock(b"two", b"x0-1", b"d/a", 4)) == [4]


def test_a_deleted_file_can_still_be_locked(store: Store) -> None:
    assert run(store, lock(b"one", b"x0-1"), delete(b"d/a"), lock(b"two", b"x0-1"))[-1] == LOCKED
    assert run(store, lock(b"one", b""), lock(b"two", b"x0-1"), lock(b"one", b"s0-1")) == [2, 2, LOCKED]
    assert claims(store, b"one") == [(b"two", b"x0-1", True)]


def test_a_lease_ends_at_its_deadline_and_cannot_be_renewed_then(store: Store) -> None:
    fenced = together(propose(CheckLease(b"one")), write(b"x"))
    run(store, lock(b"one", b"x0-1"), renew(b"one"), clock_us=5 * SECOND_US)
    assert run(store, fenced, lock(b"two", b"x0-1"), clock_us=15 * SECOND_US - 1) == [2, LOCKED]
    assert run(store, fenced, clock_us=15 * SECOND_US) == [Aborted(LEASE_LOST, 0)]
    assert claims(store) == []
    assert run(store, lock(b"one", b""), renew(b"one"), lock(b"two", b"x0-1")) == [LEASE_LOST, LEASE_LOST, 2]


def test_a_lease_that_begins_again_after_its_end_has_no_locks(store: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lock_table, "REMOVED_AT_ONCE", 1)
    run(store, lock(b"two", b"x0-1"), begin(b"two"))
    assert len(claims(store)) == 1
    assert run(store, begin(b"two"), clock_us=10 * SECOND_US) == [1]
    assert claims(store) == []


def test_ending_all_leases_leaves_nothing_behind(store: Store) -> None:
    plain = new_store()
    run(plain, write(b"d/a"))
    run(store, lock(b"one", b"x0-1"), lock(b"one", b"x0-1", b"gone", 7), lock(b"two", b"x0-1"))
    assert store.state_hash() != plain.state_hash()
    assert store.locks.count_claims(b"one") == len(store.locks.claims_of(b"one")) > 0
    assert run(store, renew(b"one", 0), renew(b"two", 0), renew(b"unknown", 0)) == [1, 1, 1]
    assert (store.locks.digest, [*store.snapshot()]) == (0, [*plain.snapshot()])


def test_at_version_3_a_command_removes_some_of_what_has_expired(monkeypatch: pytest.MonkeyPatch) -> None:
    store = Store()
    store.upgrade(3)
    run(store, write(b"d/a"), begin(b"one"), begin(b"two"), together(propose(CheckLease(b"one"))))
    monkeypatch.setattr(lock_table, "REMOVED_AT_ONCE", 3)
    run(store, *(begin(b"short-%d" % at, 1) for at in range(4)), lock(b"short-0", b"x0-1"))
    run(store, renew(b"one"), clock_us=SECOND_US)
    assert sorted(store.locks.leases) == [b"one", b"short-2", b"short-3", b"two"]
    store.upgrade(4)
    assert run(store, resume(b"short-3")) == [LEASE_LOST]


@pytest.mark.parametrize(
    ("meanwhile", "is_regained"),
    [
        ([renew(b"one"), write(b"other"), lock(b"two", b"s0-5,x9-10"), lock(b"two", b"")], True),
        ([lock(b"two", b"x0-1"), lock(b"two", b"")], False),
        ([write(b"d/a")], False),
        ([delete(b"d/a")], False),
        ([rename(b"d/a", b"d/b")], False),
    ],
)
def test_an_expired_lease_gets_back_what_nobody_has_touched(
    store: Store, meanwhile: list[Proposal], is_regained: bool
) -> None:
    run(store, write(b"b"), renew(b"one"), lock(b"one", b"s0-5"), lock(b"one", b"x0-1", b"b", 2))
    run(store, *meanwhile, clock_us=AFTER_ONE_US)
    store = restored(store.snapshot())
    assert run(store, resume(b"one"), resume(b"one", b"again")) == [store.version, LEASE_LOST]
    assert claims(store) == [(b"next", b"s0-5", False)] * is_regained
    assert claims(store, identity=2) == [(b"next", b"x0-1", False)]


@pytest.mark.parametrize("change", [rename(b"d/a", b"d/b"), delete(b"d/a")])
def test_changes_under_a_lease_do_not_count_against_it(store: Store, change: Proposal) -> None:
    run(store, lock(b"one", b"x0-1"), together(propose(CheckLease(b"one")), propose(CheckIdentity(b"d/a", 1)), change))
    run(store, resume(b"one"), clock_us=AFTER_ONE_US)
    assert claims(store) == [(b"next", b"x0-1", False)]


def test_changes_before_the_last_contact_do_not_count(store: Store) -> None:
    run(store, lock(b"one", b"x0-1"), rename(b"d/a", b"d/b"))
    run(store, resume(b"one", version=store.version), clock_us=AFTER_ONE_US)
    assert claims(store) == [(b"next", b"x0-1", False)]


def test_resuming_a_living_lease_keeps_its_locks_and_stops_its_delayed_changes(store: Store) -> None:
    run(store, lock(b"one", b"x0-1"), rename(b"d/a", b"d/b"), resume(b"one"))
    assert claims(store) == [(b"next", b"x0-1", False)]
    assert run(store, together(propose(CheckLease(b"one")), write(b"x"))) == [Aborted(LEASE_LOST, 0)]


def test_only_its_user_resumes_a_lease_and_only_as_a_new_one(guarded: Store) -> None:
    assert run_by(guarded, b"bob", resume(b"anna")) == [LEASE_LOST]
    assert run_by(guarded, b"eve", propose(ResumeLease(b"d/", b"next", 10, b"eve", 0))) == [DENIED]
    for bad in resume(b"anna", b"bob"), resume(b"anna", seconds=0):
        assert run_by(guarded, b"anna", bad) == [Invalid(Reason.BAD_LEASE, (LEASE_SECONDS_MAX,))]


@pytest.mark.parametrize(
    "attempt", [renew(b"anna", 0), begin(b"anna"), lock(b"new", b"x0-1", b"e/false")], ids=["end", "begin", "lock"]
)
def test_a_stranger_cannot_take_the_locks_of_an_expired_lease(guarded: Store, attempt: Proposal) -> None:
    run_by(guarded, b"anna", lock(b"anna", b"x0-1"))
    guarded.advance(AFTER_ONE_US)
    run_by(guarded, b"eve", begin(b"new"))
    run_by(guarded, b"eve", attempt)
    assert run_by(guarded, b"anna", resume(b"anna")) == [1]
    assert claims(guarded) == [(b"next", b"x0-1", False)]


@pytest.mark.parametrize(("spans", "is_regained"), [(b"x0-1", False), (b"s0-1", True)])
def test_taking_a_lock_back_needs_the_permission(guarded: Store, spans: bytes, is_regained: bool) -> None:
    run_by(guarded, b"anna", lock(b"anna", spans))
    guarded.advance(AFTER_ONE_US)
    run_by(guarded, b"root", change(b"anna", b"read d/"))
    assert run_by(guarded, b"anna", resume(b"anna")) == [1]
    assert claims(guarded) == [(b"next", spans, False)] * is_regained


def test_no_lease_survives_the_loss_of_a_majority(store: Store) -> None:
    store.skip_versions()
    assert run(store, renew(b"one"), resume(b"one")) == [LEASE_LOST] * 2


def test_expired_leases_give_way_when_their_user_needs_room(guarded: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lock_table, "LEASES_MAX", 2 * lock_table.USER_SHARE)
    run_by(guarded, b"bob", begin(b"later", 11))
    for user, lease in (b"anna", b"anna"), (b"bob", b"bob"), (b"bob", b"later"):
        run_by(guarded, user, lock(lease, b"s0-1"))
    guarded.advance(AFTER_ONE_US)
    assert run_by(guarded, b"bob", begin(b"third")) == [1]
    assert sorted(guarded.locks.leases) == [b"anna", b"later", b"third"]


@pytest.mark.parametrize(
    "proposal", [begin(b""), begin(b"a b"), begin(b"x" * 65), begin(b"x", LEASE_SECONDS_MAX + 1), begin(b"x", -1)]
)
def test_a_lease_is_a_short_word_for_a_short_time(store: Store, proposal: Proposal) -> None:
    assert run(store, proposal) == [Invalid(Reason.BAD_LEASE, (LEASE_SECONDS_MAX,))]


@pytest.mark.parametrize("spans", [b"x1-1", MOST_SPANS + b",x0-1"], ids=["empty", "too many"])
def test_bad_spans_leave_the_claim_as_it_was(store: Store, spans: bytes) -> None:
    assert run(store, lock(b"one", b"x0-1"), lock(b"one", spans)) == [1, Invalid(Reason.BAD_SPANS, (SPANS_MAX,))]
    assert claims(store) == [(b"one", b"x0-1", False)]


def test_there_are_no_leases_during_an_import() -> None:
    assert run(new_store(), begin_import(b"backup", 5), begin(b"one"))[-1] == IMPORTING


def test_readers_can_share_a_file_and_only_writers_can_have_it_alone(guarded: Store) -> None:
    assert run_by(guarded, b"eve", lock(b"eve", b"s0-1")) == [DENIED]
    assert [run_by(guarded, b"bob", lock(b"bob", each))[0] for each in (b"x0-1", b"c0-1", b"s0-1")] == [
        DENIED,
        DENIED,
        1,
    ]
    assert run_by(guarded, b"anna", lock(b"anna", b"x1-2")) == [1]
    assert [len(claims(guarded, readable=prefix)) for prefix in (b"d/", b"e/")] == [2, 0]


def test_a_lease_belongs_to_its_user(guarded: Store) -> None:
    attempts = begin(b"anna"), renew(b"anna"), renew(b"anna", 0), lock(b"anna", b""), propose(CheckLease(b"anna"))
    assert [run_by(guarded, b"bob", each)[0] for each in attempts] == [LEASE_LOST] * 5
    assert run(guarded, *attempts) == [DENIED] * 5
    assert run_by(guarded, b"bob", begin(b"other", prefix=b"e/")) == [DENIED]


def test_locks_can_be_given_up_without_the_permission(guarded: Store) -> None:
    run_by(guarded, b"anna", lock(b"anna", b"x0-9"))
    run_by(guarded, b"root", change(b"anna", b"read e/"))
    results = [run_by(guarded, b"anna", lock(b"anna", each))[0] for each in (b"x0-10", b"x0-1,s5-9", b"x5-9", b"")]
    assert results == [DENIED, 1, DENIED, 1]


def test_a_false_name_does_not_lock_the_files_of_others(guarded: Store) -> None:
    assert run_by(guarded, b"eve", lock(b"eve", b"x0-1", b"e/false")) == [1]
    assert run_by(guarded, b"anna", lock(b"anna", b"x0-1")) == [1]
    assert [each[0] for each in claims(guarded, b"anna")] == [b"anna"]
    assert [each[0] for each in claims(guarded, b"eve", readable=b"e/")] == [b"eve"]
    run_by(guarded, b"anna", rename(b"d/a", b"d/b"))
    assert run_by(guarded, b"eve", lock(b"eve", b"x0-2", b"e/false")) == [DENIED]


def test_one_user_cannot_take_all_leases_or_spans(guarded: Store, monkeypatch: pytest.MonkeyPatch) -> None:
    for limit, number in ("LEASES_MAX", 5), ("ALL_SPANS_MAX", 4), ("USER_SHARE", 2):
        monkeypatch.setattr(lock_table, limit, number)
    leases = (b"anna", b"a2"), (b"anna", b"a3"), (b"bob", b"b2"), (b"eve", b"e2"), (b"anna", b"anna")
    assert [run_by(guarded, user, begin(lease))[0] for user, lease in leases] == [1, TOO_MANY, 1, TOO_MANY, 1]
    requests = [
        (b"anna", lock(b"anna", b"s0-1,s2-3"), 1),
        (b"anna", lock(b"a2", b"s0-1"), TOO_MANY),
        (b"bob", lock(b"bob", b"s0-1,s2-3"), 1),
        (b"eve", lock(b"eve", b"s0-1", b"e/x", 9), TOO_MANY),
        (b"anna", lock(b"anna", b"s0-1"), 1),
        (b"eve", lock(b"eve", b"s0-1", b"e/x", 9), 1),
    ]
    assert [run_by(guarded, user, each)[0] for user, each, _ in requests] == [result for _, _, result in requests]


def test_a_snapshot_has_the_locks_of_its_moment(store: Store) -> None:
    run(store, lock(b"one", b"x0-1"), lock(b"two", b"x0-1"), lock(b"two", b"c0-1", b"gone", 7))
    expected, snapshot = store.state_hash(), store.snapshot()
    run(store, renew(b"one", 0), lock(b"two", b"x0-1"))
    restore = store.begin_restore()
    for chunk in [*snapshot]:
        restore.feed(chunk)
    restore.finish()
    assert store.state_hash() == expected
    assert (claims(store), claims(store, identity=7)) == ([(b"one", b"x0-1", True)], [(b"two", b"c0-1", False)])
    assert run(store, lock(b"two", b"x0-1"), clock_us=10 * SECOND_US - 1) == [LOCKED]
    assert run(store, lock(b"two", b"x0-1"), clock_us=10 * SECOND_US) == [1]


def test_many_locks_make_many_small_chunks(store: Store) -> None:
    run(store, *(begin(b"%064d" % at) for at in range(300)), lock(b"one", MOST_SPANS), lock(b"two", MOST_SPANS))
    run(store, *(lock(b"one", b"x0-1", b"%20" * 1000, at) for at in range(2, 50)))
    chunks = [*store.snapshot()]
    kinds = [cbor2.loads(chunk)[0] for chunk in chunks]
    assert (kinds.count(LEASES), kinds.count(CLAIMS)) == (2, 4)
    assert max(map(len, chunks)) <= CHUNK_BYTES_MAX
    assert restored(chunks).state_hash() == store.state_hash()


CLAIM = [1, b"one", b"d/a", b"x0-1", False, False]


@pytest.mark.parametrize(
    "chunk",
    [
        [LEASES, [b"one", b"", 5]],
        [LEASES, [b"new", b"", None]],
        [LEASES, 5],
        [CLAIMS, CLAIM, CLAIM],
        [CLAIMS, CLAIM[:-1]],
        *([CLAIMS, [*CLAIM[:at], wrong, *CLAIM[at + 1 :]]] for at, wrong in ((0, b""), (1, b"x"), (3, b""), (3, b"x"))),
    ],
)
def test_a_snapshot_with_bad_locks_is_refused(store: Store, chunk: list) -> None:
    chunks = [*store.snapshot()]
    place = [cbor2.loads(each)[0] for each in chunks].index(LEASES) + 1
    assert claims(restored([*chunks[:place], cbor2.dumps([CLAIMS, CLAIM]), *chunks[place:]]))
    with pytest.raises(BadSnapshot):
        restored([*chunks[:place], cbor2.dumps(chunk), *chunks[place:]])
