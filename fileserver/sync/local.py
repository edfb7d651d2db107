"""The local side of a transfer: a directory that no path and no symbolic link leads out of.

Every access starts at the directory's descriptor and opens one component at a time with ``O_NOFOLLOW``. So it also
stays inside if somebody replaces a subdirectory with a link in the meantime.
"""

from __future__ import annotations

import errno
import os
import re
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from io import FileIO
from typing import Final, NamedTuple

from fileserver.sync.metadata import PERMISSIONS

_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY
_TEMPORARY: Final = re.compile(rb"\.quintet-([0-9]{1,7})-[0-9a-f]{12}\.part")
"""The name of a file that is being downloaded, with the id of the process."""
_SPECIAL_COMPONENTS: Final = frozenset((b"", b".", b".."))
_COMPONENT_BYTES_MAX: Final = 255


class LocalFile(NamedTuple):
    """What a scan says about a file, directory, link or device."""

    mode: int
    size_bytes: int
    mtime_ns: int
    ctime_ns: int

    @classmethod
    def of(cls, status: os.stat_result) -> LocalFile:
        """Return the part of a status that transfers need."""
        return cls(status.st_mode, status.st_size, status.st_mtime_ns, status.st_ctime_ns)


class Tree(NamedTuple):
    """The result of a scan."""

    files: dict[bytes, LocalFile]
    """Each directory comes before what is in it."""
    errors: dict[bytes, OSError]
    temporary: list[bytes]


def parent_of(path: bytes) -> bytes:
    """Return the directory that contains a file or directory."""
    return path[: path.rfind(b"/", 0, -1) + 1]


def ancestors_of(path: bytes) -> Iterator[bytes]:
    """Yield the directories that contain a file or directory, from its parent up to the top."""
    while path:
        yield (path := parent_of(path))


def is_plain(path: bytes) -> bool:
    """Return whether a path means the same to a file system as to the cluster."""
    return b"\0" not in path and _SPECIAL_COMPONENTS.isdisjoint(path.removesuffix(b"/").split(b"/"))


