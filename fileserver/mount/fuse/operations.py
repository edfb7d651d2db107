"""Turns each request of the kernel into a call of the file system, and its result into the body of the reply.

Every other request gets ENOSYS, after which the kernel doesn't ask again. It then refuses extended attributes,
``fallocate`` and ``O_TMPFILE`` as not supported, copies and seeks by itself, and lets ``fsync`` of a directory succeed.
The latter is right because changes of names are durable when they return.
"""

from __future__ import annotations

import errno
import fcntl
import os
import time
from collections.abc import Callable, Coroutine
from stat import S_IFDIR, S_IFLNK, S_IMODE
from typing import TYPE_CHECKING, Any, Final

from fileserver.mount.fuse import wire
from fileserver.mount.fuse.appends import CachedAppends
from fileserver.mount.fuse.wire import MalformedError, Opcode, names_in
from fileserver.mount.interface import FileLock, Process, StatChange

if TYPE_CHECKING:
    from fileserver.mount.file_system import FileSystem

_FINDS_NODE: Final = frozenset({Opcode.LOOKUP, Opcode.SYMLINK, Opcode.MKNOD, Opcode.MKDIR, Opcode.CREATE})


class FuseRequest:
    """A request that needs a reply."""

    __slots__ = ("body", "gid", "is_interrupted", "node", "number", "opcode", "pid", "uid")

    def __init__(self, message: bytes) -> None:
        """Parse the header. Raises struct.error."""
        self.opcode: int
        self.number: int
        self.node: int
        self.pid: int
        _, self.opcode, self.number, self.node, self.uid, self.gid, self.pid = wire.REQUEST.unpack_from(message)
        self.body: Final = message[wire.REQUEST.size :]
        self.is_interrupted = False

    @property
    def process(self) -> Process:
        """The caller."""
        return Process(self.pid, self.uid, self.gid)


Handler = Callable[[FuseRequest], Coroutine[Any, Any, bytes | None]]
"""Returns the body of the reply, if the reply has one."""


