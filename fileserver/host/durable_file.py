"""Create or replace a local file, so that a crash leaves the old content or the new, and never a mixture.

A replaced file keeps its owner, group and mode. Otherwise one command under ``sudo`` would lock its owner out.
"""

from __future__ import annotations

import errno
import os
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

from fileserver.platforms import file_locks, owners
from raftnode import portable

_UNSUPPORTED: Final = frozenset(
    (errno.EACCES, errno.EBADF, errno.EINVAL, errno.EISDIR, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP, errno.EPERM)
)
"""How file systems say that they can't flush directories. EROFS isn't among these: it is how ext4 reports a failure."""
_ONLY_DIRECTORY: Final = getattr(os, "O_DIRECTORY", 0)
"""Windows lacks this flag, and refuses to open a directory with EACCES."""


def write_durably(path: Path, text: str, mode: int = 0o666, *, is_personal: bool = False) -> None:
    """Create or replace a small file with `new_file`."""
    with new_file(path, mode, replace=True, is_personal=is_personal) as file:
        file.write(text.encode())


@contextmanager
def new_file(path: Path, mode: int = 0o600, *, replace: bool, is_personal: bool = False) -> Iterator[BinaryIO]:
    """Yield a temporary file, which gets its name when the ``with`` block ends without an error.

    ``mode`` is for a new file. With ``is_personal``, a new file belongs to the owner of its directory.

    Raises:
        FileExistsError: there is such a file. With ``replace``, only if it isn't a regular file.
    """
    _check_free(path, replace)
    stem = path.name[:50]
    _remove_abandoned(path.parent, stem)
    temporary = path.with_name(f"{stem}.{os.urandom(4).hex()}.part")
    try:
        with open(temporary, "xb", opener=lambda name, flags: os.open(name, flags, mode)) as file:
            owners.inherit(file.fileno(), path, mode, is_personal=is_personal)
            with suppress(OSError):  # Without locks, nothing counts as abandoned.
                file_locks.lock(file.fileno(), waits=True)
            yield file
            file.flush()
            portable.flush(file.fileno())
        _check_free(path, replace)
        file_locks.replace(temporary, path)
    except BaseException as error:
        temporary.unlink(missing_ok=True)
        if isinstance(error, OSError) and error.filename == str(temporary):
            error.filename = str(path)
        raise
    flush_directory(path.parent)


def _remove_abandoned(directory: Path, stem: str) -> None:
    """Remove the temporary files of processes that were killed."""
    is_temporary = re.compile(rf"{re.escape(stem)}\.[0-9a-f]{{8}}\.part").fullmatch
    with suppress(OSError):
        for each in [it for it in directory.iterdir() if is_temporary(it.name)]:
            with suppress(OSError):
                file_locks.remove_if_abandoned(each)


def make_directories(path: Path, *, is_personal: bool = False, parent_mode: int = 0o700) -> None:
    """Create a private directory and its parents. With ``is_personal``, each new one belongs to its parent's owner."""
    for each in reversed([each for each in (path, *path.parents) if not each.exists()]):
        each.mkdir(0o700 if each == path else parent_mode, exist_ok=True)
        if is_personal:
            owners.hand_to_parents_owner(each)
        flush_directory(each.parent)


def make_server_directory(path: Path) -> None:
    """Create a private directory with ordinary parents, and flush its name even if somebody else has created it."""
    make_directories(path, parent_mode=0o777)
    path.mkdir(exist_ok=True)  # Raises FileExistsError for a file.
    flush_directory(path.parent)


def _check_free(path: Path, replace: bool) -> None:
    if os.path.lexists(path) and not (replace and os.path.isfile(path)):
        raise FileExistsError(f"{path} exists already" if os.path.isfile(path) else f"{path} isn't a regular file")


def flush_directory(path: Path | str, dir_fd: int | None = None) -> None:
    """Make new names permanent, on file systems that support it."""
    try:
        with opened_directory(path, dir_fd=dir_fd) as descriptor:
            portable.flush(descriptor)
    except OSError as error:
        if error.errno not in _UNSUPPORTED:
            raise


@contextmanager
def opened_directory(path: Path | str, flags: int = 0, dir_fd: int | None = None) -> Iterator[int]:
    """Yield the descriptor of a directory, and close it afterwards."""
    descriptor = os.open(path, os.O_RDONLY | _ONLY_DIRECTORY | flags, dir_fd=dir_fd)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def has_name(descriptor: int, path: Path) -> bool:
    """Return whether the path still names the open file."""
    try:
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except FileNotFoundError:
        return False
