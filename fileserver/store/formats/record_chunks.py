"""The chunks in which a snapshot has its records. Their fields have names, which follow from the declarations.

===================  =================================================================================================
``RECORDS``          records, each a byte string with its line (:mod:`fileserver.model.formats.record_kinds`)
``LAST_CREDENTIAL``  that of the users, if there were ever any
``FILE_COLUMNS``     names (array), content (array), and the :mod:`~fileserver.store.formats.named_columns` of the files
                     and of their origins
``KEPT_TOTALS``      the number of rows, their digest, and the clock at the last date
``ROW_COLUMNS``      content (array), attributes (array), and the named columns of the rows and of their origins
===================  =================================================================================================

:mod:`fileserver.store.formats.released.record_chunks` has the same functions for the earlier formats. Those that read a
chunk can raise LookupError, OverflowError, TypeError and ValueError.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

import cbor2

from fileserver.model.access.admissions import Admissions
from fileserver.model.access.domain import Domain
from fileserver.model.attributes.metadata_table import Origin
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.copies.copy_records import CopyRecord
from fileserver.model.copies.progress import ProgressRecord
from fileserver.model.files import File, Name, PackedOrigin
from fileserver.model.formats.record_kinds import parse_record, record_lines, records_of
from fileserver.model.keeping.rule_set import RuleSet
from fileserver.model.quotas import Quota
from fileserver.model.schema import Schema, schema_of
from fileserver.model.versions import FIRST_RELEASES
from fileserver.store.formats import snapshot_chunks as chunks
from fileserver.store.formats.fields import are_attributes
from fileserver.store.formats.named_columns import columns_of, decode_columns, encode_columns
from fileserver.store.formats.snapshot_chunks import BadSnapshot, FileColumns, KeptTotals
from fileserver.store.tables.kept.row import Row, as_row
from fileserver.store.tables.users import UserTable

FORMAT: Final = 5
_RECORD_BYTES: Final = 250
"""What a record counts besides its own bytes, which limits the work for one chunk."""
_FILE: Final = Schema(File, without=("size", "content", "attributes", "origin"))
_ROW: Final = Schema(Row, without=("content", "attributes", "origin"))
_ORIGIN: Final = schema_of(Origin)


def format_fields(cluster_version: int) -> tuple[object, ...]:
    """Return the first fields of the header. An older release quotes the second if it meets something unknown."""
    return FORMAT, FIRST_RELEASES[cluster_version]


def quota_chunks(quotas: Sequence[Quota]) -> Iterator[bytes]:
    """Encode the quotas."""
    return _record_chunks(quotas)


def user_chunks(users: UserTable) -> Iterator[bytes]:
    """Encode the users."""
    yield cbor2.dumps((chunks.LAST_CREDENTIAL, users.last_credential))
    yield from _record_chunks(user for _, user in sorted(users.by_name.items()))
    yield from _record_chunks(users.revoked.by_name.values())


def admissions_chunk(admissions: Admissions) -> bytes:
    """Encode the admissions."""
    (chunk,) = _record_chunks([admissions])
    return chunk


def standby_chunks(records: Sequence[ProgressRecord | CopyRecord]) -> Iterator[bytes]:
    """Encode the records of copies from and to this cluster, and of its webhooks."""
    return _record_chunks(records)


def domain_chunks(domains: Sequence[Domain]) -> Iterator[bytes]:
    """Encode the domains."""
    return _record_chunks(domains)


def rule_chunks(totals: KeptTotals, rule_set: RuleSet) -> Iterator[bytes]:
    """Encode the rules, and the totals of the rows."""
    yield cbor2.dumps((chunks.KEPT_TOTALS, totals.rows, totals.digest, totals.dated_clock_us))
    yield from _record_chunks(records_of(rule_set))


def _record_chunks(records: Iterable[object]) -> Iterator[bytes]:
    group: list[bytes] = []
    size_bytes = 0
    for encoded in record_lines(records):
        if group and size_bytes + len(encoded) > PIECE_BYTES:
            yield cbor2.dumps((chunks.RECORDS, *group))
            group = []
            size_bytes = 0
        group.append(encoded)
        size_bytes += len(encoded) + _RECORD_BYTES
    if group:
        yield cbor2.dumps((chunks.RECORDS, *group))


def records_in(fields: Sequence[Any]) -> list[object]:
    """Read the fields of ``RECORDS``."""
    if {*map(type, fields)} != {bytes}:
        raise BadSnapshot("a record isn't a byte string")
    return [*map(parse_record, fields)]


def for_attribute_chunks(files: list[tuple[Name, File]]) -> list[tuple[Name, File]]:
    """Return the files with the attributes to store, which are just their own."""
    return files


def file_chunk(files: FileColumns) -> bytes:
    """Encode some files without their attributes. Their sizes follow from the content."""
    columns = {"version": files.versions, "deadline_us": files.deadlines, "modified_us": files.dates}
    encoded = encode_columns(_FILE, columns)
    return cbor2.dumps((chunks.FILE_COLUMNS, files.names, files.contents, encoded, _encode_origins(files.origins)))


def files_in(fields: Sequence[Any]) -> FileColumns:
    """Read the fields of ``FILE_COLUMNS``."""
    names, contents, encoded, origins = fields
    columns = decode_columns(_FILE, encoded, len(names))
    return FileColumns(
        names=names,
        versions=columns["version"],
        deadlines=columns["deadline_us"],
        contents=contents,
        dates=columns["modified_us"],
        origins=_decode_origins(origins, len(names)),
    )


def row_chunk(rows: Sequence[Row], contents: Sequence[Any]) -> bytes:
    """Encode some rows, given their encoded content."""
    columns = columns_of(_ROW, rows)
    encoded = encode_columns(_ROW, columns)
    origins = _encode_origins(columns["origin"])
    return cbor2.dumps((chunks.ROW_COLUMNS, contents, columns["attributes"], encoded, origins))


def rows_in(fields: Sequence[Any]) -> list[Row]:
    """Read the fields of ``ROW_COLUMNS``. The content is still encoded."""
    contents, all_pairs, encoded, origins = fields
    count = len(contents)
    columns = decode_columns(_ROW, encoded, count)
    columns["content"] = contents
    columns["attributes"] = [tuple(map(tuple, pairs)) for pairs in all_pairs]
    columns["origin"] = _decode_origins(origins, count) or [()] * count
    if not all(map(are_attributes, columns["attributes"])):
        raise BadSnapshot("the attributes of a kept version are invalid")
    in_order = [columns[name] for name in Row._fields]
    return [*map(as_row, zip(*in_order, strict=True))]


def _encode_origins(origins: Sequence[PackedOrigin]) -> dict[str, Any]:
    if not any(origins):
        return {}
    unpacked = [Origin(*origin) for origin in origins]
    return encode_columns(_ORIGIN, columns_of(_ORIGIN, unpacked))


def _decode_origins(encoded: Any, count: int) -> list[PackedOrigin]:
    """Return the origins of ``count`` files; nothing if all of them are plain."""
    if encoded == {}:
        return []
    columns = decode_columns(_ORIGIN, encoded, count)
    in_order = [columns[name] for name in Origin._fields]
    return [Origin(*fields).packed for fields in zip(*in_order, strict=True)]
