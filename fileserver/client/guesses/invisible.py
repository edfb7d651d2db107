"""Names characters that break a request, but that nobody can see in an editor or an error message."""

from __future__ import annotations

import codecs
import unicodedata


def invisible_in(data: str | bytes) -> str:
    """Return a phrase such as ``a byte order mark (U+FEFF)`` for the first such character; empty if there is none."""
    if isinstance(data, bytes):
        if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
            return "a UTF-16 byte order mark"
        data = data.decode(errors="replace")
    for character in data:
        if character == "\ufeff":
            return "a byte order mark (U+FEFF)"
        if not character.isprintable() and character not in "\t\r\n":
            name = unicodedata.name(character, "control character").lower()
            return f"an invisible {name} (U+{ord(character):04X})"
    return ""


def blame_invisible(error: Exception, subject: str, data: str | bytes) -> None:
    """Add to an error's message that its subject contains such a character, if it does."""
    if found := invisible_in(data):
        error.args = (f"{error}; {subject} contains {found}",)
