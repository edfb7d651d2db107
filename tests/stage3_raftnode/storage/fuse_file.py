"""A file on a FUSE file system in direct-I/O mode, as virtiofs and mergerfs can be: it counts writes and flushes.

The file is the root of the file system, so the few requests below are all that the kernel makes.

Source: Linux's include/uapi/linux/fuse.h.
"""

from __future__ import annotations

import errno
import os
import struct
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Thread
from typing import Final

import attrs
import pytest

_REQUEST_HEAD: Final = struct.Struct("<IIQQ16x")
_REPLY_HEAD: Final = struct.Struct("<IiQ")
_FORGET, _GETATTR, _OPEN, _WRITE, _RELEASE, _FSYNC, _FLUSH, _INIT = 2, 3, 14, 16, 18, 20, 25, 26
_REQUEST_BYTES: Final = 1 << 20
_DIRECT_IO: Final = 1


@attrs.define
class FuseFile:
    """What was asked of the file."""

    path: Path
    calls: list[str] = attrs.field(factory=list)

    def serve(self, device: int) -> None:
        """Answer the kernel until the file system is unmounted."""
        while True:
            try:
                request = os.read(device, _REQUEST_BYTES)
            except OSError as error:
                if error.errno not in (errno.ENODEV, errno.ECONNABORTED):
                    raise
                return
            _, operation, number, _ = _REQUEST_HEAD.unpack_from(request)
            if operation == _FORGET:
                continue
            reply = self._reply(operation, request[_REQUEST_HEAD.size :])
            error_number, data = (errno.ENOSYS, b"") if reply is None else (0, reply)
            # Closing a file doesn't wait for the release, so the unmount may have cancelled that request.
            with suppress(FileNotFoundError):
                os.write(device, _REPLY_HEAD.pack(_REPLY_HEAD.size + len(data), -error_number, number) + data)

    def _reply(self, operation: int, arguments: bytes) -> bytes | None:
        if operation == _INIT:
            return struct.pack("<IIII HHI 40x", 7, 31, 0, 0, 1, 1, _REQUEST_BYTES // 2)
        if operation == _GETATTR:
            return struct.pack("<16x 48x 12x II 20x", 0o100600, 1)
        if operation == _OPEN:
            return struct.pack("<QII", 0, _DIRECT_IO, 0)
        if operation == _WRITE:
            self.calls.append("write")
            (size_bytes,) = struct.unpack_from("<16xI", arguments)
            return struct.pack("<II", size_bytes, 0)
        if operation == _FSYNC:
            self.calls.append("flush")
        return b"" if operation in (_FSYNC, _FLUSH, _RELEASE) else None


@contextmanager
def mounted_fuse_file(path: Path) -> Iterator[FuseFile]:
    """Create a file and mount such a file system on it. Skip the test where that isn't possible."""
    path.touch()
    try:
        device = os.open("/dev/fuse", os.O_RDWR)
    except OSError as error:
        pytest.skip(f"needs FUSE: {error}")
    options = f"fd={device},rootmode=100000,user_id=0,group_id=0"
    command = ["mount", "-i", "-t", "fuse", "-o", options, "quintet-test", str(path)]
    done = subprocess.run(command, pass_fds=[device], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        os.close(device)
        pytest.skip(f"needs to mount file systems: {done.stderr.strip()}")
    file = FuseFile(path)
    server = Thread(target=file.serve, args=[device], daemon=True)
    server.start()
    try:
        yield file
    finally:
        subprocess.run(["umount", "--lazy", str(path)], check=True)
        server.join(5)
        os.close(device)
