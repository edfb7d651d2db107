"""Which names a local file can have, and how local paths are spelled."""

from __future__ import annotations

import os
import re
import sys
from typing import Final

_FORBIDDEN: Final = re.compile(r'[\x00-\x1f\\:*?"<>|]')
_DEVICE: Final = re.compile(r"CON|PRN|AUX|NUL|CONIN\$|CONOUT\$|(COM|LPT)[0-9¹²³]")
_SHORT_NAME: Final = re.compile(rb"[^.]*~[^.]+(\.[^.]+)?")
_UTF16_UNITS_MAX: Final = 255
_IS_WINDOWS: Final = sys.platform == "win32"


def why_forbidden(path: bytes) -> str | None:
    """Return why this platform forbids a relative path that POSIX allows; None if it doesn't."""
    return why_windows_forbids(path) if _IS_WINDOWS else None


def why_windows_forbids(path: bytes) -> str | None:
    """Return why Windows would reject a relative path, or take it for another file, a stream or a device."""
    try:
        text = path.decode()
    except UnicodeDecodeError:
        return "Windows doesn't allow a name that isn't valid UTF-8"
    if forbidden := _FORBIDDEN.search(text):
        character = forbidden[0] if forbidden[0].isprintable() else "a control character"
        return f"Windows doesn't allow {character} in a name"
    for name in text.split("/"):
        if name.endswith((".", " ")):
            return "Windows doesn't allow a name that ends in a dot or a space"
        stem = name.partition(".")[0].rstrip(" ").upper()
        if _DEVICE.fullmatch(stem):
            return f"Windows reserves the name {stem} for a device"
        if len(name.encode("utf-16-le")) > 2 * _UTF16_UNITS_MAX:
            return f"Windows doesn't allow a name of more than {_UTF16_UNITS_MAX} characters"
    return None


def may_be_short_name(name: bytes) -> bool:
    """Return whether a name may be the 8.3 alias of another file, as ``PROGRA~1`` is."""
    return _IS_WINDOWS and _SHORT_NAME.fullmatch(name) is not None


def with_slashes(path: bytes) -> bytes:
    """Return a local path with ``/`` as its only separator."""
    return path.replace(os.sep.encode(), b"/")
