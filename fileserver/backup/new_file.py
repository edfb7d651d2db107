"""Create a file that either is complete or doesn't appear at all."""

from __future__ import annotations

import errno
import fcntl
import os
import re
import secrets
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

_UNSUPPORTED: Final = frozenset(
    (errno.EACCES, errno.EBADF, errno.EINVAL, errno.EISDIR, errno.ENOSYS, errno.EOPNOTSUPP, errno.EPERM)
)
"""How file systems say that they can't flush directories. EROFS isn't among these: it is how ext4 reports a failure."""


@contextmanager
def new_file(path: Path, *, replace: bool) -> Iterator[BinaryIO]:
    """Yield a temporary file, which gets its name when the ``with`` block ends without an error.

    Raises:
        FileExistsError: there is such a file. With ``replace``, only if it isn't a regular file.
    """
    _check_free(path, replace)
    stem = path.name[:50]
    _remove_abandoned(path.parent, stem)
    temporary = path.with_name(f"{stem}.{secrets.token_hex(4)}.part")
    try:
        with open(temporary, "xb", opener=_open_privately) as file:
            with suppress(OSError):  # Without locks, nothing counts as abandoned.
                fcntl.flock(file, fcntl.LOCK_EX)
            yield file
            file.flush()
            os.fsync(file.fileno())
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


def _open_privately(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)


def _check_free(path: Path, replace: bool) -> None:
    if os.path.lexists(path) and not (replace and os.path.isfile(path)):
        raise FileExistsError(f"{path} exists already" if os.path.isfile(path) else f"{path} isn't a regular file")


def flush_directory(path: Path | str, dir_fd: int | None = None) -> None:
    """Make new names permanent, on file systems that support it."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY, dir_fd=dir_fd)
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno not in _UNSUPPORTED:
            raise
    finally:
        os.close(descriptor)
