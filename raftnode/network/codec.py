"""Messages between servers, to and from bytes.

Every message has the same shape, with big-endian numbers::

    kind      1 byte     which class it is
    count     2 bytes    of the numbers that follow the flags
    clock_us  8 bytes    the sender's reading of the cluster clock
    flags     8 bytes    the node's own; no meaning here
    numbers   8 bytes each, less than 2**63; a truth value is 0 or 1
    strings   4 bytes for the length, then the bytes; as many as there are until the end

Extending the format -------------------- Servers of different versions talk to each other. So a message can gain
fields at its end, and never lose or reorder any:

* Append the number to the class, with 0 or False as its default, and give that the meaning that the message has had so
  far. Receivers ignore numbers that they don't know, and use the default for numbers that an older sender leaves out.
* A new kind of message gets a number of its own. Receivers drop messages of unknown kinds, and log that.

The format is written by hand because encoding and decoding take a good part of a server's time. It also leaves little
to check: data can't nest, and no length is believed that the data doesn't have.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache
from operator import attrgetter
from typing import Any, Final, TypeAlias

import attrs

from raftnode.attachments import ApplicationMessage
from raftnode.buffers import Chunk
from raftnode.network.date_report import DateReport
from raftnode.network.proposals import ProposalMessage, ProposalQuery, Proposals, ProposalStatus, Propose
from statemachine.interface import messages
from statemachine.interface.immutable import immutable

PeerMessage: TypeAlias = messages.Message | ProposalMessage | ApplicationMessage | DateReport
"""All that servers say to each other."""

PROPOSALS_COUNT_MAX = 4096
"""Limit for the items of one Proposals message."""
WATCHING_FLAG: Final = 1 << 32
"""In the flags of Raft's messages: the sender waits for every entry. Unknown flags are ignored.

The lower bits belong to :mod:`raftnode.disk_tasks.disk_space`.
"""


class BadMessage(ValueError):
    """Bytes that aren't a message, or a message that can't be encoded."""


@immutable
class Envelope:
    """A message, and what the sender's node added."""

    clock_us: int
    """The cluster clock, as the sender read it when it encoded the message."""
    flags: int
    """The node's own, less than 2**63."""
    message: PeerMessage


@attrs.frozen(slots=True)
class _Layout:
    """How one class is written: all its fields are numbers, except one that may be a string or several."""

    kind: int
    message_class: type[Any]
    form: struct.Struct
    numbers_of: Callable[[Any], tuple[int, ...]]
    number_count: int
    required_count: int
    """The numbers without a default."""
    truths: tuple[int, ...]
    """Which of the numbers are truth values."""
    strings_at: int | None
    """The position of the field that isn't a number."""
    strings_name: str
    has_many_strings: bool


@lru_cache(maxsize=1000)
def _numbers_struct(count: int) -> struct.Struct:
    """Return the form of a message up to its strings. Signed, so numbers that are too large show as negative."""
    return struct.Struct(f">BHqq{count}q")


def _layout(kind: int, message_class: type[Any]) -> _Layout:
    fields = attrs.fields(message_class)
    numbers = [field for field in fields if "bytes" not in field.type]
    strings = [(position, field) for position, field in enumerate(fields) if "bytes" in field.type]
    position, string_field = strings[0] if strings else (None, None)
    get: Callable[[Any], Any] = attrgetter(*(field.name for field in numbers))
    return _Layout(
        kind,
        message_class,
        form=_numbers_struct(len(numbers)),
        numbers_of=get if len(numbers) > 1 else lambda message: (get(message),),
        number_count=len(numbers),
        required_count=sum(field.default is attrs.NOTHING for field in numbers),
        truths=tuple(position for position, field in enumerate(numbers) if field.type == "bool"),
        strings_at=position,
        strings_name=string_field.name if string_field is not None else "",
        has_many_strings=string_field is not None and string_field.type != "bytes",
    )


_LAYOUTS: Final = (
    _layout(1, messages.RequestVote),
    _layout(2, messages.RequestVoteResult),
    _layout(3, messages.AppendEntries),
    _layout(4, messages.AppendEntriesResult),
    _layout(5, messages.InstallSnapshot),
    _layout(6, messages.InstallSnapshotResult),
    _layout(7, messages.TimeoutNow),
    _layout(8, messages.ReadIndex),
    _layout(9, messages.ReadIndexResult),
    _layout(10, messages.Removed),
    _layout(11, messages.Committed),
    _layout(17, ApplicationMessage),
    _layout(18, DateReport),
    _layout(35, ProposalQuery),
    _layout(36, ProposalStatus),
)
_PROPOSALS: Final = 16
_NUMBERS_PER_PROPOSAL: Final = 3

_LAYOUT_OF_CLASS: Final[Mapping[type[Any], _Layout]] = {layout.message_class: layout for layout in _LAYOUTS}
_LAYOUT_OF_KIND: Final[Mapping[int, _Layout]] = {layout.kind: layout for layout in _LAYOUTS}

