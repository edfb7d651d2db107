"""The part of Linux between system calls and a mount: its caches, its locks and its races.

It follows ``fs/namei.c`` and ``fs/fuse``. Requests and replies take time, so a reply can arrive after an invalidation
that was sent later. Every file fits into one page. Symbolic links are never followed.
"""

from __future__ import annotations

import errno
import math
import os
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from itertools import count
from stat import S_IFREG, S_ISDIR, S_ISREG
from typing import Final, TypeAlias, TypeVar

import attrs

from fileserver.mount.file_system import FileSystem
from fileserver.mount.interface import ROOT, FileLock, Opened, Process, Stat, StatChange
from lab.simulation.checks.requests import Violation
from lab.simulation.programs.driver import SimulatedDriver

T = TypeVar("T")
PAGE_BYTES: Final = 4096
LATENCY_US_MAX: Final = 3_000
INVALIDATION_US_MAX: Final = 30_000
SLACK_SECONDS: Final = 1.0
"""By how much a request may exceed the timeout."""
_Name: TypeAlias = tuple[int, bytes]
"""A directory's node, and a leaf."""


def _error(number: int) -> OSError:
    return OSError(number, os.strerror(number))


class _Lock:
    """A fair lock that readers can share."""

    def __init__(self, driver: SimulatedDriver) -> None:
        self._driver: Final = driver
        self._queue: Final[dict[object, bool]] = {}
        self._changed = driver.event()

    @asynccontextmanager
    async def held(self, *, is_shared: bool = False) -> AsyncIterator[None]:
        self._queue[ticket := object()] = is_shared
        try:
            while (place := [*self._queue].index(ticket)) and not all([*self._queue.values()][: place + 1]):
                await self._changed.wait()
            yield
        finally:
            del self._queue[ticket]
            self._changed.set()
            self._changed = self._driver.event()


@attrs.define(eq=False)
class Inode:
    """What the kernel knows of a node."""

    node: int
    lock: _Lock
    page_lock: _Lock
    stat: Stat = attrs.field(init=False)
    size: int = 0
    valid_until: float = 0.0
    changed: int = 0
    """When the stat was last set or dropped. The reply to an earlier request is ignored."""
    page: bytes | None = None
    lookups: int = 0


@attrs.frozen(eq=False)
class OpenFile:
    """A file descriptor."""

    process: Process
    inode: Inode
    opened: Opened
    flags: int


