"""A file's date, attributes and fate in JSON, in both directions. Hidden metadata is left out."""

from __future__ import annotations

import json
from codecs import BOM_UTF8
from collections.abc import Mapping
from datetime import datetime, timedelta
from functools import lru_cache
from itertools import repeat
from json.encoder import encode_basestring as _quoted
from typing import Any, Final

from fileserver.model.answers import Details, FilePage
from fileserver.model.attributes.metadata_table import FIELDS, HIDDEN_ATTRIBUTES, SERVER_SET_ATTRIBUTES, Origin
from fileserver.model.files import (
    ATTRIBUTES_BYTES_MAX,
    DATE_US_MAX,
    EPOCH,
    FOLDER,
    MICROSECOND,
    MICROSECONDS,
    Attributes,
    File,
    Name,
    PackedOrigin,
    as_file,
    attributes_bytes,
)
from fileserver.model.keeping.kept import (
    FATE_FIELDS,
    FOREVER,
    NO_FATE,
    UNPROTECTED,
    UNRECORDED,
    Fate,
    Protection,
    RetentionMode,
    Version,
    VersionKind,
    exptime_for,
)
from fileserver.model.names import path_of
from fileserver.model.schema import encode_json, schema_of
from fileserver.model.versions import SUPPORTED_VERSION

JSON_BYTES_MAX: Final = 100_000
"""Enough for the longest name and the most attributes, with all their escapes."""
_EMPTY_KEY: Final = ""
"""Reserved, since the released formats store a file's origin under it."""
_REFUSED: Final = SERVER_SET_ATTRIBUTES | {_EMPTY_KEY}
_UNSHOWN: Final = HIDDEN_ATTRIBUTES | {_EMPTY_KEY}
_SHOWN_FIELDS: Final = {name.removesuffix("_us"): name for name in Origin._fields if not FIELDS[name].is_hidden}
"""The fields of an origin by their keys. Those whose names end in ``_us`` are shown as dates."""
_MALFORMED: Final = (KeyError, TypeError, AttributeError, OverflowError, RecursionError)
_KINDS: Final = {
    (True, False): VersionKind.KEPT,
    (True, True): VersionKind.TOMBSTONE,
    (False, False): VersionKind.RECENT,
    (False, True): VersionKind.RECENT_DELETION,
}
"""By the keys ``kept`` and ``deleted``."""
_FATE_KEYS: Final = tuple(field.name for field in FATE_FIELDS)
_LITERALS: Final = {None: "null", False: "false", True: "true"}
_encode_json: Final = json.JSONEncoder(ensure_ascii=False).encode
_decode_json: Final = json.JSONDecoder().decode


def _in_one_line(text: str) -> str:
    """Return JSON that is one line even for programs that split at Unicode's line separators."""
    if text.isascii():
        return text
    return text.replace("\x85", r"\u0085").replace("\u2028", r"\u2028").replace("\u2029", r"\u2029")


def format_date(date_us: int) -> str | None:
    """Return a date as RFC 3339 has it; None for 0."""
    seconds, fraction = divmod(min(date_us, DATE_US_MAX), MICROSECONDS)
    return f"{_format_seconds(seconds)}.{fraction:06}Z" if date_us > 0 else None


@lru_cache(maxsize=256)
def _format_seconds(seconds: int) -> str:
    return (EPOCH + timedelta(seconds=seconds)).isoformat().removesuffix("+00:00")


def encode_attributes(attributes: Attributes, *, is_request: bool = False) -> bytes:
    """Return a JSON object in one line."""
    if not attributes:
        return b"{}"
    hidden = _REFUSED if is_request else _UNSHOWN
    pairs = [f"{_quoted(key)}: {_quoted(text)}" for key, text in attributes if key not in hidden]
    return b"{%b}" % _in_one_line(", ".join(pairs)).encode()


def encode_attributes_of(file: File) -> bytes:
    """Return the attributes that a reply shows for a file."""
    if not file.origin:
        return encode_attributes(file.attributes)
    from fileserver.model.locks.lock_marks import shown_attributes  # noqa: PLC0415 - clients don't need it

    return encode_attributes(shown_attributes(file.attributes, file.origin))


def parse_attributes(encoded: bytes) -> Attributes:
    """Return the attributes in a JSON object. Raises ValueError, which explains the problem."""
    if encoded == b"{}":
        return ()
    try:
        values = _decode_json(encoded.decode())
    except (ValueError, RecursionError):
        advice = ": remove the byte order mark" if encoded.startswith(BOM_UTF8) else ""
        raise ValueError(f"the attributes aren't valid JSON in UTF-8{advice}") from None
    return attributes_of(values)


