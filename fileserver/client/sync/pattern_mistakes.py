"""Catches patterns that match nothing because they were written for a shell or another tool.

Such a pattern would upload a secret, or delete what it was meant to protect. A pattern that matches any path as Git
reads it is never questioned.
"""

from __future__ import annotations

import os
import re
from collections.abc import Awaitable, Callable, Collection, Iterator
from contextlib import suppress
from pathlib import PurePosixPath
from shlex import quote
from unicodedata import normalize

from fileserver.client.sync.exclusions import Exclusions
from fileserver.model.names import path_of


class MistakenPatternError(ValueError):
    """A pattern matches nothing, but a similar one would."""


async def corrected(
    exclusions: Exclusions,
    tops: Collection[bytes],
    is_top: Callable[[bytes], bool],
    list_paths: Callable[[], Awaitable[Collection[bytes]]],
    warn: Callable[[str], None],
) -> Exclusions:
    """Return exclusions that also understand whole paths. Raises MistakenPatternError.

    Args:
        exclusions: the patterns as they were given.
        tops: the whole paths of the directory and the folders to which patterns are relative.
        is_top: tells whether a path is a spelling of one of them.
        list_paths: returns the relative paths of both sides. It is only called for unusual patterns.
        warn: is told about each correction.
    """
    patterns: list[str] = []
    paths: Collection[bytes] | None = None
    for pattern in exclusions.patterns:
        patterns.append(pattern)
        text = pattern.removeprefix("!")
        negation = pattern.removesuffix(text)
        top, relative = _split_top(text, is_top)
        guesses = [] if negation else [*_other_readings(relative), *_from_above(relative, tops)]
        twins = sorted({normalize("NFC", relative), normalize("NFD", relative)} - {relative})
        if not (top or guesses or twins):
            continue
        paths = await list_paths() if paths is None else paths
        if _match_any([text], paths):
            continue
        if top and _match_any([f"/{top.strip('/')}/"], paths):  # As in mysite/mysite/, so both readings make sense.
            guesses = [] if negation else [[relative], *guesses]
        elif top:
            warn(f"the pattern {pattern} is read as {negation}{relative}, since patterns begin below {top}")
            patterns.append(negation + relative)
            if _match_any([relative], paths):
                continue
        if _match_any(twins, paths):  # A refusal would advise a pattern that looks the same.
            warn(f"the pattern {pattern} is also applied to names whose accents have another Unicode form")
            patterns += (negation + each for each in twins)
            continue
        for guess in guesses:
            if _match_any(guess, [path for path in paths if path not in exclusions]):
                meant = " and ".join(map(quote, guess))
                raise MistakenPatternError(
                    f"the pattern {quote(pattern)} excludes nothing: write {meant}, or leave it out"
                )
    return Exclusions(patterns)


async def notes_on_sources(
    exclusions: Exclusions, sources: Collection[bytes], list_paths: Callable[[], Awaitable[Collection[bytes]]]
) -> list[str]:
    """Name the patterns that lack the name of one of several sources.

    They aren't refused, because /build in a project's .gitignore rightly doesn't match docs/build.
    """
    anchored = [each for each in exclusions.patterns if "/" in each.rstrip("/") and not each.startswith(("!", "**/"))]
    if not (sources and anchored):
        return []
    paths = await list_paths()
    parts = (path.partition(b"/") for path in paths if path not in exclusions)
    inner = {rest for source, slash, rest in parts if source + slash in sources}
    return [
        f"the pattern {each} excludes nothing, since paths begin with the source's name: try /*/{each.lstrip('/')}"
        for each in anchored
        if _match_any([each], inner) and not _match_any([each], paths)
    ]


def _split_top(pattern: str, is_top: Callable[[bytes], bool]) -> tuple[str, str]:
    """Separate the path of the top from a pattern that begins with it."""
    for slash in re.finditer(r"(?<=[^/])/+(?=[^/])", pattern):
        if is_top((top := pattern[: slash.start()] + "/").encode(errors="surrogateescape")):
            return top, "/" + pattern[slash.end() :]
    return "", pattern


def _from_above(pattern: str, tops: Collection[bytes]) -> Iterator[list[str]]:
    """Yield the rest of a pattern that begins above the top, as those of rsync, tar and restic can."""
    pattern = re.sub(r"\\(?=\w)", "/", pattern)
    for slash in re.finditer(r"(?<=[^/])/(?=[^/])", pattern):
        head = pattern[: slash.start()].removeprefix("**/")
        for top in (PurePosixPath("/", os.fsdecode(each)) for each in tops):
            # Wildcards alone, as in */build, would fit any top.
            is_named = head.rpartition("/")[2] == top.name != "" and top.match(head.lstrip("/"))
            if is_named or (re.match(r"/\w", head) and top.match(head)):
                yield [pattern[slash.start() :]]


def _from_expression(pattern: str) -> str:
    """Translate a simple regular expression. Return any other pattern unchanged."""
    match = re.fullmatch(r"(\^?)((?:\.\*|\\\.|[\w/.-])+)(\$?)", pattern)
    if match is None or not (match[1] or match[3] or r".*\." in pattern):
        return pattern
    body = match[2].replace(".*", "*").replace("\\", "")
    return re.sub(r"\*+", "*", ("/" if match[1] and not body.startswith("*") else "*") + body)


def _other_readings(pattern: str) -> Iterator[list[str]]:
    """Yield the patterns that the user may have meant."""
    if braces := re.fullmatch(r"(.*)\{(.*,.*)\}(.*)", pattern):
        yield [braces[1] + each + braces[3] for each in braces[2].split(",")]
    elif len(listed := re.split(r"[,;:|] *|(?<!^[-+]) +(?=[*.])", pattern)) > 1:
        yield listed
    respellings = (
        re.sub(r"\s+#.*", "", pattern).strip().strip("'\"\u2018\u2019\u201c\u201d"),
        pattern.removeprefix("- "),  # A filter rule of rsync or rclone
        _from_expression(pattern),
        re.sub(r"\\(?=[\w.])|/(?:\.?/)+", "/", pattern),
        pattern if "*" in pattern else pattern.replace("[", r"\["),
        path_of(pattern.encode(errors="surrogateescape")).decode(errors="surrogateescape"),
    )
    yield from ([each] for each in respellings if each != pattern)


def _match_any(patterns: list[str], paths: Collection[bytes]) -> bool:
    with suppress(ValueError):  # A guess needn't be well-formed.
        return any(map(Exclusions(patterns).__contains__, paths))
    return False
