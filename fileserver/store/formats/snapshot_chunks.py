"""The chunks of a store's snapshot as bytes. :mod:`fileserver.store.formats.snapshot` describes their order.

Theory of operation
    Each chunk is a CBOR array that starts with its kind:

    ==============  ==================================================================================================
    ``HEADER``      format, version, clock, number of files, sum of their sizes, digest (hexadecimal), number of
                    stagings, number of clients; during an import also the backup's name and the time it began
    ``PIECES``      pieces of long content; they belong to the next file, staging or part
    ``ROPE``        the number of earlier long content, instead of its pieces
    ``ROPE_PART``   the number of earlier long content, and a range of its pieces; since cluster version 4
    ``PLAIN``       for the files of the next chunk whose content is `IN_PLAIN`: how many blobs each has (a byte
                    each), and the numbers, sizes and checksums of these blobs (columns); since cluster version 3
    ``BLOBS``       the number of the next blob, and the limit of the history in bytes; since cluster version 2
    ``STAGING``     session, staging number, size, and since cluster version 3 the deadline; the content is in the
                    pieces before it
    ``RESERVED``    session and number of an earlier staging whose blobs are only promised, the name of a file, and how
                    many bytes it needs for that file; since cluster version 3
    ``MULTIPART``   name, id, date, deadline and number of parts of a multipart upload, and its ``[key, value]`` pairs
    ``PART``        number, revision, size and date of its next part, and ``[key, value]`` pairs; the content is in the
                    pieces before it. The header counts both kinds together with the stagings
    ``CLIENTS``     names (array), numbers and times of their last changes (columns), results (array)
    ``USERS``       the last credential, and for each user an array of name, credential and settings, which
                    the key's credential and the key follow if there is one. Since cluster version 4, an array of the
                    fields of each `OldSecret` follows these. Since version 5, the map `User.dates` and
                    `User.invites_since_us` come last, if either is set
    ``QUOTAS``      for each quota an array of prefix, maximum bytes and files
    ``FILES``       names (array), versions, deadlines (:mod:`fileserver.store.formats.columns`), content (array). The
                    first content can be `IN_PIECES`: then it is in the pieces before the chunk. If any file has a
                    date, these follow as a column
    ``DATE``        the dates of the first and the last batch that had one, if any had; since cluster version 4 also
                    the numbers of the `DateTable`
    ``FLAGGED``     names of earlier files whose only attribute is memcached's flags (array), flags (column)
    ``ATTRIBUTES``  for each earlier file with other attributes an array of its name and ``[key, value]`` pairs; since
                    cluster version 2. The first pair may be its origin (`fold_origin`)
    ``LEASES``      for each lease an array of its word, user and deadline; since cluster version 3
    ``CLAIMS``      for each claim of these leases an array of identity, lease, name, encoded spans, and whether it is
                    an orphan and wanted
    ``ERASED``      the number of purges, and pairs of a server and how many it has erased; since cluster version 4
    ``TO_REWRITE``  the ids of blobs that have purged bytes between those of a file; since cluster version 4
    ``METER``       the new bytes of all commands, and how many of them are confirmed; since cluster version 4
    ``ADMISSIONS``  how often join tokens were revoked, and the last id of a server that joined; since cluster version
                    4. Since version 5 also the date of the last revocation, if there was one
    ``BACKUP``      the date of the last backup, if there was one; since cluster version 4
    ``END``         nothing; a snapshot without this chunk is incomplete
    ==============  ==================================================================================================

    Since cluster version 4, most attributes are in columns (:mod:`fileserver.store.formats.attribute_columns`).

    Here and in ``PIECES``, a number can stand for earlier content (:mod:`fileserver.store.formats.shared_content`).
    The digest is that of :class:`fileserver.store.tables.files.file_table.FileTable`.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, pairwise
from typing import Any, Final, TypeAlias

import attrs
import cbor2

from fileserver.model.contents import PIECE_BYTES, Rope, pieces_of
from fileserver.model.files import SHORT_NAME_BYTES_MAX, File, attributes_bytes, flags_of, fold_origin
from fileserver.model.multipart import MultipartUpload
from fileserver.model.users import OldSecret
from fileserver.store.formats.columns import pack_numbers, unpack_numbers
from fileserver.store.formats.results import decode_result, encode_result
from fileserver.store.formats.shared_content import PieceReader, PieceWriter, RopePart
from fileserver.store.tables.clients import LastChange
from fileserver.store.tables.users import UserTable

FORMAT: Final = 4
HEADER: Final = 1
PIECES: Final = 2
STAGING: Final = 3
FILES: Final = 4
END: Final = 5
CLIENTS: Final = 6
HISTORY: Final = 7
LINEAGE: Final = 8
CHANGES: Final = 9
FLAGGED: Final = 10
USERS: Final = 11
QUOTAS: Final = 12
WRITES: Final = 13
ATTRIBUTES: Final = 14
SPANS: Final = 15
DATE: Final = 16
REPLACED: Final = 17
MULTIPART: Final = 18
PART: Final = 19
BLOBS: Final = 20
ROPE: Final = 21
IN_LINEAGES: Final = 22
PLAIN: Final = 23
CURRENT_LINEAGES: Final = 24
RESERVED: Final = 25
RULES: Final = 26
ROWS: Final = 27
PURGED: Final = 28
LEASES: Final = 40
CLAIMS: Final = 41
METER: Final = 62
SMALL_ROPES: Final = 67
ERASED: Final = 71
TO_REWRITE: Final = 72
ROPE_PART: Final = 64
ATTRIBUTE_COLUMNS: Final = 75
ADMISSIONS: Final = 90
BACKUP: Final = 80
ONLY_NUMBERS: Final = frozenset({DATE, BLOBS, ROPE, ROPE_PART, ADMISSIONS, BACKUP, METER})
"""The kinds whose fields a restore checks with `require_numbers` before it reads them."""
IN_PIECES: Final = -1
"""Replaces the first content of a chunk if that is in the pieces before it."""
IN_PLAIN: Final = -2
"""Replaces content that is in the ``PLAIN`` or ``SMALL_ROPES`` before the chunk."""

SHARED: Final = 0
"""Replaces the content of a change that is also that of a file."""

FILE_OVERHEAD_BYTES: Final = 5 + 8 + 8 + 8 + 5
"""The most that a file takes in a chunk besides its name and content."""
_ATTRIBUTES_PER_CHUNK: Final = 256
_ATTRIBUTE_BYTES_PER_CHUNK: Final = PIECE_BYTES // 2
_USER_OVERHEAD_BYTES: Final = 100

FileColumns: TypeAlias = tuple[list[bytes], list[int], list[int], list[Any], list[int]]
"""Names, versions, deadlines, content and dates; the first content may be `IN_PIECES`."""


class BadSnapshot(ValueError):
    """The chunks aren't a complete snapshot. The store is unchanged."""


