"""Whatever happens to a blob, it has one state, and leaves nothing behind."""

from __future__ import annotations

from itertools import product

import pytest

from fileserver.model.content.blobs import BlobId
from fileserver.server.blobs.states import BlobState, BlobStates, Trigger
from fileserver.store.content.blob_counts import BlobCounts

ID = BlobId(1, 10, 0)


def after(*events: Trigger) -> BlobStates:
    states = BlobStates(BlobCounts())
    for event in events:
        states.apply(event, ID)
    return states


def test_a_blob_counts_only_in_its_state() -> None:
    for events in product(Trigger, repeat=3):
        states = after(*events)
        listed = [*states.expected, *states.unsaved, *states.saved, *states.damaged, *states.gone]
        assert listed == ([] if states[ID] is BlobState.ABSENT else [ID])
        assert states.size_bytes == {state: ID.size * (state is states[ID]) for state in states.size_bytes}


def test_only_a_flushed_file_makes_a_blob_saved() -> None:
    for events in product({*Trigger} - {Trigger.WRITTEN}, repeat=3):
        assert after(*events)[ID] is not BlobState.SAVED


def test_a_freed_blob_is_forgotten_with_its_file() -> None:
    for events in product(Trigger, repeat=3):
        assert after(*events, Trigger.FREED, Trigger.DROPPED)[ID] is BlobState.ABSENT


@pytest.mark.parametrize("event", [Trigger.PROMISED, Trigger.ARRIVED, Trigger.CALLED_GONE, Trigger.SWEPT])
def test_a_file_that_need_not_exist_is_no_damage(event: Trigger) -> None:
    assert not after(event, Trigger.READ_FAILED).damaged


@pytest.mark.parametrize("late", [Trigger.PROMISED, Trigger.FETCH_FAILED, Trigger.CALLED_GONE])
def test_late_news_takes_no_copy_away(late: Trigger) -> None:
    assert after(Trigger.ARRIVED, late).has(ID)
    assert after(Trigger.ARRIVED, Trigger.WRITTEN, late).has(ID)
