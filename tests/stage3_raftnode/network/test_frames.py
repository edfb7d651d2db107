"""Splitting messages into frames, and reassembling them."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftnode.network.frames import (
    FRAME_BYTES_MAX,
    HEAD_BYTES,
    ROOM_BYTES_MIN,
    VIEW_BYTES_MIN,
    BadFrame,
    Channel,
    FrameDecoder,
    frame,
    frame_head,
)
from tests.support.frames import feed, parse_head

pytestmark = pytest.mark.covered


def feed_in_steps(decoder: FrameDecoder, data: bytes, step_bytes: int) -> list[bytes]:
    return [message for at in range(0, len(data), step_bytes) for message in feed(decoder, data[at : at + step_bytes])]


def test_a_frame_is_a_header_and_a_piece() -> None:
    data = frame(b"hello", Channel.URGENT)
    assert len(data) == HEAD_BYTES + 5
    assert parse_head(data, 0) == (5, Channel.URGENT, 0)
    assert feed(FrameDecoder(), data) == [b"hello"]


def test_many_messages_in_one_chunk_keep_their_order() -> None:
    messages = [bytes([number]) * number for number in range(200)]
    assert feed(FrameDecoder(), b"".join(map(frame, messages))) == messages


def test_a_message_may_arrive_byte_by_byte() -> None:
    decoder = FrameDecoder()
    data = frame(b"one") + frame(b"") + frame(b"two", Channel.URGENT)
    assert feed_in_steps(decoder, data, 1) == [b"one", b"", b"two"]
    assert decoder.is_between_messages


@given(
    st.lists(st.tuples(st.binary(max_size=40), st.sampled_from(Channel), st.integers(1, 7)), max_size=12),
    st.lists(st.integers(1, 30), min_size=1, max_size=20),
)
def test_chunks_of_any_size_give_the_same_messages(
    messages: list[tuple[bytes, Channel, int]], sizes: list[int]
) -> None:
    stream = b""
    expected = []
    for message, channel, piece_bytes in messages:
        pieces = [message[at : at + piece_bytes] for at in range(0, len(message), piece_bytes)] or [b""]
        for number, piece in enumerate(pieces, start=1):
            stream += frame_head(len(piece), channel, more=number < len(pieces)) + piece
        expected.append(message)
    decoder = FrameDecoder()
    decoded: list[bytes] = []
    offset = 0
    while offset < len(stream):
        size = sizes[len(decoded) % len(sizes)]
        decoded += feed(decoder, stream[offset : offset + size])
        offset += size
    assert decoded == expected == feed(FrameDecoder(), stream)
    assert decoder.is_between_messages


def test_a_large_message_is_a_view_until_more_is_received() -> None:
    decoder = FrameDecoder()
    small, big = b"a" * (VIEW_BYTES_MIN - 1), b"b" * VIEW_BYTES_MIN
    assert feed(decoder, frame(big)) == [big]  # Now the buffer has room for such messages.
    data = frame(small) + frame(big)
    decoder.room()[: len(data)] = data
    kept_small, kept_big = decoder.received(len(data))
    assert type(kept_small) is bytes
    assert type(kept_big) is memoryview
    assert kept_small == small
    assert kept_big == big
    decoder.room()[:] = bytes(len(decoder.room()))
    assert kept_small == small
    assert kept_big != big


@given(
    sizes=st.lists(st.sampled_from([0, 1, 4_000, 9_000, VIEW_BYTES_MIN, 300_000, FRAME_BYTES_MAX]), max_size=8),
    arrivals=st.lists(st.sampled_from([1, 5, 4_096, 100_000, 700_000, 10**7]), min_size=1, max_size=8),
)
def test_there_is_always_room_for_more_data(sizes: list[int], arrivals: list[int]) -> None:
    """A frame that doesn't fit into the rest of the buffer is moved to its beginning."""
    messages = [bytes([1 + place]) * size for place, size in enumerate(sizes)]
    left = memoryview(b"".join(map(frame, messages)))
    decoder = FrameDecoder()
    got: list[bytes] = []
    turn = 0
    while left:
        room = decoder.room()
        assert len(room) >= ROOM_BYTES_MIN
        arrived = min(len(room), arrivals[turn % len(arrivals)] if turn < 50 else 10**7)
        turn += 1
        chunk = left[:arrived]
        room[: len(chunk)] = chunk
        got += map(bytes, decoder.received(len(chunk)))
        left = left[len(chunk) :]
    assert got == messages
    assert decoder.is_between_messages


def test_an_urgent_message_can_arrive_between_the_pieces_of_another() -> None:
    decoder = FrameDecoder()
    head = frame_head(3, Channel.BULK, more=True)
    assert feed(decoder, head + b"abc" + frame(b"now!", Channel.URGENT)) == [b"now!"]
    assert not decoder.is_between_messages
    assert feed(decoder, frame(b"def")) == [b"abcdef"]


@pytest.mark.parametrize(
    ("data", "why"),
    [
        (b"GET / HTTP/1.1\r\n", "unknown channel"),
        (b"\0\0\0\1\2\0x", "unknown channel"),
        (b"\0\0\0\1\0\2x", "unknown channel or flag"),
        (frame_head(FRAME_BYTES_MAX + 1, Channel.BULK, more=False), f"a frame of {FRAME_BYTES_MAX + 1} bytes"),
        (frame_head(0, Channel.BULK, more=True), "empty piece"),
        (
            frame_head(600, Channel.BULK, more=True) + bytes(600) + frame_head(500, Channel.BULK, more=True),
            "1100 bytes",
        ),
        (frame_head(1001, Channel.URGENT, more=False), "1001 bytes"),
    ],
)
@pytest.mark.parametrize("step_bytes", [1, 1000])
def test_an_invalid_frame_invalidates_the_stream(data: bytes, why: str, step_bytes: int) -> None:
    decoder = FrameDecoder(message_bytes_max=10**9 if "a frame of" in why else 1000)
    with pytest.raises(BadFrame, match=why):
        feed_in_steps(decoder, data, step_bytes)
    with pytest.raises(BadFrame, match=why):
        feed(decoder, frame(b"fine by itself"))


@given(st.binary(max_size=100))
def test_random_bytes_are_messages_or_refused(data: bytes) -> None:
    try:
        feed(FrameDecoder(50), data)
    except BadFrame:
        pass
