"""The process that writes the invalidations that can block. It uses only the standard library, to start quickly.

The kernel lets an invalidation wait, uninterruptibly, for requests that we haven't answered. If a thread of the mount's
process waited like that when the process is killed, the thread would keep ``/dev/fuse`` open. So those requests would
never fail, and neither the mount's process nor their callers could ever end.

This process has a descriptor of its own. When the mount's process ends, the kernel fails the requests that it had read,
and this process fails the others until its last invalidation has returned.

Arguments: the descriptors of a socket and of the device, and the mount point. A packet on the socket has several
notifications, and is answered with one byte.
"""

from __future__ import annotations

import errno
import os
import select
import signal
import socket
import struct
import sys
import threading
from contextlib import suppress

PACKET_BYTES_MAX = 32 * 1024
_READ_BYTES = 2 * 1024 * 1024
"""The kernel insists on room for the largest request."""


def main() -> None:
    """Write notifications until the mount's process closes the socket."""
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):  # A service manager signals all processes at once.
        signal.signal(number, signal.SIG_IGN)
    mount = socket.socket(fileno=int(sys.argv[1]))
    device = int(sys.argv[2])
    writer = threading.Thread(target=_write_notifications, args=(mount, device, sys.argv[3]))
    writer.start()
    hangup = select.poll()
    hangup.register(mount, select.POLLHUP)
    hangup.poll()
    while writer.is_alive():
        try:
            (request,) = struct.unpack_from("=8xQ", os.read(device, _READ_BYTES))
            os.write(device, struct.pack("=IiQ", 16, -errno.ENOTCONN, request))
        except OSError:  # There is no request, or it takes no reply.
            writer.join(0.005)


def _write_notifications(mount: socket.socket, device: int, top: str) -> None:
    # The top has the mode 0 until the kernel accepts an answer about it, and the kernel ignores an answer that an
    # invalidation has overtaken. A program would then get EACCES.
    with suppress(OSError):
        os.stat(top)
    with suppress(ConnectionError):
        mount.send(b".")
        while packet := mount.recv(PACKET_BYTES_MAX):
            start = 0
            while start < len(packet):
                (length,) = struct.unpack_from("=I", packet, start)
                end = start + length
                with suppress(OSError):  # The kernel doesn't know the node or name.
                    os.write(device, packet[start:end])
                start = end
            mount.send(b".")


if __name__ == "__main__":
    main()
    os._exit(0)  # Until the device is closed, callers wait instead of failing.
