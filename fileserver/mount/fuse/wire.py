"""The messages on ``/dev/fuse``, as ``linux/fuse.h`` declares them. Numbers are in the machine's byte order.

A layout of a request ends after the last field that we need, unless a name or data follows.
"""

from __future__ import annotations

from collections.abc import Iterator
from enum import IntEnum, IntFlag
from struct import Struct
from typing import Final

from fileserver.mount.interface import LEAF_BYTES_MAX, DirectoryEntry, Opened, Space, Stat

MAJOR: Final = 7
MINOR: Final = 39
MINOR_MIN: Final = 28
"""Linux 4.20. Earlier kernels cut an append of 128 KiB in two."""
WRITE_BYTES_MAX: Final = 1024 * 1024
REQUEST_BYTES_MAX: Final = WRITE_BYTES_MAX + 4096
_BLOCK_BYTES: Final = 4096
_PREFERRED_IO_BYTES: Final = 64 * 1024
_BILLION: Final = 1_000_000_000


class Opcode(IntEnum):
    """The requests that we know."""

    LOOKUP = 1
    FORGET = 2
    GETATTR = 3
    SETATTR = 4
    READLINK = 5
    SYMLINK = 6
    MKNOD = 8
    MKDIR = 9
    UNLINK = 10
    RMDIR = 11
    RENAME = 12
    LINK = 13
    OPEN = 14
    READ = 15
    WRITE = 16
    STATFS = 17
    RELEASE = 18
    FSYNC = 20
    FLUSH = 25
    INIT = 26
    OPENDIR = 27
    RELEASEDIR = 29
    GETLK = 31
    SETLK = 32
    SETLKW = 33
    CREATE = 35
    INTERRUPT = 36
    IOCTL = 39
    BATCH_FORGET = 42
    READDIRPLUS = 44
    RENAME2 = 45


class Feature(IntFlag):
    """What the kernel offers in INIT, and the reply accepts."""

    ASYNC_READ = 1 << 0
    POSIX_LOCKS = 1 << 1
    ATOMIC_O_TRUNC = 1 << 3
    BIG_WRITES = 1 << 5
    FLOCK_LOCKS = 1 << 10
    DO_READDIRPLUS = 1 << 13
    PARALLEL_DIROPS = 1 << 18
    MAX_PAGES = 1 << 22
    INIT_EXT = 1 << 30
    HAS_EXPIRE_ONLY = 1 << 35
    DIRECT_IO_ALLOW_MMAP = 1 << 36


SET_MODE: Final = 1 << 0
SET_UID: Final = 1 << 1
SET_GID: Final = 1 << 2
SET_SIZE: Final = 1 << 3
SET_ATIME: Final = 1 << 4
SET_MTIME: Final = 1 << 5
SET_HANDLE: Final = 1 << 6
SET_ATIME_NOW: Final = 1 << 7
SET_MTIME_NOW: Final = 1 << 8
WRITE_FROM_CACHE: Final = 1
WRITE_IS_DIRECT: Final = 2
"""``FUSE_WRITE_LOCKOWNER``, which the kernel sets for the writes that bypass its cache."""
LOCK_IS_FLOCK: Final = 1
RENAME_NOREPLACE: Final = 1
_OPEN_DIRECT_IO: Final = 1
_OPEN_KEEP_CACHE: Final = 2
_NOTIFY_INVAL_INODE: Final = 2
_NOTIFY_INVAL_ENTRY: Final = 3
_NOTIFY_STORE: Final = 4
_EXPIRE_ONLY: Final = 1

REQUEST: Final = Struct("=IIQQIII4x")
"""Length, opcode, the request's number, node, uid, gid, and the id of the thread."""
REPLY: Final = Struct("=IiQ")
"""Length, the negated error number, and the request's number. A notification has its kind and 0 instead."""
NUMBER: Final = Struct("=Q")
"""A handle, a node, a count or a request's number."""
FLAGS: Final = Struct("=I")
INIT_IN: Final = Struct("=IIII")
"""Major and minor version, bytes to read ahead, and features. With INIT_EXT, `FLAGS` with more features follow."""
FORGET_ONE: Final = Struct("=QQ")
"""Node and count."""
SETATTR_IN: Final = Struct("=I4xQQ8xqq8xII4xI4xII")
"""What to set, handle, size, seconds of atime and mtime, their nanoseconds, mode, uid and gid."""
MKNOD_IN: Final = Struct("=II8x")
"""Mode and device."""
MKDIR_IN: Final = Struct("=I4x")
"""Mode."""
RENAME2_IN: Final = Struct("=QI4x")
"""New parent and flags."""
CREATE_IN: Final = Struct("=II8x")
"""Flags and mode."""
IO_IN: Final = Struct("=QQII8xI4x")
"""Handle, offset, size, the flags of the read or write, and those of the open file."""
RELEASE_IN: Final = Struct("=Q4xIQ")
"""Handle, flags and the owner of locks. FLUSH has the same layout."""
LOCK_IN: Final = Struct("=QQQQIII")
"""Handle, owner, first and last byte, type, pid and flags."""
LOCK_OUT: Final = Struct("=QQII")
"""First and last byte, type and pid."""
WRITE_OUT: Final = Struct("=I4x")
OPEN_OUT: Final = Struct("=QI4x")
_INIT_OUT: Final = Struct("=IIIIHHIIH2xI28x")
_ATTRIBUTES: Final = Struct("=QQQqqqIIIIIIIII4x")
_ENTRY_HEAD: Final = Struct("=Q8xQQ8x")
_STAT_HEAD: Final = Struct("=Q8x")
_DIRECTORY_ENTRY: Final = Struct("=QQII")
_STATFS_OUT: Final = Struct("=QQQQQIII28x")
_INVAL_INODE: Final = Struct("=IiQQqq")
_INVAL_ENTRY: Final = Struct("=IiQQII")
_STORE: Final = Struct("=IiQQQI4x")
ENTRY_BYTES: Final = _ENTRY_HEAD.size + _ATTRIBUTES.size


