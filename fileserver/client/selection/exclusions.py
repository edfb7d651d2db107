"""The patterns of ``--exclude``, which are those of ``.gitignore``.

The library pathspec isn't used, because it differs from Git about directories (``d/**``, ``!*/``) and line breaks in
names. Here, that would delete files that the user has excluded.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from itertools import pairwise
from typing import Final, NamedTuple

from fileserver.client.selection.paths import parent_of

# Most transfers have no patterns, so these expressions are compiled on first use.
_TOKEN: Final = r"""(?xs)
      (?P<directories> (?<![^/]) \*{2,} / )
    | (?P<everything> (?<![^/]) \*{2,} \Z )
    | (?P<any> \*+ )
    | (?P<one> \? )
    | \[ (?P<negation> [!^]?+ ) (?P<set> \]?+ (?> (?: \[:[a-z]+:\] | \\. | [^\]\\] )* ) ) \]
    | (?: \\ | (?![\[\\]) ) (?P<literal> . )
"""
_WILDCARDS: Final = {"directories": "(?:.*/)?", "everything": ".+", "any": "[^/]*", "one": "[^/]"}
_LAZY: Final = {_WILDCARDS["directories"]: "(?:.*?/)??", _WILDCARDS["any"]: "[^/]*?"}
"""The wildcards that can occur repeatedly, the wider one first, and their forms that match as little as possible."""
_MEMBER: Final = r"(?s)\[:([a-z]+):\]|\\?(.)(?:-\\?(.))?"
_ANY_NAME: Final = b"\0" * 99
"""No pattern can spell this name, so it stands for all that a wildcard matches."""
_CLASSES: Final = {
    "alnum": "0-9A-Za-z",
    "alpha": "A-Za-z",
    "blank": r" \t",
    "cntrl": r"\x00-\x1f\x7f",
    "digit": "0-9",
    "graph": "!-~",
    "lower": "a-z",
    "print": " -~",
    "punct": r"!-/:-@\[-`{-~",
    "space": r"\t-\r ",
    "upper": "A-Z",
    "xdigit": "0-9A-Fa-f",
}


class _Rule(NamedTuple):
    expression: re.Pattern[str]
    excludes: bool
    is_for_directories: bool


class IgnoreFile(NamedTuple):
    """A file such as ``.gitignore``, whose patterns were written for the directory that it is in."""

    directory: bytes
    text: str


class Exclusions:
    """Tells which paths are left alone. The last matching pattern counts, and an excluded directory takes all in it."""

    def __init__(self, patterns: str | Iterable[str | IgnoreFile] = ()) -> None:
        """Take patterns, or lines of a file with their line ends. Raise ValueError if a pattern is malformed."""
        self.origins: Final[list[tuple[str, bytes | None]]] = []
        """Each pattern, with the directory of its `IgnoreFile` if it has one."""
        if isinstance(patterns, str):
            patterns = [patterns]
        for each in patterns:
            directory = None
            if isinstance(each, IgnoreFile):
                directory, text = each
            else:
                text = os.fsdecode(each)
            self.origins.extend((pattern, directory) for pattern in _patterns_in(text))
        self.patterns: Final = [pattern for pattern, _ in self.origins]
        self._rules: Final = [_rule(pattern) for pattern in self.patterns][::-1]
        self._directories: Final = {b"": False}

    def __contains__(self, path: bytes) -> bool:
        if not self._rules:
            return False
        if (is_excluded := self._directories.get(path)) is None:
            is_excluded = self._is_in_excluded_directory(path) or self._matches(path)
        return is_excluded

    def covers(self, path: bytes) -> bool:
        """Return whether a path is excluded, or anything that a directory could contain, as with ``cache/*``."""
        is_final = all(rule.excludes for rule in self._rules)
        return path in self or (path.endswith(b"/") and is_final and path + _ANY_NAME in self)

    def _is_in_excluded_directory(self, path: bytes) -> bool:
        unknown = []
        while (path := parent_of(path)) not in self._directories:
            unknown.append(path)
        is_excluded = self._directories[path]
        for directory in reversed(unknown):
            if not is_excluded:
                is_excluded = self._matches(directory)
            self._directories[directory] = is_excluded
        return is_excluded

    def _matches(self, path: bytes) -> bool:
        text = path.removesuffix(b"/").decode(errors="surrogateescape")
        is_directory = path.endswith(b"/")
        for rule in self._rules:
            if (is_directory or not rule.is_for_directories) and rule.expression.fullmatch(text):
                return rule.excludes
        return False


def _patterns_in(text: str) -> list[str]:
    """Split text into patterns. As in Git, only a file has comments: ``#*#`` by itself is a pattern."""
    text = text.encode(errors="surrogateescape").decode(errors="surrogateescape")  # Paths are UTF-8 in any locale.
    # The usual patterns for macOS have a carriage return in brackets.
    lines = re.split(r"\n|\r(?!\])", text.removeprefix("\N{BYTE ORDER MARK}"))
    return [line for line in lines if line and not (len(lines) > 1 and line.startswith("#"))]


def _rule(pattern: str) -> _Rule:
    if "\0" in pattern:
        raise ValueError(f"{pattern!r} contains a NUL: write one pattern per line, in UTF-8")
    if pattern.removeprefix("!").startswith(("./", "../")):
        raise ValueError(f"{pattern} would match nothing: begin with / for a path from the top of the source")
    text = re.sub(r"(?<!\\) +\Z", "", pattern.removeprefix("!"))
    is_for_directories = text.endswith("/")
    text = text.removesuffix("/")
    parts = [] if "/" in text else [_WILDCARDS["directories"]]
    text = text.removeprefix("/")
    position = 0
    while position < len(text):
        if (token := re.compile(_TOKEN).match(text, position)) is None:
            raise ValueError(f"{pattern} has an unfinished {text[position]}: put \\ before it to match that character")
        parts.append(_translated(token))
        position = token.end()
    return _Rule(re.compile(_joined(parts), re.DOTALL), not pattern.startswith("!"), is_for_directories)


def _joined(parts: list[str]) -> str:
    """Join the parts of an expression, so that more wildcards don't make a match exponentially slower.

    What lies between two wildcards of one kind may as well match at the first place that fits, since the second
    wildcard can take the rest. So an atomic group keeps other places from being tried, as in ``fnmatch``.
    """
    wildcard = next((each for each in _LAZY if each in parts), None)
    if wildcard is None:
        return "".join(parts)
    cuts = [-1, *(at for at, part in enumerate(parts) if part == wildcard), len(parts)]
    first, *middle, last = (_joined(parts[start + 1 : end]) for start, end in pairwise(cuts))
    return first + "".join(f"(?>{_LAZY[wildcard]}{each})" for each in middle) + wildcard + last


def _translated(token: re.Match[str]) -> str:
    if token.lastgroup in _WILDCARDS:
        return _WILDCARDS[token.lastgroup]
    if token["literal"] is not None:
        return re.escape(token["literal"])
    members = []
    for name, first, last in re.findall(_MEMBER, token["set"]):
        if name and name not in _CLASSES:
            raise ValueError(f"there is no class [:{name}:]; use one of {', '.join(_CLASSES)}")
        members.append(_CLASSES[name] if name else f"{re.escape(first)}-{re.escape(max(first, last))}")
    return f"(?!/)[{'^' if token['negation'] else ''}{''.join(members)}]"
