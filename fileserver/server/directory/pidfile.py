"""The file that holds a running server's process id, and keeps a second server from starting.

The lock on the file says that the server runs, not the file itself. The lock ends with the process, however that ends,
so a file left by ``kill -9`` does no harm. The id is for people and scripts. This module trusts it only if that process
really has the file open.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from fileserver.host.durable_file import has_name
from fileserver.host.process.pid_holder import holder
from raftnode.storage.errors import FULL_ERRORS


class AlreadyRunning(Exception):
    """Another process holds the file."""

    def __init__(self, holder: int | None, path: Path) -> None:
        super().__init__(f"process {holder or '(starting)'} holds {path}")
        self.holder = holder
        """The process id; None if the holder hasn't written it yet, or couldn't on a full disk."""


@contextmanager
def held(path: Path) -> Iterator[None]:
    """Hold the file, with our process id in it, during a ``with`` block; then delete it.

    If the disk has no room even for an empty file, go on without one. A server whose disk is full can still answer
    reads, and its data has another lock.

    Raises:
        AlreadyRunning: another process holds it.
        OSError: the file can't be created or written.
    """
    try:
        descriptor = _open_and_lock(path)
    except OSError as error:
        if error.errno not in FULL_ERRORS:
            raise
        yield
        return
    try:
        os.ftruncate(descriptor, 0)
        try:
            os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)
        except OSError as error:
            if error.errno not in FULL_ERRORS:  # Otherwise the lock is enough.
                raise
        yield
    finally:
        path.unlink(missing_ok=True)
        os.close(descriptor)


def held_by(path: Path) -> AlreadyRunning | None:
    """Return which process holds the file, without creating it; None if none does. Raises OSError."""
    try:
        with suppress(FileNotFoundError), path.open("rb") as file:
            _lock(file.fileno(), path, fcntl.LOCK_SH)
    except AlreadyRunning as running:
        return running
    return None


def is_held(path: Path) -> bool:
    """Whether a process holds the file; False if the file can't be opened."""
    with suppress(OSError):
        return held_by(path) is not None
    return False


def version(path: Path) -> tuple[int, int] | None:
    """Return a value that differs for each process that holds the file; None if there is no id in it.

    Unlike `is_held` this never locks the file, so polling it can't get in the way of a server that starts.
    """
    try:
        status = path.stat()
    except OSError:
        return None
    return (status.st_ino, status.st_mtime_ns) if status.st_size else None


def signal_holder(path: Path, number: int) -> int | None:
    """Send a signal to the process that holds the file, and to no other.

    Returns:
        The process id; None if nothing was sent, because nobody holds the file or the holder hasn't written its id yet.

    Raises:
        OSError: the holder belongs to another user.
    """
    with suppress(ProcessLookupError):
        if is_held(path) and (process_id := holder(path, is_thorough=True)) is not None:
            os.kill(process_id, number)
            return process_id
    return None


def _open_and_lock(path: Path) -> int:
    """Open and lock the file that has this name; return its descriptor."""
    while True:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
        try:
            _lock(descriptor, path, fcntl.LOCK_EX)
        except AlreadyRunning:
            os.close(descriptor)
            raise
        if has_name(descriptor, path):
            return descriptor
        # The last holder deleted the file after we opened it and before we locked it.
        os.close(descriptor)


def _lock(descriptor: int, path: Path, how: int) -> None:
    try:
        fcntl.flock(descriptor, how | fcntl.LOCK_NB)
    except BlockingIOError:
        text = os.pread(descriptor, 20, 0).decode("ascii", "replace").strip()
        raise AlreadyRunning(int(text) if text.isdigit() else None, path) from None
