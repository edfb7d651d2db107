"""Files and directories that know which of their changes were flushed. Pure.

They promise no more than POSIX does: content needs a flush of its file, and a name needs a flush of its directory.
"""

from __future__ import annotations

from random import Random
from typing import Final, NamedTuple

PAGE_BYTES: Final = 4096
SECTOR_BYTES: Final = 512
_ZEROS: Final = bytes(PAGE_BYTES)
_TORN_PAGE_CHANCE: Final = 0.2


class Survival(NamedTuple):
    """The chance that an unflushed change survives a power cut."""

    names: float
    data: float

    def __str__(self) -> str:
        return f"{self.names:.0%} of unflushed names and {self.data:.0%} of unflushed data"


NOTHING: Final = Survival(names=0, data=0)
EVERYTHING: Final = Survival(names=1, data=1)


class Metadata(NamedTuple):
    """The attributes of an inode, which survive or are lost together."""

    mode: int
    mtime_ns: int
    size: int = 0


class _NameChange(NamedTuple):
    names: dict[bytes, Inode | None]
    touched: set[bytes | Inode | None]
    """The names and inodes involved. Changes that share any of them reach the disk in order."""


class Inode:
    """A file, a directory or a symbolic link."""

    def __init__(self, metadata: Metadata, link_target: bytes = b"") -> None:
        self.metadata = metadata
        self.link_target: Final = link_target
        self.link_count = 0
        self.children: Final[dict[bytes, Inode]] = {}
        self._pages: dict[int, bytes] = {}
        """Pages of zeros are left out, so that disk images and preallocated files take no memory."""
        self._flushed_metadata = metadata
        self._flushed_children: dict[bytes, Inode | None] = {}
        self._overwritten_pages: dict[int, bytes] = {}
        """The flushed content of each page that has changed since."""
        self._name_changes: list[_NameChange] = []

    def read(self, offset: int, count: int) -> bytes:
        """Return up to ``count`` bytes."""
        count = max(0, min(count, self.metadata.size - offset))
        first, start = divmod(offset, PAGE_BYTES)
        last = (offset + count - 1) // PAGE_BYTES
        pages = b"".join(self._page(number) for number in range(first, last + 1))
        return pages[start : start + count]

    def write(self, offset: int, data: bytes) -> None:
        """Write data, and extend the file if necessary."""
        done = 0
        while done < len(data):
            number, start = divmod(offset + done, PAGE_BYTES)
            piece = data[done : done + PAGE_BYTES - start]
            old = self._page(number)
            self._set_page(number, old[:start] + piece + old[start + len(piece) :])
            done += len(piece)
        self.extend(offset + len(data))

    def extend(self, size: int) -> None:
        """Add zeros up to a size, unless the file is larger."""
        self.metadata = self.metadata._replace(size=max(size, self.metadata.size))

    def truncate(self, size: int) -> None:
        """Set the size."""
        beyond_end = [number for number in self._pages if (number + 1) * PAGE_BYTES > size]
        for number in beyond_end:
            kept_bytes = max(0, size - number * PAGE_BYTES)
            self._set_page(number, self._pages[number][:kept_bytes].ljust(PAGE_BYTES, b"\0"))
        self.metadata = self.metadata._replace(size=size)

    def change_names(self, names: dict[bytes, Inode | None]) -> None:
        """Change names in this directory atomically. None removes a name."""
        replaced = [self.children.get(name) for name in names]
        touched = {*names, *names.values(), *replaced} - {None}
        self._name_changes.append(_NameChange(names, touched))
        for name, inode in names.items():
            if name in self.children:
                self.children.pop(name).link_count -= 1
            if inode is not None:
                self.children[name] = inode
                inode.link_count += 1

    def flush(self) -> None:
        """Make the changes of this inode durable, but not those of its parent or its children."""
        for change in self._name_changes:
            self._flushed_children.update(change.names)
        self._name_changes = []
        self._overwritten_pages = {}
        self._flushed_metadata = self.metadata

    def after_power_cut(self, survival: Survival, random: Random, copies: dict[Inode, Inode] | None = None) -> Inode:
        """Return a copy of this tree as a power cut may leave it. ``copies`` keeps hard links together."""
        copies = {} if copies is None else copies
        if self in copies:
            return copies[self]
        metadata = self.metadata if random.random() < survival.data else self._flushed_metadata
        copy = copies[self] = Inode(metadata, self.link_target)
        copy._pages = self._surviving_pages(survival.data, random)
        copy.truncate(metadata.size)
        for name, child in self._surviving_children(survival.names, random).items():
            if child is not None:
                copy.change_names({name: child.after_power_cut(survival, random, copies)})
        copy.flush()
        return copy

    def _surviving_pages(self, chance: float, random: Random) -> dict[int, bytes]:
        pages = dict(self._pages)
        for number, old in self._overwritten_pages.items():
            if 0 < chance < 1 and random.random() < _TORN_PAGE_CHANCE:
                versions = old, self._page(number)
                starts = range(0, PAGE_BYTES, SECTOR_BYTES)
                pages[number] = b"".join(random.choice(versions)[start : start + SECTOR_BYTES] for start in starts)
            elif random.random() >= chance:
                pages[number] = old
        return pages

    def _surviving_children(self, chance: float, random: Random) -> dict[bytes, Inode | None]:
        children = dict(self._flushed_children)
        lost: set[bytes | Inode | None] = set()
        for change in self._name_changes:
            if random.random() < chance and lost.isdisjoint(change.touched):
                children.update(change.names)
            else:
                lost |= change.touched
        return children

    def _page(self, number: int) -> bytes:
        return self._pages.get(number, _ZEROS)

    def _set_page(self, number: int, content: bytes) -> None:
        self._overwritten_pages.setdefault(number, self._page(number))
        if content == _ZEROS:
            self._pages.pop(number, None)
        else:
            self._pages[number] = content
