"""Batches of proposals, as they are in the log.

Theory of operation
    A batch is the byte 2, any number of sections, and the byte 255. If it has much content that compresses well, it is
    the byte 3, the size of the rest (4 bytes), and the rest as an LZ4 block. Numbers are little-endian.

    A section starts with its kind (1 byte) and a count (4 bytes). Kinds below 128 are runs of that many plain writes
    (:mod:`fileserver.store.formats.writes`), by column. Each bit of the kind adds columns::

        always   names, content
        1        exptimes
        2        authors
        4        credentials
        8        clients, request numbers
        16       required versions, which make each write a cas
        32       attributes, which make each write a put; not with 16
        64       no column, but `Proposal.keeps_access`

    A column of numbers has 8 bytes for each. A column of strings has all their sizes (4 bytes for content, otherwise 1)
    and then all their bytes. The puts of a run have the same keys. Their attributes are the size of the keys and the
    size of the values (4 bytes each), the keys, and the values of one put after the other. Each string is in UTF-8, and
    is followed by the byte 255.

    Kind 128 has other proposals. The count is the size of a CBOR array, with this array for each proposal::

        [commands, is_transaction, [client, number] or null, [author, credential] or null, [staging, sizes] or null]

    A proposal with `Proposal.keeps_access` has ``true`` as a sixth item. Since cluster version 5, a change of rights
    has `Proposal.address` there instead. Since cluster version 8, a `KeyedId` has its note after the number.

    A command is ``[tag, *fields]``, as declared in :mod:`fileserver.model.commands`. Fields of the type `Content` have
    only the size; their bytes follow the CBOR array, so that they are copied no more than necessary.

    Kind 129 is followed by the date of the batch, in microseconds since 1970; its count is 8. Since cluster version
    4, kind 130 takes its place if the date is a `DoubtfulDate`.

    Since cluster version 8, kind 131 has two columns of strings: the idempotency keys and the notes of the run that
    follows it.

    A batch that uses promised blobs (:mod:`fileserver.store.tables.staging_table`) has a prefix: the byte 4, the number
    of these blobs (4 bytes), and their ids. Servers read the prefix before they save the entry, and ignore it
    afterwards.

    Batches that begin with the byte 1 have the format of :mod:`fileserver.store.formats.released.legacy`.

Invariants
    Whatever `decode_batch` returns is safe to execute, and it accepts whatever `encode_batch` returns.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterable, Sequence
from functools import lru_cache
from io import BytesIO
from itertools import chain, cycle, groupby
from typing import Any, Final, TypeAlias

import attrs
import cbor2

from fileserver.model.access.users import ANONYMOUS, Author
from fileserver.model.commands import DECLARATIONS, Cas, Command, KeyedId, Proposal, RequestId, Staged
from fileserver.model.content.blobs import PACKED_ID, BlobIds, pack_ids, unpack_ids
from fileserver.model.content.contents import PIECE_BYTES, as_content, loaded_pieces, size_of
from fileserver.model.files import (
    ATTRIBUTES_BYTES_MAX,
    DATE_US_MAX,
    FLAGS_ATTRIBUTE,
    MAX_EXPTIME_SECONDS,
    Attributes,
    attributes_bytes,
)
from fileserver.model.formats.released.origins import ORIGIN_KEY
from fileserver.model.health.skew import DoubtfulDate
from fileserver.model.versions import IDEMPOTENCY_KEYS_SINCE, PREVIOUS_VERSION, PROPOSAL_ADDRESSES_SINCE
from fileserver.store.formats.columns import numbers_column, sizes_column
from fileserver.store.formats.compression import CONTENT_BYTES_MIN, compress_block, decompress_block
from fileserver.store.formats.fields import check_proposal, match_note
from fileserver.store.formats.released import legacy
from fileserver.store.formats.writes import Writes, put_keys, run_type
from fileserver.store.tables.files.attributes import FEW_ATTRIBUTES

__all__ = ["BadBatch", "Payload", "Writes", "blobs_in", "decode_batch", "encode_batch", "with_blobs"]

Payload: TypeAlias = BytesIO
"""An encoded batch, from the current position of the stream to its end."""
_Read: TypeAlias = Callable[[int], bytes]

_PLAIN: Final = b"\2"
_COMPRESSED: Final = b"\3"
WITH_BLOBS: Final = b"\4"
_MARKS: Final = (_PLAIN, _COMPRESSED)
_END: Final = b"\xff"
_SIZE: Final = struct.Struct("<I")
_SECTION: Final = struct.Struct("<BI")

# The bits in the kind of a run.
_EXPTIMES: Final = 1
_AUTHORS: Final = 2
_CREDENTIALS: Final = 4
_ONCE: Final = 8
_CAS: Final = 16
_PUTS: Final = 32
_KEEPS_ACCESS: Final = 64

_RUN_KINDS: Final = frozenset(kind for kind in range(_PUTS + _CAS) if kind & (_AUTHORS | _CREDENTIALS) != _CREDENTIALS)
_TEXT_SIZES: Final = struct.Struct("<II")
_PROPOSALS: Final = 128
_KEYED: Final = 131
_DATE_US: Final = struct.Struct("<Q")
_DATE_HEAD: Final = _SECTION.pack(129, _DATE_US.size)
_DOUBTFUL_DATE_HEAD: Final = _SECTION.pack(130, _DATE_US.size)
_DATE_HEADS: Final = _DATE_HEAD, _DOUBTFUL_DATE_HEAD
_PROPOSALS_DEPTH: Final = 7
"""The section, a proposal, its commands, a command, its attributes, an attribute, and a string."""

_NO_ID: Final = RequestId(b"", 0)
_COMMANDS: Final = {declaration.tag: cls for cls, declaration in DECLARATIONS.items()}
_CONTENT_PLACES: Final = {
    cls: [place for place, field in enumerate(attrs.fields(cls)) if field.type == "Content"] for cls in DECLARATIONS
}


class BadBatch(ValueError):
    """The payload of a log entry isn't a valid batch. No part of it was executed."""