_LENGTH: Final = struct.Struct(">I")


def encode(message: PeerMessage, clock_us: int, flags: int) -> bytes:
    """Return the bytes of a message.

    Raises:
        BadMessage: A number is negative or too large, or there are too many proposals.
    """
    strings: Sequence[bytes] = ()
    if isinstance(message, Proposals):
        numbers, strings = _take_apart(message)
        values = (_PROPOSALS, len(numbers), clock_us, flags, *numbers)
        form = _numbers_struct(len(numbers))
    else:
        layout = _LAYOUT_OF_CLASS[type(message)]
        values = (layout.kind, layout.number_count, clock_us, flags, *layout.numbers_of(message))
        form = layout.form
        if layout.strings_name:
            found = getattr(message, layout.strings_name)
            strings = found if layout.has_many_strings else (found,)
    if min(values) < 0:
        raise BadMessage(f"{type(message).__name__} has a negative number")
    try:
        head = form.pack(*values)
    except struct.error as error:
        raise BadMessage(f"{type(message).__name__} has a number that is too large: {error}") from error
    if not strings:
        return head
    parts = [head]
    for string in strings:
        parts += (_LENGTH.pack(len(string)), string)
    return b"".join(parts)


def encode_in_parts(message: ApplicationMessage, clock_us: int, flags: int) -> list[bytes]:
    """Return the same bytes as `encode`, without copying the message's strings."""
    parts = [encode(ApplicationMessage(message.kind, ()), clock_us, flags)]
    for string in message.strings:
        parts += (_LENGTH.pack(len(string)), string)
    return parts


def _take_apart(proposals: Proposals) -> tuple[list[int], list[bytes]]:
    if len(proposals.items) > PROPOSALS_COUNT_MAX:
        raise BadMessage(f"{len(proposals.items)} proposals in one message, more than {PROPOSALS_COUNT_MAX}")
    numbers: list[int] = []
    payloads = []
    for item in proposals.items:
        numbers += item.session, item.sequence, item.acknowledged
        payloads.append(item.payload)
    return numbers, payloads


def decode(data: Chunk) -> Envelope:
    """Return the message that the bytes stand for. They may be changed afterwards.

    Raises:
        BadMessage: They aren't a message.
    """
    try:
        form = _numbers_struct(data[1] << 8 | data[2])
        values = form.unpack_from(data)
    except IndexError:
        raise BadMessage("too short for a message") from None
    except struct.error:
        raise BadMessage("cut short in its numbers") from None
    if min(values) < 0:
        raise BadMessage("a number is too large")
    kind, _, clock_us, flags, *numbers = values
    strings = _decode_strings(data, form.size) if len(data) > form.size else ()
    if kind == _PROPOSALS:
        return Envelope(clock_us, flags, _build_proposals(numbers, strings))
    layout = _LAYOUT_OF_KIND.get(kind)
    if layout is None:
        raise BadMessage(f"of unknown kind {kind}")
    return Envelope(clock_us, flags, _build(layout, numbers, strings))


def _decode_strings(data: Chunk, offset: int) -> tuple[bytes, ...]:
    strings = []
    end = len(data)
    while offset < end:
        start = offset + _LENGTH.size
        if start > end:
            raise BadMessage("cut short before a string")
        offset = start + _LENGTH.unpack_from(data, offset)[0]
        if offset > end:
            raise BadMessage("cut short in a string")
        strings.append(bytes(data[start:offset]))
    return tuple(strings)


def _build(layout: _Layout, numbers: list[int], strings: tuple[bytes, ...]) -> PeerMessage:
    if len(numbers) < layout.required_count:
        raise BadMessage(f"{layout.message_class.__name__} with {len(numbers)} numbers")
    fields: list[Any] = numbers[: layout.number_count]
    for position in layout.truths:
        if position < len(fields):
            if fields[position] > 1:
                raise BadMessage(f"a truth value is 0 or 1, not {fields[position]}")
            fields[position] = fields[position] == 1
    if layout.strings_at is not None:
        if layout.has_many_strings:
            fields.insert(layout.strings_at, strings)
        elif strings:
            fields.insert(layout.strings_at, strings[0])
        else:
            raise BadMessage(f"{layout.message_class.__name__} without its {layout.strings_name}")
    message: PeerMessage = layout.message_class(*fields)
    return message


def _build_proposals(numbers: list[int], payloads: tuple[bytes, ...]) -> Proposals:
    """Return proposals. Each has the same count of numbers, of which the first three are known here."""
    if not payloads:
        return Proposals(())
    width, rest = divmod(len(numbers), len(payloads))
    if rest or width < _NUMBERS_PER_PROPOSAL or len(payloads) > PROPOSALS_COUNT_MAX:
        raise BadMessage(f"{len(payloads)} proposals with {len(numbers)} numbers")
    return Proposals(tuple(map(Propose, numbers[0::width], numbers[1::width], numbers[2::width], payloads)))
