"""Paths, and the names that stand for them.

A path is any UTF-8. Its name is a form without white space and control characters, which become ``%XX``. A ``%``
becomes ``%25`` only where it would otherwise be read as such an escape. So each path has one name and each name one
path, and most are the same. The store, the log and permissions use names.
"""

from __future__ import annotations

import re
from functools import cache
from typing import Final
from urllib.parse import quote, unquote_to_bytes

from fileserver.model.files import NAME_BYTES_MAX, PATH_BYTES_MAX, Name

AFTER_ALL_PATHS: Final = b"\xff\xff"
FIRST_SUFFIX: Final = b"%00"
"""Appended to a prefix, this gives the first path below it, which no permission for a subfolder covers."""
_AFTER_ALL_NAMES: Final = b"\xff" * (NAME_BYTES_MAX + 1)
_is_printable_ascii: Final = re.compile(rb"[ -~]*").fullmatch
_LAST_SPACE: Final = 0x3000
_UNDECODED_BYTES: Final = range(0xDC80, 0xDD00)
"""How the error handler ``surrogateescape`` represents bytes that aren't UTF-8."""
_PERCENT: Final = ord("%")
_SPACE: Final = ord(" ")
_AFTER_PERCENT: Final = (
    rb"(?:[01][0-9A-F]|20|7F|C2%(?:[89][0-9A-F]|A0)|E1%9A%80|E2%80%(?:8[0-9A]|A[89F])|E2%81%9F|E3%80%80)"
)
"""The rest of the escape of any forbidden character."""
# Few names have a percent sign, so these are compiled on first use.
_ESCAPE: Final = rb"%%%b|%%25(?=(?:25)*%b)" % (_AFTER_PERCENT, _AFTER_PERCENT)
_AMBIGUOUS_PERCENT: Final = rb"%%(?=(?:25)*%b)" % _AFTER_PERCENT
_ESCAPE_BYTES: Final = b"%0123456789ABCDEF"
_ESCAPED_RANGES: Final = (b"\0", b"!"), (b"%", b"&"), (b"\x7f", b"\x80"), (b"\xc2", b"\xc3"), (b"\xe1", b"\xe4")
"""The bytes that a path can have where its name has a ``%``."""


def is_forbidden(character: str) -> bool:
    """Tell whether a name can't contain this character: white space, a control character, or a byte that isn't UTF-8.

    Control characters are U+0000 to U+001F and U+007F to U+009F (category Cc).
    """
    return (
        character <= "\x1f" or "\x7f" <= character <= "\x9f" or "\ud800" <= character <= "\udfff" or character.isspace()
    )


def name_of(path: bytes) -> Name:
    """Return the name of the file with this path."""
    return stored_name(re.sub(_AMBIGUOUS_PERCENT, b"%25", path) if _PERCENT in path else path)


def path_of(name: Name) -> bytes:
    """Return the path of the file with this name."""
    if _PERCENT not in name:
        return name
    path = name.replace(b"%20", b" ")  # Most names have no other escapes.
    return re.sub(_ESCAPE, lambda escape: unquote_to_bytes(escape[0]), name) if _PERCENT in path else path


def text_of(name: bytes) -> str:
    """Return a name, path or prefix for people. A prefix can end within a character, and a user's input be no UTF-8."""
    return name.decode(errors="replace")


def is_too_long(name: Name) -> bool:
    """Return whether the path of a name has more than `PATH_BYTES_MAX`."""
    return len(name) > PATH_BYTES_MAX and (len(name) > NAME_BYTES_MAX or len(path_of(name)) > PATH_BYTES_MAX)


def end_of_prefix(prefix: Name) -> bytes:
    """Return a bound that is above all names with a prefix, and below all higher names."""
    return prefix + _AFTER_ALL_NAMES


def up_to_slash(prefix: bytes) -> bytes:
    """Return a name, path or prefix up to its last slash: the folder that contains it, or a folder itself."""
    return prefix[: prefix.rfind(b"/") + 1]


def stem_of(prefix: bytes) -> bytes:
    """Return a prefix of names or paths without an end that could be part of an escape.

    A stem selects the same files in both forms. The rest may not: the name ``a%20b`` begins with ``a%``, but its path
    doesn't.
    """
    percent_at = prefix.find(b"%", len(prefix.rstrip(_ESCAPE_BYTES)))
    return prefix if percent_at < 0 else prefix[:percent_at]


def path_ranges(prefix: Name) -> list[tuple[bytes, bytes]]:
    """Return ascending half-open ranges that include the paths of all names with a prefix, and few others."""
    stem = stem_of(prefix)
    path = path_of(stem)
    if stem == prefix:
        return [(path, path + AFTER_ALL_PATHS)]
    return [(path + start, path + end) for start, end in _ESCAPED_RANGES]


def stored_name(name: bytes) -> Name:
    """Return a name that was given with white space or control characters as they are: ``a b`` becomes ``a%20b``."""
    if _is_printable_ascii(name):
        return name.replace(b" ", b"%20") if _SPACE in name else name
    return name.decode("utf-8", "surrogateescape").translate(_escapes()).encode()


@cache
def _escapes() -> dict[int, str]:
    """Return the percent-encoded form of every forbidden character."""
    characters = map(chr, (*range(_LAST_SPACE + 1), *_UNDECODED_BYTES))
    return {ord(each): quote(each, errors="surrogateescape") for each in characters if is_forbidden(each)}
