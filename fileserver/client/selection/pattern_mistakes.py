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

from fileserver.client.selection.exclusions import Exclusions
from fileserver.model.names import path_of


class MistakenPatternError(ValueError):
    """A pattern matches nothing, but a similar one would."""


async def corrected(
    exclusions: Exclusions,
    tops: Collection[bytes],
    is_top: Callable[[bytes], bool],
    list_paths: Callable[[], Awaitable[Collection[bytes]]],
    warn: Callable[[str], None],
    links: Collection[tuple[bytes, bytes]] = (),
) -> Exclusions:
    """Return exclusions that also understand whole paths. Raises MistakenPatternError.

    Args:
        exclusions: the patterns as they were given.
        tops: the whole paths of the directory and the folders to which patterns are relative.
        is_top: tells whether a path is a spelling of one of them.
        list_paths: returns the relative paths of both sides. It is only called for unusual patterns.
        warn: is told about each correction.
        links: the real name of each source that is a link, and the name under which patterns see it.
    """
    patterns: list[str] = []
    paths: Collection[bytes] | None = None
    for pattern in exclusions.patterns:
        patterns.append(pattern)
        text = pattern.removeprefix("!")
        negation = pattern.removesuffix(text)
        top, relative = _split_top(text, is_top)
        if top:
            relative = _through_link(relative, links)
        _check_not_converted(relative)
        guesses = [] if negation else [*_other_readings(relative), *_from_above(relative, tops)]
        twins = sorted({normalize("NFC", relative), normalize("NFD", relative)} - {relative})
        if not (top or guesses or twins):
            continue
        if paths is None:
            paths = await list_paths()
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
            if _match_any(guess, paths, ignored=exclusions):
                meant = " and ".join(map(quote, guess))
                raise MistakenPatternError(
                    f"the pattern {quote(pattern)} excludes nothing: write {meant}, or leave it out"
                )
    return Exclusions(patterns)


def with_subdirectories(
    exclusions: Exclusions, place_of: Callable[[bytes], bytes], warn: Callable[[str], None]
) -> Exclusions:
    """Return exclusions that also apply an ignore file where Git would.

    ``place_of`` returns the relative path of a local directory; an empty one unless that is below the top.
    """
    places = {each: place_of(each) for each in {each for _, each in exclusions.origins} if each is not None}
    patterns = []
    used = set()
    for pattern, directory in exclusions.origins:
        patterns.append(pattern)
        text = pattern.removeprefix("!")
        if directory is not None and places[directory] and _is_anchored(text):
            place = places[directory].decode(errors="surrogateescape")
            used.add(place)
            patterns.append(pattern.removesuffix(text) + "/" + _literal(place) + text.removeprefix("/"))
    for place in sorted(used):
        warn(f"the patterns of the file in {place} are also read as beginning in that directory")
    return Exclusions(patterns)


async def check_sources(
    exclusions: Exclusions,
    sources: Collection[bytes],
    list_paths: Callable[[], Awaitable[tuple[Collection[bytes], Collection[bytes]]]],
    warn: Callable[[str], None],
) -> None:
    """Raise MistakenPatternError if a pattern lacks the name of one of several sources.

    Those of an ignore file only get a warning, because /build in a project's .gitignore rightly misses docs/build.
    ``list_paths`` returns all relative paths, and those that aren't excluded.
    """
    anchored = [
        (pattern, directory)
        for pattern, directory in exclusions.origins
        if _is_anchored(pattern) and not pattern.startswith("!")
    ]
    if not (sources and anchored):
        return
    paths, included = await list_paths()
    parts = (path.partition(b"/") for path in included)
    inner = {rest for source, slash, rest in parts if source + slash in sources}
    for pattern, directory in anchored:
        if _match_any([pattern], inner) and not _match_any([pattern], paths):
            problem = f"the pattern {quote(pattern)} excludes nothing, since paths begin with the source's name"
            meant = quote(f"/*/{pattern.lstrip('/')}")
            if directory is None:
                raise MistakenPatternError(f"{problem}: write {meant}, or leave it out")
            warn(f"{problem}: try {meant}")


def _is_anchored(pattern: str) -> bool:
    return "/" in pattern.rstrip("/ ") and not pattern.startswith("**/")


def _check_not_converted(pattern: str) -> None:
    """Raise MistakenPatternError if Git Bash has turned ``/uploads`` into ``C:/Program Files/Git/uploads``."""
    if re.match("[A-Z]:/", pattern) and "MSYSTEM" in os.environ:
        raise MistakenPatternError(
            f"the pattern {quote(pattern)} excludes nothing: Git Bash rewrites arguments that begin with /, "
            "unless you set MSYS2_ARG_CONV_EXCL='*'"
        )


def _literal(path: str) -> str:
    """Return a pattern for a path. A line break would end it, so a wildcard stands for that."""
    return re.sub(r"[\r\n]", "?", re.sub(r"([][*?\\])", r"\\\1", path))


def _split_top(pattern: str, is_top: Callable[[bytes], bool]) -> tuple[str, str]:
    """Separate the path of the top from a pattern that begins with it."""
    for slash in re.finditer(r"(?<=[^/])/+(?=[^/])", pattern):
        top = pattern[: slash.start()] + "/"
        if is_top(top.encode(errors="surrogateescape")):
            return top, "/" + pattern[slash.end() :]
    return "", pattern


def _through_link(pattern: str, links: Collection[tuple[bytes, bytes]]) -> str:
    """Replace the real name of a source at the start of a pattern."""
    first, slash, rest = pattern[1:].partition("/")
    name = dict(links).get(first.encode(errors="surrogateescape"))
    return pattern if name is None else f"/{_literal(name.decode(errors='surrogateescape'))}{slash}{rest}"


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
    if match is None:
        return pattern
    caret, body, dollar = match.groups()
    if not (caret or dollar or r".*\." in pattern):
        return pattern
    body = body.replace(".*", "*").replace("\\", "")
    start = "/" if caret and not body.startswith("*") else "*"
    return re.sub(r"\*+", "*", start + body)


def _other_readings(pattern: str) -> Iterator[list[str]]:
    """Yield the patterns that the user may have meant."""
    listed = re.split(r"[,;:|] *|(?<!^[-+]) +(?=[*.])", pattern)
    if braces := re.fullmatch(r"(.*)\{(.*,.*)\}(.*)", pattern):
        before, choices, after = braces.groups()
        yield [before + choice + after for choice in choices.split(",")]
    elif len(listed) > 1:
        yield listed
    respellings = (
        re.sub(r"\s+#.*", "", pattern).strip().strip("'\"\u2018\u2019\u201c\u201d"),
        pattern.removeprefix("- "),  # A filter rule of rsync or rclone
        _from_expression(pattern),
        re.sub(r"\\(?=[\w.])|(?<=\w)\\(?=\*)|\\\\$|/(?:\.?/)+", "/", pattern),
        pattern if "*" in pattern else pattern.replace("[", r"\["),
        path_of(pattern.encode(errors="surrogateescape")).decode(errors="surrogateescape"),
    )
    yield from ([each] for each in respellings if each != pattern)


def _match_any(patterns: list[str], paths: Collection[bytes], ignored: Exclusions | tuple[()] = ()) -> bool:
    with suppress(ValueError):  # A guess needn't be well-formed.
        return any(path not in ignored for path in filter(Exclusions(patterns).__contains__, paths))
    return False
