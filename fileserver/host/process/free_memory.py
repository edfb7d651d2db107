"""How much memory this process can still use before it is refused more, or killed.

Whichever limit leaves the least counts:

* the machine's memory (``MemAvailable`` in /proc/meminfo), and what it may promise if it never promises too much,
* a control group around the process, which containers and systemd's ``MemoryMax=`` and ``MemoryHigh=`` set,
* the process's own limits, which ``ulimit`` and systemd's ``LimitAS=`` and ``LimitDATA=`` set.

All of them can change at any time. The kernel's caches of files, inodes and names count as free, because it drops them
when it needs memory. So do the holes in the heap for the process's own limits, which are on address space that stays
reserved. On macOS only the machine's memory counts.

Source: proc(5), getrlimit(2), cgroups(7), Linux's Documentation/admin-guide/cgroup-v2.rst, cgroup-v1/memory.rst and
mm/overcommit-accounting.rst.
"""

from __future__ import annotations

import errno
import os
import re
import resource
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import attrs

from fileserver.host.process import heap
from fileserver.platforms.machine import memory_of_mac

_CACHES: Final = ("active_file", "inactive_file", "slab_reclaimable")
"""The names of caches in memory.stat. Version 1 also has sums for nested groups, prefixed with "total_"."""
_USUAL_MOUNTS: Final = (
    (2, "/", "/sys/fs/cgroup"),
    (2, "/", "/sys/fs/cgroup/unified"),
    (1, "/", "/sys/fs/cgroup/memory"),
)
_LIMIT_FILES: Final = {1: ("memory.limit_in_bytes",), 2: ("memory.max", "memory.high")}
_NEVER_OVERCOMMIT: Final = 2
_READ_BYTES: Final = 16 << 10


@attrs.frozen(slots=True)
class Memory:
    """What a limit leaves."""

    free_bytes: int
    total_bytes: int
    is_shared: bool = attrs.field(default=True, eq=False)
    """Whether other processes count towards the limit too."""


class FreeMemory:
    """Reads the free memory."""

    def __init__(self, root: Path = Path("/")) -> None:
        """Read files below ``root`` instead of / in tests.

        Raises:
            OSError: this system doesn't provide the numbers.
        """
        self._root: Final = root
        self._mounts: Final = [*_mounts(root)] or _USUAL_MOUNTS
        self._memberships: list[str] = []
        self._groups: list[tuple[int, Path]] = []
        if self._of_mac() is None:
            self._of_machine()

    def read(self) -> Memory:
        """Return the memory of the tightest limit. This takes some hundred microseconds.

        Raises:
            OSError: the numbers can't be read.
        """
        return min(self.limits(), key=lambda memory: memory.free_bytes)

    def limits(self) -> list[Memory]:
        """Return what each limit leaves. Raises OSError."""
        mac = self._of_mac()
        if mac is not None:
            return [mac]
        machine = self._of_machine()
        limits = [machine, *self._of_process()]
        for version, group in self._control_groups():
            stated = [_number_in(f"{group}/{name}") for name in _LIMIT_FILES[version]]
            if version == 1:
                # A container can't see the groups around its own, but this has the lowest of their limits.
                stated.append(_statistics(group).get("hierarchical_memory_limit"))
            if binding := [each for each in stated if each is not None and each < machine.total_bytes]:
                limits.append(_left(min(binding), _used_bytes(group, version)))
        return limits

    def _control_groups(self) -> list[tuple[int, Path]]:
        """Return the version and the directory of this process's control groups, and of visible ones around them."""
        memberships = _lines(f"{self._root}/proc/self/cgroup")
        if memberships != self._memberships:  # A process is hardly ever moved, and working with paths is slow.
            self._groups = [*self._groups_of(memberships)]
            self._memberships = memberships
        return self._groups

    def _groups_of(self, memberships: list[str]) -> Iterator[tuple[int, Path]]:
        for line in memberships:
            _, controllers, path = line.split(":", 2)
            if not controllers:
                own_version = 2
            elif "memory" in controllers.split(","):
                own_version = 1
            else:
                continue
            for version, top, mount in self._mounts:
                if version == own_version:
                    # A container's mount begins at its own group, which the path may name as the host sees it.
                    own = Path(path).relative_to(top if Path(path).is_relative_to(top) else "/")
                    yield from ((version, self._root / mount.lstrip("/") / group) for group in (own, *own.parents))

    def _of_mac(self) -> Memory | None:
        if self._root != Path("/"):
            return None
        numbers = memory_of_mac()
        return None if numbers is None else Memory(*numbers)

    def _of_machine(self) -> Memory:
        kibibytes = _numbers(f"{self._root}/proc/meminfo")
        if "MemAvailable:" not in kibibytes:
            raise OSError(errno.ENOTSUP, "no MemAvailable in /proc/meminfo")
        free = kibibytes["MemAvailable:"]
        with suppress(OSError):  # MemAvailable lacks ZFS's cache, which grows until hardly any memory is left.
            lines = _lines(f"{self._root}/proc/spl/kstat/zfs/arcstats")
            zfs = {line.partition(" ")[0]: line.rpartition(" ")[2] for line in lines}
            if zfs.get("memory_all_bytes") == str(kibibytes["MemTotal:"] * 1024):  # LXC shows only its own share.
                free += max(int(zfs["size"]) - int(zfs["c_min"]), 0) // 1024
        if _number_in(f"{self._root}/proc/sys/vm/overcommit_memory") == _NEVER_OVERCOMMIT:
            free = min(free, max(kibibytes["CommitLimit:"] - kibibytes["Committed_AS:"], 0))
        return Memory(free * 1024, kibibytes["MemTotal:"] * 1024)

    def _of_process(self) -> Iterator[Memory]:
        for kind, position in ((resource.RLIMIT_AS, 0), (resource.RLIMIT_DATA, 5)):
            limit_bytes, _ = resource.getrlimit(kind)
            if limit_bytes != resource.RLIM_INFINITY:
                pages = (self._root / "proc/self/statm").read_text(encoding="ascii").split()
                used_bytes = int(pages[position]) * resource.getpagesize() - heap.reusable_bytes()
                yield attrs.evolve(_left(limit_bytes, used_bytes), is_shared=False)


