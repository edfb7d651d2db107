"""Reads the local side of a transfer: a directory that no path and no symbolic link leads out of.

Every access starts at the directory's handle and opens one component at a time, following no link. So it also
stays inside if somebody replaces a subdirectory with a link in the meantime.
"""

from __future__ import annotations

import errno
import os
import re
import stat
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from io import FileIO
from typing import Final, NamedTuple

from fileserver.client.selection.paths import SPECIAL_COMPONENTS, folded, last_of, parent_of
from fileserver.client.transfer.file_systems import FileSystems
from fileserver.platforms.entries import entries
from fileserver.platforms.local_names import may_be_short_name, why_forbidden

_TEMPORARY: Final = re.compile(rb"\.quintet-([0-9]{1,7})-[0-9a-f]{12}\.part")
"""The name of a file that is being downloaded, with the id of the process."""
_COMPONENT_BYTES_MAX: Final = 255


class LocalFile(NamedTuple):
    """What a scan says about a file, directory, link or device."""

    mode: int
    size_bytes: int
    mtime_ns: int
    ctime_ns: int
    owner: int
    group: int
    links: int
    device: int
    inode: int

    @classmethod
    def of(cls, s: os.stat_result) -> LocalFile:
        """Return the part of a status that transfers need."""
        return cls(
            s.st_mode, s.st_size, s.st_mtime_ns, s.st_ctime_ns, s.st_uid, s.st_gid, s.st_nlink, s.st_dev, s.st_ino
        )


class Tree(NamedTuple):
    """The result of a scan."""

    files: dict[bytes, LocalFile]
    """Each directory comes before what is in it."""
    errors: dict[bytes, OSError]
    temporary: list[bytes]
    excluded: set[bytes]
    """Excluded directories aren't entered."""


def temporary_name() -> bytes:
    """Return a new name for a file that is being downloaded."""
    return b".quintet-%d-%b.part" % (os.getpid(), os.urandom(6).hex().encode())


def writer_of(temporary: bytes) -> int:
    """Return the id of the process that has created a temporary file."""
    return int(last_of(temporary).split(b"-")[1])


class Directory:
    """A local directory. Its methods raise OSError."""

    def __init__(self, path: bytes) -> None:
        """``path`` is the user's choice, so links in it are followed. It needn't exist until something is written."""
        self.path: Final = path
        self.component_bytes_max = _COMPONENT_BYTES_MAX
        self.file_systems: FileSystems
        self._top: entries.Handle | None = None

    def open(self) -> None:
        """Open the directory, or again if it has been replaced."""
        self.close()
        self.file_systems = FileSystems()
        self._top = entries.open_top(self.path)
        self.component_bytes_max = entries.name_bytes_max(self._top)

    def close(self) -> None:
        """Close the directory."""
        top = self._top
        self._top = None
        if top is not None:
            entries.close(top)

    def scan(self, roots: Collection[bytes], is_excluded: Callable[[bytes], bool]) -> Tree:
        """List the whole directory if the root is the top, and otherwise the entries with the names of the roots.

        A directory that isn't open is empty.
        """
        tree = Tree({}, {}, [], set())
        if self._top is None:
            return tree
        if b"" in roots:
            tree.files[b""] = LocalFile.of(entries.directory_status(self._top))
            pending = [b""]
        else:
            pending = self._add(b"", self._names_of(roots), tree, is_excluded)
        while pending:
            path = pending.pop()
            try:
                pending += self._add(path, self.names_in(path), tree, is_excluded)
            except OSError as error:
                tree.errors[path] = error
        return tree

    def _names_of(self, roots: Collection[bytes]) -> list[bytes]:
        names = [*map(last_of, roots)]
        has_twins = len({*map(folded, names)}) < len(names)
        # One entry can answer to several names, and only the listing shows its real one.
        if has_twins or any(may_be_short_name(name) or why_forbidden(name) for name in names):
            with suppress(PermissionError):
                return sorted({*names}.intersection(self.names_in(b"")))
        return names

    def _add(self, parent: bytes, names: list[bytes], tree: Tree, is_excluded: Callable[[bytes], bool]) -> list[bytes]:
        """Add entries of one directory to a tree, and return the directories among them, last first."""
        directories = []
        with self.opened(parent) as directory:
            for name in names:
                try:
                    file = LocalFile.of(entries.status(directory, name))
                except OSError as error:
                    if error.errno in (errno.ENOENT, errno.ENAMETOOLONG):
                        continue
                    raise
                path = parent + name
                if stat.S_ISDIR(file.mode):
                    path += b"/"
                if _TEMPORARY.fullmatch(name):
                    tree.temporary.append(path)
                elif is_excluded(path):
                    tree.excluded.add(path)
                else:
                    tree.files[path] = file
                    if stat.S_ISDIR(file.mode):
                        directories.append(path)
        return directories[::-1]

    def names_in(self, path: bytes) -> list[bytes]:
        """Return the sorted names in a directory."""
        with self.opened(path) as directory:
            return entries.names_in(directory)

    def temporary_at_top(self) -> list[bytes]:
        """Return the temporary files at the top, if that can be listed."""
        with suppress(OSError):
            return [*filter(_TEMPORARY.fullmatch, self.names_in(b""))]
        return []

    def find(self, path: bytes) -> LocalFile | None:
        """Return what has the name of a file or directory, if anything does."""
        try:
            with self.beside(path) as (directory, name):
                return LocalFile.of(entries.status(directory, name))
        except (FileNotFoundError, NotADirectoryError):
            return None

    def read(self, path: bytes) -> FileIO:
        """Open a regular file for reading."""
        with self.beside(path) as (directory, name):
            descriptor = entries.open_to_read(directory, name)
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            os.close(descriptor)
            raise OSError(errno.EINVAL, "it is no longer a regular file")
        return FileIO(descriptor)

    def head_of(self, path: bytes, size_bytes: int) -> bytes:
        """Return the first bytes of a regular file, or none if it can't be read."""
        with suppress(OSError):
            found = self.find(path)
            if found is not None and stat.S_ISREG(found.mode):  # Opening a device can have effects.
                with self.read(path) as file:
                    return file.read(size_bytes)
        return b""

    def read_link(self, path: bytes) -> bytes:
        """Return the target of a link."""
        with self.beside(path) as (directory, name):
            return entries.read_link(directory, name)

    @contextmanager
    def beside(self, path: bytes) -> Iterator[tuple[entries.Handle, bytes]]:
        """Yield the handle of the directory that contains a path, and the name in there."""
        with self.opened(parent_of(path)) as directory:
            yield directory, _checked(last_of(path)) if path else b"."

    @contextmanager
    def opened(self, path: bytes) -> Iterator[entries.Handle]:
        """Yield the handle of a subdirectory, or of the top."""
        if self._top is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
        directory = entries.duplicate(self._top)
        try:
            for component in path.split(b"/")[:-1]:
                parent = directory
                directory = entries.open_directory(parent, _checked(component))
                entries.close(parent)
            yield directory
        finally:
            entries.close(directory)


def _checked(component: bytes) -> bytes:
    if component in SPECIAL_COMPONENTS:
        raise OSError(errno.EINVAL, "the path leaves the directory")
    return component
