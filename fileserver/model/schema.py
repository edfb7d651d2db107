"""Derives the stored form of a record from its declaration.

A *record* is a named tuple or an attrs class that snapshots and backups store, such as a user or a quota. It is stored
as a map from the names of its fields to their values, without those that have their default. So adding a field with a
default changes neither the encoding nor the digest of any existing record.

A field is an ``int`` that isn't negative unless its default is, a ``bool``, ``bytes``, a ``str``, an ``IntEnum``,
another record, a ``tuple`` of these, or a ``Mapping`` from strings to them. Four annotations say more:

=====================================  =================================================================================
``Annotated[int, Since(8)]``           the cluster version that introduced the field; needed for every new one
``Annotated[int, StoredAs("old")]``    the released name of a field that has been renamed in the code
``ClockUs``                            a time on the cluster clock, which a backup stores relative to its own time
``Derived[int]``                       computed from other state, and not stored
=====================================  =================================================================================

Reading is strict. A field that this release doesn't know raises `UnknownField`, so that it is never silently dropped.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Mapping
from enum import Enum, IntEnum, auto
from functools import cached_property
from typing import Annotated, Any, Final, Generic, NamedTuple, TypeAlias, TypeVar, get_args, get_origin, get_type_hints

import attrs

from fileserver.model.versions import FIRST_RELEASES, SUPPORTED_VERSION

R = TypeVar("R")
T = TypeVar("T")

INT64_MAX: Final = 2**63 - 1


class Since(NamedTuple):
    """Marks a field that a cluster version has introduced. Below that version, the field must keep its default."""

    cluster_version: int


class StoredAs(NamedTuple):
    """Marks a field whose name in stored data differs from its name in the code."""

    name: str


class _Mark(Enum):
    CLUSTER_CLOCK = auto()
    DERIVED = auto()


ClockUs: TypeAlias = Annotated[int, _Mark.CLUSTER_CLOCK]
"""Microseconds on the cluster clock; 0 if unset. A time from before a restore is negative."""
Derived: TypeAlias = Annotated[T, _Mark.DERIVED]


class UnknownField(ValueError):
    """Stored data has a field, or a kind of record, that this release or the cluster version lacks."""

    def needing(self, release: str) -> str:
        """Return the complaint with its remedy, given the release that the data says it needs."""
        remedy = f"it needs release {release} or later"
        if release in FIRST_RELEASES.values():  # An open cluster version gains fields until it is released.
            remedy += ", in a newer build than this one"
        return f"{self}: {remedy}"


class Field(NamedTuple):
    """A stored field of a record."""

    name: str
    stored_name: str
    kind: Any
    """The annotation, without its marks."""
    default: Any
    """``attrs.NOTHING`` if the field is required."""
    since: int
    is_clock: bool
    encode: Callable[[Any, int], Any]
    decode: Callable[[Any, int], Any]
    """Raises ValueError. Both functions also take the cluster version."""


class Schema(Generic[R]):
    """Converts one kind of record to and from maps. The declaration is inspected on first use."""

    def __init__(self, kind: type[R], without: Collection[str] = ()) -> None:
        """``without`` names the fields that the caller stores in another way."""
        self.kind: Final = kind
        self._without: Final = without

    @cached_property
    def fields(self) -> dict[str, Field]:
        """The stored fields by name, in the order of the declaration."""
        annotations = get_type_hints(self.kind, include_extras=True)
        fields = {}
        for name, default in _defaults_of(self.kind).items():
            kind, marks = _split_marks(annotations[name])
            if name in self._without or _Mark.DERIVED in marks:
                continue
            since = max([mark.cluster_version for mark in marks if isinstance(mark, Since)], default=1)
            stored_name = next((mark.name for mark in marks if isinstance(mark, StoredAs)), name)
            is_clock = _Mark.CLUSTER_CLOCK in marks
            if is_clock:
                codec = _integer(-INT64_MAX, INT64_MAX)
            elif kind is int and default is not attrs.NOTHING and default < 0:
                codec = _integer(default, INT64_MAX)
            else:
                codec = _codec_for(kind)
            fields[name] = Field(name, stored_name, kind, default, since, is_clock, *codec)
        return fields

    @cached_property
    def _by_stored_name(self) -> dict[str, Field]:
        return {field.stored_name: field for field in self.fields.values()}

    def to_map(self, record: R, cluster_version: int = SUPPORTED_VERSION) -> dict[str, Any]:
        """Return the fields that differ from their defaults, without those of later cluster versions."""
        values = {}
        for name, stored_name, _, default, since, _, encode, _ in self.fields.values():
            value = getattr(record, name)
            if value != default and since <= cluster_version:
                values[stored_name] = encode(value, cluster_version)
        return values

    def fits_into(self, record: R, cluster_version: int) -> bool:
        """Return whether a cluster version has all fields that are set."""
        return self.to_map(record, cluster_version) == self.to_map(record)

    def from_map(self, values: Any, cluster_version: int = SUPPORTED_VERSION, **others: Any) -> R:
        """Return what `to_map` was given. ``others`` are the fields that the schema is without. Raises ValueError."""
        if type(values) is not dict:
            raise ValueError(f"a stored {self.kind.__name__} isn't a map")
        for name, value in values.items():
            field = self.field_named(name, cluster_version)
            others[field.name] = field.decode(value, cluster_version)
        try:
            return self.kind(**others)
        except TypeError as error:
            raise ValueError(f"a stored {self.kind.__name__} lacks a field: {error}") from error

    def field_named(self, name: Any, cluster_version: int = SUPPORTED_VERSION) -> Field:
        """Return a field that stored data names. Raises UnknownField."""
        field = self._by_stored_name.get(name)
        if field is None or field.since > cluster_version:
            raise UnknownField(f"a stored {self.kind.__name__} has the unknown field {name!r:.50}")
        return field

    def shift_clock(self, record: R, offset_us: int) -> R:
        """Return the record with an offset added to each time on the cluster clock, also in nested records."""
        changes = {}
        for field in self.fields_with_clocks:
            value = getattr(record, field.name)
            if not value:
                continue
            if field.is_clock:
                changes[field.name] = _shifted_time(value, offset_us)
            else:
                changes[field.name] = _shifted_within(value, offset_us)
        if not changes:
            return record
        if isinstance(record, tuple):
            return record._replace(**changes)  # type: ignore[attr-defined, no-any-return]
        return attrs.evolve(record, **changes)  # type: ignore[misc]

    @cached_property
    def fields_with_clocks(self) -> list[Field]:
        """The fields that are times on the cluster clock, or contain records with such times."""
        return [field for field in self.fields.values() if field.is_clock or _contains_clocks(field.kind)]


_SCHEMAS: Final[dict[type, Schema[Any]]] = {}


def schema_of(kind: type[R]) -> Schema[R]:
    """Return the schema with all stored fields of a kind of record."""
    if kind not in _SCHEMAS:
        _SCHEMAS[kind] = Schema(kind)
    return _SCHEMAS[kind]


def to_json(record: object, cluster_version: int = SUPPORTED_VERSION) -> bytes:
    """Return a record as one line of JSON, without the line end."""
    return encode_json(schema_of(type(record)).to_map(record, cluster_version))


def from_json(kind: type[R], text: bytes, cluster_version: int = SUPPORTED_VERSION) -> R:
    """Return what `to_json` was given. Raises ValueError."""
    return schema_of(kind).from_map(decode_json(text), cluster_version)


# JSON has no bytes, so they are stored as text. Bytes that aren't UTF-8 become lone surrogates, which JSON escapes.


def _as_text(data: bytes) -> str:
    return data.decode("utf-8", "surrogateescape")


_JSON_ENCODER: Final = json.JSONEncoder(separators=(",", ":"), default=_as_text, check_circular=False)


def encode_json(values: object) -> bytes:
    """Return the map of a record, or one of its values, as JSON in ASCII."""
    return _JSON_ENCODER.encode(values).encode()


def encode_json_word(values: Mapping[str, Any]) -> bytes:
    """Return the map of a record as JSON without white space, which can be a field of a request or a reply."""
    return encode_json(values).replace(b" ", rb"\u0020")


def decode_json(text: bytes) -> Any:
    """Parse JSON. Raises ValueError."""
    try:
        return json.loads(text)
    except RecursionError as error:
        raise ValueError("the JSON is nested too deeply") from error


# Declarations


def _is_record(kind: Any) -> bool:
    return isinstance(kind, type) and (hasattr(kind, "_fields") or attrs.has(kind))


def _defaults_of(kind: Any) -> dict[str, Any]:
    """Return the default of each argument of a record's constructor."""
    if hasattr(kind, "_fields"):
        return {name: kind._field_defaults.get(name, attrs.NOTHING) for name in kind._fields}
    defaults = {}
    for field in attrs.fields(kind):
        if field.init:
            has_factory = isinstance(field.default, attrs.Factory)  # type: ignore[arg-type]
            defaults[field.name] = field.default.factory() if has_factory else field.default
    return defaults