class Batch(list[Proposal | Writes]):
    """The proposals of a log entry."""

    __slots__ = ("date_us", "is_date_doubtful")
    date_us: int
    """When it was proposed, in microseconds since 1970; 0 if it doesn't say."""
    is_date_doubtful: bool


def encode_batch(
    proposals: Sequence[Proposal], cluster_version: int, *, compress: bool = True, date_us: int = 0
) -> bytes:
    """Encode a batch for a cluster with this version, and compress it if that is allowed and worthwhile.

    Raises:
        ValueError: the log can't hold the value of a field, or the cluster version lacks a command.
    """
    if date_us > 0:
        date_head = _DOUBTFUL_DATE_HEAD if type(date_us) is DoubtfulDate else _DATE_HEAD
        buffers = [_PLAIN, date_head, _DATE_US.pack(min(date_us, DATE_US_MAX))]
    else:
        buffers = [_PLAIN]
    content_bytes = 0
    try:
        for (command_type, _, is_keyed), group in groupby(proposals, run_type):
            if command_type is not None and is_keyed:
                content_bytes += _encode_keyed_run([*group], buffers, cluster_version)
            elif command_type is not None:
                content_bytes += _encode_run([*group], buffers)
            else:
                for keys, alike in groupby(group, put_keys):
                    if keys is None:
                        content_bytes += _encode_proposals(alike, buffers, cluster_version)
                    else:
                        content_bytes += _encode_run([*alike], buffers, keys)
    except struct.error as error:
        raise ValueError(f"a number is out of range: {error}") from error
    buffers.append(_END)
    plain = b"".join(buffers)
    if compress and content_bytes >= CONTENT_BYTES_MIN:
        packed = compress_block(memoryview(plain)[1:])
        if packed:
            return b"".join((_COMPRESSED, _SIZE.pack(len(plain) - 1), packed))
    return plain


def with_blobs(ids: BlobIds, batch: bytes) -> bytes:
    """Prefix an encoded batch with the blobs that it needs."""
    return b"".join((WITH_BLOBS, _SIZE.pack(len(ids)), pack_ids(ids), batch))


def blobs_in(batch: bytes) -> BlobIds:
    """Return the blobs in the prefix of an encoded batch, if any. Raises ValueError."""
    return _read_blobs(BytesIO(batch[1:]).read) if batch.startswith(WITH_BLOBS) else ()


def _read_blobs(read: _Read) -> BlobIds:
    return unpack_ids(read(int.from_bytes(read(_SIZE.size), "little") * PACKED_ID.size))


