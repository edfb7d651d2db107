"""The types under which contents are served: only ones that browsers show without running anything."""

from __future__ import annotations

import codecs
import re
from typing import Final

BEGINNING_BYTES: Final = 512
"""How much of a content its type depends on."""
TEXT: Final = "text/plain; charset=utf-8"
HEADERS: Final = {
    "X-Content-Type-Options": "nosniff",
    "Content-Security-Policy": "sandbox; default-src 'none'",
}
"""Keep browsers from running a content in any case."""
_IMAGES: Final = (
    (re.compile(rb"\x89PNG\r\n\x1a\n"), "image/png"),
    (re.compile(rb"\xff\xd8\xff"), "image/jpeg"),
    (re.compile(rb"GIF8[79]a"), "image/gif"),
    (re.compile(rb"RIFF....WEBP", re.DOTALL), "image/webp"),
    (re.compile(rb"....ftypavi[fs]", re.DOTALL), "image/avif"),
    (re.compile(rb"BM....\x00{4}", re.DOTALL), "image/bmp"),
    (re.compile(rb"\x00\x00\x01\x00[^\x00]\x00"), "image/x-icon"),
)
_has_binary_character: Final = re.compile(rb"[\x00-\x08\x0e-\x1a\x1c-\x1f]").search


def type_of(beginning: bytes) -> str:
    """Guess the type of a content from its first `BEGINNING_BYTES`."""
    for pattern, name in _IMAGES:
        if pattern.match(beginning):
            return name
    if _has_binary_character(beginning):
        return "application/octet-stream"
    try:
        codecs.getincrementaldecoder("utf-8")().decode(beginning)  # The last character may be incomplete.
    except UnicodeDecodeError:
        return "application/octet-stream"
    return TEXT