class MalformedError(ValueError):
    """A request doesn't have the layout of its opcode."""


def names_in(body: bytes, start: int, count: int) -> list[bytes]:
    """Return the names that make up the rest of a request. Raises MalformedError."""
    names = body[start:].split(b"\0")
    unterminated = names.pop()
    if unterminated or len(names) != count or not all(names):
        raise MalformedError(f"expected {count} names, each ending with a zero byte")
    return names


def encode_init(read_ahead_bytes: int, features: int, page_bytes: int) -> bytes:
    """Return the reply to INIT."""
    background_max = 64
    congested_at = 48
    time_step_ns = 1
    return _INIT_OUT.pack(
        MAJOR,
        MINOR,
        read_ahead_bytes,
        features & 0xFFFF_FFFF,
        background_max,
        congested_at,
        WRITE_BYTES_MAX,
        time_step_ns,
        WRITE_BYTES_MAX // page_bytes,
        features >> 32,
    )


def _encode_attributes(stat: Stat) -> bytes:
    _, inode, mode, size, links, uid, gid, device, atime, mtime, ctime, _ = stat
    return _ATTRIBUTES.pack(
        inode, size, (size + 511) // 512,
        atime // _BILLION, mtime // _BILLION, ctime // _BILLION,
        atime % _BILLION, mtime % _BILLION, ctime % _BILLION,
        mode, links, uid, gid, device, _PREFERRED_IO_BYTES,
    )  # fmt: skip


def encode_stat(stat: Stat) -> bytes:
    """Return the reply to GETATTR or SETATTR."""
    return _STAT_HEAD.pack(stat.cache_seconds) + _encode_attributes(stat)


def encode_entry(stat: Stat) -> bytes:
    """Return the reply to a request that finds or makes a name. It begins with the node."""
    return _ENTRY_HEAD.pack(stat.node, stat.cache_seconds, stat.cache_seconds) + _encode_attributes(stat)


def encode_opened(opened: Opened) -> bytes:
    """Return the reply to OPEN. It begins with the handle."""
    flags = 0
    if opened.is_direct:
        flags |= _OPEN_DIRECT_IO
    if opened.keeps_content:
        flags |= _OPEN_KEEP_CACHE
    return OPEN_OUT.pack(opened.handle, flags)


def listed_bytes(leaf_bytes: int) -> int:
    """Return how many bytes a name of this length takes in the reply to READDIRPLUS."""
    padding = -leaf_bytes % 8
    return ENTRY_BYTES + _DIRECTORY_ENTRY.size + leaf_bytes + padding


def encode_listing(entries: list[DirectoryEntry]) -> bytes:
    """Return the reply to READDIRPLUS."""
    parts: list[bytes] = []
    for leaf, next_offset, stat in entries:
        head = _DIRECTORY_ENTRY.pack(stat.inode, next_offset, len(leaf), stat.mode >> 12)
        parts += encode_entry(stat), head, leaf, bytes(-len(leaf) % 8)
    return b"".join(parts)


def nodes_in_listing(listing: bytes) -> Iterator[int]:
    """Yield the nodes that a reply to READDIRPLUS counts as looked up."""
    start = 0
    while start < len(listing):
        (node,) = NUMBER.unpack_from(listing, start)
        if node:
            yield node
        _, _, leaf_bytes, _ = _DIRECTORY_ENTRY.unpack_from(listing, start + ENTRY_BYTES)
        start += listed_bytes(leaf_bytes)


def encode_space(space: Space) -> bytes:
    """Return the reply to STATFS."""
    blocks = space.size_bytes // _BLOCK_BYTES
    free = space.free_bytes // _BLOCK_BYTES
    sizes = (_BLOCK_BYTES, LEAF_BYTES_MAX, _BLOCK_BYTES)
    return _STATFS_OUT.pack(blocks, free, free, space.files, space.free_files, *sizes)


def encode_node_invalidation(node: int, *, with_content: bool) -> bytes:
    """Return the notification that drops a node's attributes, and optionally all of its pages."""
    return _INVAL_INODE.pack(_INVAL_INODE.size, _NOTIFY_INVAL_INODE, 0, node, 0 if with_content else -1, 0)


def encode_extension(node: int, size: int) -> bytes:
    """Return the notification that raises a file's size, by storing no bytes at that offset."""
    return _STORE.pack(_STORE.size, _NOTIFY_STORE, 0, node, size, 0)


def encode_entry_invalidation(parent: int, leaf: bytes, *, only_expires: bool) -> bytes:
    """Return the notification that drops a name. One that only expires stays in use if its next lookup agrees."""
    size = _INVAL_ENTRY.size + len(leaf) + 1
    flags = _EXPIRE_ONLY if only_expires else 0
    head = _INVAL_ENTRY.pack(size, _NOTIFY_INVAL_ENTRY, 0, parent, len(leaf), flags)
    return head + leaf + b"\0"
