"""Fuzz targets for what other servers send, or anyone who reaches their port: hellos, frames and messages."""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterable
from random import Random
from typing import Final

import cbor2
import pytest

from raftnode.network import codec, frames, handshake
from raftnode.network.codec import BadMessage
from raftnode.network.frames import HEAD_BYTES, BadFrame, Channel, FrameDecoder, frame, frame_head
from raftnode.network.handshake import BadHello, Hello, decode_hello, encode_hello, refusal_reason
from tests.stage3_raftnode.network.messages import MESSAGES
from tests.stage5_evidence.fuzzing.cbor_changes import with_one_change
from tests.stage5_evidence.fuzzing.containers import chunks
from tests.stage5_evidence.fuzzing.target import Target, with_constants
from tests.support.frames import feed

CBOR_TOKENS: Final = (
    *(b"\x1b" + b"\xff" * 8, b"\x1b\x7f" + b"\xff" * 7, b"\x3b" + b"\xff" * 8, b"\x20", b"\x18\xff", b"\x00", b"\x40"),
    *(
        b"\x5b\x7f" + b"\xff" * 7,
        b"\x5a\xff\xff\xff\xff",
        b"\x9a\xff\xff\xff\xff",
        b"\x9b\x00\x00\x00\x01\x00\x00\x00\x00",
    ),
    *(
        b"\xba\xff\xff\xff\xff",
        b"\x80",
        b"\x81",
        b"\xa0",
        b"\xa1",
        b"\x9f",
        b"\x5f",
        b"\x7f",
        b"\xff",
        b"\xf6",
        b"\xf5",
    ),
    *(b"\xfb\x7f\xf8\0\0\0\0\0\0", b"\xf9\x7c\x00", b"\xc2\x49\x01" + bytes(8), b"\xc1", b"\xc4", b"\xc5", b"\xd8\x1c"),
    *(
        b"\xd8\x1d\x00",
        b"\xd8\x23",
        b"\xd8\x24",
        b"\xd8\x25",
        b"\xd9\x01\x02",
        b"\xd9\x01\x04",
        b"\xd9\xd9\xf7",
        b"\x81" * 500,
    ),
)
"""Numbers, strings, arrays and maps at their limits, indefinite lengths, and tags that create objects."""

# --------------------------------------------------------------------------------------------- frames

MESSAGE_BYTES_MAX: Final = 300
FRAME_BYTES_MAX: Final = 100


def _messages_of(pieces: Iterable[bytes]) -> tuple[list[bytes], bool, bool]:
    """Return the messages, whether the stream is invalid, and whether it ends between two messages."""
    decoder = FrameDecoder(MESSAGE_BYTES_MAX)
    messages: list[bytes] = []
    try:
        for piece in pieces:
            messages += feed(decoder, piece)
    except BadFrame as error:
        with pytest.raises(BadFrame, match=re.escape(str(error))):
            feed(decoder, b"")
        return messages, True, False
    return messages, False, decoder.is_between_messages


def run_frames(data: bytes) -> Hashable:
    """Decode a stream at once and in chunks. The first byte is the number of chunk sizes that follow."""
    plan_bytes = data[0] % 8 if data else 0
    plan, stream = data[1 : 1 + plan_bytes], data[1 + plan_bytes :]
    messages, is_broken, is_between = _messages_of([stream])
    in_chunks, is_chunked_broken, is_chunked_between = _messages_of(chunks(stream, plan))
    assert (is_broken, is_between) == (is_chunked_broken, is_chunked_between)
    # A broken stream gives what came before only if that came in an earlier chunk.
    assert is_broken or messages == in_chunks
    assert all(len(message) <= MESSAGE_BYTES_MAX for message in in_chunks)
    assert sum(map(len, in_chunks)) + HEAD_BYTES * len(in_chunks) <= len(stream)
    if is_broken:
        _messages_of([stream])
    return min(len(in_chunks), 5), is_broken, is_between


def frames_examples() -> list[bytes]:
    in_pieces = frame_head(100, Channel.BULK, more=True) + bytes(100)
    in_pieces += frame(b"urgent", Channel.URGENT) + frame_head(50, Channel.BULK, more=False) + bytes(50)
    streams = (frame(b""), frame(b"hello"), frame(b"a" * 100) + frame(b"b", Channel.URGENT), in_pieces, in_pieces * 2)
    return [bytes([len(plan)]) + plan + each for each in streams for plan in (b"", b"\x01", b"\x05\x09")]


FRAMES = Target(
    "frames",
    (frames,),
    run_frames,
    (),
    frames_examples,
    tokens=tuple(
        frame_head(size, channel, more=more)
        for size in (0, 1, 5, 99, 100, 101)
        for channel in Channel
        for more in (False, True)
    ),
    environment=with_constants((frames, "FRAME_BYTES_MAX", FRAME_BYTES_MAX)),
)

# ------------------------------------------------------------------------------------------- messages

_HEAD: Final = 3
"""The message's kind and how many numbers it has."""


def run_codec(data: bytes) -> Hashable:
    """Decode a message and encode it again. What later versions may add is ignored."""
    envelope = codec.decode(data)
    assert codec.decode(codec.encode(envelope.message, envelope.clock_us, envelope.flags)) == envelope
    return type(envelope.message).__name__


def repair_head(data: bytes, random: Random) -> bytes:
    """Set the kind and the count of some message, so that the rest is decoded."""
    return codec.encode(random.choice(MESSAGES), 0, 0)[:_HEAD] + data[_HEAD:]


CODEC = Target(
    "codec",
    (codec,),
    run_codec,
    (BadMessage,),
    lambda: [codec.encode(message, 123_456, 5) for message in MESSAGES],
    tokens=(bytes(7) + b"\x01", b"\0\0\0\x02ab"),
    repair=repair_head,
)

# --------------------------------------------------------------------------------------------- hellos


def run_hello(data: bytes) -> Hashable:
    """Decode a hello, and encode it again."""
    theirs = decode_hello(data)
    assert decode_hello(encode_hello(theirs)) == theirs
    why = refusal_reason(theirs, Hello(cluster="demo", server_id=1), {2, 3}) or ""
    assert why.isprintable()
    return theirs.refusal == "", why[:10]


def hello_examples() -> list[bytes]:
    hellos = (
        Hello(cluster="demo", server_id=2),
        Hello(cluster="Größe" * 20, server_id=10**6, refusal="server 2 is not expected here"),
        Hello(cluster="", server_id=0, highest_version=100),
    )
    first_release = cbor2.dumps(["raftnode", 8, "demo", 2, 77, 0])
    known_fields = cbor2.loads(encode_hello(Hello(cluster="demo", server_id=2)))
    later = cbor2.dumps([*known_fields, b"new", 1.5])
    return [*map(encode_hello, hellos), first_release, later]


HELLO = Target(
    "hello",
    (handshake,),
    run_hello,
    (BadHello,),
    hello_examples,
    tokens=(b"\x68raftnode", *CBOR_TOKENS),
    repair=with_one_change,
)