class Kernel:
    """System calls on one mount, which raise OSError. It is also that mount's `KernelCache`."""

    file_system: FileSystem

    def __init__(self, driver: SimulatedDriver, timeout_seconds: float) -> None:
        """Begin with empty caches. Set `file_system` before the first call."""
        self.answered_us = 0
        """The driver's ``awake_us`` when the cluster last answered the mount."""
        self._driver: Final = driver
        self._timeout_seconds: Final = timeout_seconds
        self._ticks: Final = count(1)
        self._inodes: Final = {ROOT: Inode(ROOT, _Lock(driver), _Lock(driver))}
        self._entries: Final[dict[_Name, tuple[Inode, float]]] = {}
        """With the time until which each is valid."""
        self._in_use: Final[dict[object, list[Inode]]] = {}
        """The inodes of each process that is in a call, and of each open file."""
        self._rename_lock: Final = _Lock(driver)
        self._invalidations: Final[deque[Callable[[], Awaitable[None]]]] = deque()

    # KernelCache

    def drop_stat(self, node: int) -> None:
        """See KernelCache."""
        if inode := self._inodes.get(node):
            inode.valid_until = 0.0
            inode.changed = next(self._ticks)

    def drop_content(self, node: int) -> None:
        """See KernelCache."""

        async def drop() -> None:
            if inode := self._inodes.get(node):
                self.drop_stat(node)
                await self._drop_page(inode)

        self._invalidate(drop)

    def extend(self, node: int, size: int) -> None:
        """See KernelCache."""
        if (inode := self._inodes.get(node)) and size > inode.size:
            inode.size = size
            self.drop_stat(node)

    def drop_entry(self, parent: int, leaf: bytes) -> None:
        """See KernelCache."""

        async def drop() -> None:
            if inode := self._inodes.get(parent):
                async with inode.lock.held():
                    self._entries.pop((parent, leaf), None)

        self._invalidate(drop)

    expire_entry = drop_entry

    async def settle(self) -> None:
        """See KernelCache."""
        settled = self._driver.event()

        async def tell() -> None:
            settled.set()

        self._invalidate(tell)
        await settled.wait()

    def _invalidate(self, drop: Callable[[], Awaitable[None]]) -> None:
        async def drain() -> None:
            await self._pass(INVALIDATION_US_MAX)
            while self._invalidations:
                await self._invalidations[0]()
                self._invalidations.popleft()

        if not self._invalidations:
            self._driver.spawn(drain, "invalidations")
        self._invalidations.append(drop)

    # System calls with paths

    async def stat(self, process: Process, path: bytes) -> Stat:
        """See lstat(2)."""

        async def attempt(is_retry: bool) -> Stat:
            return await self._stat(process, await self._walk(process, path.split(b"/"), is_retry), is_forced=is_retry)

        return await self._resolving(process, attempt)

    async def make(self, process: Process, path: bytes, mode: int, target: bytes = b"") -> None:
        """See mkdir(2) and symlink(2)."""

        async def attempt(is_retry: bool) -> None:
            parent, leaf = await self._parent(process, path, is_retry)
            async with parent.lock.held():
                if await self._find(process, parent, leaf, is_forced=True):
                    raise _error(errno.EEXIST)
                stat = await self._ask(self.file_system.make, process, parent.node, leaf, mode, target=target)
                self._enter(process, (parent.node, leaf), stat, next(self._ticks))

        await self._resolving(process, attempt)

    async def remove(self, process: Process, path: bytes, *, is_directory: bool) -> None:
        """See unlink(2) and rmdir(2)."""

        async def attempt(is_retry: bool) -> None:
            parent, leaf = await self._parent(process, path, is_retry)
            async with parent.lock.held():
                inode = _existing(await self._find(process, parent, leaf, is_forced=is_retry))
                _require_kind(inode, is_directory=is_directory)
                remove = self.file_system.remove_directory if is_directory else self.file_system.unlink
                async with inode.lock.held():
                    await self._ask(remove, process, parent.node, leaf)
                self._entries.pop((parent.node, leaf), None)

        await self._resolving(process, attempt)

    async def rename(self, process: Process, path: bytes, new_path: bytes, *, may_replace: bool = True) -> None:
        """See renameat2(2)."""

        async def attempt(is_retry: bool) -> None:
            (parent, leaf), (new_parent, new_leaf) = [await self._parent(process, it, is_retry) for it in paths]
            async with AsyncExitStack() as locks:
                if parent is not new_parent:
                    await locks.enter_async_context(self._rename_lock.held())
                for each in sorted(dict.fromkeys((parent, new_parent)), key=lambda it: len(self._ancestors(it.node))):
                    await locks.enter_async_context(each.lock.held())
                inode = _existing(await self._find(process, parent, leaf, is_forced=is_retry))
                target = await self._find(process, new_parent, new_leaf, is_forced=True)
                if target and not may_replace:
                    raise _error(errno.EEXIST)
                if inode.node in self._ancestors(new_parent.node):
                    raise _error(errno.EINVAL)
                if target and target.node in self._ancestors(parent.node):
                    raise _error(errno.EINVAL)  # Linux says ENOTEMPTY, without asking the mount whether that is true.
                if target is inode:  # The mount isn't asked.
                    return
                if target:
                    _require_kind(target, is_directory=S_ISDIR(inode.stat.mode))
                old = (parent.node, leaf)
                new = (new_parent.node, new_leaf)
                await self._ask(self.file_system.rename, process, *old, *new, may_replace=may_replace)
                self._entries[new] = self._entries.pop(old, (inode, 0.0))

        paths = path, new_path
        await self._resolving(process, attempt)

    async def list_directory(self, process: Process, path: bytes) -> tuple[Inode, list[bytes]]:
        """Return a directory and its names, which takes a request for every three."""

        async def attempt(is_retry: bool) -> tuple[Inode, list[bytes]]:
            inode = await self._walk(process, path.split(b"/") if path else [], is_retry)
            _require_kind(inode, is_directory=True)
            await self._stat(process, inode)
            handle = await self._ask(self.file_system.open_directory, process, inode.node)
            try:
                return inode, [leaf async for leaf in leaves(inode, handle) if leaf not in (b".", b"..")]
            finally:
                self.file_system.release_directory(handle)

        async def leaves(inode: Inode, handle: int) -> AsyncIterator[bytes]:
            offset = 0
            while True:
                async with inode.lock.held(is_shared=True):
                    asked = next(self._ticks)
                    room = iter(range(1, 4))
                    fits = partial(lambda room, _: bool(next(room, 0)), room)
                    if not (entries := await self._ask(self.file_system.read_directory, handle, offset, fits)):
                        return
                    for entry in entries:
                        if entry.stat.node and entry.leaf not in (b".", b".."):
                            with suppress(OSError):
                                self._enter(process, (inode.node, entry.leaf), entry.stat, asked)
                for entry in entries:
                    offset = entry.next_offset
                    yield entry.leaf

        return await self._resolving(process, attempt)

    async def open(self, process: Process, path: bytes, flags: int) -> OpenFile:
        """Open a file, and perhaps create or truncate it."""

        async def attempt(is_retry: bool) -> OpenFile:
            parent, leaf = await self._parent(process, path, is_retry)
            async with parent.lock.held(is_shared=not flags & os.O_CREAT):
                inode = await self._find(process, parent, leaf, is_forced=is_retry or bool(flags & os.O_EXCL))
                if inode is None and flags & os.O_CREAT:
                    create = self.file_system.create
                    stat, opened = await self._ask(create, process, parent.node, leaf, S_IFREG | 0o666, flags)
                    return await finish(self._enter(process, (parent.node, leaf), stat, next(self._ticks)), opened)
            if flags & os.O_EXCL:
                raise _error(errno.EEXIST)
            inode = _existing(inode)
            if not S_ISREG((await self._stat(process, inode)).mode):
                raise _error(errno.EISDIR)
            opened = await self._ask(self.file_system.open, process, inode.node, flags & ~os.O_CREAT)
            return await finish(inode, opened)

        async def finish(inode: Inode, opened: Opened) -> OpenFile:
            if flags & os.O_TRUNC:
                inode.size = 0
                self.drop_stat(inode.node)
            if flags & os.O_TRUNC or not opened.keeps_content:
                await self._drop_page(inode)
            self._in_use[file := OpenFile(process, inode, opened, flags)] = [inode]
            return file

        return await self._resolving(process, attempt)

    # System calls with open files

    async def read(self, file: OpenFile) -> bytes:
        """Return the whole content."""
        inode = file.inode
        read = partial(self._ask, self.file_system.read, file.opened.handle, 0, PAGE_BYTES)
        if file.opened.is_direct:
            return await read()
        await self._stat(file.process, inode)
        async with inode.page_lock.held():
            if inode.page is None and inode.size:
                changed = inode.changed
                inode.page = await read()
                if len(inode.page) < inode.size and inode.changed == changed:
                    inode.size = len(inode.page)
                    inode.changed = next(self._ticks)
            return (inode.page or b"").ljust(inode.size, b"\0")[: inode.size]

    async def write(self, file: OpenFile, offset: int, data: bytes) -> None:
        """See pwrite(2), which ignores the offset with O_APPEND."""
        inode = file.inode
        is_append = bool(file.flags & os.O_APPEND)
        async with inode.lock.held():
            if not file.opened.is_direct:
                await self._stat(file.process, inode)
            offset = inode.size if is_append else offset
            async with inode.page_lock.held():
                page, inode.page = inode.page, None
                await self._ask(self.file_system.write, file.opened.handle, offset, data, is_append=is_append)
                if page is not None and not file.opened.is_direct:
                    inode.page = page.ljust(offset, b"\0")[:offset] + data + page[offset + len(data) :]
            inode.size = max(inode.size, offset + len(data))
            self.drop_stat(inode.node)

    async def truncate(self, file: OpenFile, size: int) -> None:
        """See ftruncate(2)."""
        inode = file.inode
        change = StatChange(size=size)
        async with inode.lock.held():
            stat = await self._ask(self.file_system.set_stat, file.process, inode.node, change, file.opened.handle)
            self._update(inode, stat, next(self._ticks))

    async def fsync(self, file: OpenFile) -> None:
        """Save a file."""
        async with file.inode.lock.held():
            await self._ask(self.file_system.fsync, file.opened.handle)

    async def lock(self, file: OpenFile, lock: FileLock, wait_seconds: float) -> None:
        """Take a lock. A signal interrupts the wait after ``wait_seconds``."""
        until = self._driver.now() + (wait_seconds or math.inf)
        take = partial(self.file_system.lock, waits=wait_seconds > 0, is_interrupted=lambda: self._driver.now() > until)
        await self._ask(take, file.opened.handle, lock, extra_seconds=wait_seconds)

    async def unlock(self, file: OpenFile, lock: FileLock) -> None:
        """Release a lock."""
        await self._ask(self.file_system.unlock, file.opened.handle, lock)

    async def close(self, file: OpenFile) -> None:
        """Close a file. A process is the owner of its locks, and RELEASE follows in the background."""

        async def release() -> None:
            await self._ask(self.file_system.release, file.opened.handle)
            del self._in_use[file]

        try:
            await self._ask(self.file_system.flush, file.opened.handle, file.process.pid)
        finally:
            self._driver.spawn(release, "release")

    # Caches

    async def drop_caches(self) -> None:
        """Wait until no file is open, and forget every node."""
        while self._in_use or self._invalidations:
            await self._driver.sleep(0.05)
        self._entries.clear()
        self._evict()

    async def _resolving(self, process: Process, attempt: Callable[[bool], Awaitable[T]]) -> T:
        """Make a call, and after ESTALE make it once more without cached names."""
        self._in_use[process] = []
        try:
            try:
                return await attempt(False)
            except OSError as error:
                if error.errno != errno.ESTALE:
                    raise
            return await attempt(True)
        finally:
            del self._in_use[process]
            if self._entries and self._driver.rng.random() < 0.2:  # Memory is short.
                del self._entries[self._driver.rng.choice([*self._entries])]
            self._evict()

    def _evict(self) -> None:
        used = {ROOT, *(inode.node for inodes in self._in_use.values() for inode in inodes)}
        used.update(node for (parent, _), (inode, _) in self._entries.items() for node in (parent, inode.node))
        for node in [node for node in self._inodes if node not in used and not self._driver.has_ended]:
            self.file_system.forget(node, self._inodes.pop(node).lookups)

    async def _parent(self, process: Process, path: bytes, is_retry: bool) -> tuple[Inode, bytes]:
        *leaves, leaf = path.split(b"/")
        parent = await self._walk(process, leaves, is_retry)
        _require_kind(parent, is_directory=True)
        await self._stat(process, parent)  # The kernel checks the mode of every directory on a path.
        return parent, leaf

    async def _walk(self, process: Process, leaves: list[bytes], is_retry: bool) -> Inode:
        if not leaves:
            await self._stat(process, self._inodes[ROOT])
            return self._inodes[ROOT]
        parent, leaf = await self._parent(process, b"/".join(leaves), is_retry)
        if inode := await self._revalidate(process, parent, leaf, is_forced=is_retry):
            return inode
        async with parent.lock.held(is_shared=True):
            return _existing(await self._find(process, parent, leaf, is_forced=is_retry))

    async def _find(self, process: Process, parent: Inode, leaf: bytes, *, is_forced: bool) -> Inode | None:
        if inode := await self._revalidate(process, parent, leaf, is_forced=is_forced):
            return inode
        asked = next(self._ticks)
        try:
            stat = await self._ask(self.file_system.lookup, process, parent.node, leaf)
        except FileNotFoundError:
            return None
        return self._enter(process, (parent.node, leaf), stat, asked)

    async def _revalidate(self, process: Process, parent: Inode, leaf: bytes, *, is_forced: bool) -> Inode | None:
        """Return what a cached name stands for, unless the mount says otherwise."""
        if (name := (parent.node, leaf)) not in self._entries:
            return None
        inode, valid_until = self._entries[name]
        self._in_use[process].append(inode)
        if valid_until > self._driver.now() and not is_forced:
            return inode
        asked = next(self._ticks)
        stat = None
        with suppress(OSError):
            stat = await self._ask(self.file_system.lookup, process, *name)
        is_cached = name in self._entries and self._entries[name][0] is inode
        if stat and stat.node == inode.node:
            inode.lookups += 1
            self._update(inode, stat, asked)
            if is_cached:
                self._entries[name] = inode, self._driver.now() + stat.cache_seconds
            return inode
        if stat:
            self.file_system.forget(stat.node, 1)
        if is_cached:
            del self._entries[name]
        return None

    def _enter(self, process: Process, name: _Name, stat: Stat, asked: int) -> Inode:
        """Count a lookup, and remember its name."""
        inode = self._inodes.setdefault(stat.node, Inode(stat.node, _Lock(self._driver), _Lock(self._driver)))
        inode.lookups += 1
        self._in_use[process].append(inode)
        self._update(inode, stat, asked)
        if S_ISDIR(stat.mode):  # A directory has only one name.
            if stat.node in self._ancestors(name[0]):
                raise _error(errno.ELOOP)
            for other in [other for other, (each, _) in self._entries.items() if each is inode]:
                del self._entries[other]
        self._entries[name] = inode, self._driver.now() + stat.cache_seconds
        return inode

    def _ancestors(self, node: int) -> list[int]:
        """Return a directory's node, and those above it as far as they are cached."""
        parent = next((name[0] for name, (inode, _) in self._entries.items() if inode.node == node), None)
        return [node] if parent is None else [node, *self._ancestors(parent)]

    async def _stat(self, process: Process, inode: Inode, *, is_forced: bool = False) -> Stat:
        if inode.valid_until > self._driver.now() and not is_forced:
            return inode.stat._replace(size=inode.size)
        asked = next(self._ticks)
        stat = await self._ask(self.file_system.stat, process, inode.node)
        self._update(inode, stat, asked)
        return stat

    def _update(self, inode: Inode, stat: Stat, asked: int) -> None:
        known = getattr(inode, "stat", None)
        if known and (known.mode ^ stat.mode) & ~0o7777:
            raise Violation(f"a node changes its type from {known} to {stat}")
        if known and inode.changed > asked:
            return
        if inode.size != stat.size:
            inode.page = None
        inode.stat = stat
        inode.size = stat.size
        inode.changed = next(self._ticks)
        inode.valid_until = self._driver.now() + stat.cache_seconds

    async def _drop_page(self, inode: Inode) -> None:
        async with inode.page_lock.held():
            inode.page = None

    # Requests

    async def _pass(self, us_max: int) -> None:
        if self._driver.rng.random() < 0.5:
            await self._driver.sleep(us_max ** self._driver.rng.random() / 1e6)

    async def _ask(
        self, request: Callable[..., Awaitable[T]], *arguments: object, extra_seconds: float = 0, **options: object
    ) -> T:
        """Send a request, and check that it ends within the timeout after the cluster's last answer.

        Time doesn't count while the machine is stalled.
        """
        await self._pass(LATENCY_US_MAX)
        driver = self._driver
        has_ended = False
        asked_us = self._driver.awake_us
        allowed_us = int((self._timeout_seconds + extra_seconds + SLACK_SECONDS) * 1e6)

        def check() -> None:
            if not (has_ended or driver.has_ended):
                left_us = max(asked_us, self.answered_us) + allowed_us - driver.awake_us
                if left_us <= 0:
                    name = getattr(request, "__name__", "lock")
                    raise Violation(f"{name}{arguments} exceeds the timeout of {self._timeout_seconds} s")
                driver.loop.after(left_us, check)

        check()
        try:
            reply = await request(*arguments, **options)
        finally:
            has_ended = True
        await self._pass(LATENCY_US_MAX)
        return reply


def _existing(inode: Inode | None) -> Inode:
    if inode is None:
        raise _error(errno.ENOENT)
    return inode


def _require_kind(inode: Inode, *, is_directory: bool) -> None:
    if S_ISDIR(inode.stat.mode) != is_directory:
        raise _error(errno.ENOTDIR if is_directory else errno.EISDIR)