def encode_files(
    names: Sequence[bytes],
    versions: Sequence[int],
    deadlines: Sequence[int],
    contents: Sequence[bytes | int],
    dates: Sequence[int] = (),
) -> bytes:
    """Encode a chunk of files, which are in order of name."""
    optional = (pack_numbers(dates),) if any(dates) else ()
    return cbor2.dumps((FILES, names, pack_numbers(versions), pack_numbers(deadlines), contents, *optional))


def attribute_chunks(files: Iterable[tuple[bytes, File]]) -> Iterator[bytes]:
    """Encode the attributes and origins of some hundred files."""
    flagged: dict[bytes, int] = {}
    items: list[Sequence[Any]] = []
    count = size_bytes = 0
    for name, file in files:
        if not (file.attributes or file.origin):
            continue
        pairs = fold_origin(file.attributes, file.origin)
        suits_flags_chunk = len(pairs) == 1 and len(name) <= SHORT_NAME_BYTES_MAX
        flags = flags_of(pairs) if suits_flags_chunk else 0
        if flags:
            flagged[name] = flags
        else:
            items.append((name, *pairs))
            count += len(pairs)
            size_bytes += len(name) + attributes_bytes(file.attributes)
            if count >= _ATTRIBUTES_PER_CHUNK or size_bytes >= _ATTRIBUTE_BYTES_PER_CHUNK:
                yield cbor2.dumps((ATTRIBUTES, *items))
                items = []
                count = 0
                size_bytes = 0
    if items:
        yield cbor2.dumps((ATTRIBUTES, *items))
    if flagged:
        yield cbor2.dumps((FLAGGED, [*flagged], pack_numbers([*flagged.values()])))


def user_chunks(users: UserTable) -> Iterator[bytes]:
    """Encode the users, if there were ever any."""
    if not users:
        return
    items: list[tuple[object, ...]] = []
    size_bytes = 0
    for name, user in sorted(users.by_name.items()):
        dates = (user.dates, user.invites_since_us) if user.dates or user.invites_since_us else ()
        optional = (user.key_credential, user.key) if user.key or user.old_secrets or dates else ()
        items.append((name, user.credential, user.settings, *optional, *map(attrs.astuple, user.old_secrets), *dates))
        size_bytes += len(user.settings) + len(user.key) + _USER_OVERHEAD_BYTES * (1 + len(user.dates))
        size_bytes += sum(len(each.secret) + _USER_OVERHEAD_BYTES for each in user.old_secrets)
        if size_bytes >= PIECE_BYTES:
            yield cbor2.dumps((USERS, users.last_credential, *items))
            items = []
            size_bytes = 0
    yield cbor2.dumps((USERS, users.last_credential, *items))


def item_chunks(kind: int, items: Iterable[object], per_chunk: int) -> Iterator[bytes]:
    """Encode items as the fields of as many chunks as they need."""
    remaining = iter(items)
    while some := [*islice(remaining, per_chunk)]:
        yield cbor2.dumps((kind, *some))


