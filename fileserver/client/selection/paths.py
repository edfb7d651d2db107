"""Relative paths, and the targets of links."""

from __future__ import annotations

import unicodedata
from collections.abc import Iterable, Iterator
from itertools import dropwhile
from typing import Final

SPECIAL_COMPONENTS: Final = frozenset((b"", b".", b".."))


def is_directory(path: bytes) -> bool:
    """Return whether a path is that of a directory or folder."""
    return not path or path.endswith(b"/")


def as_folder(path: bytes) -> bytes:
    """Return the path with the slash of a folder."""
    return path if is_directory(path) else path + b"/"


def counterpart_of(path: bytes) -> bytes:
    """Return the file with the name of a directory, or the other way round. Only the cluster can have both."""
    return path[:-1] if path.endswith(b"/") else path + b"/"


def last_of(path: bytes) -> bytes:
    """Return the last component, without a slash."""
    return path.removesuffix(b"/").rpartition(b"/")[2]


def parent_of(path: bytes) -> bytes:
    """Return the directory that contains a file or directory."""
    return path[: path.rfind(b"/", 0, -1) + 1]


def ancestors_of(path: bytes) -> Iterator[bytes]:
    """Yield the directories that contain a file or directory, from its parent up to the top."""
    while path:
        path = parent_of(path)
        yield path


def parents_of(paths: Iterable[bytes]) -> set[bytes]:
    """Return the directories that contain any of the paths, however deep."""
    parents: set[bytes] = set()
    level = {parent_of(path) for path in paths if path}
    while level:
        parents |= level
        level = {*map(parent_of, level)} - parents
    return parents


def is_plain(path: bytes) -> bool:
    """Return whether a path means the same to a file system as to the cluster."""
    return b"\0" not in path and SPECIAL_COMPONENTS.isdisjoint(path.removesuffix(b"/").split(b"/"))


def folded(path: bytes) -> str:
    """Return a form that is equal for paths that FAT, Windows or macOS may take for the same."""
    text = unicodedata.normalize("NFD", path.removesuffix(b"/").decode(errors="surrogateescape").upper().casefold())
    return "/".join(component.rstrip(". ") for component in text.split("/"))


def may_lead_outside(link: bytes, target: bytes) -> bool:
    """Return whether a link is absolute or climbs above the top.

    So may any ``..`` after a name, because that name can be a link too, now or after a later download.
    """
    components = [each for each in target.split(b"/") if each not in (b"", b".")]
    descent = [*dropwhile(b"..".__eq__, components)]
    return target.startswith(b"/") or b".." in descent or len(components) - len(descent) > link.count(b"/")
