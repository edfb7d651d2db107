"""Rows in the guise of files, so that dumps, backups and comparisons treat them like any other.

The name of such a file is the row's name, a tab, and its *details*. No real name has a tab. The details are a JSON
object with the fields of the row that a file lacks, and with times on the cluster clock relative to the dump. Details
that don't begin with a brace have the format of :mod:`fileserver.store.formats.released.row_details`.

A row without content takes it from the next row, and purges leave no trace of which row that is. So a restore leaves
out the rows whose content is lost, and an import can rely on the rest being *unbroken*.
"""

from __future__ import annotations

import re
from typing import Final

from fileserver.model.access.users import USER_BYTES_MAX
from fileserver.model.content.contents import pieces_of, size_of, unused_bytes
from fileserver.model.files import VERSION_MAX, File, Name
from fileserver.model.keeping.kept import BEGINNING, Gap, Instant
from fileserver.model.schema import Schema, decode_json, encode_json_word
from fileserver.model.versions import NAMED_FIELDS_SINCE, SUPPORTED_VERSION
from fileserver.store.formats.released import row_details
from fileserver.store.tables.kept.dump_view import SEPARATOR, is_charged_elsewhere
from fileserver.store.tables.kept.row import BARE, CURRENT, EDITED, HAS_CONTENT, KEPT, NULL, TOMBSTONE, Row

_DETAILS: Final = Schema(
    Row, without=("name", "version", "modified_us", "charged_bytes", "content", "attributes", "origin")
)
"""The file has the other fields, except for the charge, which depends on the blobs of the cluster that restores it."""
_CHARGED_ELSEWHERE: Final = "is_charged_elsewhere"
"""The key that says that the content counts for quotas under the name that a rename has given it."""
_KINDS: Final = (CURRENT, CURRENT | HAS_CONTENT, KEPT, KEPT | HAS_CONTENT, KEPT | EDITED, TOMBSTONE, TOMBSTONE | BARE)
_has_separator: Final = re.compile(rb"[ \n]").search


def dumped_row(row: Row, clock_us: int, dump_format: int) -> tuple[Name, File]:
    """Return a row as a file, for a dump at ``clock_us``."""
    details = _encode_details(row, clock_us, dump_format, is_uncharged=is_charged_elsewhere(row))
    size = row.size if row.flags & HAS_CONTENT else size_of(row.content)
    file = File(row.version, 0, size, row.content, row.attributes, row.modified_us, row.origin)
    return row.name + SEPARATOR + details, file


def row_from(name: Name, details: bytes, file: File, clock_us: int, cluster_version: int = SUPPORTED_VERSION) -> Row:
    """Return the row that was dumped as a file, as if the dump had been taken at ``clock_us``. Raises ValueError."""
    if _are_named(details) and cluster_version >= NAMED_FIELDS_SINCE:
        row, is_uncharged = _parse_details(name, file.version, details, cluster_version)
        row = _DETAILS.shift_clock(row, clock_us)
    else:
        row, is_uncharged = row_details.parse_details(name, file.version, details, clock_us)
    kind = row.flags & ~NULL
    may_be_uncharged = kind == KEPT | HAS_CONTENT and row.size > 0
    if (
        kind not in _KINDS
        or (is_uncharged and not may_be_uncharged)
        or not 0 < row.id <= file.version < VERSION_MAX
        or not 0 <= file.modified_us < VERSION_MAX
        or len(row.client) > USER_BYTES_MAX
    ):
        raise ValueError("the details of a version are out of range")
    charged_bytes = 0
    if row.flags & KEPT and not is_uncharged:
        charged_bytes = size_of(file.content) + unused_bytes(pieces_of(file.content))
    return row._replace(
        modified_us=file.modified_us if row.flags & KEPT else 0,
        charged_bytes=charged_bytes,
        content=file.content,
        attributes=file.attributes,
        origin=file.origin,
    )


def row_named(dumped_name: Name) -> Row:
    """Return as much of a row as its name in a dump says. Raises ValueError."""
    name, _, details = dumped_name.partition(SEPARATOR)
    return row_from(name, details, File(VERSION_MAX - 1, 0, 0, b""), 0)


def row_fits_into(dumped_name: Name, cluster_version: int) -> bool:
    """Return whether a cluster version has all fields that are set in the details of a row."""
    row = row_named(dumped_name)._replace(content_id=0)  # Without this field, the content is merely charged in full.
    return _DETAILS.fits_into(row, cluster_version)


def gap_without(dumped_name: Name) -> tuple[Name, Gap]:
    """Return the gap that a row leaves if its content is lost. Raises ValueError."""
    row = row_named(dumped_name)
    end = Instant(row.until, row.until_us).at_least(row.began)
    return row.name, Gap(BEGINNING, end)  # Earlier versions may have needed its content.


def details_for(details: bytes, dump_format: int) -> bytes:
    """Return details with named fields in the same or an older format. Raises ValueError."""
    row, is_uncharged = _parse_details(b"", 0, details, SUPPORTED_VERSION)
    return _encode_details(row, 0, dump_format, is_uncharged=is_uncharged)


def as_unbroken(details: bytes) -> bytes:
    """Return the details for importing a row whose content the restore has made sure of."""
    return details if _are_named(details) else row_details.UNBROKEN + details


def is_unbroken(details: bytes) -> bool:
    """Return whether the backup lacks no row between this one and its content. Release 0.4.0 didn't check that."""
    return _are_named(details) or details.startswith(row_details.UNBROKEN)


def has_reverse_delta(details: bytes) -> bool:
    """Return whether the content that comes with some details is a reverse delta, whose first piece must stay loose."""
    if not _are_named(details):
        return row_details.describes_reverse_delta(details)
    try:
        row = row_named(SEPARATOR + details)
    except ValueError:  # The store is going to refuse the import.
        return False
    return bool(row.flags & EDITED)


def _are_named(details: bytes) -> bool:
    return details.startswith(b"{")


def _encode_details(row: Row, clock_us: int, dump_format: int, *, is_uncharged: bool) -> bytes:
    values = _DETAILS.to_map(_DETAILS.shift_clock(row, -clock_us), dump_format)
    if is_uncharged:
        values[_CHARGED_ELSEWHERE] = True
    return encode_json_word(values)


def _parse_details(name: Name, version: int, details: bytes, cluster_version: int) -> tuple[Row, bool]:
    values = decode_json(details)
    is_uncharged = values.pop(_CHARGED_ELSEWHERE, False) is True
    row = _DETAILS.from_map(values, cluster_version, name=name, version=version)
    if _has_separator(row.client):  # The dump for a released program has it as it is.
        raise ValueError("the client of a version contains white space")
    return row, is_uncharged
