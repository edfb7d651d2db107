"""Finds out whether a copy equals its original, if possible without reading either."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from fileserver.backup.copying import with_mtime
from fileserver.backup.standby.reading import BLOCK_BYTES, digests_of, fetch, listed
from fileserver.client import Client, GoneError, NoSuchFileError
from fileserver.model.files import CHECKSUM_PREFIX, MTIME_ATTRIBUTE, Attributes, File, Name
from fileserver.model.metadata import parse_mtime
from fileserver.model.names import path_of

PAGE_FILES: Final = 500
_EXPIRY_TOLERANCE_SECONDS: Final = 2
"""Each cluster rounds the time to live up, and they are asked one after the other."""


class Match(NamedTuple):
    """Says that a copy has the content of a version of its original."""

    source_version: int
    target_version: int
    """A copy with a higher version has been changed since."""
    digests: bytes = b""
    """One for each block of a large file."""


class Page(NamedTuple):
    """The files of both clusters in one range of paths."""

    originals: dict[Name, File]
    copies: dict[Name, File]
    next_start: Name = b""
    """Empty after the last page."""


def copied_attributes(original: File) -> Attributes:
    """Return the attributes for a copy. Versions can share a date, so the nanoseconds tell them apart."""
    return with_mtime(original, f"{original.version % 1000:03}")


def identifies_content(original: File, attributes: Attributes) -> bool:
    """Return whether a copy with these attributes must have the original's content."""
    if attributes != original.attributes and attributes == copied_attributes(original):
        return True
    return any(pair[0].startswith(CHECKSUM_PREFIX) and pair in attributes for pair in original.attributes)


def looks_alike(original: File, copy: File) -> bool:
    """Return whether size and attributes are equal, apart from an ``mtime`` that a copy in either direction added."""
    ours, theirs = dict(original.attributes), dict(copy.attributes)
    if MTIME_ATTRIBUTE not in ours:
        theirs.pop(MTIME_ATTRIBUTE, None)
    elif MTIME_ATTRIBUTE not in theirs and (parse_mtime(ours[MTIME_ATTRIBUTE]) or 0) // 1000 == copy.modified_us:
        del ours[MTIME_ATTRIBUTE]
    return original.size == copy.size and ours == theirs


def expires_alike(original: File, copy: File) -> bool:
    """Return whether two files expire at about the same time. A copy that is nearly due mustn't be the first."""
    ours, theirs = original.exptime(0), copy.exptime(0)
    return bool(ours) == bool(theirs) and abs(ours - theirs) <= _EXPIRY_TOLERANCE_SECONDS and ours < 1.5 * theirs + 0.1


class Pair:
    """The two clusters, and what is known about the copies."""

    def __init__(self, source: Client, target: Client, prefix: Name) -> None:
        self.source: Final = source
        self.target: Final = target
        self.prefix: Final = prefix
        self.matches: Final[dict[Name, Match]] = {}
        """Only for large files, and for those whose attributes don't identify their content."""

    def page(self, start: Name) -> Page:
        """List the next files of both clusters."""
        sides = [listed(client, self.prefix, start, PAGE_FILES + 1) for client in (self.source, self.target)]
        end = min((next(reversed(side)) for side in sides if len(side) > PAGE_FILES), key=path_of, default=b"")
        if end_path := path_of(end):
            sides = [{name: file for name, file in side.items() if path_of(name) < end_path} for side in sides]
        return Page(sides[0], sides[1], end)

    def match_of(self, name: Name, copy: File) -> Match | None:
        """Return what is known about a copy, unless somebody else has changed it."""
        match = self.matches.get(name)
        return match if match and copy.version <= match.target_version else None

    def digests(self, name: Name, copy: File) -> bytes:
        """Return the digests of a large copy, which is read only if they aren't known."""
        match = self.match_of(name, copy)
        return (match and match.digests) or digests_of(self.target, name, copy)

    def equal_names(self, page: Page) -> set[Name]:
        """Return the files whose copies have the same content and attributes."""
        equal, doubtful = set(), {}
        for name, original in page.originals.items():
            if (copy := page.copies.get(name)) and looks_alike(original, copy):
                match = self.match_of(name, copy)
                if match.source_version == original.version if match else identifies_content(original, copy.attributes):
                    equal.add(name)
                elif not match:
                    doubtful[name] = name
        for name, digests in self.same_content(page, doubtful).items():
            self.matches[name] = Match(page.originals[name].version, page.copies[name].version, digests)
            equal.add(name)
        return equal

    def same_content(self, page: Page, copy_names: Mapping[Name, Name]) -> dict[Name, bytes]:
        """Read some originals and their copies of the same size. Return the equal originals with their digests."""
        same = {}
        small = [name for name in copy_names if page.originals[name].size <= BLOCK_BYTES]
        for start in range(0, len(small), PAGE_FILES):
            some = {name: copy_names[name] for name in small[start : start + PAGE_FILES]}
            ours = fetch(self.source, ((name, page.originals[name].version) for name in some), BLOCK_BYTES)
            theirs = fetch(self.target, ((name, page.copies[name].version) for name in some.values()), BLOCK_BYTES)
            for name, original in ours.items():
                if (
                    (copy := theirs.get(some[name]))
                    and copy.content == original.content
                    and looks_alike(original, copy)
                ):
                    same[name] = b""
        for name in copy_names.keys() - small:
            with suppress(GoneError, NoSuchFileError):
                digests = digests_of(self.source, name, page.originals[name])
                if digests == self.digests(copy_names[name], page.copies[copy_names[name]]):
                    same[name] = digests
        return same
