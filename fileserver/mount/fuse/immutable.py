"""Mount on an immutable directory (``chattr +i``), where even root's writes fail while nothing is mounted."""

from __future__ import annotations

import fcntl
import struct
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from fileserver.host.durable_file import opened_directory

# The requests are declared with the size of a long, but transfer an int.
_FS_IOC_GETFLAGS: Final = 0x80006601 | struct.calcsize("l") << 16
_FS_IOC_SETFLAGS: Final = 0x40006602 | struct.calcsize("l") << 16
_FS_IMMUTABLE_FL: Final = 0x10
_FLAGS: Final = struct.Struct("I4x")


@contextmanager
def mutable(directory: Path) -> Iterator[None]:
    """Clear a directory's immutable flag during the block, if it is set and we have CAP_LINUX_IMMUTABLE.

    fusermount3 refuses a mount point that the user can't write to. Once it has mounted, the path leads into the mount,
    so only a descriptor that was opened earlier can restore the flag.
    """
    with ExitStack() as stack:
        with suppress(OSError):  # Many file systems have no flags, and fusermount3 reports all other problems.
            descriptor = stack.enter_context(opened_directory(directory))
            (flags,) = _FLAGS.unpack(fcntl.ioctl(descriptor, _FS_IOC_GETFLAGS, _FLAGS.pack(0)))
            if flags & _FS_IMMUTABLE_FL:
                _set_flags(descriptor, flags & ~_FS_IMMUTABLE_FL)
                stack.callback(_set_flags, descriptor, flags)
        yield


def _set_flags(descriptor: int, flags: int) -> None:
    fcntl.ioctl(descriptor, _FS_IOC_SETFLAGS, _FLAGS.pack(flags))
