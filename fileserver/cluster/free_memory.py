"""How much memory this process can still use before it is refused more, or killed.

Whichever limit leaves the least counts:

* the machine's memory (``MemAvailable`` in /proc/meminfo), and what it may promise if it never promises too much,
* a control group around the process, which containers and systemd's ``MemoryMax=`` and ``MemoryHigh=`` set,
* the process's own limits, which ``ulimit`` and systemd's ``LimitAS=`` and ``LimitDATA=`` set.

All of them can change at any time. Cached files count as free, because the kernel drops them when it needs memory.
So do the holes in the heap for the process's own limits, which are on address space that stays reserved.

Source: proc(5), getrlimit(2), cgroups(7), Linux's Documentation/admin-guide/cgroup-v2.rst, cgroup-v1/memory.rst and
mm/overcommit-accounting.rst.
"""

from __future__ import annotations

import errno
import os
import resource
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import attrs

from fileserver.cluster import heap

_CACHED: Final = ("active_file", "inactive_file")
"""The names of cached files in memory.stat. Version 1 also has sums for nested groups, prefixed with "total_"."""
_FILES: Final = {
    "": (("sys/fs/cgroup", "sys/fs/cgroup/unified"), ("memory.max", "memory.high"), "memory.current"),
    "memory": (("sys/fs/cgroup/memory",), ("memory.limit_in_bytes",), "memory.usage_in_bytes"),
}
"""For control groups of version 2 and version 1: the mount points, and the files with the limits and the usage."""
_NEVER_OVERCOMMIT: Final = "2"


@attrs.frozen(slots=True)
class Memory:
    """What a limit leaves."""

    free_bytes: int
    total_bytes: int


class FreeMemory:
    """Reads the free memory."""

    def __init__(self, root: Path = Path("/")) -> None:
        """Read files below ``root`` instead of / in tests.

        Raises:
            OSError: this system doesn't provide the numbers.
        """
        self._root: Final = root
        self._of_machine()

    def read(self) -> Memory:
        """Return the memory of the tightest limit. This takes some hundred microseconds.

        Raises:
            OSError: the numbers can't be read.
        """
        return min(self.limits(), key=lambda memory: memory.free_bytes)

    def limits(self) -> list[Memory]:
        """Return what each limit leaves. Raises OSError."""
        machine = self._of_machine()
        limits = [machine, *self._of_process()]
        for group, mount_files, usage in _control_groups(self._root):
            for name in mount_files:
                # Groups without a limit have no such file, or it says "max".
                with suppress(OSError, ValueError):
                    limit_bytes = int((group / name).read_text(encoding="ascii"))
                    if limit_bytes < machine.total_bytes:
                        limits.append(_left(limit_bytes, _used_bytes(group, usage)))
        return limits

    def _of_machine(self) -> Memory:
        kibibytes = _numbers(self._root / "proc/meminfo")
        if "MemAvailable:" not in kibibytes:
            raise OSError(errno.ENOTSUP, "no MemAvailable in /proc/meminfo")
        free = kibibytes["MemAvailable:"]
        with suppress(OSError):
            if (self._root / "proc/sys/vm/overcommit_memory").read_text(encoding="ascii").strip() == _NEVER_OVERCOMMIT:
                free = min(free, max(kibibytes["CommitLimit:"] - kibibytes["Committed_AS:"], 0))
        return Memory(free * 1024, kibibytes["MemTotal:"] * 1024)

    def _of_process(self) -> Iterator[Memory]:
        for kind, position in ((resource.RLIMIT_AS, 0), (resource.RLIMIT_DATA, 5)):
            limit_bytes, _ = resource.getrlimit(kind)
            if limit_bytes != resource.RLIM_INFINITY:
                pages = (self._root / "proc/self/statm").read_text(encoding="ascii").split()
                yield _left(limit_bytes, int(pages[position]) * resource.getpagesize() - heap.reusable_bytes())


def usable_bytes() -> int:
    """Return how much memory this process may use in all."""
    try:
        return min(memory.total_bytes for memory in FreeMemory().limits())
    except OSError:
        return os.sysconf("SC_PHYS_PAGES") * resource.getpagesize()


def _left(limit_bytes: int, used_bytes: int) -> Memory:
    return Memory(max(limit_bytes - used_bytes, 0), limit_bytes)


def _control_groups(root: Path) -> Iterator[tuple[Path, tuple[str, ...], str]]:
    """Yield the control groups of this process, and the groups around them, with the names of their files."""
    for line in (root / "proc/self/cgroup").read_text(encoding="utf-8").splitlines():
        _, controllers, path = line.split(":", 2)
        kind = "memory" if "memory" in controllers.split(",") else controllers
        if kind not in _FILES:
            continue
        mounts, limits, usage = _FILES[kind]
        own = Path(path.strip("/"))
        for mount in mounts:
            for group in (own, *own.parents):  # In a container only the root may exist, and is its own group.
                yield root / mount / group, limits, usage


def _used_bytes(group: Path, usage: str) -> int:
    """Return what a control group uses, without cached files."""
    numbers = _numbers(group / "memory.stat")
    cached_bytes = sum(numbers.get(f"total_{name}", numbers.get(name, 0)) for name in _CACHED)
    return int((group / usage).read_text(encoding="ascii")) - cached_bytes


def _numbers(path: Path) -> dict[str, int]:
    """Return the first number of each line by the line's first word."""
    lines = (line.split() for line in path.read_text(encoding="ascii").splitlines())
    return {line[0]: int(line[1]) for line in lines}
