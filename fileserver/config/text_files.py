"""Decodes text files that people have edited."""

from __future__ import annotations

import codecs


def decode_text(data: bytes) -> str:
    """Decode a file as editors save it: in UTF-8, or in UTF-16 as Windows does. Raises UnicodeDecodeError."""
    is_utf16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return data.decode("utf-16" if is_utf16 else "utf-8-sig")
