"""System calls that differ between Linux, macOS and Windows, behind plain functions.

This module imports on all three. `fileserver.platforms` covers what only the file server needs.
"""

from __future__ import annotations

import errno
import os
import select
import socket
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, Protocol

if sys.platform != "win32":
    import fcntl
    import termios

    # Apple derives CLOCK_MONOTONIC from the time of day, so it can step back. Its raw clock can't, and counts sleep.
    _CLOCK_NAME: Final = "CLOCK_MONOTONIC_RAW" if sys.platform == "darwin" else "CLOCK_BOOTTIME"
    CLOCK_WITH_SLEEP: Final[int] = getattr(time, _CLOCK_NAME, time.CLOCK_MONOTONIC)

LISTENERS_CAN_OVERLAP: Final = sys.platform == "darwin"
"""Whether SO_REUSEADDR lets a socket bind 127.0.0.1 while another listens on the same port of all interfaces."""
SIGNALS_INTERRUPT_WAITS: Final = sys.platform != "win32"
"""On Windows, Python notices Ctrl+C only after a wait for a socket or a lock has ended."""
_SO_NWRITE: Final = 0x1024  # from Apple's sys/socket.h
_SET_FLAGS: Final = 0x40086602  # FS_IOC_SETFLAGS in linux/fs.h
_NO_COPY_ON_WRITE: Final = 0x00800000  # FS_NOCOW_FL
_NO_FULL_FLUSH: Final = frozenset((errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL))
"""How file systems such as SMB reject F_FULLFSYNC. On macOS, the first two are different numbers."""


def flush(descriptor: int) -> None:
    """Make a file or a directory survive a power failure, with all its metadata. Raises OSError."""
    if sys.platform == "darwin":
        # Apple's fsync leaves the data in the drive's cache, so it is only the fallback for file systems that offer
        # nothing better. It mustn't follow an I/O error: a second flush may succeed although the data is lost.
        try:
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            if error.errno not in _NO_FULL_FLUSH:
                raise
    os.fsync(descriptor)


def flush_data(descriptor: int) -> None:
    """Make a file's content and size survive a power failure. Raises OSError."""
    if sys.platform == "linux":
        os.fdatasync(descriptor)
    else:
        flush(descriptor)


def allocate(descriptor: int, size_bytes: int, offset: int = 0) -> None:
    """Reserve disk space in a file. Raises OSError, with EOPNOTSUPP on systems other than Linux."""
    if sys.platform == "linux":
        os.posix_fallocate(descriptor, offset, size_bytes)
    else:
        raise OSError(errno.EOPNOTSUPP, os.strerror(errno.EOPNOTSUPP))


def open_without_access_time(path: os.PathLike[str], flags: int, permissions: int) -> int:
    """Open a file whose reads cause no writes. Linux would save the inode of each file that is read, once a day."""
    # Only a file's owner may ask for that. On a volume that maps owners, Linux would create the file and then refuse.
    if sys.platform == "linux" and not flags & os.O_CREAT:
        with suppress(PermissionError):
            return os.open(path, flags | os.O_NOATIME, permissions)
    return os.open(path, flags, permissions)


def drop_cached(descriptor: int) -> None:
    """Remove a file from Linux's page cache. That works for all pages that have been written to the disk."""
    if sys.platform == "linux":
        with suppress(OSError):
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)


def overwrite_in_place(descriptor: int) -> None:
    """Make btrfs overwrite a new file's data in place, as ext4 does, so that this takes no space. Others refuse.

    Btrfs keeps no checksums of such a file, but ours have their own.
    """
    if sys.platform == "linux":
        with suppress(OSError):
            fcntl.ioctl(descriptor, _SET_FLAGS, _NO_COPY_ON_WRITE.to_bytes(4, sys.byteorder))


def monotonic_with_sleep() -> float:
    """Return the seconds of a monotonic clock that keeps counting while the machine sleeps."""
    if sys.platform == "win32":
        return time.monotonic()
    else:
        return time.clock_gettime(CLOCK_WITH_SLEEP)


class _Socket(Protocol):
    def fileno(self) -> int: ...
    def getsockopt(self, level: int, option: int, size_bytes: int, /) -> bytes: ...


def queued_bytes(connection: _Socket) -> int:
    """Return how much output the peer hasn't acknowledged; 0 if that is unknown, or the socket is closed."""
    count = b""
    with suppress(OSError, ValueError):
        if sys.platform == "linux":
            count = fcntl.ioctl(connection.fileno(), termios.TIOCOUTQ, bytes(4))
        elif sys.platform == "darwin":
            count = connection.getsockopt(socket.SOL_SOCKET, _SO_NWRITE, 4)
    return int.from_bytes(count, sys.byteorder)


def input_poller(connection: socket.socket) -> Callable[[int], object] | None:
    """Return a ``poll`` function whose result is true if a socket is readable; None on Windows and under Eventlet."""
    if sys.platform != "win32" and hasattr(select, "poll"):
        poller = select.poll()
        poller.register(connection, select.POLLIN)
        return poller.poll
    return None


def socket_error(number: int) -> OSError:
    """Return the exception for a value of SO_ERROR."""
    if sys.platform == "win32":
        import ctypes  # noqa: PLC0415 - strerror doesn't know Winsock's numbers

        return ctypes.WinError(number)
    else:
        return OSError(number, os.strerror(number))


def addresses_of(host: str) -> list[str]:
    """Return the IP addresses of a host. Raises OSError and UnicodeError.

    Apple's ``getaddrinfo`` checks whether an IPv4 address needs NAT64, with a framework that can crash after a fork. It
    skips the check with AI_NUMERICHOST, and if each family is asked for separately.
    """
    if sys.platform == "darwin":
        found = []
        for family in socket.AF_INET, socket.AF_INET6:
            try:
                # Any flag disables Apple's default, which maps IPv4 addresses to IPv6 and then checks them.
                found += socket.getaddrinfo(host, None, family, socket.SOCK_STREAM, flags=socket.AI_CANONNAME)
            except socket.gaierror:
                if family == socket.AF_INET6 and not found:
                    raise
    else:
        found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    return list(dict.fromkeys(str(place[0]) for *_, place in found))


def _without_idna(ip: str) -> Any:
    """Given text, `socket` would load the codec for international names, which an IP address doesn't need."""
    return ip.encode() if ip.isascii() else ip


def socket_for_ip(ip: str, port: int) -> tuple[socket.socket, Any]:
    """Return a new TCP socket for a numeric address, and the argument for its ``connect``. Raises OSError."""
    found = socket.getaddrinfo(_without_idna(ip), port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    family, kind, _, _, address = found[0]
    return socket.socket(family, kind), address


def connect_to_ip(ip: str, port: int, timeout: float | None) -> socket.socket:
    """Return a TCP connection to a numeric address, without the check that `addresses_of` avoids. Raises OSError."""
    if sys.platform == "darwin":
        connection, address = socket_for_ip(ip, port)
        try:
            connection.settimeout(timeout)
            connection.connect(address)
        except BaseException:
            connection.close()
            raise
        return connection
    else:
        return socket.create_connection((_without_idna(ip), port), timeout=timeout)