def usable_bytes() -> int:
    """Return how much memory this process may use in all."""
    try:
        return min(memory.total_bytes for memory in FreeMemory().limits())
    except OSError:
        return os.sysconf("SC_PHYS_PAGES") * resource.getpagesize()


def private_bytes(pid: int) -> int | None:
    """Return the memory of a process without mapped files, which the kernel can drop; None if that isn't known."""
    try:
        _, resident_pages, file_pages, *_ = map(int, _read(f"/proc/{pid}/statm").split())
    except (OSError, ValueError):
        return None
    return (resident_pages - file_pages) * resource.getpagesize()


def _left(limit_bytes: int, used_bytes: int) -> Memory:
    return Memory(max(limit_bytes - used_bytes, 0), limit_bytes)


def _mounts(root: Path) -> Iterator[tuple[int, str, str]]:
    """Yield the version, the topmost group and the mount point of each hierarchy that can limit memory."""
    for line in _lines(root / "proc/self/mountinfo"):
        fields = [re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), each) for each in line.split(" ")]
        kind = fields[-3]
        options = fields[-1].split(",")
        top, mount = fields[3:5]
        if kind == "cgroup2":
            yield 2, top, mount
        elif kind == "cgroup" and "memory" in options:
            yield 1, top, mount


def _used_bytes(group: Path, version: int) -> int:
    """Return what a control group uses, without the caches."""
    statistics = _statistics(group)
    cached_bytes = sum(statistics.get(f"total_{name}", statistics.get(name, 0)) for name in _CACHES)
    if version == 1:
        # Version 1 doesn't say how much kernel memory is caches. The rest is small enough for the server's reserve.
        cached_bytes += _number_in(group / "memory.kmem.usage_in_bytes") or 0
    used_bytes = _number_in(group / ("memory.usage_in_bytes" if version == 1 else "memory.current")) or 0
    return max(used_bytes - cached_bytes, 0)  # The numbers aren't from one instant.


def _statistics(group: Path) -> dict[str, int]:
    """Return a group's memory.stat. Sandboxes such as gVisor have limits without it."""
    try:
        return _numbers(f"{group}/memory.stat")
    except OSError:
        return {}


def _number_in(path: str | Path) -> int | None:
    """Return the number in a file; None if it is missing or says "max"."""
    try:
        return int(_read(path))
    except (OSError, ValueError):
        return None


def _lines(path: str | Path) -> list[str]:
    """Return the lines of a file that not every kernel has."""
    try:
        # The kernel doesn't escape a carriage return in a path, so only a line feed ends a line.
        return [os.fsdecode(line) for line in _read(path).split(b"\n") if line]
    except FileNotFoundError:
        return []


def _numbers(path: str | Path) -> dict[str, int]:
    """Return the first number of each line by the line's first word."""
    lines = (line.split() for line in _read(path).decode("ascii").splitlines())
    return {line[0]: int(line[1]) for line in lines}


def _read(path: str | Path) -> bytes:
    """Return a file's content, with half the system calls of `Path.read_bytes`. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        content = b""
        while piece := os.read(descriptor, _READ_BYTES):
            content += piece
        return content
    finally:
        os.close(descriptor)