class Operations:
    """The handlers of requests. They raise OSError for the caller, and other exceptions for malformed requests."""

    def __init__(self, files: FileSystem) -> None:
        self._files: Final = files
        self.appends: Final = CachedAppends(files)
        handlers: dict[Opcode, Handler] = {
            Opcode.LOOKUP: self._lookup,
            Opcode.GETATTR: self._stat,
            Opcode.SETATTR: self._set_stat,
            Opcode.READLINK: self._read_link,
            Opcode.SYMLINK: self._make_link,
            Opcode.MKNOD: self._make_node,
            Opcode.MKDIR: self._make_directory,
            Opcode.UNLINK: self._unlink,
            Opcode.RMDIR: self._remove_directory,
            Opcode.RENAME: self._rename,
            Opcode.RENAME2: self._rename,
            Opcode.LINK: _refusal(errno.EPERM),
            Opcode.OPEN: self._open,
            Opcode.CREATE: self._create,
            Opcode.READ: self._read,
            Opcode.WRITE: self._write,
            Opcode.FLUSH: self._flush,
            Opcode.FSYNC: self._fsync,
            Opcode.RELEASE: self._release,
            Opcode.OPENDIR: self._open_directory,
            Opcode.READDIRPLUS: self._read_directory,
            Opcode.RELEASEDIR: self._release_directory,
            Opcode.STATFS: self._space,
            Opcode.GETLK: self._test_lock,
            Opcode.SETLK: self._set_lock,
            Opcode.SETLKW: self._set_lock,
            Opcode.IOCTL: _refusal(errno.ENOTTY),
        }
        self.handlers: Final = {int(opcode): handler for opcode, handler in handlers.items()}
        self.last_handlers: Final[dict[int, Handler]] = {Opcode.WRITE: self._write_if_mapped}
        """The handlers that remain while the mount ends."""

    def forget(self, request: FuseRequest) -> None:
        """Handle FORGET or BATCH_FORGET, which get no reply."""
        if request.opcode == Opcode.FORGET:
            self._files.forget(request.node, *wire.NUMBER.unpack_from(request.body))
        else:
            for node, count in wire.FORGET_ONE.iter_unpack(request.body[8:]):
                self._files.forget(node, count)

    async def undo(self, request: FuseRequest, reply: bytes) -> None:
        """Give back the handle and the lookups in a reply that the kernel never got."""
        if request.opcode in {Opcode.OPEN, Opcode.CREATE}:
            handle, _ = wire.OPEN_OUT.unpack(reply[-wire.OPEN_OUT.size :])
            await self._files.release(handle)
        elif request.opcode == Opcode.OPENDIR:
            handle, _ = wire.OPEN_OUT.unpack(reply)
            self._files.release_directory(handle)
        elif request.opcode == Opcode.READDIRPLUS:
            for node in wire.nodes_in_listing(reply):
                self._files.forget(node, 1)
        if request.opcode in _FINDS_NODE:
            (node,) = wire.NUMBER.unpack_from(reply)
            self._files.forget(node, 1)

    # Names

    async def _lookup(self, request: FuseRequest) -> bytes:
        (leaf,) = names_in(request.body, 0, 1)
        return wire.encode_entry(await self._files.lookup(request.process, request.node, leaf))

    async def _make_link(self, request: FuseRequest) -> bytes:
        leaf, target = names_in(request.body, 0, 2)
        made = await self._files.make(request.process, request.node, leaf, S_IFLNK | 0o777, target=target)
        return wire.encode_entry(made)

    async def _make_node(self, request: FuseRequest) -> bytes:
        mode, device = wire.MKNOD_IN.unpack_from(request.body)
        (leaf,) = names_in(request.body, wire.MKNOD_IN.size, 1)
        return wire.encode_entry(await self._files.make(request.process, request.node, leaf, mode, device=device))

    async def _make_directory(self, request: FuseRequest) -> bytes:
        (mode,) = wire.MKDIR_IN.unpack_from(request.body)
        (leaf,) = names_in(request.body, wire.MKDIR_IN.size, 1)
        return wire.encode_entry(await self._files.make(request.process, request.node, leaf, S_IFDIR | S_IMODE(mode)))

    async def _unlink(self, request: FuseRequest) -> None:
        (leaf,) = names_in(request.body, 0, 1)
        await self._files.unlink(request.process, request.node, leaf)

    async def _remove_directory(self, request: FuseRequest) -> None:
        (leaf,) = names_in(request.body, 0, 1)
        await self._files.remove_directory(request.process, request.node, leaf)

    async def _rename(self, request: FuseRequest) -> None:
        if request.opcode == Opcode.RENAME2:
            new_parent, flags = wire.RENAME2_IN.unpack_from(request.body)
            start = wire.RENAME2_IN.size
        else:
            (new_parent,) = wire.NUMBER.unpack_from(request.body)
            flags = 0
            start = wire.NUMBER.size
        if flags & ~wire.RENAME_NOREPLACE:
            raise OSError(errno.EINVAL, "exchanges and whiteouts aren't supported")
        leaf, new_leaf = names_in(request.body, start, 2)
        await self._files.rename(request.process, request.node, leaf, new_parent, new_leaf, may_replace=not flags)

    # Nodes

    async def _stat(self, request: FuseRequest) -> bytes:
        return wire.encode_stat(await self._files.stat(request.process, request.node))

    async def _set_stat(self, request: FuseRequest) -> bytes:
        given, handle, size, atime, mtime, atime_ns, mtime_ns, mode, uid, gid = wire.SETATTR_IN.unpack_from(
            request.body
        )
        if given & wire.SET_SIZE and given & wire.SET_MTIME_NOW:  # Truncating dates the file anyway.
            given &= ~wire.SET_MTIME
        now = time.time_ns()
        atime_ns = now if given & wire.SET_ATIME_NOW else atime * 10**9 + atime_ns
        mtime_ns = now if given & wire.SET_MTIME_NOW else mtime * 10**9 + mtime_ns
        change = StatChange(
            mode=mode if given & wire.SET_MODE else None,
            uid=uid if given & wire.SET_UID else None,
            gid=gid if given & wire.SET_GID else None,
            size=size if given & wire.SET_SIZE else None,
            atime_ns=atime_ns if given & wire.SET_ATIME else None,
            mtime_ns=mtime_ns if given & wire.SET_MTIME else None,
        )
        handle = handle if given & wire.SET_HANDLE else None
        return wire.encode_stat(await self._files.set_stat(request.process, request.node, change, handle))

    async def _read_link(self, request: FuseRequest) -> bytes:
        return await self._files.read_link(request.node)

    async def _space(self, request: FuseRequest) -> bytes:
        return wire.encode_space(await self._files.space(request.node))

    # Open files

    async def _open(self, request: FuseRequest) -> bytes:
        (flags,) = wire.FLAGS.unpack_from(request.body)
        return wire.encode_opened(await self._files.open(request.process, request.node, flags))

    async def _create(self, request: FuseRequest) -> bytes:
        flags, mode = wire.CREATE_IN.unpack_from(request.body)
        (leaf,) = names_in(request.body, wire.CREATE_IN.size, 1)
        stat, opened = await self._files.create(request.process, request.node, leaf, mode, flags)
        return wire.encode_entry(stat) + wire.encode_opened(opened)

    async def _read(self, request: FuseRequest) -> bytes:
        handle, offset, size, _, _ = wire.IO_IN.unpack_from(request.body)
        return await self._files.read(handle, offset, size)

    async def _write(self, request: FuseRequest) -> bytes:
        handle, offset, size, write_flags, flags = wire.IO_IN.unpack_from(request.body)
        data = request.body[wire.IO_IN.size :]
        if len(data) != size:
            raise MalformedError(f"a write of {size} bytes has {len(data)}")
        if write_flags & wire.WRITE_FROM_CACHE:
            await self._files.write_late(handle, offset, data)
        elif flags & os.O_APPEND and not write_flags & wire.WRITE_IS_DIRECT:
            await self.appends.append(request.node, request.pid, handle, offset, data)
        else:
            await self.appends.finish(request.node)
            await self._files.write(handle, offset, data, is_append=bool(flags & os.O_APPEND))
            if flags & os.O_DSYNC and write_flags & wire.WRITE_IS_DIRECT:  # The kernel may send no FSYNC for these.
                await self._files.fsync(handle)
        return wire.WRITE_OUT.pack(size)

    async def _write_if_mapped(self, request: FuseRequest) -> bytes:
        _, _, _, write_flags, _ = wire.IO_IN.unpack_from(request.body)
        if not write_flags & wire.WRITE_FROM_CACHE:
            raise OSError(errno.ENOTCONN, "the mount is ending")
        return await self._write(request)

    async def _flush(self, request: FuseRequest) -> None:
        handle, _, owner = wire.RELEASE_IN.unpack_from(request.body)
        await self._files.flush(handle, owner)

    async def _fsync(self, request: FuseRequest) -> None:
        await self._files.fsync(*wire.NUMBER.unpack_from(request.body))

    async def _release(self, request: FuseRequest) -> None:
        await self._files.release(*wire.NUMBER.unpack_from(request.body))

    # Open directories

    async def _open_directory(self, request: FuseRequest) -> bytes:
        return wire.OPEN_OUT.pack(await self._files.open_directory(request.process, request.node), 0)

    async def _read_directory(self, request: FuseRequest) -> bytes:
        handle, offset, size, _, _ = wire.IO_IN.unpack_from(request.body)
        room: int = size

        def fits(leaf: bytes) -> bool:
            nonlocal room
            room -= wire.listed_bytes(len(leaf))
            return room >= 0

        return wire.encode_listing(await self._files.read_directory(handle, offset, fits))

    async def _release_directory(self, request: FuseRequest) -> None:
        self._files.release_directory(*wire.NUMBER.unpack_from(request.body))

    # Locks

    async def _test_lock(self, request: FuseRequest) -> bytes:
        handle, lock, _ = _lock_in(request)
        if (other := await self._files.test_lock(handle, lock)) is None:
            return wire.LOCK_OUT.pack(0, 0, fcntl.F_UNLCK, 0)
        kind = fcntl.F_WRLCK if other.is_exclusive else fcntl.F_RDLCK
        return wire.LOCK_OUT.pack(other.start, other.last, kind, other.pid)

    async def _set_lock(self, request: FuseRequest) -> None:
        handle, lock, kind = _lock_in(request)
        if kind == fcntl.F_UNLCK:
            await self._files.unlock(handle, lock)
        else:
            waits = request.opcode == Opcode.SETLKW
            await self._files.lock(handle, lock, waits=waits, is_interrupted=lambda: waits and request.is_interrupted)


def _lock_in(request: FuseRequest) -> tuple[int, FileLock, int]:
    """Return the handle, the lock and its type."""
    handle, owner, start, last, kind, pid, flags = wire.LOCK_IN.unpack_from(request.body)
    is_exclusive = kind == fcntl.F_WRLCK
    is_flock = bool(flags & wire.LOCK_IS_FLOCK)
    return handle, FileLock(owner, is_exclusive, start, last, is_flock, pid), kind


def _refusal(number: int) -> Handler:
    async def refuse(_request: FuseRequest) -> bytes:
        raise OSError(number, os.strerror(number))

    return refuse
