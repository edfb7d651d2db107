"""An object's headers, ETag, checksums and parts, as the attributes of its file.

Content headers keep their names in lower case. User metadata loses its prefix, so that rclone and ``bin/fs put`` share
``mtime`` and ``mode``, unless the rest is a name with another meaning. Whatever describes the content has a name that
begins with ``checksum-``, so appending to the file removes it.
"""

from __future__ import annotations

import re
import time
from base64 import b64encode
from collections.abc import Iterable, Mapping
from functools import lru_cache
from itertools import groupby
from typing import Final

from fileserver.gateway.s3 import tags, xml
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.signatures import has_control_character, is_header_name
from fileserver.model.attributes.checksums import ALGORITHMS
from fileserver.model.files import (
    ATTRIBUTES_BYTES_MAX,
    CHECKSUM_PREFIX,
    ETAG_ATTRIBUTE,
    FLAGS_ATTRIBUTE,
    MICROSECONDS,
    MODE_ATTRIBUTE,
    TAGS_ATTRIBUTE,
    Attributes,
    File,
    attributes_bytes,
)
from fileserver.model.multipart import PARTS_ATTRIBUTE, parse_parts

PART_CHECKSUMS_PREFIX: Final = f"{PARTS_ATTRIBUTE}-"
"""With an algorithm, the attribute that has the checksums of the parts, separated by commas."""
_NAMES: Final = (
    "Cache-Control",
    "Content-Disposition",
    "Content-Encoding",
    "Content-Language",
    "Content-Type",
    "Expires",
)
CONTENT_HEADERS: Final = {name.lower(): name for name in _NAMES}
_ALGORITHMS: Final = {f"{CHECKSUM_PREFIX}{each}": each for each in ALGORITHMS}
_USER: Final = "x-amz-meta-"
_RESERVED_PREFIXES: Final = (CHECKSUM_PREFIX, _USER)
_RESERVED: Final = frozenset(("", FLAGS_ATTRIBUTE, TAGS_ATTRIBUTE, *CONTENT_HEADERS))
_RCLONE_MD5_HEADER: Final = f"{_USER}md5chksum"
_RCLONE_MD5_ATTRIBUTE: Final = f"{CHECKSUM_PREFIX}md5chksum"
_USER_BYTES_MAX: Final = 2048
_HEADER_BYTES_MAX: Final = 6144
"""For user metadata and content headers together. The rest of a file's attributes is for checksums and parts."""
_TAGGED_BYTES_MAX: Final = ATTRIBUTES_BYTES_MAX - 512
"""For these and the tags together, which leaves room for the ETag and a checksum."""
_OWNER_BYTES: Final = 64
"""Room for the owner and the mode, which the store may add."""
_is_stored: Final = re.compile(rf"{_USER}|(?:{'|'.join(CONTENT_HEADERS)})\Z").match
_is_etag: Final = re.compile(r"[0-9a-f]{32}(-[0-9]{1,5})?").fullmatch
_is_checksum: Final = re.compile(r"[A-Za-z0-9+/=]{8,44}(-[0-9]{1,5})?").fullmatch


