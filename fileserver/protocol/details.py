"""A file's date, attributes and fate in JSON, in both directions. Hidden metadata is left out."""

from __future__ import annotations

import json
from collections.abc import Container, Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from functools import lru_cache
from json.encoder import encode_basestring as _quoted
from typing import Any, Final

from fileserver.model.answers import Details, FilePage, VersionPage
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
    StoredFile,
    as_file,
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
    as_version,
    exptime_for,
)
from fileserver.model.names import path_of, text_of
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
_KIND_MEMBERS: Final = {
    VersionKind.CURRENT: "",
    VersionKind.KEPT: ', "kept": true',
    VersionKind.TOMBSTONE: ', "deleted": true, "kept": true',
    VersionKind.RECENT: "",
    VersionKind.RECENT_DELETION: ', "deleted": true',
}
_FATE_KEYS: Final = tuple(field.name for field in FATE_FIELDS)
_LITERALS: Final = {None: "null", False: "false", True: "true"}
_PLAIN_KEYS: Final = 7
"""How many keys each file's description has. An origin or a fate adds further keys."""
_PERCENT: Final = ord("%")
_decode_json: Final = json.JSONDecoder().decode


def _in_one_line(text: str) -> str:
    """Return JSON that is one line even for programs that split at Unicode's line separators."""
    if text.isascii():
        return text
    return text.replace("\x85", r"\u0085").replace("\u2028", r"\u2028").replace("\u2029", r"\u2029")


def format_date(date_us: int) -> str | None:
    """Return a date in RFC 3339 format; None for 0."""
    return encode_date(date_us)[1:-1] if date_us > 0 else None


@lru_cache(maxsize=256)  # The files of one transaction share their date.
def encode_date(date_us: int) -> str:
    """Return `format_date` as a JSON value."""
    if date_us <= 0:
        return "null"
    seconds, fraction = divmod(min(date_us, DATE_US_MAX), MICROSECONDS)
    return f'"{_format_seconds(seconds)}.{fraction:06}Z"'


@lru_cache(maxsize=256)
def _format_seconds(seconds: int) -> str:
    return (EPOCH + timedelta(seconds=seconds)).isoformat().removesuffix("+00:00")


def encode_attributes(attributes: Attributes, *, is_request: bool = False) -> bytes:
    """Return a JSON object in one line."""
    if not attributes:
        return b"{}"
    return _in_one_line(_object_of(attributes, _REFUSED if is_request else _UNSHOWN)).encode()


def _object_of(attributes: Attributes, hidden: Container[str]) -> str:
    pairs = [f"{_quoted(key)}: {_quoted(text)}" for key, text in attributes if key not in hidden]
    return f"{{{', '.join(pairs)}}}"


def encode_attributes_of(file: File) -> bytes:
    """Return the attributes that a reply shows for a file."""
    return encode_attributes(_shown_attributes(file) if file.origin else file.attributes)


def _shown_attributes(file: File) -> Attributes:
    from fileserver.model.locks.lock_marks import shown_attributes  # noqa: PLC0415 - clients don't need it

    return shown_attributes(file.attributes, file.origin)


def parse_attributes(encoded: bytes) -> Attributes:
    """Return the attributes in a JSON object. Raises ValueError, which explains the problem."""
    if encoded == b"{}":
        return ()
    try:
        values = _decode_json(encoded.decode())
    except (ValueError, RecursionError):
        raise ValueError("the attributes aren't valid JSON in UTF-8") from None
    return attributes_of(values)


def attributes_of(values: Any) -> Attributes:
    """Return a dictionary as attributes. Raises ValueError, which explains the problem."""
    try:
        text = "".join((*dict.keys(values), *values.values()))
    except TypeError:
        raise ValueError("the attributes must be an object whose keys and values are strings") from None
    if not _REFUSED.isdisjoint(values):
        raise ValueError(f"the key of an attribute can't be empty or {' or '.join(sorted(SERVER_SET_ATTRIBUTES))}")
    try:
        size_bytes = len(text.encode())
    except UnicodeError:
        raise ValueError("the attributes aren't valid UTF-8") from None
    if size_bytes > ATTRIBUTES_BYTES_MAX:
        raise ValueError(f"the attributes have {size_bytes} bytes; {ATTRIBUTES_BYTES_MAX} are allowed")
    return tuple(sorted(values.items()))


