"""Read and write the small files in a server's directory, and restore them from memory while the server runs.

A damaged file counts as missing (:mod:`fileserver.host.state_format`). A server can start without any of these files.
"""

from __future__ import annotations

import errno
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from fileserver.host.durable_file import write_durably
from fileserver.host.state_format import content_of, with_checksum
from raftnode import portable
from raftnode.storage.errors import FULL_ERRORS
from raftnode.storage.filesystem import OsFileSystem
from raftnode.storage.reserve import small_file_lent

_lock: Final = threading.Lock()
"""Keeps a write in another thread from passing for damage, and from being undone."""
_copies: Final[dict[Path, dict[str, tuple[bytes, int]]]] = {}
"""The bytes and the mode of each file, by directory and name. Only the directory of a running server is in here."""


def read(path: Path) -> bytes | None:
    """Return a file's content; None if it is missing or damaged. Raises OSError."""
    try:
        return content_of(read_verbatim(path))
    except (FileNotFoundError, ValueError):
        return None
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        return None


def read_verbatim(path: Path) -> bytes:
    """Return a file's bytes. Retry after EIO, so that a transient error doesn't pass for damage. Raises OSError."""
    try:
        return path.read_bytes()
    except OSError as error:
        if error.errno != errno.EIO:
            raise
    return path.read_bytes()


def write(path: Path, text: str) -> None:
    """Create or replace a file, with a checksum. Raises OSError."""
    write_verbatim(path, with_checksum(text.encode()).decode())


def write_verbatim(path: Path, text: str, mode: int = 0o666) -> None:
    """Create or replace a file whose format has no room for the usual checksum. Raises OSError."""
    with _lock:
        copies = _copies.get(path.parent, {})
        copies.pop(path.name, None)  # After an error, the file may have either content.
        _write_even_if_full(path, text, mode)
        copies[path.name] = text.encode(), mode


def _write_even_if_full(path: Path, text: str, mode: int) -> None:
    """Write a file, with the inode and the space that the reserve holds for that if necessary. Raises OSError."""
    try:
        write_durably(path, text, mode)
    except OSError as error:
        if error.errno not in FULL_ERRORS:
            raise
        with small_file_lent(OsFileSystem(), path.parent):
            write_durably(path, text, mode)


@contextmanager
def remembering(directory: Path) -> Iterator[None]:
    """Keep a copy of each file that is written to a directory during a ``with`` block."""
    _copies[directory] = {}
    try:
        yield
    finally:
        _copies.pop(directory, None)


def remember(path: Path) -> None:
    """Keep a copy of an intact file from an earlier run, within `remembering`. Raises OSError."""
    with _lock:
        _copies[path.parent][path.name] = path.read_bytes(), 0o666


def remembered(directory: Path) -> list[Path]:
    """Return the files that `restore` can write again."""
    with _lock:
        return [directory / name for name in sorted(_copies.get(directory, ()))]


def compare(path: Path) -> str | None:
    """Return how a file differs from its copy in memory; None if it doesn't. Raises OSError."""
    with _lock:
        copy = _copies.get(path.parent, {}).get(path.name)
        if copy is None:
            return None
        expected, _ = copy
        try:
            with path.open("rb") as file:
                portable.drop_cached(file.fileno())
                is_same = file.read(len(expected) + 1) == expected
        except FileNotFoundError:
            return "it is missing"
    return None if is_same else "it differs from what the server wrote"


def restore(path: Path) -> None:
    """Write a file again from its copy in memory. Raises OSError."""
    with _lock:
        if copy := _copies.get(path.parent, {}).get(path.name):
            data, mode = copy
            _write_even_if_full(path, data.decode(), mode)