def load_users(users: UserTable, fields: Sequence[Any]) -> None:
    """Add the users of a chunk. Can raise TypeError and ValueError as well as BadSnapshot."""
    last_credential, *items = fields
    require_numbers(last_credential, *(item[1] for item in items))
    for name, credential, settings, *rest in items:
        key_credential, key, *others = rest or (0, b"")
        dates: Any = {}
        since_us: Any = 0
        has_dates = len(others) >= 2 and type(others[-2]) is dict
        if has_dates:
            *others, dates, since_us = others
        require_numbers(key_credential, since_us, *dates, *dates.values())
        if type(name) is not bytes or type(settings) is not bytes or type(key) is not bytes:
            raise BadSnapshot("a user's name or settings aren't byte strings")
        if any([*map(type, each)] != [bool, int, int, bytes] for each in others):
            raise BadSnapshot("an old secret of a user is invalid")
        old_secrets = tuple(OldSecret(*each) for each in others)
        users.load(name, credential, settings, key_credential, key, old_secrets, dates, since_us)
    users.last_credential = last_credential


def encode_clients(clients: Sequence[tuple[bytes, LastChange]]) -> bytes:
    """Encode a chunk of clients."""
    names, last_changes = zip(*clients, strict=True)
    numbers, results, times = zip(*last_changes, strict=True)
    return cbor2.dumps((CLIENTS, names, pack_numbers(numbers), pack_numbers(times), [*map(encode_result, results)]))


def decode_clients(fields: Sequence[Any]) -> tuple[list[bytes], list[LastChange]]:
    """Decode the fields of a chunk of clients. Can raise TypeError and ValueError as well as BadSnapshot."""
    names, numbers, times, results = fields
    if type(names) is not list or set(map(type, names)) != {bytes}:
        raise BadSnapshot("the name of a client is not a byte string")
    results = [*map(decode_result, results)]
    count = len(names)
    columns = unpack_numbers(numbers, count), results, unpack_numbers(times, count)
    return names, list(zip(*columns, strict=True))


def piece_chunks(pieces: Rope, writer: PieceWriter) -> Iterator[bytes]:
    """Encode the pieces of some content, with at most two loose ones in a chunk."""
    if (number := writer.earlier_rope(pieces)) is not None:
        yield cbor2.dumps((ROPE, number))
        return
    for part in writer.divide(pieces):
        if isinstance(part, RopePart):
            yield cbor2.dumps((ROPE_PART, *part))
        else:
            yield cbor2.dumps((PIECES, *writer.encode_rope(part)))


def multipart_chunks(upload: MultipartUpload, writer: PieceWriter) -> Iterator[bytes]:
    """Encode a multipart upload with its parts."""
    numbers = upload.began_us, upload.deadline_us, len(upload.parts)
    yield cbor2.dumps((MULTIPART, upload.name, upload.id, *numbers, *upload.attributes))
    for number, part in upload.parts.items():
        yield from piece_chunks(pieces_of(part.content) if part.size else (), writer)
        yield cbor2.dumps((PART, number, part.revision, part.size, part.modified_us, *part.attributes))


def decode_chunk(chunk: bytes) -> tuple[int, list[Any]]:
    """Return the kind of a chunk and its other fields."""
    try:
        fields = cbor2.loads(chunk, max_depth=4, allow_indefinite=False)
    except (cbor2.CBORDecodeError, ValueError, TypeError, OverflowError) as error:
        raise BadSnapshot(f"a chunk is not CBOR: {error}") from error
    if type(fields) is not list or not fields or type(fields[0]) is not int:
        raise BadSnapshot("a chunk is not an array that starts with its kind")
    return fields[0], fields[1:]


def decode_files(fields: Sequence[Any], reader: PieceReader) -> FileColumns:
    """Decode the fields of a chunk of files. Can raise TypeError and ValueError as well as BadSnapshot."""
    names, versions, deadlines, contents, *optional = fields
    (dates,) = optional or (0,)
    if type(names) is not list or type(contents) is not list or len(names) != len(contents):
        raise BadSnapshot("the columns of a chunk of files have different lengths")
    count = len(names)
    if set(map(type, names)) != {bytes}:
        raise BadSnapshot("a file name is not a byte string")
    if any(name >= next_name for name, next_name in pairwise(names)):
        raise BadSnapshot("the files are not in order of name")
    contents = reader.decode(contents)
    if ropes := reader.take_plain():
        places = [place for place, content in enumerate(contents) if content == IN_PLAIN]
        for place, rope in zip(places, ropes, strict=True):
            contents[place] = rope
    is_in_pieces = type(contents[0]) is int and contents[0] == IN_PIECES
    inline = contents[1:] if is_in_pieces else contents
    if not set(map(type, inline)) <= {bytes, tuple}:
        raise BadSnapshot("the content of a file is not a byte string")
    return (
        names,
        unpack_numbers(versions, count),
        unpack_numbers(deadlines, count),
        contents,
        unpack_numbers(dates, count),
    )


def require_numbers(*numbers: Any) -> None:
    """Raise TypeError or OverflowError unless all arguments are integers from 0 to 2**64 - 1. Booleans aren't."""
    if set(map(type, numbers)) != {int}:
        raise TypeError("a field is not an integer")
    array("Q", numbers)
