"""Locked ranges: their text, and which of them exclude each other."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fileserver.model.locks.file_locks import (
    END_MAX,
    SPANS_BYTES_MAX,
    SPANS_MAX,
    Coverage,
    Mode,
    Span,
    conflict,
    encode_spans,
    parse_spans,
)

SPANS = st.builds(
    lambda start, size, mode: Span(start, start + size, mode),
    st.integers(0, 12),
    st.integers(1, 5),
    st.sampled_from(Mode),
)


def test_the_most_and_longest_spans_survive_the_round_trip() -> None:
    spans = (Span(END_MAX - 1, END_MAX, Mode.CACHED),) * SPANS_MAX
    assert parse_spans(encode_spans(spans)) == spans
    assert len(encode_spans(spans)) <= SPANS_BYTES_MAX
    assert parse_spans(encode_spans(())) == ()


@pytest.mark.parametrize(
    "encoded",
    [b"x", b"x1-1", b"x2-1", b"y0-1", b"x0-1,", b"x-1-2", b"x0-%d" % (END_MAX + 1), b"x0-1," * SPANS_MAX + b"x0-1"],
    ids=lambda encoded: encoded[:9],
)
def test_other_text_is_refused(encoded: bytes) -> None:
    with pytest.raises(ValueError, match="not a span"):
        parse_spans(encoded)


@pytest.mark.parametrize(
    ("encoded", "expected"),
    [(b"s0-9,s0-9", False), (b"s0-9,x8-10", True), (b"c0-9,s0-1", True), (b"x0-9,x9-10", False), (b"c0-9,c3-4", True)],
)
def test_spans_conflict_if_they_share_a_byte_and_one_is_exclusive(encoded: bytes, expected: bool) -> None:
    left, right = parse_spans(encoded)
    assert conflict(left, right) == conflict(right, left) == expected


@given(st.lists(SPANS, max_size=6), SPANS)
def test_a_coverage_agrees_with_looking_at_each_byte(spans: list[Span], span: Span) -> None:
    strong_enough = [each for each in spans if span.mode is Mode.SHARED or each.mode is not Mode.SHARED]
    locked = {byte for each in strong_enough for byte in range(each.start, each.end)}
    coverage = Coverage(tuple(spans))
    assert coverage.includes(span) == locked.issuperset(range(span.start, span.end))
    assert coverage.conflicts_with(span) == any(conflict(each, span) for each in spans)


def test_spans_that_touch_cover_the_range_between_their_ends() -> None:
    assert Coverage(parse_spans(b"x5-9,c0-5,x1-2")).includes(Span(0, 9, Mode.EXCLUSIVE))
