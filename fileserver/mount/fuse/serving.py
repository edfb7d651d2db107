"""The life of a mount: reach the cluster, mount, answer the kernel, unmount and save."""

from __future__ import annotations

import asyncio
import errno
import io
import mmap
import os
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Final

from fileserver.client.session import Session
from fileserver.mount.file_system import FileSystem
from fileserver.mount.fuse import wire
from fileserver.mount.fuse.dispatcher import Dispatcher
from fileserver.mount.fuse.invalidations import Invalidations
from fileserver.mount.fuse.mounting import LostWritesError, MountBrokeError, MountError, MountPoint
from fileserver.mount.fuse.operations import FuseRequest, Operations
from fileserver.mount.fuse.wire import Feature
from fileserver.mount.options import MountOptions
from raftnode.containment import keep_running

FEATURES = sum(Feature)
"""What a mount uses if the kernel offers it."""
_LOCKS: Final = Feature.POSIX_LOCKS | Feature.FLOCK_LOCKS
_REQUESTS_PER_TURN: Final = 16
"""After this many requests, the replies of the cluster and the timers get a turn."""


class Mount:
    """A folder on a directory. It needs asyncio's event loop, and a session with an `AsyncioDriver`."""

    def __init__(self, session: Session, options: MountOptions, directory: Path) -> None:
        self._options: Final = options
        self._directory: Final = directory
        self._loop: Final = asyncio.get_running_loop()
        self._kernel: Final = Invalidations()
        self._files: Final = FileSystem(session, self._kernel, options)
        self._buffer: Final = memoryview(bytearray(wire.REQUEST_BYTES_MAX))
        self._ending: Final = asyncio.Event()
        self._starting: asyncio.Task[None] | None = None
        self._failure: MountError | None = None
        self._is_connected = False

    def end(self, failure: str | None = None) -> None:
        """Let `serve` unmount, save and return; with a ``failure``, it raises MountBrokeError instead."""
        if self._failure is None and failure is not None:
            self._failure = MountBrokeError(failure)
        self._files.begin_to_end()
        self._ending.set()
        if self._starting is not None:
            self._starting.cancel()

    def give_up(self, why: str) -> None:
        """Like `end`, for a failure that mounting again wouldn't fix: `serve` raises a plain MountError."""
        if not self._ending.is_set():
            self._failure = MountError(why)
            self.end()

    async def serve(self, on_mounted: Callable[[bool], None]) -> None:
        """Serve until `end` is called or the directory is unmounted. Raises ClientError and MountError.

        ``on_mounted`` is told whether the folder is empty.
        """
        self._starting = asyncio.create_task(self._files.start(partial(keep_running, sleep=asyncio.sleep)))
        await asyncio.wait([self._starting])
        if self._starting.cancelled():
            if self._failure is not None:
                raise self._failure
            return
        self._starting.result()
        # The steps of the end run from the last to the first. Requests are answered until everything is saved, if only
        # with errors, because saving may wait for an invalidation, and that for a request.
        async with AsyncExitStack() as last_steps, AsyncExitStack() as first_steps:
            first_steps.push_async_callback(self._files.close)
            point = await asyncio.to_thread(
                MountPoint,
                self._directory,
                f"quintet:{os.fsdecode(self._options.folder)}",
                is_read_only=self._options.is_read_only or self._options.at is not None,
                allows_others=self._options.allows_others,
            )
            last_steps.callback(self._kernel.join)
            device = last_steps.enter_context(io.FileIO(point.device, "r+"))
            last_steps.callback(self._kernel.close)
            last_steps.callback(self._disconnect, device)
            operations = Operations(self._files)
            dispatcher = Dispatcher(operations, self._kernel, partial(os.write, point.device))
            first_steps.push_async_callback(self._drain, dispatcher, operations)
            first_steps.push_async_callback(self._unmount, point)
            self._connect(device, dispatcher)
            await self._kernel.settle()
            on_mounted(self._files.was_empty)
            await self._ending.wait()
        if self._failure is not None:  # This comes first, because systemd restarts a mount only after a failure.
            raise self._failure
        if self._files.has_lost_writes:
            raise LostWritesError("some writes couldn't be saved: check the files that are named above")

    async def _drain(self, dispatcher: Dispatcher, operations: Operations) -> None:
        """Take the last writes from the kernel."""
        # Reads are refused first, or a program could fetch a page again and change it after it has been collected.
        await dispatcher.restrict(operations.last_handlers)
        await operations.appends.finish_all()
        await self._files.collect_mapped_writes()
        await dispatcher.restrict({})

    def _connect(self, device: io.FileIO, dispatcher: Dispatcher) -> None:
        """Answer INIT, which the kernel has queued while mounting, and begin to read the other requests."""
        request = FuseRequest(os.read(device.fileno(), wire.REQUEST_BYTES_MAX))
        major, minor, read_ahead_bytes, offered = wire.INIT_IN.unpack_from(request.body)
        if (major, minor) < (wire.MAJOR, wire.MINOR_MIN):
            raise MountError(f"this kernel has version {major}.{minor} of FUSE: mounting needs Linux 4.20 or later")
        if offered & Feature.INIT_EXT:
            (more_features,) = wire.FLAGS.unpack_from(request.body, wire.INIT_IN.size)
            offered |= more_features << 32
        features = offered & FEATURES
        if self._options.at is not None:
            # The past never changes, so its locks concern only this machine, and are left to the kernel.
            features &= ~int(_LOCKS)
        self._files.can_map_direct_files = bool(features & Feature.DIRECT_IO_ALLOW_MMAP)
        reply = wire.encode_init(read_ahead_bytes, features, mmap.PAGESIZE)
        device.write(wire.REPLY.pack(wire.REPLY.size + len(reply), 0, request.number) + reply)
        os.set_blocking(device.fileno(), False)
        self._loop.add_reader(device.fileno(), self._read, device, dispatcher)
        self._is_connected = True
        on_failure = partial(self.end, "the mount's second process was killed: mount again")
        can_expire = bool(features & Feature.HAS_EXPIRE_ONLY)
        try:
            self._kernel.start(device.fileno(), self._directory, can_expire=can_expire, on_failure=on_failure)
        except OSError as error:
            raise MountError(f"can't start the mount's second process: {error.strerror}") from None

    def _read(self, device: io.FileIO, dispatcher: Dispatcher) -> None:
        for _ in range(_REQUESTS_PER_TURN):
            try:
                size = device.readinto(self._buffer)
            except OSError as error:
                if error.errno == errno.ENOENT:  # The request was withdrawn.
                    continue
                self._disconnect(device)
                is_unmounted = error.errno in {errno.ENODEV, errno.ECONNABORTED}
                self.end(None if is_unmounted else f"can't read the kernel's requests: {error.strerror}")
                return
            if not size:
                return
            dispatcher.receive(self._buffer[:size].tobytes())

    def _disconnect(self, device: io.FileIO) -> None:
        if self._is_connected:
            self._is_connected = False
            self._loop.remove_reader(device.fileno())

    async def _unmount(self, point: MountPoint) -> None:
        # After an unmount by somebody else, a new mount may have the same directory and even the same device number.
        if self._is_connected or not self._ending.is_set():
            try:
                await asyncio.to_thread(point.unmount)
            except MountError as error:
                self._options.report(str(error))
