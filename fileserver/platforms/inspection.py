"""Inspect and watch the processes of servers: through /proc on Linux, and through ``ps`` and ``lsof`` on macOS."""

from __future__ import annotations

import errno
import os
import sys
from pathlib import Path


def process_state(process_id: int) -> str:
    """Return the state of a process as ``ps`` shows it, such as T for stopped. Empty if there is no such process."""
    if sys.platform == "linux":
        try:
            status = Path(f"/proc/{process_id}/stat").read_text(encoding="utf-8", errors="replace")
        except (FileNotFoundError, ProcessLookupError):
            return ""
        return status.rpartition(")")[2].split()[0]
    else:
        return _ask_ps(process_id, "state")[:1]


def is_running(process_id: int) -> bool:
    """Return whether the process exists and hasn't ended; a zombie has."""
    return process_state(process_id) not in ("", "Z")


def resident_bytes(process_id: int) -> int:
    """Return the resident memory of a running process."""
    if sys.platform == "linux":
        pages = Path(f"/proc/{process_id}/statm").read_text().split()[1]
        return int(pages) * os.sysconf("SC_PAGE_SIZE")
    else:
        return int(_ask_ps(process_id, "rss") or 0) * 1024


def has_open(process_id: int, path: Path, *, is_thorough: bool) -> bool | None:
    """Return whether a process has a file open; None if it runs, but the system doesn't list its files.

    On macOS, listing them is slow, so only a thorough check tries it.

    Raises:
        OSError: the process is gone, or belongs to another user.
    """
    if sys.platform == "linux":
        return any(path.samefile(each) for each in Path(f"/proc/{process_id}/fd").iterdir())
    elif not is_running(process_id):
        return False
    elif is_thorough:
        return _ask_lsof(process_id, path)
    else:
        return None


def open_exit_descriptor(process_id: int) -> int:
    """Return a descriptor that becomes readable when a process exits.

    Raises:
        OSError: there are no such descriptors, as on macOS, on old kernels and in some builds of Python.
    """
    if sys.platform == "linux" and hasattr(os, "pidfd_open"):
        return os.pidfd_open(process_id)
    raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


def _ask_ps(process_id: int, column: str) -> str:
    """Return one column of a process's line; empty if there is no such process."""
    import subprocess  # noqa: PLC0415 - it would slow down the start of bin/fs

    if process_id <= 0:  # On macOS, process 0 is the kernel.
        return ""
    command = ["/bin/ps", "-o", f"{column}=", "-p", str(process_id)]
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False).stdout.strip()


def _ask_lsof(process_id: int, path: Path) -> bool | None:
    """Return whether a process has a file open; None if ``lsof`` is missing or can't inspect the process."""
    import subprocess  # noqa: PLC0415 - it would slow down the start of bin/fs

    # Compare inode numbers, because a file can have several paths: /tmp is /private/tmp.
    command = ["lsof", "-n", "-P", "-Fi", "-p", str(process_id)]
    environment = {"PATH": "/usr/sbin:/usr/bin"}
    try:
        done = subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    except OSError:
        return None
    inodes = {line.removeprefix(b"i") for line in done.stdout.splitlines() if line.startswith(b"i")}
    if not inodes:
        return None
    return b"%d" % path.stat().st_ino in inodes
