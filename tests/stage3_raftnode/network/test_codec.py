"""Messages to bytes and back, messages of other versions, and bytes that aren't a message."""

from __future__ import annotations

from struct import Struct
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftnode.attachments import ApplicationMessage
from raftnode.network.codec import (
    PROPOSALS_COUNT_MAX,
    BadMessage,
    Envelope,
    PeerMessage,
    decode,
    encode,
    encode_in_parts,
)
from raftnode.network.proposals import Proposals, Propose
from statemachine.interface.messages import (
    AppendEntries,
    InstallSnapshot,
    ReadIndex,
    RequestVote,
    TimeoutNow,
)
from tests.stage3_raftnode.network.messages import LARGEST, MESSAGES

pytestmark = pytest.mark.covered

LONG = AppendEntries(LARGEST, LARGEST, LARGEST, LARGEST, LARGEST, (b"", b"x" * 70_000, b"z"), LARGEST, LARGEST)


def numbers(kind: int, *values: int, count: int | None = None) -> bytes:
    """A message without strings, of clock 1 and flags 2."""
    return Struct(f">BHQQ{len(values)}Q").pack(kind, len(values) if count is None else count, 1, 2, *values)


def string(value: bytes) -> bytes:
    return Struct(">I").pack(len(value)) + value


@pytest.mark.parametrize("message", [*MESSAGES, LONG], ids=lambda message: type(message).__name__)
def test_a_message_comes_back_as_it_was(message: PeerMessage) -> None:
    data = encode(message, 123_456_789, 5)
    assert decode(data) == Envelope(123_456_789, 5, message)


def test_truth_values_come_back_as_such() -> None:
    message = decode(encode(RequestVote(1, 2, 3, 4, True, False), 0, 0)).message
    assert isinstance(message, RequestVote)
    assert message.pre_vote is True
    assert message.leadership_transfer is False


@pytest.mark.parametrize(
    ("message", "clock_us"), [(TimeoutNow(-1), 0), (TimeoutNow(2**64), 0), (TimeoutNow(1), -1), (ReadIndex(1, -1), 0)]
)
def test_numbers_that_cannot_be_sent_are_refused(message: PeerMessage, clock_us: int) -> None:
    with pytest.raises(BadMessage):
        encode(message, clock_us, 0)


def test_proposals_have_a_limit() -> None:
    item = Propose(1, 1, 0, b"")
    most = Proposals((item,) * PROPOSALS_COUNT_MAX)
    assert decode(encode(most, 0, 0)).message == most
    with pytest.raises(BadMessage, match="more than"):
        encode(Proposals((item,) * (PROPOSALS_COUNT_MAX + 1)), 0, 0)


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (numbers(7, 3, 99), TimeoutNow(3)),
        (numbers(7, 3) + string(b"later"), TimeoutNow(3)),
        (numbers(3, 7, 1, 99, 6, 7, 98, 12, 99) + string(b"x"), AppendEntries(7, 1, 99, 6, 7, (b"x",), 98, 12)),
        (numbers(5, 7, 1, 9, 6, 0, 1, 12, 99) + string(b"x") * 2, InstallSnapshot(7, 1, 9, 6, 0, b"x", True, 12)),
        (
            numbers(16, 5, 1, 0, 99, 5, 2, 1, 99) + string(b"a") + string(b"b"),
            Proposals((Propose(5, 1, 0, b"a"), Propose(5, 2, 1, b"b"))),
        ),
    ],
)
def test_fields_of_later_versions_are_ignored(data: bytes, message: PeerMessage) -> None:
    assert decode(data) == Envelope(1, 2, message)


def test_fields_that_an_earlier_version_did_not_send_have_their_defaults() -> None:
    assert decode(numbers(1, 7, 2, 100, 6)).message == RequestVote(7, 2, 100, 6, pre_vote=False)


@pytest.mark.parametrize(
    ("data", "why"),
    [
        (b"", "too short"),
        (numbers(7)[:2], "too short"),
        (numbers(99, 3), "unknown kind 99"),
        (numbers(7, 3, count=2), "cut short in its numbers"),
        (numbers(7, 3)[:-1], "cut short in its numbers"),
        (numbers(7, 2**63), "too large"),
        (numbers(7), "TimeoutNow with 0 numbers"),
        (numbers(2, 1, 2), "truth value"),
        (numbers(5, *[1] * 7), "InstallSnapshot without its data"),
        (numbers(3, *[1] * 7) + b"\0\0\0", "cut short before a string"),
        (numbers(3, *[1] * 7) + string(b"hello")[:-1], "cut short in a string"),
        (numbers(3, *[1] * 7) + b"\xff" * 4, "cut short in a string"),
        (numbers(16, 1, 1) + string(b"x"), "1 proposals with 2 numbers"),
        (numbers(16, 1, 1, 1, 1) + string(b"x") * 2, "2 proposals with 4 numbers"),
    ],
)
def test_bytes_that_are_not_a_message_are_refused(data: bytes, why: str) -> None:
    with pytest.raises(BadMessage, match=why):
        decode(data)


@given(st.binary(max_size=200))
def test_any_bytes_are_a_message_or_refused(data: bytes) -> None:
    try:
        decode(data)
    except BadMessage:
        pass


@given(st.sampled_from(MESSAGES), st.lists(st.tuples(st.integers(0, 400), st.integers(0, 255)), max_size=4))
def test_a_changed_message_is_a_message_or_refused(message: PeerMessage, changes: list[tuple[int, int]]) -> None:
    data = bytearray(encode(message, 1, 2)[:100_000])
    for offset, value in changes:
        data[offset % len(data)] = value
    try:
        envelope = decode(bytes(data))
    except BadMessage:
        return
    assert decode(encode(envelope.message, envelope.clock_us, envelope.flags)) == envelope


NUMBERS: Any = st.integers(0, LARGEST)


@given(st.tuples(*[NUMBERS] * 9), st.lists(st.binary(max_size=50), max_size=20))
def test_any_numbers_and_entries_come_back(values: tuple[int, ...], entries: list[bytes]) -> None:
    clock_us, flags, *fields = values
    term, leader_id, prev_log_index, prev_log_term, entries_term, leader_commit, round_number = fields
    message = AppendEntries(
        term, leader_id, prev_log_index, prev_log_term, entries_term, tuple(entries), leader_commit, round_number
    )
    assert decode(encode(message, clock_us, flags)) == Envelope(clock_us, flags, message)


@pytest.mark.parametrize("strings", [(), (b"",), (b"head", bytes(1000), b"tail")])
def test_a_message_in_parts_has_the_same_bytes(strings: tuple[bytes, ...]) -> None:
    message = ApplicationMessage(2, strings)
    assert b"".join(encode_in_parts(message, 5, 7)) == encode(message, 5, 7)