def _encode_run(proposals: Sequence[Proposal], buffers: list[bytes], keys: tuple[str, ...] | None = None) -> int:
    """Add a section of plain writes, or of puts with these keys, to ``buffers``. Return the size of their content."""
    names = []
    contents = []
    exptimes = []
    authors = []
    credentials = []
    clients = []
    numbers = []
    for proposal in proposals:
        write: Any = proposal.commands[-1]
        author = proposal.author or ANONYMOUS
        once = proposal.once or _NO_ID
        names.append(write.name)
        contents.append(write.content)
        exptimes.append(write.exptime)
        authors.append(author.name)
        credentials.append(author.credential)
        clients.append(once.client)
        numbers.append(once.number)
    count = len(names)
    kind = _KEEPS_ACCESS if proposals[0].keeps_access else 0
    head = len(buffers)  # The section's head is filled in last, once its kind is known.
    sizes = [*map(len, contents)]
    buffers += b"", bytes(map(len, names)), *names, sizes_column(count).pack(*sizes), *contents
    if any(exptimes):
        _check_exptimes(exptimes)
        kind |= _EXPTIMES
        buffers.append(numbers_column(count).pack(*exptimes))
    if any(authors) or any(credentials):
        kind |= _AUTHORS
        buffers += bytes(map(len, authors)), *authors
        if any(credentials):
            kind |= _CREDENTIALS
            buffers.append(numbers_column(count).pack(*credentials))
    if any(numbers):
        kind |= _ONCE
        buffers += bytes(map(len, clients)), *clients, numbers_column(count).pack(*numbers)
    if type(proposals[0].commands[0]) is Cas:
        kind |= _CAS
        buffers.append(numbers_column(count).pack(*[each.commands[0].if_version for each in proposals]))  # type: ignore[union-attr]
    if keys is not None:
        kind |= _PUTS
        buffers += _encode_attributes(keys, [each.commands[1].attributes for each in proposals])  # type: ignore[union-attr]
    buffers[head] = _SECTION.pack(kind, count)
    return sum(sizes)


def _encode_keyed_run(proposals: Sequence[Any], buffers: list[bytes], cluster_version: int) -> int:
    """Do what `_encode_run` does, for writes that each have a `KeyedId`."""
    keys = [each.once.client for each in proposals]
    notes = [each.once.note for each in proposals]
    # The store of a server that has just started may be behind, but no cluster serves at an earlier version.
    _check_notes(notes, max(cluster_version, PREVIOUS_VERSION))
    buffers += _SECTION.pack(_KEYED, len(keys)), bytes(map(len, keys)), *keys, bytes(map(len, notes)), *notes
    return _encode_run(proposals, buffers)


def _check_notes(notes: Sequence[bytes], cluster_version: int) -> None:
    if cluster_version < IDEMPOTENCY_KEYS_SINCE or not all(map(match_note, notes)):
        raise ValueError(f"a run has idempotency keys that aren't valid in cluster version {cluster_version}")


def _encode_attributes(keys: Sequence[str], attributes: Sequence[Attributes]) -> tuple[bytes, bytes, bytes]:
    packed_keys = _END.join((*map(str.encode, keys), b""))
    keys_and_values = [*chain.from_iterable(chain(*attributes))]
    values = _END.join((*map(str.encode, keys_and_values[1::2]), b""))
    _decode_keys(packed_keys)  # Raises ValueError for keys that the replicas would reject.
    if len(packed_keys) + len(values) > ATTRIBUTES_BYTES_MAX:
        _check_sizes(attributes)
    return _TEXT_SIZES.pack(len(packed_keys), len(values)), packed_keys, values


