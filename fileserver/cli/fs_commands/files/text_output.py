"""Prints a file to a terminal only if it is text."""

from __future__ import annotations

import codecs
import re
from typing import BinaryIO, Final

_HELD_BYTES_MAX: Final = 16 << 20
_has_control_character: Final = re.compile(r"[\x00-\x08\x0e-\x1f\x7f-\x9f]").search
"""Any except white space."""


class NotText(Exception):
    """The content isn't UTF-8, or has control characters."""


class TextOutput:
    """Checks content before it is printed. Only a very large file can be refused after a part has been printed."""

    def __init__(self, terminal: BinaryIO) -> None:
        self._terminal: Final = terminal
        self._decoder: Final = codecs.getincrementaldecoder("utf-8")()
        self._held: Final = bytearray()

    def write(self, data: bytes, /) -> None:
        """Take the next piece. Raises NotText."""
        self._check(data, is_last=False)
        if len(self._held) > _HELD_BYTES_MAX:
            self._print()

    def finish(self) -> None:
        """Print the rest. Raises NotText."""
        self._check(b"", is_last=True)
        self._print()

    def _check(self, data: bytes, *, is_last: bool) -> None:
        try:
            text = self._decoder.decode(data, is_last)
        except UnicodeDecodeError:
            raise NotText from None
        if _has_control_character(text):
            raise NotText
        self._held.extend(text.encode())

    def _print(self) -> None:
        self._terminal.write(self._held)
        self._held.clear()
