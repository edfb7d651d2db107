"""Tells the kernel what to drop from its caches."""

from __future__ import annotations

import asyncio
import fcntl
import os
import socket
import subprocess
import sys
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from fileserver.client.plain_asyncio import wake
from fileserver.mount.fuse import invalidator, wire
from fileserver.mount.fuse.mounting import DEVICE
from fileserver.mount.interface import LEAF_BYTES_MAX

_NAMES_MAX: Final = 100_000
"""If this many invalidations wait, further names are left to expire, which they do before their turn would come."""
_PER_PACKET: Final = invalidator.PACKET_BYTES_MAX // 512
_FUSE_DEV_IOC_CLONE: Final = 0x8004_E500


class _Waiter(NamedTuple):
    """A call of `Invalidations.settle`."""

    needed: int
    """It returns once this many notifications are done."""
    future: asyncio.Future[None]


class Invalidations:
    """A `KernelCache`. It does nothing before `start` and after `close`.

    What can block goes to :mod:`~fileserver.mount.fuse.invalidator`, one packet at a time. Equal notifications that
    gather meanwhile are merged, so there is at most one for each node.
    """

    def __init__(self) -> None:
        self._loop: Final = asyncio.get_running_loop()
        self._device = -1
        self._can_expire = False
        self._socket: socket.socket | None = None
        self._process: subprocess.Popen[bytes] | None = None
        self._queued: Final[dict[bytes, None]] = {}
        self._is_busy = False
        self._sent = 0
        self._done = 0
        self._waiters: Final = deque[_Waiter]()

    def start(self, device: int, top: Path, *, can_expire: bool, on_failure: Callable[[], None]) -> None:
        """Start the process. ``on_failure`` is called if it ends early. Raises OSError."""
        self._device = device
        self._can_expire = can_expire
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        with theirs, open(DEVICE, "r+b", buffering=0) as clone:
            fcntl.ioctl(clone, _FUSE_DEV_IOC_CLONE, wire.FLAGS.pack(device))
            os.set_blocking(clone.fileno(), False)
            descriptors = (theirs.fileno(), clone.fileno())
            self._process = subprocess.Popen(
                [sys.executable, "-I", "-S", invalidator.__file__, *map(str, descriptors), top.absolute()],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                cwd="/",
                pass_fds=descriptors,
                start_new_session=True,  # It has to survive a SIGKILL for our process group.
            )
        self._socket = ours
        self._is_busy = True
        self._sent = 1  # The process begins with a stat of the mount point, which counts as the first packet.
        self._loop.add_reader(ours.fileno(), self._receive, ours, on_failure)

    def close(self) -> None:
        """Let the process exit, and wake all waiters."""
        if self._socket is not None:
            self._loop.remove_reader(self._socket.fileno())
            self._socket.close()
            self._socket = None
        self._queued.clear()
        self._done = self._sent
        while self._waiters:
            wake(self._waiters.popleft().future)

    def join(self) -> None:
        """Wait for the end of the process, after `close` and after the device was closed."""
        if self._process is not None:
            with suppress(subprocess.TimeoutExpired):
                self._process.wait(5)

    def drop_stat(self, node: int) -> None:
        """See `KernelCache`."""
        notification = wire.encode_node_invalidation(node, with_content=False)
        if self._done:
            self._notify(notification)
        else:  # Nothing may overtake the first stat of the mount point.
            self._queue(notification)

    def extend(self, node: int, size: int) -> None:
        """See `KernelCache`."""
        self._notify(wire.encode_extension(node, size))

    def _notify(self, notification: bytes) -> None:
        """Send a notification for which the kernel needs no lock that a request could hold."""
        if self._socket is not None:
            try:
                os.write(self._device, notification)
            except OSError:  # The kernel doesn't know the node.
                pass

    def drop_content(self, node: int) -> None:
        """See `KernelCache`."""
        self._queue(wire.encode_node_invalidation(node, with_content=True))

    def drop_entry(self, parent: int, leaf: bytes) -> None:
        """See `KernelCache`. Dropping a name outright would detach working directories and mounts below it."""
        if len(self._queued) < _NAMES_MAX and len(leaf) <= LEAF_BYTES_MAX:
            self._queue(wire.encode_entry_invalidation(parent, leaf, only_expires=self._can_expire))

    def expire_entry(self, parent: int, leaf: bytes) -> None:
        """See `KernelCache`. This needs Linux 6.2."""
        if self._can_expire:
            self.drop_entry(parent, leaf)

    async def settle(self) -> None:
        """See `KernelCache`."""
        needed = self._sent + len(self._queued)
        if needed > self._done:
            future = self._loop.create_future()
            self._waiters.append(_Waiter(needed, future))
            await future

    def _queue(self, notification: bytes) -> None:
        if self._socket is not None:
            self._queued[notification] = None
            if not self._is_busy:
                self._is_busy = True
                self._loop.call_soon(self._send)

    def _send(self) -> None:
        packet = list(islice(self._queued, _PER_PACKET))
        self._is_busy = bool(packet)
        if packet and self._socket is not None:
            for notification in packet:
                del self._queued[notification]
            self._sent += len(packet)
            with suppress(ConnectionError):  # `_receive` notices this, too.
                self._socket.send(b"".join(packet))

    def _receive(self, source: socket.socket, on_failure: Callable[[], None]) -> None:
        with suppress(ConnectionError):
            if source.recv(1):
                self._done = self._sent
                while self._waiters and self._waiters[0].needed <= self._done:
                    wake(self._waiters.popleft().future)
                self._send()
                return
        self.close()
        on_failure()
