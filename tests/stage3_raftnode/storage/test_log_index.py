"""The sparse index of the log: which frames it has, and what it finds."""

from __future__ import annotations

import pytest

from raftnode.storage.log_index import INTERVAL_BYTES, FramePosition, LogIndex

pytestmark = pytest.mark.covered

FIRST, SECOND, FAR, NEXT_SEGMENT = (
    FramePosition(1, 1, 128),
    FramePosition(5, 1, 500),
    FramePosition(9, 1, 128 + INTERVAL_BYTES),
    FramePosition(12, 2, 128),
)


def index_of_two_segments() -> LogIndex:
    """A log of two segments. The index leaves out the frame at offset 500."""
    log_index = LogIndex()
    for position in (FIRST, SECOND, FAR, NEXT_SEGMENT):
        log_index.add(position.index, position.index, position.segment, position.offset)
    return log_index


@pytest.mark.parametrize(
    ("index", "found"),
    [
        (0, None),
        (1, (FIRST, FAR)),
        (8, (FIRST, FAR)),
        (9, (FAR, NEXT_SEGMENT)),
        (11, (FAR, NEXT_SEGMENT)),
        (12, (NEXT_SEGMENT, None)),
        (99, (NEXT_SEGMENT, None)),
    ],
)
def test_an_entry_is_found_between_two_positions(
    index: int, found: tuple[FramePosition, FramePosition | None] | None
) -> None:
    assert index_of_two_segments().find(index) == found


@pytest.mark.parametrize(
    ("index", "found"),
    [(9, (FAR, FramePosition(10, 2, 700))), (10, (FramePosition(10, 2, 700), None)), (8, (FIRST, FAR))],
)
def test_replaced_entries_are_no_longer_found(index: int, found: tuple[FramePosition, FramePosition | None]) -> None:
    log_index = index_of_two_segments()
    log_index.add(10, 14, 2, 700)
    assert log_index.find(index) == found


def test_an_emptied_log_has_no_positions() -> None:
    log_index = index_of_two_segments()
    log_index.clear()
    assert log_index.find(99) is None
    log_index.add(3, 20, 2, 900)
    assert log_index.find(99) == (FramePosition(3, 2, 900), None)


def test_removed_segments_have_no_positions() -> None:
    log_index = index_of_two_segments()
    log_index.drop_before(1)
    assert log_index.find(1) == (FIRST, FAR)
    log_index.drop_before(2)
    assert log_index.find(11) is None
    assert log_index.find(12) == (NEXT_SEGMENT, None)
    log_index.drop_before(9)
    assert log_index.find(12) is None
