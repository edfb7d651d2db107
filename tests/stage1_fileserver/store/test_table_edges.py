"""What the tables answer when they are empty, or have forgotten what they are asked for."""

from __future__ import annotations

from fileserver.model.events import Amendment
from fileserver.store.tables.amendments import Amendments
from fileserver.store.tables.date_table import DateTable
from fileserver.store.tables.history import search
from fileserver.store.tables.history.name_index import name_range
from fileserver.store.tables.multipart_table import MultipartTable
from tests.support.store.commands import SECOND_US, new_store, run, write


def test_no_date_has_passed_before_the_first_dated_batch():
    assert DateTable().passed_us(SECOND_US) == 0


def test_nothing_is_due_without_uploads():
    assert MultipartTable().first_due(SECOND_US) is None


def test_amendments_before_a_snapshot_are_unknown():
    amendments = Amendments()
    amendment = Amendment(1, 1, SECOND_US, b"a")
    amendments.add(amendment)
    assert amendments.since(0) == [amendment]
    amendments.forget(2)
    assert amendments.since(0) is None


def test_an_empty_history_is_searched_in_no_steps():
    assert [*search.find(new_store().history, name_range(b"a"), range(10))] == []


def test_creating_a_file_replaces_no_version():
    store = new_store()
    run(store, write(b"a"))
    assert [*search.changes_replacing(store.history, b"a", 0)] == []