def _encode_proposals(proposals: Iterable[Proposal], buffers: list[bytes], cluster_version: int) -> int:
    """Add a section of any proposals to ``buffers``, and return the size of their content."""
    items = []
    pieces: list[bytes] = []
    for proposal in proposals:
        check_proposal(proposal, cluster_version)
        commands = []
        for command in proposal.commands:
            fields = [getattr(command, name) for name in command.__match_args__]
            for place in _CONTENT_PLACES[type(command)]:
                pieces += loaded_pieces(fields[place])
                fields[place] = size_of(fields[place])
            commands.append([DECLARATIONS[type(command)].tag, *fields])
        once = proposal.once
        author = proposal.author
        staged = proposal.staged
        item: list[object] = [
            commands,
            bool(proposal.is_transaction),
            None if once is None else _encode_id(once),
            None if author is None else (author.name, author.credential),
            None if staged is None else (staged.number, staged.sizes),
        ]
        if proposal.address and cluster_version >= PROPOSAL_ADDRESSES_SINCE:
            item.append(proposal.address)
        elif proposal.keeps_access:
            item.append(proposal.keeps_access)
        items.append(item)
    encoded = cbor2.dumps(items)
    buffers += _SECTION.pack(_PROPOSALS, len(encoded)), encoded, *pieces
    return sum(map(len, pieces))


def _encode_id(once: RequestId) -> tuple[object, ...]:
    if type(once) is KeyedId:
        return once.client, once.number, once.note
    return once.client, once.number


def decode_batch(payload: Payload, cluster_version: int) -> Batch:
    """Decode and check a batch.

    Raises:
        BadBatch: the payload isn't a valid batch for a cluster with this version.
    """
    read = payload.read
    mark = read(1)
    batch = Batch()
    batch.date_us = 0
    batch.is_date_doubtful = False
    try:
        if mark == legacy.BATCH_MARK:
            batch += legacy.decode_batch(payload)
            return batch
        if mark == WITH_BLOBS:
            _read_blobs(read)
            mark = read(1)
        if mark not in _MARKS:
            raise ValueError(f"no batches start with 0x{mark.hex()}")
        if mark == _COMPRESSED:
            (size,) = _SIZE.unpack(read(_SIZE.size))
            read = BytesIO(decompress_block(read(), size)).read
        # Reads past the end return too little, but then the end mark is missing too.
        while (head := read(_SECTION.size)) != _END:
            if head in _DATE_HEADS:
                batch.is_date_doubtful = head == _DOUBTFUL_DATE_HEAD
                (date_us,) = _DATE_US.unpack(read(8))
                batch.date_us = date_us if date_us < DATE_US_MAX else DATE_US_MAX  # noqa: FURB136  # `min` is slow.
                continue
            kind, count = _SECTION.unpack(head)
            if kind == _PROPOSALS:
                batch += _decode_proposals(read(count), read, cluster_version)
            elif kind == _KEYED:
                batch.append(_decode_keyed_run(count, read, cluster_version))
            else:
                batch.append(_decode_run(kind, count, read))
    except struct.error as error:
        raise BadBatch(f"the batch is truncated: {error}") from error
    except (ValueError, TypeError, LookupError, OverflowError, cbor2.CBORDecodeError) as error:
        raise BadBatch(str(error)) from error
    return batch


def _decode_run(kind: int, count: int, read: _Read) -> Writes:
    if kind & ~_KEEPS_ACCESS not in _RUN_KINDS or not count:
        raise ValueError(f"a section is empty or has the unknown kind {kind}")
    if count == 1:  # Most batches of a server that isn't busy. It takes half the time without iterators.
        names: tuple[bytes, ...] = (read(read(1)[0]),)
        sizes = _SIZE.unpack(read(4))
        size_max = sizes[0]
        writes = Writes(names, (read(size_max),), sizes)
    else:
        names = tuple(map(read, read(count)))
        sizes = sizes_column(count).unpack(read(4 * count))
        size_max = max(sizes) if sum(sizes) > PIECE_BYTES else 0  # Adding is faster.
        writes = Writes(names, tuple(map(read, sizes)), sizes)
    if size_max > PIECE_BYTES:
        raise ValueError(f"a plain write has more than {PIECE_BYTES} bytes")
    if not kind:
        return writes
    writes.keeps_access = kind & _KEEPS_ACCESS != 0
    if kind & _EXPTIMES:
        writes.exptimes = numbers_column(count).unpack(read(8 * count))
        _check_exptimes(writes.exptimes)
    if kind & _AUTHORS:
        writes.authors = tuple(map(read, read(count)))
    if kind & _CREDENTIALS:
        writes.credentials = numbers_column(count).unpack(read(8 * count))
    if kind & _ONCE:
        writes.clients = tuple(map(read, read(count)))
        writes.numbers = numbers_column(count).unpack(read(8 * count))
    if kind & _CAS:
        writes.if_versions = numbers_column(count).unpack(read(8 * count))
    elif kind & _PUTS:
        writes.attributes = _decode_attributes(count, read)
    return writes


