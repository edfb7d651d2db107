"""The memory of this machine, a process's share of it, and the limit on open files."""

from __future__ import annotations

import ctypes
import errno
import os
import sys
from typing import Final

if sys.platform != "win32":
    import resource

_OPEN_MAX: Final = 10240  # from Apple's sys/syslimits.h
_PR_SET_THP_DISABLE: Final = 41


def disable_huge_pages() -> None:
    """Keep Linux from giving this process transparent huge pages. A sandbox may refuse, which is no error.

    If a process frees part of a huge page, the kernel keeps all of it until memory runs out, and charges it to the
    control group. A server would count that as used by other programs, and refuse changes too early.

    Child processes inherit the setting, so don't call this in a program that runs a user's commands.
    """
    if sys.platform == "linux":
        prctl = getattr(ctypes.CDLL(None), "prctl", None)
        if prctl is not None:
            prctl(_PR_SET_THP_DISABLE, *map(ctypes.c_ulong, (1, 0, 0, 0)))


def hidden_open_files_max() -> int | None:
    """Return the cap on open files that macOS enforces whatever ``getrlimit`` says; None on other systems."""
    if sys.platform == "darwin":
        try:
            return _sysctl("kern.maxfilesperproc", ctypes.c_uint32())
        except OSError:
            return _OPEN_MAX
    else:
        return None


def memory_of_mac() -> tuple[int, int] | None:
    """Return the free and the total bytes of a Mac's memory; None on other systems. Raises OSError.

    The free share is what ``memory_pressure`` prints. The number of unused pages would be misleading, because macOS
    fills nearly all of them with caches.
    """
    if sys.platform == "darwin":
        try:
            total_bytes = _sysctl("hw.memsize", ctypes.c_uint64())
            free_percent = _sysctl("kern.memorystatus_level", ctypes.c_uint32())
        except OSError:
            # The level is undocumented, and a sandbox may hide it. Portable calls don't reveal what other processes
            # use, but they still keep this one from outgrowing the machine.
            total_bytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
            return max(total_bytes - peak_resident_bytes(), 0), total_bytes
        return total_bytes * free_percent // 100, total_bytes
    else:
        return None


if sys.platform != "win32":

    def peak_resident_bytes() -> int:
        """Return the most memory that this process has used."""
        unit_bytes = 1 if os.uname().sysname == "Darwin" else 1024
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit_bytes


def _sysctl(name: str, result: ctypes.c_uint32 | ctypes.c_uint64) -> int:
    """Read one of the kernel's numbers into a variable of its size, and return it."""
    read = getattr(ctypes.CDLL(None, use_errno=True), "sysctlbyname", None)
    if read is None:
        raise OSError(errno.ENOSYS, "the C library lacks sysctlbyname")
    size = ctypes.c_size_t(ctypes.sizeof(result))
    if read(name.encode(), ctypes.byref(result), ctypes.byref(size), None, ctypes.c_size_t(0)):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), name)
    return result.value
