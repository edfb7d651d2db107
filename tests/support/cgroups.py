"""Memory cgroups, of version 1 or 2, below that of the tests. So the limits around the tests still hold."""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path
from tempfile import mkdtemp
from typing import Final

import pytest

from tests.support.mounts import until

_MOUNT: Final = Path("/sys/fs/cgroup")


class MemoryGroup:
    """Processes that share a limit, and have no swap."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._is_version_1 = (directory / "memory.limit_in_bytes").exists()
        self.prefix = ("sh", "-c", 'echo $$ > "$0/cgroup.procs" && exec "$@"', str(directory))
        """Put this before a command to run it in the group."""

    def limit(self, size_bytes: int) -> None:
        """Set or change the limit."""
        if self._is_version_1:
            (self._directory / "memory.limit_in_bytes").write_text(str(size_bytes))
            (self._directory / "memory.swappiness").write_text("0")
            # Version 1 counts socket buffers separately, and only once they have a limit. This one is never reached.
            with suppress(OSError):
                (self._directory / "memory.kmem.tcp.limit_in_bytes").write_text(str(1 << 40))
            return
        (self._directory / "memory.max").write_text(str(size_bytes))
        swap = self._directory / "memory.swap.max"
        if swap.exists():
            swap.write_text("0")

    def pids(self) -> set[int]:
        """Return the ids of the processes in the group."""
        return {int(pid) for pid in (self._directory / "cgroup.procs").read_text().split()}

    def anonymous_bytes(self) -> int:
        """Return the memory of the processes. The kernel's own peak is useless, because cached files fill any limit."""
        return self._number("memory.stat", "rss" if self._is_version_1 else "anon")

    def socket_bytes(self) -> int:
        """Return the size of the processes' socket buffers. Only version 2 counts them against the limit."""
        if not self._is_version_1:
            return self._number("memory.stat", "sock")
        usage = self._directory / "memory.kmem.tcp.usage_in_bytes"
        return int(usage.read_text()) if usage.exists() else 0

    def oom_kills(self) -> int:
        """Return how many processes the kernel has killed for lack of memory."""
        return self._number("memory.oom_control" if self._is_version_1 else "memory.events", "oom_kill")

    def remove(self) -> None:
        """Kill the processes that are left, and remove the group."""

        def is_removed() -> bool:
            for pid in self.pids():
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            with suppress(OSError):  # The group is busy until they have exited.
                self._directory.rmdir()
            return not self._directory.exists()

        until(is_removed, 60)

    def _number(self, file: str, name: str) -> int:
        lines = (self._directory / file).read_text().splitlines()
        return int(dict(line.split() for line in lines)[name])


@contextmanager
def memory_group(size_bytes: int) -> Iterator[MemoryGroup]:
    """Create a group with this limit, or skip the test."""
    try:
        directory = Path(mkdtemp(prefix="quintet-test-", dir=_parent()))
    except OSError as error:
        pytest.skip(f"needs to create memory cgroups, as root or in a delegated cgroup of its own: {error.strerror}")
    group = MemoryGroup(directory)
    try:
        directory.chmod(0o755)  # A server of another user must be able to read its limit.
        group.limit(size_bytes)
        yield group
    finally:
        group.remove()


@cache
def _parent() -> Path:
    """Return the group in which the tests were started, ready for subgroups with limits. Raises OSError."""
    memberships = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    paths = {controllers: path.lstrip("/") for _, controllers, path in memberships}
    if "memory" in paths:
        return _MOUNT / "memory" / paths["memory"]
    own = _MOUNT / paths.get("", "")
    # In version 2, only the root can have both processes and subgroups with limits. If the tests have their group to
    # themselves, as under `systemd-run --scope -p Delegate=yes`, they can step aside.
    pids = MemoryGroup(own).pids()
    if all(map(_is_ours, pids)):
        (own / "tests").mkdir(exist_ok=True)
        for pid in pids:
            (own / "tests/cgroup.procs").write_text(str(pid))
    (own / "cgroup.subtree_control").write_text("+memory")
    return own


def _is_ours(pid: int) -> bool:
    """Return whether a process is this one or descends from it."""
    while pid not in {0, os.getpid()}:
        pid = int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])
    return pid != 0