def encode_entry(name: Name, file: File, clock_us: int, fate: Fate = NO_FATE) -> bytes:
    """Return a file or `FOLDER` as a JSON object in one line."""
    return _in_one_line(f"{{{_members_of(name, file, clock_us, fate, with_renamed=True)}}}").encode()


def _members_of(name: Name, file: File, clock_us: int, fate: Fate = NO_FATE, *, with_renamed: bool = False) -> str:
    """Return the members of a file's JSON object. Listings run this for each file, so a plain one takes few calls."""
    version, deadline_us, size, _, attributes, modified_us, origin = file
    quoted_name = _quoted(name.decode("utf-8", "replace"))  # `text_of` would take twice as long.
    quoted_path = _quoted(text_of(path_of(name))) if _PERCENT in name else quoted_name
    if not version:
        return f'"name": {quoted_name}, "path": {quoted_path}, "folder": true'
    optional = ""
    if origin:
        optional = _encode_origin(origin, with_renamed=with_renamed)
        attributes = _shown_attributes(file)
    if fate is not NO_FATE:
        optional += encode_fate(fate)
    return (
        f'"name": {quoted_name}, "path": {quoted_path}, "version": {version}, "size": {size}, '
        f'"expires_in": {file.exptime(clock_us) if deadline_us else "null"}, "modified": {encode_date(modified_us)}, '
        f'{optional}"attributes": {_object_of(attributes, _UNSHOWN) if attributes else "{}"}'
    )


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
        name, stored = _entry_in(values)
        return Details(name, as_file(stored), 0, fate_in(values))
    except _MALFORMED as error:
        raise ValueError(f"not the description of a file: {error}") from error


def encode_entries(page: FilePage) -> bytes:
    """Return a line for each file or folder of a listing."""
    clock_us = page.clock_us
    fates = page.fates
    if not fates:
        return _lines_of([_members_of(name, file, clock_us) for name, file in page.files])
    return _lines_of([_members_of(name, file, clock_us, fates.get(name, NO_FATE)) for name, file in page.files])


def _lines_of(objects: list[str]) -> bytes:
    """Return a line for each JSON object, given its members."""
    if not objects:
        return b""
    return b"{%b}\n" % _in_one_line("}\n{".join(objects)).encode()


def _objects_in(lines: bytes) -> list[Any]:
    """Return the JSON value in each line. Decoding them together is several times faster. Raises ValueError."""
    text = lines.decode()
    values: list[Any] = _decode_json("[" + text.replace("\n", ",") + "]")
    if len(values) != text.count("\n") + 1:
        raise ValueError("each line must describe one file")
    return values


class ParsedFiles(Sequence[tuple[Name, File]]):
    """The files of a parsed page. Each becomes a `File` only once the sequence is read.

    The garbage collector ignores plain tuples, but would traverse every `File` repeatedly while a long reply arrives.
    """

    __slots__ = ("_files", "stored")

    def __init__(self, stored: Sequence[tuple[Name, StoredFile]]) -> None:
        self.stored = stored
        """The same files, for callers that only unpack them."""
        self._files: list[tuple[Name, File]] | None = None

    def __len__(self) -> int:
        return len(self.stored)

    def __iter__(self) -> Iterator[tuple[Name, File]]:
        return iter(self._converted())

    def __getitem__(self, index: Any) -> Any:
        return self._converted()[index]

    def __eq__(self, other: object) -> bool:
        return self._converted() == other

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return repr(self._converted())

    def _converted(self) -> list[tuple[Name, File]]:
        if self._files is None:
            self._files = [(name, as_file(stored)) for name, stored in self.stored]
            self.stored = self._files  # This frees the plain tuples.
        return self._files


def parse_entries(lines: bytes) -> FilePage:
    """Return what `encode_entries` was given, from lines without the last line end. Raises ValueError."""
    try:
        entries = _objects_in(lines)
        files = [*map(_entry_in, entries)]
        if max(map(len, entries)) <= _PLAIN_KEYS:
            return FilePage(ParsedFiles(files), 0)
        fates = zip(files, map(fate_in, entries), strict=True)
        return FilePage(ParsedFiles(files), 0, {name: fate for (name, _), fate in fates if fate is not NO_FATE})
    except _MALFORMED as error:
        raise ValueError(f"not the description of a file: {error}") from error