def attributes_of(values: Any) -> Attributes:
    """Return a dictionary as attributes. Raises ValueError, which explains the problem."""
    if not isinstance(values, dict) or not all(map(isinstance, (*values, *values.values()), repeat(str))):
        raise ValueError("the attributes must be an object whose keys and values are strings")
    if not _REFUSED.isdisjoint(values):
        raise ValueError(f"the key of an attribute can't be empty or {' or '.join(sorted(SERVER_SET_ATTRIBUTES))}")
    attributes = tuple(sorted(values.items()))
    try:
        size_bytes = attributes_bytes(attributes)
    except UnicodeError:
        raise ValueError("the attributes aren't valid UTF-8") from None
    if size_bytes > ATTRIBUTES_BYTES_MAX:
        raise ValueError(f"the attributes have {size_bytes} bytes; {ATTRIBUTES_BYTES_MAX} are allowed")
    return attributes


def encode_entry(name: Name, file: File, clock_us: int, fate: Fate = NO_FATE, *, with_renamed: bool = True) -> bytes:
    """Return a file or `FOLDER` as a JSON object in one line."""
    quoted_name = _quoted(name.decode("utf-8", "replace"))
    path = path_of(name)
    quoted_path = quoted_name if path is name else _quoted(path.decode("utf-8", "replace"))
    names = _in_one_line(f'"name": {quoted_name}, "path": {quoted_path}')
    if not file.version:
        return f'{{{names}, "folder": true}}'.encode()
    modified = format_date(file.modified_us)
    origin = _encode_origin(file.origin, with_renamed=with_renamed) if file.origin else ""
    fate_members = "" if fate is NO_FATE else encode_fate(fate)
    return (
        f'{{{names}, "version": {file.version}, "size": {file.size}, '
        f'"expires_in": {file.exptime(clock_us) or "null"}, "modified": {_quoted(modified) if modified else "null"}, '
        f'{origin}{fate_members}"attributes": '
    ).encode() + b"%b}" % encode_attributes_of(file)


def _encode_origin(packed: PackedOrigin, *, with_renamed: bool) -> str:
    """Return the members of a JSON object for the fields that are set, each followed by a comma."""
    origin = Origin(*packed)
    members = ""
    for key, name in _SHOWN_FIELDS.items():
        value = getattr(origin, name)
        if not value or (key == "renamed" and not with_renamed):
            continue
        if name.endswith("_us"):
            text = f'"{format_date(value)}"'
        else:
            text = str(value) if type(value) is int else encode_json(value).decode()
        members += f'"{key}": {text}, '
    return members


def _origin_in(values: Any) -> PackedOrigin:
    if values.keys().isdisjoint(_SHOWN_FIELDS):
        return ()
    fields: dict[str, Any] = {}
    for key in values.keys() & _SHOWN_FIELDS:
        name = _SHOWN_FIELDS[key]
        if name.endswith("_us"):
            fields[name] = _microseconds(values[key])
        else:
            fields[name] = schema_of(Origin).fields[name].decode(values[key], SUPPORTED_VERSION)
    return Origin(**fields).packed


def parse_entry(line: bytes) -> Details:
    """Return what `encode_entry` was given, without content and for the clock 0. Raises ValueError."""
    try:
        values = _decode_json(line.decode())
        return Details(*_entry_in(values), 0, fate_in(values))
    except _MALFORMED as error:
        raise ValueError(f"not the description of a file: {error}") from error


def encode_entries(page: FilePage) -> bytes:
    """Return a line for each file or folder of a listing."""
    fates = page.fates
    lines = []
    for name, file in page.files:
        fate = fates.get(name, NO_FATE) if fates else NO_FATE
        lines.append(encode_entry(name, file, page.clock_us, fate, with_renamed=False) + b"\n")
    return b"".join(lines)


def parse_entries(lines: bytes) -> FilePage:
    """Return what `encode_entries` was given, from lines without the last line end. Raises ValueError."""
    try:
        text = lines.decode()
        entries = _decode_json("[" + text.replace("\n", ",") + "]")
        if len(entries) != text.count("\n") + 1:
            raise ValueError("each line must describe one file")
        files = [*map(_entry_in, entries)]
        if not mentions_fate(text):
            return FilePage(files, 0)
        fates = zip(files, map(fate_in, entries), strict=True)
        return FilePage(files, 0, {name: fate for (name, _), fate in fates if fate is not NO_FATE})
    except _MALFORMED as error:
        raise ValueError(f"not the description of a file: {error}") from error


def _entry_in(values: Any) -> tuple[Name, File]:
    name = values["name"].encode()
    if values.get("folder"):
        return name, FOLDER
    modified_us = _microseconds(values["modified"]) if values["modified"] else 0
    deadline_us = int(values["expires_in"] or 0) * MICROSECONDS
    attributes = attributes_of(values["attributes"]) if values["attributes"] else ()
    origin = _origin_in(values)
    return name, as_file(
        (int(values["version"]), deadline_us, int(values["size"]), b"", attributes, modified_us, origin)
    )