def _decode_keyed_run(count: int, read: _Read, cluster_version: int) -> Writes:
    keys = tuple(map(read, read(count)))
    notes = tuple(map(read, read(count)))
    _check_notes(notes, cluster_version)
    kind, writes_count = _SECTION.unpack(read(_SECTION.size))
    if writes_count != count:
        raise ValueError(f"{writes_count} writes have {count} idempotency keys")
    writes = _decode_run(kind, count, read)
    writes.clients = keys
    writes.notes = notes
    return writes


def _decode_attributes(count: int, read: _Read) -> Sequence[Attributes]:
    keys_bytes, values_bytes = _TEXT_SIZES.unpack(read(_TEXT_SIZES.size))
    keys = _decode_keys(read(keys_bytes))
    values = read(values_bytes).split(_END)
    unterminated = values.pop()
    if unterminated or len(values) != count * len(keys):
        raise ValueError(f"{count} puts with {len(keys)} keys have {len(values)} values")
    pairs = zip(cycle(keys), map(bytes.decode, values))
    if keys:
        attributes = tuple(zip(*[pairs] * len(keys), strict=True))  # Each put takes the next len(keys) pairs.
    else:
        attributes = ((),) * count
    if keys_bytes + values_bytes > ATTRIBUTES_BYTES_MAX:
        _check_sizes(attributes)
    return attributes


@lru_cache(maxsize=64)
def _decode_keys(packed: bytes) -> tuple[str, ...]:
    """Return the keys of a run of puts. Raises ValueError unless they are few, in order, and none is reserved."""
    *keys, rest = map(bytes.decode, packed.split(_END))
    if rest or len(keys) > FEW_ATTRIBUTES or keys != sorted({*keys} - {ORIGIN_KEY, FLAGS_ATTRIBUTE}):
        raise ValueError(f"invalid keys of attributes: {packed!r:.50}")
    return tuple(keys)


def _check_sizes(attributes: Iterable[Attributes]) -> None:
    if max(map(attributes_bytes, attributes)) > ATTRIBUTES_BYTES_MAX:
        raise ValueError(f"the attributes of a put have more than {ATTRIBUTES_BYTES_MAX} bytes")


def _check_exptimes(exptimes: Sequence[int]) -> None:
    if max(exptimes) > MAX_EXPTIME_SECONDS:
        raise ValueError(f"an exptime is over {MAX_EXPTIME_SECONDS} seconds")


def _decode_proposals(encoded: bytes, read: _Read, cluster_version: int) -> list[Proposal]:
    proposals = []
    items = cbor2.loads(encoded, max_depth=_PROPOSALS_DEPTH, allow_indefinite=False, immutable=True)
    for commands, is_transaction, once, author, staged, *options in items:
        address = ""
        if options and type(options[0]) is str and cluster_version >= PROPOSAL_ADDRESSES_SINCE:
            address = options.pop()
        if options not in ([], [True]):
            raise ValueError(f"a proposal has unknown options: {options!r:.50}")
        proposal = Proposal(
            tuple([_decode_command(item, read) for item in commands]),
            None if once is None else _decode_id(once),
            is_transaction is True,
            None if author is None else Author(*author),
            None if staged is None else _decode_staged(*staged),
            bool(options),
            address,
        )
        check_proposal(proposal, cluster_version)
        proposals.append(proposal)
    return proposals


def _decode_id(fields: Any) -> RequestId:
    return RequestId(*fields) if len(fields) == 2 else KeyedId(*fields)


def _decode_staged(number: Any, sizes: Any) -> Staged:
    return Staged(number, tuple(sizes))


def _decode_command(item: Any, read: _Read) -> Command:
    tag, *fields = item
    cls = _COMMANDS.get(tag)
    if cls is None or len(fields) != len(cls.__match_args__):  # type: ignore[attr-defined]
        raise ValueError(f"no command has the tag {tag!r:.20} and {len(fields)} fields")
    for place in _CONTENT_PLACES[cls]:
        if type(fields[place]) is not int or fields[place] < 0:
            raise ValueError(f"invalid size of content: {fields[place]!r:.50}")
        fields[place] = as_content(read(fields[place]))
    command: Command = cls(*fields)
    return command
