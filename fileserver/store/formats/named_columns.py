"""Many records of one kind as a map from the names of their fields to columns, which is fast to save and to load.

A column of numbers is packed, in eight bytes each, and one of bytes is an array. Any other is JSON, since CBOR can't
hold every string. A column that has only its field's default is left out.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import attrs

from fileserver.model.schema import Field, Schema, decode_json, encode_json
from fileserver.model.versions import SUPPORTED_VERSION
from fileserver.store.formats.columns import numbers_column


def columns_of(schema: Schema[Any], records: Sequence[tuple[Any, ...]]) -> dict[str, Sequence[Any]]:
    """Return the values of each field of some named tuples, of which there must be at least one."""
    return dict(zip(schema.kind._fields, zip(*records, strict=True), strict=True))


def encode_columns(schema: Schema[Any], columns: Mapping[str, Sequence[Any]]) -> dict[str, Any]:
    """Encode the column of each stored field."""
    encoded = {}
    for name, field in schema.fields.items():
        column = columns[name]
        has_only_defaults = field.default is not attrs.NOTHING and column.count(field.default) == len(column)
        if not has_only_defaults:
            encoded[field.stored_name] = _encode_column(field, column)
    return encoded


def decode_columns(schema: Schema[Any], encoded: Any, count: int) -> dict[str, Sequence[Any]]:
    """Return what `encode_columns` was given for ``count`` records. Raises ValueError."""
    if type(encoded) is not dict:
        raise ValueError("the columns aren't a map")
    columns = {}
    for stored_name, column in encoded.items():
        field = schema.field_named(stored_name)
        columns[field.name] = _decode_column(field, column, count)
    for name, field in schema.fields.items():
        if name in columns:
            continue
        if field.default is attrs.NOTHING:
            raise ValueError(f"the column {name!r} is missing")
        columns[name] = [field.default] * count
    return columns


def _encode_column(field: Field, column: Sequence[Any]) -> Any:
    if field.kind is int:
        return numbers_column(len(column)).pack(*column) if any(column) else 0
    if field.kind is bytes:
        return column
    return encode_json([field.encode(value, SUPPORTED_VERSION) for value in column])


def _decode_column(field: Field, column: Any, count: int) -> Sequence[Any]:
    if field.kind is int:
        if type(column) is int and column == 0:
            return [0] * count
        layout = numbers_column(count)
        if type(column) is bytes and len(column) == layout.size:
            return layout.unpack(column)
    else:
        values = column if field.kind is bytes else decode_json(column)
        if type(values) is list and len(values) == count:
            return [field.decode(value, SUPPORTED_VERSION) for value in values]
    raise ValueError(f"the column {field.name!r} doesn't have {count} values")