def encode_version(version: Version, clock_us: int) -> bytes:
    """Return a version as `encode_entry` does, with more keys. Those that would be false or unknown are left out."""
    entry = encode_entry(version.name, version.file, clock_us, version.fate)
    kind = version.kind
    if kind is VersionKind.FOLDER:
        return entry
    optional = {
        "deleted": version.is_deletion,
        "kept": kind in (VersionKind.KEPT, VersionKind.TOMBSTONE),
        "latest": version.is_latest,
        "since": format_date(version.since_us),
        "replaced": format_date(version.replaced_us),
        "null": version.is_null,
        "id": version.id if version.id != version.file.version else None,
    }
    more: dict[str, object] = {"client": version.client.decode("utf-8", "replace") or None}
    more |= {key: value for key, value in optional.items() if value}
    if version.ttl_seconds != UNRECORDED:
        more["ttl"] = exptime_for(version.ttl_seconds)
    if version.protection.mode:
        more["retention"] = version.protection.mode.name.lower()
        more["retain_until"] = format_date(version.protection.until_us)
    if version.protection.is_held and not version.fate.legal_hold:  # Some replies have no fates.
        more["legal_hold"] = True
    if version.clock_us:
        more["age"] = max(clock_us - version.clock_us, 0) // MICROSECONDS
    return b"%b, %b" % (entry[:-1], _in_one_line(_encode_json(more)).encode()[1:])


def parse_version(line: bytes) -> Version:
    """Return what `encode_version` was given, for the clock 0. Raises ValueError."""
    try:
        values = json.loads(line.decode())
        name, file = _entry_in(values)
        if not file.version:
            return Version(name, VersionKind.FOLDER, file, 0)
        is_latest = bool(values.get("latest"))
        kind = _KINDS[bool(values.get("kept")), bool(values.get("deleted"))]
        if is_latest and kind is VersionKind.RECENT:
            kind = VersionKind.CURRENT
        clock_us = 0
        if "age" in values:
            clock_us = -int(values["age"]) * MICROSECONDS - 1  # Never 0, which means unknown.
        ttl_seconds = UNRECORDED
        if "ttl" in values:
            ttl_seconds = int(values["ttl"]) or FOREVER
        protection = UNPROTECTED
        if "retention" in values:
            protection = Protection(RetentionMode[values["retention"].upper()], _microseconds(values["retain_until"]))
        fate = fate_in(values)
        if fate.legal_hold:
            protection = protection._replace(is_held=True)
        return Version(
            name,
            kind,
            file,
            id=int(values.get("id", file.version)),
            client=(values["client"] or "").encode(),
            is_null=bool(values.get("null")),
            is_latest=is_latest,
            replaced_us=_microseconds(values["replaced"]) if "replaced" in values else 0,
            clock_us=clock_us,
            since_us=_microseconds(values["since"]) if "since" in values else 0,
            ttl_seconds=ttl_seconds,
            protection=protection,
            fate=fate,
        )
    except _MALFORMED as error:
        raise ValueError(f"not the description of a version: {error}") from error


@lru_cache(maxsize=256)
def _microseconds(date: str) -> int:
    return (datetime.fromisoformat(date) - EPOCH) // MICROSECOND


# Fates. Most files of a listing share theirs, so the results are cached.


def json_date(date: datetime | None) -> str | None:
    """Return a date in UTC as the line protocol has it."""
    return None if date is None else date.isoformat(timespec="microseconds").replace("+00:00", "Z")


def fate_as_json(fate: Fate) -> dict[str, str | bool | None]:
    """Return all fields, including those that are null or false."""
    values = {}
    for field in FATE_FIELDS:
        value = getattr(fate, field.name)
        values[field.name] = json_date(value) if field.is_date else value
    return values


@lru_cache(maxsize=64)
def encode_fate(fate: Fate) -> str:
    """Return the members of a JSON object, each followed by a comma.

    Fields that aren't set are left out, because released clients take any ``legal_hold`` for a hold.
    """
    members = ""
    for field in FATE_FIELDS:
        if value := getattr(fate, field.name):
            members += f'"{field.name}": "{json_date(value)}", ' if field.is_date else f'"{field.name}": true, '
    return members


@lru_cache(maxsize=64)
def encode_whole_fate(fate: Fate) -> str:
    """Return `fate_as_json` as the members of a JSON object."""
    members = []
    for field in FATE_FIELDS:
        value = getattr(fate, field.name)
        text = f'"{json_date(value)}"' if field.is_date and value else _LITERALS[value]
        members.append(f'"{field.name}": {text}')
    return ", ".join(members)


def mentions_fate(text: str) -> bool:
    """Return whether any object in some JSON may have a fate, which is faster than asking each."""
    return any(key in text for key in _FATE_KEYS)


def fate_in(values: Mapping[str, Any]) -> Fate:
    """Return the fate in a JSON object. Raises ValueError and TypeError."""
    if values.keys().isdisjoint(_FATE_KEYS):
        return NO_FATE
    return _parse_fate(*map(values.get, _FATE_KEYS))


@lru_cache(maxsize=64)
def _parse_fate(*values: Any) -> Fate:
    fields: dict[str, Any] = {}
    for field, value in zip(FATE_FIELDS, values, strict=True):
        if value:
            fields[field.name] = datetime.fromisoformat(value) if field.is_date else True
    return Fate(**fields)
