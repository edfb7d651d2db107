"""Reads a directory in pages.

An offset counts the entries so far. A listing remembers their names, and goes on after the last one. So it neither
skips nor repeats an entry while others are added or removed.
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from typing import Final

from fileserver.model.files import FOLDER, File, Name
from fileserver.model.names import is_too_long, path_of
from fileserver.mount.answers import Listed
from fileserver.mount.coherence import Coherence
from fileserver.mount.interface import LEAF_BYTES_MAX, DirectoryEntry, Stat
from fileserver.mount.nodes import Node, NodeTable, split
from fileserver.mount.remote import Remote, failure

PAGE_FILES = 1000
_DOTS: Final = (b".", b"..")


class Listing:
    """An open directory."""

    def __init__(self, directory: Node, remote: Remote, nodes: NodeTable, coherence: Coherence) -> None:
        self.directory: Final = directory
        self._remote: Final = remote
        self._nodes: Final = nodes
        self._coherence: Final = coherence
        self._names: Final[list[Name]] = [*_DOTS]
        """Those up to the end of the page, without the directory's own name."""
        self._page: dict[int, File] = {}
        """By offset."""
        self._generation = 0
        self._last: Name | None = b""
        """Where the next page begins; None at the end."""

    async def read(self, offset: int, fits: Callable[[bytes], bool]) -> list[DirectoryEntry]:
        """Return the entries from an offset on, as long as they fit. Raises OSError."""
        first = max(offset, len(_DOTS))
        is_before_page = first < len(self._names) and first not in self._page
        if offset == 0 or is_before_page:  # The program has rewound the directory, or sought backwards.
            self._last = self._names[first - 1] if first > len(_DOTS) else b""
            del self._names[first:]
            self._page = {}
        while first >= len(self._names) and self._last is not None:
            if not self.directory.is_gone:
                await self._fetch(self._last)
            elif self._last or not self.directory.identity:  # The files may have moved where the node can't follow.
                raise failure(errno.ESTALE)
            else:  # As on a disk. The C library takes this for the end of the listing.
                raise failure(errno.ENOENT)
        leaves: dict[int, bytes] = {}
        for place in range(offset, len(self._names)):
            leaf = _leaf_of(self._names[place])
            if not fits(leaf):
                break
            leaves[place] = leaf
        prefix = self.directory.name
        generation = self._generation
        files = {place: (prefix + self._names[place], self._page[place]) for place in leaves if place >= first}
        markers = await self._markers([name for name, file in files.values() if not file.version])
        entries = []
        for place, leaf in leaves.items():
            if place < len(_DOTS):
                stat = self._stat_of_dots(leaf)
            else:
                name, file = files[place]
                if name in markers:
                    stat = self._stat(name, markers[name] or FOLDER, generation)
                elif file.version:
                    stat = self._stat(name, file, generation)
                else:
                    stat = self._nodes.preview(name, FOLDER)
            entries.append(DirectoryEntry(leaf, place + 1, stat))
        return entries

    async def _fetch(self, after: Name) -> None:
        """Take the next page, unless the directory turns out to have moved. Its old name would seem empty."""
        directory = self.directory
        generation = self._nodes.generation
        prefix = directory.name
        marker = directory.file
        if after:
            listed = await self._list(prefix, prefix + after)
        else:
            listed = await self._first_page(prefix)
        hidden = await self._hidden_by_next_page(listed)
        if directory is not self._nodes.root and (after or not listed):
            await self._coherence.refresh(directory)
            may_be_back = not listed and directory.file.version != marker.version
            if directory.is_gone or directory.name != prefix or may_be_back:
                return
        files = {name[len(prefix) :]: file for name, file in listed}
        self._last = next(reversed(files)) if len(listed) == PAGE_FILES else None
        self._page = {}
        self._generation = generation
        for name, file in files.items():
            is_hidden = name + b"/" in files or prefix + name in hidden
            if name != after and _is_valid(_leaf_of(name)) and not is_hidden:
                self._page[len(self._names)] = file
                self._names.append(name)

    async def _hidden_by_next_page(self, listed: Listed) -> set[Name]:
        """Return the files of a full page that share their name with a folder on a later page."""
        if len(listed) < PAGE_FILES:
            return set()
        last_name, _ = listed[-1]
        last = path_of(last_name)
        doubtful = [name for name, file in listed if file.version and path_of(name) + b"/" > last]
        return {name for name in doubtful if not is_too_long(name + b"/") and await self._remote.list(name + b"/", 1)}

    async def _first_page(self, prefix: Name) -> Listed:
        answers = self._nodes.answers
        number = self.directory.number
        listed = answers.get(prefix, number)
        if listed is None:
            with answers.asking(prefix, number) as keep:
                listed = await self._list(prefix, b"")
                keep(listed)
        return listed

    async def _list(self, prefix: Name, start: Name) -> Listed:
        return await self._remote.list(prefix, PAGE_FILES, start=start, with_folders=True)

    async def _markers(self, names: list[Name]) -> dict[Name, File | None]:
        """Return the markers of directories, which a listing with folders leaves out."""
        known = {}
        unknown = []
        for name in names:
            node = self._nodes.named(name)
            if node is None or node.is_stale:
                unknown.append(name)
            else:
                known[name] = node.file
        fetched = await self._remote.describe_all(unknown)
        return fetched | known

    def _stat(self, name: Name, file: File, generation: int) -> Stat:
        nodes = self._nodes
        known = nodes.named(name)
        needs_lookup = known is not None and known.is_directory and known.identity != file.identity
        if needs_lookup or nodes.is_outdated(name, file, generation):
            return nodes.preview(name, file)
        node = nodes.install(name, file, generation)
        return nodes.preview(name, file) if node is None else nodes.looked_up(node)

    def _stat_of_dots(self, leaf: bytes) -> Stat:
        node = self.directory
        if leaf == b"..":
            parent_name, _ = split(node.name)
            node = self._nodes.named(parent_name) or node
        return self._nodes.stat(node)._replace(node=0)


def _leaf_of(name: Name) -> bytes:
    return path_of(name.removesuffix(b"/"))


def _is_valid(leaf: bytes) -> bool:
    """Return whether a directory can have an entry with this name. Other protocols allow more."""
    return 0 < len(leaf) <= LEAF_BYTES_MAX and leaf not in _DOTS and b"\0" not in leaf
