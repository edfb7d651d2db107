"""Names of files as other protocols write them."""

from __future__ import annotations

import re
from functools import cache
from typing import Final
from urllib.parse import quote

_is_plain: Final = re.compile(rb"[!-~]+").fullmatch
_LAST_SPACE: Final = 0x3000
_UNDECODED_BYTES: Final = range(0xDC80, 0xDD00)
"""How the error handler ``surrogateescape`` represents bytes that aren't UTF-8."""


def is_forbidden(character: str) -> bool:
    """Tell whether a name can't contain this character: white space, a control character, or a byte that isn't UTF-8.

    Control characters are U+0000 to U+001F and U+007F to U+009F (category Cc).
    """
    return (
        character <= "\x1f" or "\x7f" <= character <= "\x9f" or "\ud800" <= character <= "\udfff" or character.isspace()
    )


def stored_name(name: bytes) -> bytes:
    """Return the name of the file that another protocol calls ``name``.

    Characters that names can't contain are percent-encoded: ``my file`` becomes ``my%20file``.
    """
    if _is_plain(name):
        return name
    return name.decode("utf-8", "surrogateescape").translate(_escapes()).encode()


@cache
def _escapes() -> dict[int, str]:
    """Return the percent-encoded form of every forbidden character."""
    characters = map(chr, (*range(_LAST_SPACE + 1), *_UNDECODED_BYTES))
    return {ord(each): quote(each, errors="surrogateescape") for each in characters if is_forbidden(each)}
