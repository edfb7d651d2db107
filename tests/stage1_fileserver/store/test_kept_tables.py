"""Rare cases in the tables of rules and kept versions."""

from __future__ import annotations

from fileserver.model.keeping.kept import Gap, Instant, RuleState
from fileserver.store.invariants.check import check_invariants
from fileserver.store.tables.kept.row import CURRENT, HAS_CONTENT, KEPT
from tests.support.store.commands import new_store, quota, run, write
from tests.support.store.retention import keep, kept


def test_rules_of_many_lengths_leave_other_files_alone() -> None:
    store = new_store()
    run(store, keep(b"a"), keep(b"bb"), keep(b"ccc"))
    assert store.kept.rules.in_force(b"cc") is None
    assert store.kept.rules.in_force(b"bbb").prefix == b"bb"


def test_joined_gaps_cover_both_even_if_a_clock_went_back() -> None:
    store = new_store()
    run(store, keep())
    store.kept.rules.add_gap(b"s/a", (1, 50, 9, 90))
    store.kept.rules.add_gap(b"s/a", (2, 40, 3, 60))
    assert store.kept.rules.named_gaps(b"s/") == [(b"s/a", Gap(Instant(1, 40), Instant(9, 90)))]


def test_the_last_flags_of_a_file_whose_rows_fill_several_leaves() -> None:
    store = new_store()
    run(store, keep(), *[write(b"s/a")] * 300)
    assert store.kept.index.last_flags(b"s/a", 2) == bytes([KEPT | HAS_CONTENT, CURRENT])


def test_writes_under_an_ended_rule_remove_no_kept_version() -> None:
    store = new_store()
    run(store, keep(), quota(b"s/", files=10), write(b"s/a", b"1"), write(b"s/a", b"2"), write(b"s/a", b"3"))
    run(store, keep(versions=1, state=RuleState.ENDED), write(b"s/a", b"4"), write(b"s/new"))
    assert kept(store, b"s/a") == [(1, b"1"), (2, b"2")]
    check_invariants(store)