def attributes_from(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the attributes for the content headers, user metadata and tags of a request. Raises S3Error."""
    attributes = {}
    user_bytes = 0
    size_bytes = 0
    for name in filter(_is_stored, headers):
        key = name
        value = headers[name]
        if name not in CONTENT_HEADERS:
            key = _user_attribute(name)
            user_bytes += len(name) - len(_USER) + len(value)
        text = value if value.isascii() else _text_of(value)
        attributes[key] = text
        size_bytes += len(key) + len(text.encode())
    if user_bytes > _USER_BYTES_MAX:
        raise _headers_too_large(user_bytes, _USER_BYTES_MAX)
    if size_bytes > _HEADER_BYTES_MAX:
        raise _headers_too_large(size_bytes, _HEADER_BYTES_MAX)
    if "aws-chunked" in attributes.get("content-encoding", ""):  # This coding is only for the request.
        codings = [each for each in attributes.pop("content-encoding").split(",") if each.strip() != "aws-chunked"]
        if codings:
            attributes["content-encoding"] = ",".join(codings).strip()
    stored = tags.from_header(headers[tags.HEADER]) if tags.HEADER in headers else ""
    if stored:
        attributes[TAGS_ATTRIBUTE] = stored
        if size_bytes + len(stored.encode()) > _TAGGED_BYTES_MAX:
            why = f"The metadata and the tags can have {_TAGGED_BYTES_MAX} bytes together."
            raise S3Error("MetadataTooLarge", why, MaxSizeAllowed=_TAGGED_BYTES_MAX)
    return attributes


def _headers_too_large(size: int, size_max: int) -> S3Error:
    return S3Error("MetadataTooLarge", "The metadata headers are too large.", Size=size, MaxSizeAllowed=size_max)


def tags_of(attributes: Attributes) -> str:
    """Return an object's tags in their stored form."""
    return dict(attributes).get(TAGS_ATTRIBUTE, "")


def _user_attribute(header: str) -> str:
    if header == _RCLONE_MD5_HEADER:
        return _RCLONE_MD5_ATTRIBUTE
    key = header.removeprefix(_USER)
    return header if key in _RESERVED or key.startswith(_RESERVED_PREFIXES) else key


def _text_of(value: str) -> str:
    try:
        return value.encode("latin-1").decode()
    except UnicodeError:
        return value


def header_value(text: str) -> str:
    """Return text as UTF-8 in a header, or encoded as in RFC 2047 if it could end the header."""
    if text.isascii() and text.isprintable():
        return text
    if has_control_character(text):
        return f"=?UTF-8?B?{b64encode(text.encode()).decode()}?="
    return text.encode().decode("latin-1")


def headers_for(attributes: Attributes) -> dict[str, str]:
    """Return the content headers, the user metadata and the number of tags of an object."""
    headers = {"Content-Type": "binary/octet-stream"}
    for key, text in attributes:
        if key in CONTENT_HEADERS:
            headers[CONTENT_HEADERS[key]] = header_value(text)
        elif key == _RCLONE_MD5_ATTRIBUTE:
            headers[_RCLONE_MD5_HEADER] = header_value(text)
        elif key == TAGS_ATTRIBUTE:
            headers["x-amz-tagging-count"] = str(len(tags.parse(text)))
        elif not key.startswith(CHECKSUM_PREFIX) and key != FLAGS_ATTRIBUTE and is_header_name(key):
            headers[_USER + key.lower().removeprefix(_USER)] = header_value(text)
    return headers


def digest_attributes(md5: bytes, checksum: tuple[str, str] | None) -> dict[str, str]:
    """Return the attributes that describe content in one piece. ``checksum`` is an algorithm and its value."""
    attributes = {ETAG_ATTRIBUTE: md5.hex()}
    if checksum:
        algorithm, value = checksum
        attributes[CHECKSUM_PREFIX + algorithm] = value
    return attributes


def without_digests(attributes: Mapping[str, str]) -> dict[str, str]:
    """Return attributes without the ETag, the checksums and the parts. What rclone has stored is its own."""
    return {
        key: text
        for key, text in attributes.items()
        if key == _RCLONE_MD5_ATTRIBUTE or not key.startswith(CHECKSUM_PREFIX)
    }


def lasting_attributes(attributes: Attributes) -> dict[str, str]:
    """Return the attributes that stay when an object's metadata is replaced.

    The mode stays, because a private file would otherwise be downloaded as one that everybody can read.
    """
    return {
        key: text
        for key, text in attributes
        if key == MODE_ATTRIBUTE or (key.startswith(CHECKSUM_PREFIX) and key != _RCLONE_MD5_ATTRIBUTE)
    }


def fitting(values: Mapping[str, str]) -> Attributes:
    """Return as many of an object's attributes as a file can have. Raises S3Error if the essential ones don't fit.

    Hundreds of parts may have too many checksums, or too many different sizes. Without sizes, the object is one part.
    """
    attributes = tuple(sorted(values.items()))
    for dispensable in (PART_CHECKSUMS_PREFIX, PARTS_ATTRIBUTE):
        if attributes_bytes(attributes) + _OWNER_BYTES <= ATTRIBUTES_BYTES_MAX:
            return attributes
        attributes = tuple((key, text) for key, text in attributes if not key.startswith(dispensable))
    if attributes_bytes(attributes) > ATTRIBUTES_BYTES_MAX:
        raise S3Error("MetadataTooLarge", "The metadata is too large.", MaxSizeAllowed=ATTRIBUTES_BYTES_MAX)
    return attributes


def etag_of(file: File) -> str:
    """Return the ETag in quotation marks. One that is made from the version has a dash, which says "not an MD5"."""
    for key, text in file.attributes:
        if key == ETAG_ATTRIBUTE and _is_etag(text):
            return f'"{text}"'
    return f'"v{file.version}-1"'


def checksums_of(attributes: Attributes) -> dict[str, str]:
    """Return the checksums by algorithm, in lower case. One of the parts' checksums ends in a dash and their number."""
    return {_ALGORITHMS[key]: text for key, text in attributes if key in _ALGORITHMS and _is_checksum(text)}


def has_full_checksum(attributes: Attributes, algorithm: str) -> bool:
    """Return whether an object has a checksum of this algorithm that was computed from its whole content."""
    checksums = checksums_of(attributes)
    return algorithm in checksums and "-" not in checksums[algorithm]


def checksum_type(checksums: Mapping[str, str]) -> str | None:
    """Return Amazon's word for what some checksums were computed from; None if there are none."""
    if not checksums:
        return None
    return "COMPOSITE" if any("-" in each for each in checksums.values()) else "FULL_OBJECT"


def checksum_headers(checksums: Mapping[str, str]) -> dict[str, str]:
    """Return the headers that report checksums."""
    headers = {f"x-amz-checksum-{algorithm}": text for algorithm, text in checksums.items()}
    if kind := checksum_type(checksums):
        headers["x-amz-checksum-type"] = kind
    return headers


def part_checksum_fields(checksums: Mapping[str, str]) -> str:
    """Return the elements that report the checksums of a part."""
    return "".join(xml.field(f"Checksum{algorithm.upper()}", text) for algorithm, text in checksums.items())


def checksum_fields(checksums: Mapping[str, str]) -> str:
    """Return the elements that report the checksums of an object."""
    return part_checksum_fields(checksums) + xml.field("ChecksumType", checksum_type(checksums))


def format_parts(sizes: Iterable[int]) -> str:
    """Return the sizes of parts with runs of equal ones abbreviated: ``5242880*3,17``."""
    runs = ((size, len([*run])) for size, run in groupby(sizes))
    return ",".join(f"{size}*{count}" if count > 1 else str(size) for size, count in runs)


def parts_of(file: File) -> list[int]:
    """Return the sizes of an object's parts; nothing unless its attributes have sizes that add up."""
    sizes = parse_parts(dict(file.attributes).get(PARTS_ATTRIBUTE, ""))
    return sizes if sum(sizes) == file.size else []


def part_checksums_of(file: File, number: int) -> dict[str, str]:
    """Return the checksums of an object's part by algorithm, if they were kept. The first part has the number 1."""
    attributes = dict(file.attributes)
    return {
        algorithm: text
        for algorithm in checksums_of(file.attributes)
        for text in attributes.get(PART_CHECKSUMS_PREFIX + algorithm, "").split(",")[number - 1 : number]
        if _is_checksum(text)
    }


def xml_date(date_us: int) -> str:
    """Return a date for a document. It has whole seconds, since clients compare it with the header."""
    return _xml_seconds(date_us // MICROSECONDS)


@lru_cache(maxsize=256)
def _xml_seconds(seconds: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S.000Z", time.gmtime(seconds))
