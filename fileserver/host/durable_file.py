"""Create or replace a local file, so that a crash leaves the old content or the new, and never a mixture.

A replaced file keeps its owner, group and mode. Otherwise one command under ``sudo`` would lock its owner out.
"""

from __future__ import annotations

import errno
import fcntl
import os
import re
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

from raftnode import portable

_UNSUPPORTED: Final = frozenset(
    (errno.EACCES, errno.EBADF, errno.EINVAL, errno.EISDIR, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP, errno.EPERM)
)
"""How file systems say that they can't flush directories. EROFS isn't among these: it is how ext4 reports a failure."""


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
            _inherit(file.fileno(), path, mode, is_personal=is_personal)
            with suppress(OSError):  # Without locks, nothing counts as abandoned.
                fcntl.flock(file, fcntl.LOCK_EX)
            yield file
            file.flush()
            portable.flush(file.fileno())
        _check_free(path, replace)
        temporary.replace(path)
    except BaseException as error:
        temporary.unlink(missing_ok=True)
        if isinstance(error, OSError) and error.filename == str(temporary):
            error.filename = str(path)
        raise
    flush_directory(path.parent)


def _remove_abandoned(directory: Path, stem: str) -> None:
    """Remove the temporary files of processes that were killed. An empty one may be about to get its lock."""
    is_temporary = re.compile(rf"{re.escape(stem)}\.[0-9a-f]{{8}}\.part").fullmatch
    with suppress(OSError):
        for each in [it for it in directory.iterdir() if is_temporary(it.name)]:
            with suppress(OSError), open(os.open(each, os.O_RDWR | os.O_NOFOLLOW), "rb") as file:
                if os.fstat(file.fileno()).st_size:
                    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                    each.unlink()


def _inherit(descriptor: int, path: Path, mode: int, *, is_personal: bool) -> None:
    """Copy the owner, group and mode of the file that is being replaced, as far as that is permitted and safe."""
    directory = path.parent.stat()
    if not path.is_file():
        if is_personal:
            _give_away(descriptor, directory)
        return
    old = path.lstat()
    is_shared = directory.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
    if stat.S_ISLNK(old.st_mode) or (is_shared and old.st_uid not in (directory.st_uid, os.geteuid())):
        return  # In a directory such as /tmp, somebody may have planted the file to get its successor.
    # A secret that everybody could read was a mistake, which isn't repeated.
    was_exposed = old.st_mode & stat.S_IRWXO and not mode & stat.S_IRWXO
    permissions = mode if was_exposed else old.st_mode & 0o777
    try:
        os.fchown(descriptor, -1, old.st_gid)
    except OSError:  # The group is another one now, so it gets no more than everybody else.
        permissions &= ~stat.S_IRWXG | permissions << 3
    with suppress(OSError):  # Some file systems have no modes.
        os.fchmod(descriptor, permissions)
    _give_away(descriptor, old)


def _give_away(descriptor: int, model: os.stat_result) -> None:
    with suppress(OSError):  # Only root may do this.
        os.fchown(descriptor, model.st_uid, model.st_gid)


def hand_tree_to(uid: int, gid: int, directory: Path | str, dir_fd: int | None = None) -> None:
    """Give a directory and all that is in it to a user. Raises OSError.

    The user may have put links there, so this changes no file that also has a name elsewhere.
    """
    for _, _, names, folder in os.fwalk(directory, topdown=False, dir_fd=dir_fd):
        for name in names:
            with suppress(FileNotFoundError):  # A running server removes files.
                found = os.stat(name, dir_fd=folder, follow_symlinks=False)
                if found.st_uid != uid and stat.S_ISREG(found.st_mode) and found.st_nlink == 1:
                    os.chown(name, uid, gid, dir_fd=folder, follow_symlinks=False)
        os.fchown(folder, uid, gid)


def make_directories(path: Path, *, is_personal: bool = False) -> None:
    """Create a private directory and its parents. With ``is_personal``, each new one belongs to its parent's owner."""
    for each in reversed([each for each in (path, *path.parents) if not each.exists()]):
        each.mkdir(0o700, exist_ok=True)
        if is_personal:
            with opened_directory(each, os.O_NOFOLLOW) as descriptor:
                _give_away(descriptor, each.parent.stat())
        flush_directory(each.parent)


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
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | flags, dir_fd=dir_fd)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
