"""Lets a name or path in a result identify its file when it is passed back.

The text ``a%20b`` is the name of one file and the path of another. Most methods take names, but `put` and `get` take
paths. So ambiguous results get a subclass that says which they are. All others stay plain, because some serializers
reject subclasses.
"""

from __future__ import annotations

from typing import Final

from fileserver.model.names import path_of

_PERCENT: Final = ord("%")


class LiteralPath(str):
    """A path that looks as if it had escapes."""

    __slots__ = ()


class EscapedText(str):
    """A name with escapes, as text."""

    __slots__ = ()


class EscapedBytes(bytes):
    """A name with escapes."""

    __slots__ = ()


def returned_name(name: bytes) -> bytes:
    """Return a name for a result."""
    if _PERCENT in name and path_of(name) != name:
        return EscapedBytes(name)
    return name


def returned_text(name: str) -> str:
    """Return a name as text for a result."""
    return EscapedText(name) if "%" in name and _has_escapes(name) else name


def returned_path(path: str) -> str:
    """Return a path for a result."""
    return LiteralPath(path) if "%" in path and _has_escapes(path) else path


def _has_escapes(text: str) -> bool:
    encoded = text.encode(errors="replace")
    return path_of(encoded) != encoded
