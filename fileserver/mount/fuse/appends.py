"""Joins the two halves of an append that has passed through the kernel's cache.

A file that is opened with ``O_APPEND`` usually bypasses the cache, but one that gets the flag from ``fcntl`` doesn't.
If such a write begins inside a page that isn't cached, the kernel first sends only its *head*, up to the end of that
page, and the rest after our reply. Another machine could append in between, so a head is held back for its rest.

A whole write that happens to end with its page looks the same. So a head is also appended once its thread makes another
call, or after a pause. Calls of other threads that could notice the delay wait until then.
"""

from __future__ import annotations

import asyncio
import mmap
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import attrs

from fileserver.mount.contents import PAUSE_SECONDS
from fileserver.mount.fuse import wire
from fileserver.mount.fuse.wire import Opcode

if TYPE_CHECKING:
    from fileserver.mount.file_system import FileSystem

_PUBLISHES: Final = frozenset(
    {Opcode.FLUSH, Opcode.RELEASE, Opcode.SETLK, Opcode.SETLKW, Opcode.RENAME, Opcode.RENAME2}
)
"""After these requests, other machines must see earlier writes to other nodes too."""


@attrs.define
class _Head:
    handle: int
    thread: int
    offset: int
    data: bytes
    is_complete: asyncio.Event = attrs.Factory(asyncio.Event)
    is_done: asyncio.Event = attrs.Factory(asyncio.Event)
    error: OSError | None = None
    task: asyncio.Task[None] | None = None

    @property
    def end(self) -> int:
        return self.offset + len(self.data)

    def is_continued_by(self, handle: int, thread: int, offset: int) -> bool:
        """Return whether a write is the rest that this head still waits for."""
        is_same_writer = handle == self.handle and thread == self.thread
        return is_same_writer and offset == self.end and not self.is_complete.is_set()


class CachedAppends:
    """The heads of one mount. The kernel runs one write on a node at a time, so a node has at most one."""

    def __init__(self, files: FileSystem) -> None:
        self._files: Final = files
        self.heads: Final[dict[int, _Head]] = {}
        """By node."""

    async def append(self, node: int, thread: int, handle: int, offset: int, data: bytes) -> None:
        """Take a head, its rest, or a whole append. The offset is where the kernel believes the file to end."""
        head = self.heads.get(node)
        if head is not None and head.is_continued_by(handle, thread, offset):
            head.data += data
            await self.finish(node)
            if head.error is not None:
                raise head.error
            return
        await self.finish(node)
        offset_in_page = offset % mmap.PAGESIZE
        may_be_head = offset_in_page > 0 and offset_in_page + len(data) == mmap.PAGESIZE
        if may_be_head:
            head = self.heads[node] = _Head(handle, thread, offset, data)
            head.task = asyncio.create_task(self._append_when_complete(node, head))
        else:
            await self._files.write(handle, offset, data, is_append=True)

    async def finish(self, node: int) -> None:
        """Append a node's head now, if it has one."""
        while head := self.heads.get(node):
            head.is_complete.set()
            await head.is_done.wait()

    async def finish_all(self) -> None:
        """Append all heads now."""
        for node in [*self.heads]:
            await self.finish(node)

    async def precede(self, opcode: int, node: int, thread: int, body: bytes) -> None:
        """Wait for the heads that have to be appended before a request."""
        for place, head in [*self.heads.items()]:
            is_own = thread != 0 and thread == head.thread  # All threads outside our PID namespace have the id 0.
            if opcode == Opcode.READ:  # The rest may need the pages: as its source, or because they follow the head.
                _, offset, size, _, _ = wire.IO_IN.unpack_from(body)
                must_wait = node == place and head.offset < offset + size <= head.end
            elif opcode == Opcode.WRITE:
                must_wait = is_own and node != place
            else:
                must_wait = is_own or node == place or opcode in _PUBLISHES
            if must_wait:
                if is_own:
                    head.is_complete.set()
                await head.is_done.wait()

    async def _append_when_complete(self, node: int, head: _Head) -> None:
        try:
            with suppress(asyncio.TimeoutError):
                await asyncio.wait_for(head.is_complete.wait(), PAUSE_SECONDS)
            head.is_complete.set()
            await self._files.write_late(head.handle, head.offset, head.data, is_append=True)
        except OSError as error:
            head.error = error
        finally:
            del self.heads[node]
            head.is_done.set()
