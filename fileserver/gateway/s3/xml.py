"""S3's XML documents: writing responses, and reading small requests safely."""

from __future__ import annotations

import re
from typing import Final, NoReturn
from urllib.parse import quote
from xml.etree.ElementTree import Element, TreeBuilder
from xml.parsers import expat

_NAMESPACE: Final = "http://s3.amazonaws.com/doc/2006-03-01/"
_DECLARATION: Final = '<?xml version="1.0" encoding="UTF-8"?>\n'
_SPECIAL: Final = re.compile('[&<>"\x00-\x1f\x7f\x85\u2028\ufffe\uffff]')
_FORBIDDEN: Final = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]")
"""XML 1.0 can't contain these characters, not even as references."""
_ENTITIES: Final = {"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;"}
_TAGS_MAX: Final = 200_000
"""Enough for 10,000 parts. An element takes far more memory and time than its text does."""
_ATTRIBUTES_MAX: Final = 50_000
"""Some clients repeat the namespace in each element of each part."""
_TAG_BYTES_MAX: Final = 32 * 1024
"""Expat goes through all attributes of a tag before it reports any, so a far longer tag must never reach it whole."""


def can_contain(text: str) -> bool:
    """Return whether `field` keeps all characters of a text."""
    return _FORBIDDEN.search(text) is None


def field(name: str, value: str | int | None) -> str:
    """Return an element that contains text, with U+FFFD for forbidden characters; nothing for None."""
    if value is None:
        return ""
    text = str(value).lower() if isinstance(value, bool) else _SPECIAL.sub(_escape, str(value))
    return f"<{name}>{text}</{name}>"


def fields(**values: str | int | None) -> str:
    """Return a `field` for each value, in order."""
    return "".join(field(name, value) for name, value in values.items())


def key_field(name: str, key: str | None, encoding: str | None) -> str:
    """Return an element of a listing, percent-encoded if there is an ``encoding``; nothing for None.

    As at Amazon, a forbidden character makes the document invalid. A replacement would name another object.
    """
    if key is None:
        return ""
    text = quote(key) if encoding else _SPECIAL.sub(_reference, key)
    return f"<{name}>{text}</{name}>"


def _escape(match: re.Match[str]) -> str:
    return _reference(match) if can_contain(match[0]) else "\ufffd"


def _reference(match: re.Match[str]) -> str:
    return _ENTITIES.get(match[0]) or f"&#x{ord(match[0]):x};"


def element(name: str, *children: str) -> str:
    """Return an element that contains other elements."""
    return f"<{name}>{''.join(children)}</{name}>"


def document(name: str, *children: str, namespace: str = _NAMESPACE) -> bytes:
    """Return a whole document. S3's errors have no namespace."""
    attribute = f' xmlns="{namespace}"' if namespace else ""
    return f"{_DECLARATION}<{name}{attribute}>{''.join(children)}</{name}>".encode("utf-8", "replace")


def parse(body: bytes, root: str) -> Element:
    """Return the root of a document, without namespaces. Raises ValueError, also if it declares entities."""
    if body.count(b"<") > _TAGS_MAX:
        raise ValueError(f"it has more than {_TAGS_MAX} tags")
    # Expat mustn't resolve namespaces: it would copy a namespace of any length into the name of every element.
    builder = TreeBuilder()
    parser = expat.ParserCreate()
    attribute_count = 0

    def start(name: str, attributes: dict[str, str]) -> None:
        nonlocal attribute_count
        attribute_count += len(attributes)
        if attribute_count > _ATTRIBUTES_MAX:
            raise ValueError(f"it has more than {_ATTRIBUTES_MAX} attributes")
        builder.start(name.rpartition(":")[2], {})

    parser.buffer_text = True
    parser.StartDoctypeDeclHandler = _refuse_doctype
    parser.StartElementHandler = start
    parser.EndElementHandler = lambda name: builder.end(name.rpartition(":")[2])
    parser.CharacterDataHandler = builder.data
    try:
        for at in range(0, len(body), _TAG_BYTES_MAX):
            parser.Parse(body[at : at + _TAG_BYTES_MAX], False)
            if parser.CurrentByteIndex < at - _TAG_BYTES_MAX:
                raise ValueError(f"a tag or a comment is longer than {_TAG_BYTES_MAX} bytes")
        parser.Parse(b"", True)
    except (expat.ExpatError, LookupError) as error:
        raise ValueError(str(error)) from None
    found = builder.close()
    if found.tag != root:
        raise ValueError(f"expected the element {root}")
    return found


def _refuse_doctype(*_: object) -> NoReturn:
    raise ValueError("a document type isn't allowed")
