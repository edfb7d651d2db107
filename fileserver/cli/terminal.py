"""Text that is safe to print to a terminal.

Names and messages can contain characters that a terminal obeys instead of showing, or that change the order of others.
They are escaped for people. Programs that read the output get names unchanged.
"""

from __future__ import annotations

import unicodedata
from typing import Final, TextIO

from fileserver.platforms.console import is_interactive

_CONTROLS: Final = frozenset({"Cc", "Zl", "Zp"})
"""Unicode's categories of control characters and line separators."""
_INVISIBLE: Final = _CONTROLS | {"Cf", "Cs"}
"""Also formatting characters, most of which work on text direction, and half characters."""
_JOINERS: Final = frozenset("\u200c\u200d")
"""Formatting characters that are needed within emoji and in some scripts."""


def is_terminal(stream: TextIO | None) -> bool:
    """Return whether somebody is looking at what is written to the stream."""
    return stream is not None and not stream.closed and is_interactive(stream)


def one_line(text: str, stream: TextIO | None) -> str:
    """Return text as one line for this stream. On a terminal every character of it can be seen."""
    if text.isprintable():  # Asking for a terminal takes a system call.
        return text
    return _escape(text, _INVISIBLE if is_terminal(stream) else _CONTROLS)


def visible(text: str) -> str:
    """Return text for a terminal, with escape sequences as in Python for characters that can't be seen."""
    return _escape(text, _INVISIBLE)


def _escape(text: str, categories: frozenset[str]) -> str:
    if text.isprintable():
        return text
    return "".join(
        character.encode("unicode_escape").decode()
        if unicodedata.category(character) in categories and character not in _JOINERS
        else character
        for character in text
    )
