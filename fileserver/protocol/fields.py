"""The fields of request lines: what each may contain, and why a line is refused if it contains something else.

All functions raise :class:`LineError`.
"""

from __future__ import annotations

import re
from typing import Final

from fileserver.protocol.requests import CLIENT_BYTES_MAX, NAME_BYTES_MAX, VERSION_MAX
from fileserver.store.commands import ANY_VERSION, MAX_EXPTIME_SECONDS, STORED_NAME_BYTES_MAX

_is_ascii_name: Final = re.compile(rb"[!-~]{1,%d}" % NAME_BYTES_MAX).fullmatch


class LineError(ValueError):
    """A request line that can't be carried out. Its text tells the client why."""

    def __init__(self, why: str, *, is_end_unknown: bool = False) -> None:
        """``is_end_unknown``: content of unknown size may follow the line."""
        super().__init__(why)
        self.is_end_unknown: Final = is_end_unknown


def client_name(word: bytes) -> bytes:
    """Check the name of a client or user."""
    if len(word) > CLIENT_BYTES_MAX:
        raise LineError(f"the client's name is longer than {CLIENT_BYTES_MAX} bytes")
    return file_name(word)


def change_number(word: bytes) -> int:
    """Check the number behind ``once <client>``."""
    if not word.isdigit() or not 1 <= int(word) <= VERSION_MAX:
        raise LineError(f"the number of the change is not a whole number from 1 to {VERSION_MAX}")
    return int(word)


def file_name(word: bytes) -> bytes:
    """Check the name of a file."""
    if _is_ascii_name(word):
        return word
    if len(word) > NAME_BYTES_MAX:
        raise LineError(f"the name is longer than {NAME_BYTES_MAX} bytes")
    try:
        text = word.decode()
    except UnicodeDecodeError:
        raise LineError("the name is not valid UTF-8") from None
    # Control characters are U+0000 to U+001F and U+007F to U+009F (category Cc).
    if any(character <= "\x1f" or "\x7f" <= character <= "\x9f" or character.isspace() for character in text):
        raise LineError("the name contains white space or a control character, such as Backspace and arrow keys send")
    return word


def quota_prefix(word: bytes) -> bytes:
    """Check the prefix of a quota. It may end in the middle of a character."""
    if len(word) > STORED_NAME_BYTES_MAX:
        raise LineError(f"the prefix is longer than {STORED_NAME_BYTES_MAX} bytes")
    if b"\r" in word:  # Backups have a line for each quota.
        raise LineError("the prefix contains a carriage return")
    return word


def version(word: bytes) -> int:
    """Parse a version. Greater ones than there can be count as the greatest."""
    if not word.isdigit():
        raise LineError("the version is not a whole number")
    return min(int(word), VERSION_MAX)


def version_or_any(word: bytes) -> int:
    """Parse a version, or ``*`` for any."""
    return ANY_VERSION if word == b"*" else version(word)


def count(word: bytes) -> int:
    """Parse a number of bytes, files and so on."""
    if not word.isdigit():
        raise LineError("the first byte or the count is not a whole number")
    return int(word)


def exptime(word: bytes) -> int:
    """Parse the seconds until a file expires."""
    if not word.isdigit() or int(word) > MAX_EXPTIME_SECONDS:
        raise LineError(f"the exptime is not a whole number of seconds from 0 to {MAX_EXPTIME_SECONDS}")
    return int(word)
