"""Create a file that either is complete or doesn't appear at all."""

from __future__ import annotations

import errno
import os
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO


@contextmanager
def new_file(path: Path, *, replace: bool) -> Iterator[BinaryIO]:
    """Yield a temporary file, which gets its name when the ``with`` block ends without an error.

    Raises:
        FileExistsError: there is such a file. With ``replace``, only if it isn't a regular file.
    """
    _check_free(path, replace)
    temporary = path.with_name(f"{path.name[:50]}.{secrets.token_hex(4)}.part")
    try:
        with open(temporary, "xb", opener=_open_privately) as file:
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
        if error.errno in (errno.EIO, errno.ENOSPC, errno.EDQUOT):
            raise
    finally:
        os.close(descriptor)