def _split_marks(annotation: Any) -> tuple[Any, list[Any]]:
    if get_origin(annotation) is not Annotated:
        return annotation, []
    kind, *marks = get_args(annotation)
    return kind, marks


# Times


def _contains_clocks(kind: Any) -> bool:
    if _is_record(kind):
        return bool(schema_of(kind).fields_with_clocks)
    return any(map(_contains_clocks, get_args(kind)))


def _shifted_time(time_us: int, offset_us: int) -> int:
    """Add an offset to a time. The result stays in range, and is never 0, which would mean that it is unset."""
    shifted_us = min(max(time_us + offset_us, -INT64_MAX), INT64_MAX)
    return shifted_us or -1


def _shifted_within(value: Any, offset_us: int) -> Any:
    """Shift the times in a record, or in the records that a tuple or a mapping contains."""
    if _is_record(type(value)):
        return schema_of(type(value)).shift_clock(value, offset_us)
    if isinstance(value, tuple):
        return tuple(_shifted_within(item, offset_us) for item in value)
    if isinstance(value, Mapping):
        return {key: _shifted_within(item, offset_us) for key, item in value.items()}
    return value


# Values


class _Codec(NamedTuple):
    encode: Callable[[Any, int], Any]
    decode: Callable[[Any, int], Any]


