"""Reads text files that people have edited."""

from __future__ import annotations

import codecs
import re
from pathlib import Path


def read_text(path: Path) -> str:
    """Read a file as editors save it: in UTF-8, or in UTF-16 as Windows does, with any line endings.

    Raises:
        OSError: the file can't be read.
        UnicodeDecodeError: the file has another encoding.
    """
    return re.sub(r"\r\n?", "\n", decode_text(path.read_bytes()))


def decode_text(data: bytes) -> str:
    """Decode UTF-8 or UTF-16, and leave the line endings as they are. Raises UnicodeDecodeError."""
    is_utf16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return data.decode("utf-16" if is_utf16 else "utf-8-sig")
