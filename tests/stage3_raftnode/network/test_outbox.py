"""The queue of messages to one peer."""

from __future__ import annotations

import pytest

from raftnode.network.frames import FRAME_BYTES_MAX, HEAD_BYTES, Channel, FrameDecoder, frame
from raftnode.network.outbox import CHUNK_BYTES, URGENT_BYTES_MAX, Outbox
from tests.support.frames import feed, parse_head

pytestmark = pytest.mark.covered


def outbox(bulk_bytes_max: int = 10**9, urgent_count_max: int = 100) -> Outbox:
    return Outbox(bulk_bytes_max, urgent_count_max)


def drain(box: Outbox, step_bytes: int = 10**9) -> bytes:
    sent = []
    while chunk := peeked(box):
        sent.append(chunk[:step_bytes])
        box.advance(len(sent[-1]))
    return b"".join(sent)


def peeked(box: Outbox) -> bytes:
    return b"".join(box.peek())


def test_an_empty_outbox_has_nothing_to_send() -> None:
    box = outbox()
    assert box.is_empty
    assert not box.peek()


def test_unsent_bytes_are_returned_again() -> None:
    box = outbox()
    box.put(b"one")
    box.put(b"two", urgent=True)
    box.put(b"x" * (2 * FRAME_BYTES_MAX + 10))
    assert box.queued_bytes == 2 * FRAME_BYTES_MAX + 13
    assert feed(FrameDecoder(), drain(box, step_bytes=999)) == [b"two", b"one", b"x" * (2 * FRAME_BYTES_MAX + 10)]
    assert box.is_empty
    assert box.queued_bytes == 0


def test_all_other_messages_overtake_those_in_the_background() -> None:
    box = outbox(bulk_bytes_max=10)
    assert [box.put_background(each) for each in (b"first", b"next", b"too much")] == [True, True, False]
    sent = peeked(box)
    box.advance(len(sent))
    box.put(b"bulk")
    box.put(b"urgent", urgent=True)
    assert feed(FrameDecoder(), sent + drain(box)) == [b"first", b"urgent", b"bulk", b"next"]
    assert box.put_background(b"more than the limit")
    box.clear()
    assert box.is_empty


def test_a_large_message_is_split_into_frames() -> None:
    message = bytes(range(256)) * (3 * FRAME_BYTES_MAX // 256)
    box = outbox()
    box.put(message)
    data = drain(box)
    assert parse_head(data, 0) == (FRAME_BYTES_MAX, Channel.BULK, 1)
    decoder = FrameDecoder()
    pieces = [data[at : at + 1000] for at in range(0, len(data), 1000)]
    assert [each for piece in pieces for each in feed(decoder, piece)] == feed(FrameDecoder(), data) == [message]


def test_small_messages_are_sent_together() -> None:
    box = outbox()
    for number in range(1000):
        box.put(bytes([number % 256]) * 100)
    assert len(peeked(box)) == 1000 * (100 + HEAD_BYTES)


def test_an_urgent_message_waits_for_one_chunk_at_most() -> None:
    box = outbox()
    box.put(b"x" * 10 * FRAME_BYTES_MAX)
    assert len(peeked(box)) <= CHUNK_BYTES
    box.put(b"now", urgent=True)
    box.advance(len(peeked(box)))
    assert parse_head(peeked(box), 0) == (3, Channel.URGENT, 0)


def test_a_large_message_is_never_urgent() -> None:
    box = outbox()
    box.put(b"x" * (URGENT_BYTES_MAX + 1), urgent=True)
    assert parse_head(peeked(box), 0)[1] == Channel.BULK


def test_new_messages_are_refused_when_the_queue_is_full() -> None:
    box = outbox(bulk_bytes_max=10)
    assert box.put(b"x" * 50)  # An empty queue takes any size.
    assert not box.put(b"y")
    assert feed(FrameDecoder(), drain(box)) == [b"x" * 50]
    assert box.put(b"a" * 6)
    assert box.put(b"b" * 4)
    assert not box.has_room(1)
    assert feed(FrameDecoder(), drain(box)) == [b"a" * 6, b"b" * 4]


def test_the_oldest_urgent_message_is_dropped_when_there_are_too_many() -> None:
    box = outbox(urgent_count_max=2)
    for message in (b"1", b"2", b"3"):
        assert box.put(message, urgent=True)
    assert feed(FrameDecoder(), drain(box)) == [b"2", b"3"]


def test_a_split_message_begins_again_on_a_new_connection() -> None:
    box = outbox()
    message = b"x" * (3 * FRAME_BYTES_MAX)
    box.put(message)
    box.advance(len(peeked(box)))
    box.advance(len(peeked(box)) // 2)
    assert box.queued_bytes == FRAME_BYTES_MAX
    box.restart()
    assert box.queued_bytes == len(message)
    assert feed(FrameDecoder(), drain(box)) == [message]


def test_the_rest_of_a_partly_sent_frame_goes_first() -> None:
    box = outbox()
    data = frame(b"hello")
    box.put_unsent(memoryview(data)[4:])
    box.put(b"later", urgent=True)
    assert feed(FrameDecoder(), data[:4] + drain(box)) == [b"hello", b"later"]


def test_a_cleared_outbox_is_empty() -> None:
    box = outbox()
    box.put(b"x" * (FRAME_BYTES_MAX + 1))
    box.put(b"y", urgent=True)
    box.advance(len(peeked(box)) // 2)
    box.clear()
    assert box.is_empty
    assert box.queued_bytes == 0
