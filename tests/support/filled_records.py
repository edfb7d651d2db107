"""Gives every stored field of a record a value, so that tests cover a new field without being edited."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from enum import IntEnum
from typing import Any, get_args, get_origin

import attrs

from fileserver.model.schema import Schema, schema_of


def is_record(value: object) -> bool:
    return hasattr(value, "_fields") or attrs.has(type(value))


def with_fields(record: Any, **values: Any) -> Any:
    return record._replace(**values) if isinstance(record, tuple) else attrs.evolve(record, **values)


def example_of(kind: Any) -> Any:
    """Return a value of a field's type that differs from the usual defaults."""
    simple = {int: 7_000_000, bool: True, bytes: b"a b\xff", str: "a é\ud800"}
    if kind in simple:
        return simple[kind]
    arguments = get_args(kind)
    if get_origin(kind) is Mapping:
        return {"key": example_of(arguments[1])}
    if get_origin(kind) is tuple:
        return tuple(example_of(each) for each in arguments if each is not Ellipsis)
    if issubclass(kind, IntEnum):
        return max(kind)
    return kind(**{name: example_of(field.kind) for name, field in schema_of(kind).fields.items()})


def filled(record: Any, schema: Schema | None = None) -> Any:
    """Return the record with a value in each stored field that still has its default."""
    values = {}
    for name, field in (schema or schema_of(type(record))).fields.items():
        if getattr(record, name) == field.default:
            values[name] = not field.default if field.kind is bool else example_of(field.kind)
    return with_fields(record, **values)


def variants_of(record: Any, schema: Schema | None = None) -> Iterator[tuple[str, Any]]:
    """Yield the path of each field, also of nested ones, and a record that differs only there."""
    for name in (schema or schema_of(type(record))).fields:
        for path, value in _other_values(getattr(record, name)):
            yield name + path, with_fields(record, **{name: value})


def _other_values(value: Any) -> Iterator[tuple[str, Any]]:
    if is_record(value):
        yield from ((f".{path}", other) for path, other in variants_of(value))
    elif isinstance(value, tuple):
        yield from ((path, (other, *value[1:])) for path, other in _other_values(value[0]))
    elif isinstance(value, Mapping):
        yield "", {}
    elif isinstance(value, bool):
        yield "", not value
    elif isinstance(value, IntEnum):
        yield "", next(each for each in type(value) if each and each != value)
    elif isinstance(value, int):
        yield "", value + 1
    else:
        yield "", value[:-1] + ("_" if isinstance(value, str) else b"_")