def _codec_for(kind: Any) -> _Codec:
    """Return the functions that convert a type to and from what CBOR and JSON can hold."""
    if kind is int:
        return _integer(0, INT64_MAX)
    if kind is bytes:
        return _Codec(_unchanged, _decode_bytes)
    if kind in (str, bool):
        return _Codec(_unchanged, lambda value, _: _require(kind, value))
    if _is_record(kind):
        return _Codec(schema_of(kind).to_map, schema_of(kind).from_map)
    if isinstance(kind, type) and issubclass(kind, IntEnum):
        return _Codec(lambda member, _: int(member), lambda value, _: kind(_require(int, value)))
    arguments = get_args(kind)
    if get_origin(kind) is tuple:
        if arguments[-1] is Ellipsis:
            return _sequence(_codec_for(arguments[0]))
        return _fixed_tuple([*map(_codec_for, arguments)])
    if get_origin(kind) is Mapping and arguments[0] is str:
        return _mapping(_codec_for(arguments[1]))
    raise TypeError(f"a record can't have a field of the type {kind}; see fileserver/model/schema.py")


def _unchanged(value: Any, _cluster_version: int) -> Any:
    return value


def _require(kind: type, value: Any) -> Any:
    if type(value) is not kind:  # The value stays out of the message, since it may be a secret.
        raise ValueError(f"a stored field has the type {type(value).__name__} instead of {kind.__name__}")
    return value


def _decode_bytes(value: Any, _cluster_version: int) -> Any:
    if type(value) is str:
        return value.encode("utf-8", "surrogateescape")
    return _require(bytes, value)


def _integer(least: int, most: int) -> _Codec:
    def decode(value: Any, _cluster_version: int) -> Any:
        if not least <= _require(int, value) <= most:
            raise ValueError("a stored number is out of range")
        return value

    return _Codec(_unchanged, decode)


def _sequence(item: _Codec) -> _Codec:
    def encode(values: Any, cluster_version: int) -> list[Any]:
        return [item.encode(value, cluster_version) for value in values]

    def decode(values: Any, cluster_version: int) -> tuple[Any, ...]:
        return tuple([item.decode(value, cluster_version) for value in _require(list, values)])

    return _Codec(encode, decode)


def _fixed_tuple(items: list[_Codec]) -> _Codec:
    def encode(values: Any, cluster_version: int) -> list[Any]:
        return [item.encode(value, cluster_version) for item, value in zip(items, values, strict=True)]

    def decode(values: Any, cluster_version: int) -> tuple[Any, ...]:
        pairs = zip(items, _require(list, values), strict=True)
        return tuple([item.decode(value, cluster_version) for item, value in pairs])

    return _Codec(encode, decode)


def _mapping(item: _Codec) -> _Codec:
    def encode(values: Any, cluster_version: int) -> dict[str, Any]:
        # Sorted, so that equal records have equal fingerprints.
        return {key: item.encode(values[key], cluster_version) for key in sorted(values)}

    def decode(values: Any, cluster_version: int) -> dict[str, Any]:
        pairs = _require(dict, values).items()
        return {_require(str, key): item.decode(value, cluster_version) for key, value in pairs}

    return _Codec(encode, decode)
