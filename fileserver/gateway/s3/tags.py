"""Tags in their three forms: a header, a document, and the text that is stored. Amazon's limits apply to all."""

from __future__ import annotations

import unicodedata
from collections.abc import Sequence
from typing import Final
from urllib.parse import parse_qsl
from xml.etree.ElementTree import Element

from fileserver.gateway.s3 import xml
from fileserver.gateway.s3.errors import S3Error

HEADER: Final = "x-amz-tagging"
ON_OBJECT_MAX: Final = 10
ON_BUCKET_MAX: Final = 50
_KEY_LENGTH_MAX: Final = 128
_VALUE_LENGTH_MAX: Final = 256
_PUNCTUATION: Final = "+-=._:/@"
_ESCAPES: Final = str.maketrans({"+": "%2B", "=": "%3D"})
"""Of the allowed characters, only these have a meaning in a query. Escaping more would waste a file's attributes."""


def from_header(value: str) -> str:
    """Return the stored form of an object's tags in `HEADER`. Raises S3Error."""
    try:
        pairs = parse_qsl(value.encode("latin-1").decode(), keep_blank_values=True, errors="strict")
    except UnicodeError:
        pairs = None
    if pairs is None or len(dict(pairs)) < len(pairs) or "" in dict(pairs):
        why = f"{HEADER} must be URL-encoded UTF-8 such as a=1&b=2, without empty or repeated keys."
        raise S3Error("InvalidArgument", why, ArgumentName=HEADER, ArgumentValue=value)
    return _stored(pairs, ON_OBJECT_MAX)


def from_document(tagging: Element | None, count_max: int) -> str:
    """Return the stored form of the tags in a ``Tagging`` document. Raises S3Error."""
    if tagging is None or [each.tag for each in tagging] != ["TagSet"]:
        raise S3Error("MalformedXML", "Send a Tagging with one TagSet.")
    return from_elements(tagging[0], count_max)


def from_elements(parent: Element, count_max: int) -> str:
    """Return the stored form of the tags that are an element's children. Raises S3Error."""
    if (parent.text or "").strip() or not all(map(_is_tag, parent)):
        raise S3Error("MalformedXML", f"{parent.tag} must consist of Tag elements, each with one Key and one Value.")
    return _stored([(each.findtext("Key", ""), each.findtext("Value", "")) for each in parent], count_max)


def _is_tag(element: Element) -> bool:
    fields = sorted((each.tag, len(each)) for each in element)
    return element.tag == "Tag" and fields == [("Key", 0), ("Value", 0)]


def _stored(pairs: Sequence[tuple[str, str]], count_max: int) -> str:
    if len(pairs) > count_max:
        raise S3Error("InvalidTag", f"There are {len(pairs)} tags. At most {count_max} are allowed.")
    if len(dict(pairs)) < len(pairs):
        raise S3Error("InvalidTag", "Two tags have the same key. Remove one of them.")
    for key, value in pairs:
        if not key or key.startswith("aws:"):
            raise S3Error(
                "InvalidTag", "The key of a tag can't be empty or begin with aws:.", TagKey=key[:_KEY_LENGTH_MAX]
            )
        _check_text("Key", key, _KEY_LENGTH_MAX)
        _check_text("Value", value, _VALUE_LENGTH_MAX)
    return "&".join(f"{key.translate(_ESCAPES)}={value.translate(_ESCAPES)}" for key, value in sorted(pairs))


def _check_text(kind: str, text: str, length_max: int) -> None:
    """Raise S3Error unless a key or a value is valid. Amazon measures lengths in UTF-16."""
    if len(text.encode("utf-16-le")) > 2 * length_max or not all(map(_is_allowed, text)):
        why = f"The {kind.lower()} of a tag can have up to {length_max} letters, digits, spaces and {_PUNCTUATION}"
        raise S3Error("InvalidTag", why, None, **{f"Tag{kind}": text[: length_max + 1]})


def _is_allowed(character: str) -> bool:
    return character in _PUNCTUATION or unicodedata.category(character)[0] in "LMNZ"


def parse(stored: str) -> dict[str, str]:
    """Return stored tags by key. Any text is accepted, since other protocols can set a file's attribute."""
    return dict(parse_qsl(stored, keep_blank_values=True))


def tag_set(stored: str) -> str:
    """Return the element that reports stored tags."""
    tags = (xml.element("Tag", xml.field("Key", key), xml.field("Value", text)) for key, text in parse(stored).items())
    return xml.element("TagSet", *tags)