def _entry_in(values: Any) -> tuple[Name, StoredFile]:
    name = values["name"].encode()
    if values.get("folder"):
        return name, FOLDER
    modified = values["modified"]
    expires_in = values["expires_in"]
    attributes = values["attributes"]
    return name, (
        int(values["version"]),
        int(expires_in) * MICROSECONDS if expires_in else 0,
        int(values["size"]),
        b"",
        attributes_of(attributes) if attributes else (),
        _microseconds(modified) if modified else 0,
        _origin_in(values) if len(values) > _PLAIN_KEYS else (),
    )


def encode_version(version: Version, clock_us: int) -> bytes:
    """Return a version as `encode_entry` does, with more keys. Those that would be false or unknown are left out."""
    return _in_one_line(f"{{{_members_of_version(version, clock_us)}}}").encode()


def encode_versions(page: VersionPage) -> bytes:
    """Return a line for each version of a listing."""
    return _lines_of([_members_of_version(each, page.clock_us) for each in page.versions])


def _members_of_version(version: Version, clock_us: int) -> str:
    members = _members_of(version.name, version.file, clock_us, version.fate, with_renamed=True)
    if version.kind is VersionKind.FOLDER:
        return members
    client = _quoted(version.client.decode("utf-8", "replace")) if version.client else "null"
    members += f', "client": {client}{_KIND_MEMBERS[version.kind]}'
    if version.is_latest:
        members += ', "latest": true'
    if version.is_moved:
        members += ', "moved": true'
    if version.since_us > 0:
        members += f', "since": {encode_date(version.since_us)}'
    if version.replaced_us > 0:
        members += f', "replaced": {encode_date(version.replaced_us)}'
    if version.is_null:
        members += ', "null": true'
    if version.id not in (0, version.file.version):
        members += f', "id": {version.id}'
    if version.ttl_seconds != UNRECORDED:
        members += f', "ttl": {exptime_for(version.ttl_seconds)}'
    if version.protection != UNPROTECTED:
        members += _encode_protection(version.protection, version.fate)
    if version.clock_us:
        members += f', "age": {max(clock_us - version.clock_us, 0) // MICROSECONDS}'
    return members


def _encode_protection(protection: Protection, fate: Fate) -> str:
    """Return the members of a JSON object, each after a comma."""
    members = ""
    if protection.mode:
        members = f', "retention": "{protection.mode.name.lower()}", "retain_until": {encode_date(protection.until_us)}'
    if protection.is_held and not fate.legal_hold:  # Some replies have no fates.
        members += ', "legal_hold": true'
    return members


def parse_version(line: bytes) -> Version:
    """Return what `encode_version` was given, for the clock 0. Raises ValueError."""
    try:
        return _version_in(_decode_json(line.decode()))
    except _MALFORMED as error:
        raise ValueError(f"not the description of a version: {error}") from error


def parse_versions(lines: bytes) -> VersionPage:
    """Return what `encode_versions` was given, from lines without the last line end. Raises ValueError."""
    try:
        return VersionPage([*map(_version_in, _objects_in(lines))], 0)
    except _MALFORMED as error:
        raise ValueError(f"not the description of a version: {error}") from error


def _version_in(values: Any) -> Version:
    name, stored = _entry_in(values)
    file = as_file(stored)
    if not file.version:
        return Version(name, VersionKind.FOLDER, file, 0)
    is_latest = bool(values.get("latest"))
    kind = _KINDS[bool(values.get("kept")), bool(values.get("deleted"))]
    if is_latest and kind is VersionKind.RECENT:
        kind = VersionKind.CURRENT
    version_id = int(values.get("id", file.version))
    client = (values["client"] or "").encode()
    is_null = bool(values.get("null"))
    replaced_us = _microseconds(values["replaced"]) if "replaced" in values else 0
    since_us = _microseconds(values["since"]) if "since" in values else 0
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
    state = is_null, is_latest, replaced_us, clock_us, since_us, ttl_seconds, protection, fate
    return as_version((name, kind, file, version_id, client, *state, "moved" in values))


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