class Directory:
    """A local directory. Its methods raise OSError."""

    def __init__(self, path: bytes) -> None:
        """``path`` is the user's choice, so links in it are followed. It needn't exist until something is written."""
        self.path: Final = path
        self.component_bytes_max = _COMPONENT_BYTES_MAX
        self._descriptor: int | None = None
        self._unfinished: Final[set[tuple[int, bytes]]] = set()

    def open(self, *, create: bool = False) -> None:
        """Open the directory, or again if it has been replaced."""
        self.close()
        if create:
            os.makedirs(self.path, exist_ok=True)
        self._descriptor = os.open(self.path, _DIRECTORY)
        self.component_bytes_max = os.fpathconf(self._descriptor, "PC_NAME_MAX")

    def close(self) -> None:
        """Close the directory."""
        descriptor, self._descriptor = self._descriptor, None
        if descriptor is not None:
            os.close(descriptor)

    def scan(self, *, recursive: bool = True) -> Tree:
        """List the directory. One that isn't open is empty."""
        tree = Tree({}, {}, [])
        if self._descriptor is None:
            return tree
        tree.files[b""] = LocalFile.of(os.fstat(self._descriptor))
        pending = [b""]
        while pending:
            path = pending.pop()
            try:
                directories = self._scan_one(path, tree, with_files=recursive)
                pending += reversed(directories)
            except OSError as error:
                tree.errors[path] = error
        return tree

    def _scan_one(self, path: bytes, tree: Tree, *, with_files: bool) -> list[bytes]:
        directories = []
        with self._opened(path) as directory:
            for name in sorted(map(os.fsencode, os.listdir(directory))):
                if _TEMPORARY.fullmatch(name):
                    tree.temporary.append(path + name)
                elif with_files:
                    try:
                        file = LocalFile.of(os.lstat(name, dir_fd=directory))
                    except FileNotFoundError:
                        continue
                    if stat.S_ISDIR(file.mode):
                        directories.append(path + name + b"/")
                        tree.files[directories[-1]] = file
                    else:
                        tree.files[path + name] = file
        return directories

    def find(self, path: bytes) -> LocalFile | None:
        """Return what has this path, if anything does."""
        try:
            with self._opened(parent_of(path)) as directory:
                return LocalFile.of(os.lstat(_last(path), dir_fd=directory))
        except FileNotFoundError:
            return None

    def read(self, path: bytes) -> FileIO:
        """Open a regular file for reading."""
        with self._opened(parent_of(path)) as directory:  # Without O_NONBLOCK, opening a pipe would wait.
            descriptor = os.open(_last(path), os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=directory)
        if not stat.S_ISREG(os.fstat(descriptor).st_mode):
            os.close(descriptor)
            raise OSError(errno.EINVAL, "it is no longer a regular file")
        return FileIO(descriptor)

    @contextmanager
    def replacing(self, path: bytes, permissions: int | None, mtime_ns: int | None) -> Iterator[FileIO]:
        """Yield a temporary file, which takes the place of ``path`` if the block succeeds."""
        name = b".quintet-%d-%b.part" % (os.getpid(), os.urandom(6).hex().encode())
        with self._opened(parent_of(path)) as directory:
            self._unfinished.add((directory, name))
            try:
                flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
                with FileIO(
                    os.open(name, flags, 0o666 if permissions is None else 0o600, dir_fd=directory), "w"
                ) as file:
                    yield file
                    _set_metadata(file.fileno(), permissions, mtime_ns)
                os.rename(name, _last(path), src_dir_fd=directory, dst_dir_fd=directory)
            except BaseException:
                with suppress(OSError):
                    os.unlink(name, dir_fd=directory)
                raise
            finally:
                self._unfinished.discard((directory, name))

    def discard_unfinished(self) -> None:
        """Remove the temporary files of this process, which is about to end. A signal handler may call this."""
        for directory, name in self._unfinished:
            with suppress(OSError):
                os.unlink(name, dir_fd=directory)

    def remove_stale(self, temporary: list[bytes]) -> None:
        """Remove the temporary files of processes that were killed."""
        for path in temporary:
            process_id = int(_last(path).split(b"-")[1])
            if process_id == os.getpid() or not _is_running(process_id):  # In containers, ids repeat.
                with suppress(OSError):
                    self.remove(path)

    def make_directory(self, path: bytes) -> None:
        """Create a directory whose parent exists."""
        with self._opened(parent_of(path)) as directory, suppress(FileExistsError):
            os.mkdir(_last(path), dir_fd=directory)

    def set_metadata(self, path: bytes, permissions: int | None, mtime_ns: int | None) -> None:
        """Set the permissions and the time of a directory."""
        with self._opened(path) as directory:
            _set_metadata(directory, permissions, mtime_ns)

    def remove(self, path: bytes) -> None:
        """Remove a file, a link or an empty directory."""
        with self._opened(parent_of(path)) as directory, suppress(FileNotFoundError):
            (os.rmdir if path.endswith(b"/") else os.unlink)(_last(path), dir_fd=directory)

    @contextmanager
    def _opened(self, path: bytes) -> Iterator[int]:
        """Yield the descriptor of a subdirectory."""
        if self._descriptor is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
        directory = os.dup(self._descriptor)
        try:
            for component in path.split(b"/")[:-1]:
                parent, directory = (
                    directory,
                    os.open(_checked(component), _DIRECTORY | os.O_NOFOLLOW, dir_fd=directory),
                )
                os.close(parent)
            yield directory
        finally:
            os.close(directory)


def _last(path: bytes) -> bytes:
    return _checked(path.removesuffix(b"/").rpartition(b"/")[2])


def _checked(component: bytes) -> bytes:
    if component in _SPECIAL_COMPONENTS:
        raise OSError(errno.EINVAL, "the path leaves the directory")
    return component


def _set_metadata(descriptor: int, permissions: int | None, mtime_ns: int | None) -> None:
    if permissions is not None:
        os.fchmod(descriptor, permissions & PERMISSIONS)
    if mtime_ns is not None:
        os.utime(descriptor, ns=(mtime_ns, mtime_ns))


def _is_running(process_id: int) -> bool:
    try:
        os.kill(process_id, 0)
    except OSError as error:
        return isinstance(error, PermissionError)
    return True
