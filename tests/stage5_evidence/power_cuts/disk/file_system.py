"""Answers the kernel's FUSE requests from a tree of inodes in memory."""

from __future__ import annotations

import errno
import itertools
import mmap
import os
import stat
import time
from collections.abc import Callable
from enum import StrEnum
from struct import Struct
from typing import Final

from fileserver.mount.fuse import wire
from fileserver.mount.fuse.operations import FuseRequest
from fileserver.mount.fuse.wire import Feature, Opcode, names_in
from fileserver.mount.interface import ROOT, DirectoryEntry, Space, Stat
from tests.stage5_evidence.power_cuts.disk.inodes import Inode, Metadata

# Quintet's own mount has no use for these two requests.
_FSYNCDIR: Final = 30
_FALLOCATE: Final = 43
_FALLOCATE_IN: Final = Struct("=8xQQI")
"""Offset, length and mode."""

_FEATURES: Final = Feature.ASYNC_READ | Feature.BIG_WRITES | Feature.MAX_PAGES | Feature.DO_READDIRPLUS
_SPACE: Final = Space(size_bytes=64 << 30, free_bytes=64 << 30, files=1 << 24, free_files=1 << 24)
_CACHE_SECONDS: Final = 60
_WITHOUT_REPLY: Final = frozenset({Opcode.FORGET, Opcode.BATCH_FORGET, Opcode.INTERRUPT})

_Handler = Callable[[Inode, bytes], bytes | None]


class Sabotage(StrEnum):
    """The flushes that a lying disk ignores."""

    FILES = "files"
    DIRECTORIES = "directories"


def new_inode(mode: int, link_target: bytes = b"") -> Inode:
    """Return an empty inode with the current time."""
    return Inode(Metadata(mode, time.time_ns(), len(link_target)), link_target)


