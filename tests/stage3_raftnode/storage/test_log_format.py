"""The format of segments and frames, as bytes."""

from __future__ import annotations

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftnode.storage.log_format import (
    BODY_BYTES_MAX,
    FRAME_HEAD_BYTES,
    HEADER_BYTES,
    STRETCHES_MAX,
    BadFrame,
    BadHeader,
    FrameBody,
    OtherVersion,
    SegmentHeader,
    body_bytes_at,
    decode_body,
    decode_header,
    encode_body,
    encode_frame,
    find_frame,
    is_valid,
)
from statemachine.interface.events import HardState, Stretch
from tests.stage3_raftnode.storage.storage_tools import IDENTITY, stretch

pytestmark = pytest.mark.covered

SALT, PREVIOUS, SEQUENCE = 0x1234, 0x5678, 9
HEADER = SegmentHeader(IDENTITY.cluster_hash, 3, 7, SALT, PREVIOUS, SEQUENCE, 100, HardState(4, 2), 4711)

hard_states = st.builds(HardState, st.integers(0, 2**64 - 1), st.none() | st.integers(1, 2**63))
any_stretch = st.builds(
    Stretch,
    st.integers(1, 2**63),
    st.integers(1, 2**63),
    st.lists(st.binary(max_size=40), min_size=1, max_size=5).map(tuple),
)


def frame(
    hard_state: HardState | None = None,
    stretches: tuple[Stretch, ...] = (),
    reset: tuple[int, int] | None = None,
    salt: int = SALT,
) -> bytes:
    return b"".join(encode_frame(encode_body(hard_state, stretches, reset), salt, PREVIOUS, SEQUENCE)[1])


@given(
    st.none() | hard_states,
    st.lists(any_stretch, max_size=4),
    st.none() | st.tuples(st.integers(0, 9), st.integers(0, 9)),
)
def test_a_frame_can_be_decoded(
    hard_state: HardState | None, stretches: list[Stretch], reset: tuple[int, int] | None
) -> None:
    data = frame(hard_state, tuple(stretches), reset)
    assert len(data) % 8 == 0
    assert len(data) == encode_body(hard_state, stretches, reset).frame_bytes
    assert body_bytes_at(data) == len(data) - FRAME_HEAD_BYTES
    assert body_bytes_at(data[: FRAME_HEAD_BYTES - 1]) == 0
    assert is_valid(data, 0, SALT)
    assert decode_body(data, 0) == (hard_state, reset, stretches)


def test_a_frame_records_that_the_server_may_have_forgotten() -> None:
    hard_state = HardState(3, 2, may_have_forgotten=True)
    assert decode_body(frame(hard_state), 0) == (hard_state, None, [])


def test_big_entries_are_not_copied_and_give_the_same_frame() -> None:
    big = bytes(300_000)
    entries = (b"a", b"b", big, b"c", big, big)
    check, buffers = encode_frame(encode_body(None, [stretch(1, 1, *entries)]), SALT, PREVIOUS, SEQUENCE)
    assert sum(buffer is big for buffer in buffers) == 3
    data = b"".join(buffers)
    assert is_valid(data, 0, SALT)
    assert decode_body(data, 0)[2] == [stretch(1, 1, *entries)]
    assert check == int.from_bytes(data[4:8], "little")


def test_any_flipped_byte_makes_a_frame_invalid() -> None:
    data = bytearray(frame(HardState(1, 2), (stretch(1, 1, b"entry"),), (5, 1)))
    for position in range(len(data)):
        data[position] ^= 0x40
        assert not is_valid(bytes(data), 0, SALT)
        data[position] ^= 0x40
    for size in range(len(data)):
        assert not is_valid(bytes(data[:size]), 0, SALT)


def test_the_check_depends_on_everything_in_the_head() -> None:
    """The CRC of data followed by its own CRC is a constant, so the position of the head's check matters."""
    body = encode_body(HardState(1, 2), [stretch(1, 1, b"entry")])
    other = encode_body(HardState(1, 2), [stretch(1, 1, b"Entry")])
    places = [(SALT, PREVIOUS, SEQUENCE), (SALT + 1, PREVIOUS, SEQUENCE), (SALT, 0, SEQUENCE), (SALT, PREVIOUS, 1)]
    checks = {encode_frame(body, *place)[0] for place in places} | {encode_frame(other, SALT, PREVIOUS, SEQUENCE)[0]}
    assert len(checks) == 5


def test_a_frame_is_found_after_garbage_only_at_multiples_of_8() -> None:
    data = frame(HardState(1, None))
    assert find_frame(b"\xff" * 8 + data, 0, SALT) == 8
    assert find_frame(b"\xff" * 9 + data, 0, SALT) is None
    assert find_frame(bytes(64) + data, 8, SALT) == 64
    assert find_frame(data + data[:20], 8, SALT) is None


def test_a_client_cannot_forge_a_frame() -> None:
    """Without knowing the segment's salt, nobody can make an entry that contains a valid frame."""
    made_up = frame(HardState(1, None), salt=0)
    assert find_frame(made_up, 0, 0) == 0
    assert find_frame(made_up, 0, SALT) is None


def test_too_big_saves_are_refused() -> None:
    with pytest.raises(ValueError, match="too big"):
        encode_body(None, [stretch(1, 1, b"")] * (STRETCHES_MAX + 1))
    assert BODY_BYTES_MAX % 8 == 0


@pytest.mark.parametrize(
    "body",
    [
        FrameBody(1, 0, [bytes(8)], 8),  # a hard state cut off
        FrameBody(0, 0, [bytes(8)], 8),  # more than it says
        FrameBody(0, 1, [bytes(8)], 8),  # a stretch cut off
        FrameBody(8, 0, [], 0),  # an unknown flag
    ],
)
def test_a_valid_frame_that_contradicts_itself_is_refused(body: FrameBody) -> None:
    data = b"".join(encode_frame(body, SALT, PREVIOUS, SEQUENCE)[1])
    assert is_valid(data, 0, SALT)
    with pytest.raises(BadFrame, match="don't fit"):
        decode_body(data, 0)


def test_a_header_can_be_decoded() -> None:
    data = HEADER.encode()
    assert len(data) == HEADER_BYTES
    assert decode_header(data) == HEADER
    assert HEADER.belongs_to(IDENTITY)


def test_any_flipped_byte_makes_a_header_invalid() -> None:
    data = bytearray(HEADER.encode())
    for position in range(len(data)):
        data[position] ^= 1
        with pytest.raises(BadHeader):
            decode_header(bytes(data))
        data[position] ^= 1
    for size in range(len(data)):
        with pytest.raises(BadHeader, match="cut off"):
            decode_header(bytes(data[:size]))


@pytest.mark.parametrize(
    "header",
    [attrs.evolve(HEADER, number=0), attrs.evolve(HEADER, sequence=0), attrs.evolve(HEADER, first_index=0)],
)
def test_a_header_with_a_0_where_numbers_start_at_1_is_damaged(header: SegmentHeader) -> None:
    """A log that starts with entry 0 would refuse every save."""
    with pytest.raises(BadHeader, match="contains a 0"):
        decode_header(header.encode())


def test_headers_of_other_formats_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(OtherVersion, match="5"):
        decode_header(attrs.evolve(HEADER, format_version=5).encode())
    monkeypatch.setattr("raftnode.storage.log_format.HEADER_MAGIC", b"NotOurs!")
    other_file = HEADER.encode()
    monkeypatch.undo()
    with pytest.raises(BadHeader, match="not a log segment"):
        decode_header(other_file)