class FileSystem:
    """One mount. It never forgets a node, since it lasts only until the next power cut."""

    def __init__(self, root: Inode, sabotage: Sabotage | None) -> None:
        self.root: Final = root
        self._sabotage: Final = sabotage
        self._inodes: Final = {ROOT: root}
        self._nodes: Final = {root: ROOT}
        self._handles: Final = itertools.count(1)
        self._listings: Final[dict[int, list[tuple[bytes, Inode]]]] = {}
        self._changes: Final[dict[int, _Handler]] = {
            Opcode.CREATE: self._create,
            Opcode.MKDIR: self._mkdir,
            Opcode.SYMLINK: self._symlink,
            Opcode.LINK: self._link,
            Opcode.UNLINK: self._unlink,
            Opcode.RMDIR: self._unlink,
            Opcode.RENAME: self._rename,
            Opcode.SETATTR: self._setattr,
            Opcode.WRITE: self._write,
            _FALLOCATE: self._fallocate,
            Opcode.FSYNC: self._fsync,
            _FSYNCDIR: self._fsyncdir,
        }
        self._handlers: Final[dict[int, _Handler]] = {
            **self._changes,
            Opcode.INIT: lambda *_: wire.encode_init(wire.WRITE_BYTES_MAX, _FEATURES, mmap.PAGESIZE),
            Opcode.STATFS: lambda *_: wire.encode_space(_SPACE),
            Opcode.LOOKUP: self._lookup,
            Opcode.GETATTR: lambda inode, _: wire.encode_stat(self._stat(inode)),
            Opcode.READLINK: lambda inode, _: inode.link_target,
            Opcode.OPEN: self._open,
            Opcode.READ: self._read,
            Opcode.RELEASE: self._release,
            Opcode.OPENDIR: self._open,
            Opcode.READDIRPLUS: self._readdir,
            Opcode.RELEASEDIR: self._release,
        }

    def is_change(self, request: FuseRequest) -> bool:
        """Return whether a request changes or flushes anything."""
        return request.opcode in self._changes

    def answer(self, request: FuseRequest) -> bytes | None:
        """Execute a request, and return its reply if it needs one."""
        if request.opcode in _WITHOUT_REPLY:
            return None
        handler = self._handlers.get(request.opcode, _unsupported)
        inode = self._inodes.get(request.node, self.root)  # INIT names no node.
        try:
            body = handler(inode, request.body) or b""
        except OSError as error:
            return wire.REPLY.pack(wire.REPLY.size, -(error.errno or errno.EIO), request.number)
        return wire.REPLY.pack(wire.REPLY.size + len(body), 0, request.number) + body

    def flush_everything(self) -> None:
        """Make all changes durable, even on a sabotaged disk."""
        for inode in self._nodes:
            inode.flush()

    def _stat(self, inode: Inode) -> Stat:
        node = self._nodes.setdefault(inode, ROOT + len(self._nodes))
        self._inodes[node] = inode
        mode, mtime_ns, size = inode.metadata
        return Stat(
            node=node,
            inode=node,
            mode=mode,
            size=size,
            links=2 if stat.S_ISDIR(mode) else inode.link_count,
            uid=0,
            gid=0,
            device=0,
            atime_ns=mtime_ns,
            mtime_ns=mtime_ns,
            ctime_ns=mtime_ns,
            cache_seconds=_CACHE_SECONDS,
        )

    # Names. The kernel has already looked them up, so it knows which ones exist.

    def _lookup(self, directory: Inode, body: bytes) -> bytes:
        (name,) = names_in(body, 0, 1)
        if name not in directory.children:
            raise _error(errno.ENOENT)
        return wire.encode_entry(self._stat(directory.children[name]))

    def _add(self, directory: Inode, name: bytes, inode: Inode) -> bytes:
        directory.change_names({name: inode})
        return wire.encode_entry(self._stat(inode))

    def _create(self, directory: Inode, body: bytes) -> bytes:
        _, mode = wire.CREATE_IN.unpack_from(body)
        (name,) = names_in(body, wire.CREATE_IN.size, 1)
        file = new_inode(mode)
        return self._add(directory, name, file) + self._open(file, body)

    def _mkdir(self, directory: Inode, body: bytes) -> bytes:
        (mode,) = wire.MKDIR_IN.unpack_from(body)
        (name,) = names_in(body, wire.MKDIR_IN.size, 1)
        return self._add(directory, name, new_inode(stat.S_IFDIR | mode))

    def _symlink(self, directory: Inode, body: bytes) -> bytes:
        name, target = names_in(body, 0, 2)
        return self._add(directory, name, new_inode(stat.S_IFLNK | 0o777, target))

    def _link(self, directory: Inode, body: bytes) -> bytes:
        (node,) = wire.NUMBER.unpack_from(body)
        (name,) = names_in(body, wire.NUMBER.size, 1)
        return self._add(directory, name, self._inodes[node])

    def _unlink(self, directory: Inode, body: bytes) -> None:
        (name,) = names_in(body, 0, 1)
        _check_is_empty(directory.children[name])
        directory.change_names({name: None})

    def _rename(self, directory: Inode, body: bytes) -> None:
        (node,) = wire.NUMBER.unpack_from(body)
        old_name, new_name = names_in(body, wire.NUMBER.size, 2)
        new_directory = self._inodes[node]
        moved = directory.children[old_name]
        if new_name in new_directory.children:
            _check_is_empty(new_directory.children[new_name])
        if new_directory is directory:
            directory.change_names({old_name: None, new_name: moved})
        else:
            new_directory.change_names({new_name: moved})
            directory.change_names({old_name: None})

    # Content and attributes

    def _open(self, _inode: Inode, _body: bytes) -> bytes:
        return wire.OPEN_OUT.pack(next(self._handles), 0)

    def _release(self, _inode: Inode, body: bytes) -> None:
        (handle,) = wire.NUMBER.unpack_from(body)
        self._listings.pop(handle, None)

    def _read(self, file: Inode, body: bytes) -> bytes:
        _, offset, count, _, _ = wire.IO_IN.unpack_from(body)
        return file.read(offset, count)

    def _readdir(self, directory: Inode, body: bytes) -> bytes:
        handle, offset, free_bytes, _, _ = wire.IO_IN.unpack_from(body)
        if offset == 0:
            self._listings[handle] = list(directory.children.items())
        entries = []
        for next_offset, (name, child) in enumerate(self._listings[handle][offset:], offset + 1):
            free_bytes -= wire.listed_bytes(len(name))
            if free_bytes < 0:
                break
            # The name may have been removed since the listing began, so the kernel mustn't cache it.
            entries.append(DirectoryEntry(name, next_offset, self._stat(child)._replace(node=0)))
        return wire.encode_listing(entries)

    def _write(self, file: Inode, body: bytes) -> bytes:
        _, offset, count, _, _ = wire.IO_IN.unpack_from(body)
        file.write(offset, body[wire.IO_IN.size :])
        file.metadata = file.metadata._replace(mtime_ns=time.time_ns())
        return wire.WRITE_OUT.pack(count)

    def _fallocate(self, file: Inode, body: bytes) -> None:
        offset, count, mode = _FALLOCATE_IN.unpack_from(body)
        if mode:
            raise _error(errno.EOPNOTSUPP)
        file.extend(offset + count)

    def _setattr(self, inode: Inode, body: bytes) -> bytes:
        given, _, size, _, seconds, _, nanoseconds, mode, _, _ = wire.SETATTR_IN.unpack_from(body)
        if given & wire.SET_MODE:
            inode.metadata = inode.metadata._replace(mode=stat.S_IFMT(inode.metadata.mode) | stat.S_IMODE(mode))
        if given & wire.SET_SIZE:
            inode.truncate(size)
        if given & wire.SET_MTIME:
            inode.metadata = inode.metadata._replace(mtime_ns=seconds * 10**9 + nanoseconds)
        return wire.encode_stat(self._stat(inode))

    def _fsync(self, file: Inode, _body: bytes) -> None:
        if self._sabotage is not Sabotage.FILES:
            file.flush()

    def _fsyncdir(self, directory: Inode, _body: bytes) -> None:
        if self._sabotage is not Sabotage.DIRECTORIES:
            directory.flush()


def _unsupported(_inode: Inode, _body: bytes) -> None:
    raise _error(errno.ENOSYS)


def _check_is_empty(inode: Inode) -> None:
    if inode.children:
        raise _error(errno.ENOTEMPTY)


def _error(number: int) -> OSError:
    return OSError(number, os.strerror(number))
