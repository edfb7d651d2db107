"""Finds out whether a local and a remote file are the same.

Size and time never decide alone: clocks tick coarsely, builds set fixed times, and a whole batch has one date.
"""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Collection
from contextlib import suppress
from io import FileIO
from typing import TYPE_CHECKING, Final

from fileserver.client.errors import GoneError, NoSuchFileError
from fileserver.client.transfer.checksums import FASTEST, Checksum, Digests
from fileserver.client.transfer.local import LocalFile
from fileserver.client.transfer.parallel import SMALL_BYTES
from fileserver.client.transfer.remote import RemoteFile
from fileserver.client.transfer.transfer import Transfer

if TYPE_CHECKING:
    from fileserver.client.transfer.checksum_cache import ChecksumCache

_COMPARED_BYTES_MAX: Final = 1 << 20
"""Without a checksum, content up to this size is downloaded for each comparison."""
_MEMO: Final = "user.quintet.checksum"
"""The extended attribute of a local file that remembers the checksum of a remote version which has none."""
_COARSEST_TICK_NS: Final = 2 * 10**9
"""The resolution of FAT."""
_HAS_CACHE: Final[bool] = sys.platform == "linux"
_CACHED_FILES_MIN: Final = 100
_CACHED_BYTES_MIN: Final = 1 << 20
"""Below both limits, reading the files is quicker than using the cache."""


def open_cache(transfer: Transfer, files: Collection[LocalFile]) -> ChecksumCache | None:
    """Return the cached checksums of a transfer with these local files; None if the transfer uses no cache."""
    if not _HAS_CACHE or transfer.rules.is_forced:
        return None
    if len(files) < _CACHED_FILES_MIN and sum(file.size_bytes for file in files) < _CACHED_BYTES_MIN:
        return None
    from fileserver.client.transfer.checksum_cache import ChecksumCache  # noqa: PLC0415 - small runs don't need it

    return ChecksumCache(transfer)


def has_same_time(transfer: Transfer, local: LocalFile, remote: RemoteFile) -> bool:
    """Return whether the times agree, as far as the cluster knows them and the file system can hold them."""
    if remote.mtime_ns is None or remote.mtime_ns == local.mtime_ns:
        return True
    return is_foreign(transfer, local) and abs(remote.mtime_ns - local.mtime_ns) < _COARSEST_TICK_NS


def is_foreign(transfer: Transfer, local: LocalFile) -> bool:
    """Return whether a file's mode is probably made up, and its time rounded."""
    return transfer.directory.file_systems.is_foreign(local.device)


async def has_same_content(
    transfer: Transfer,
    cache: ChecksumCache | None,
    path: bytes,
    local: LocalFile,
    remote: RemoteFile,
    *,
    may_download: bool,
) -> bool:
    """Return whether two files or two links are known to have the same content.

    A large file without a checksum is in doubt. With ``may_download``, it is compared, and the result is remembered.
    """
    if stat.S_ISLNK(local.mode) != remote.is_link:
        return False
    with suppress(GoneError, NoSuchFileError):
        if remote.is_link:
            target = transfer.directory.read_link(path)
            if len(target) != remote.size_bytes:
                return False
            expected = remote.checksum
            if expected is None:
                expected = await downloaded_checksum(transfer, remote)
            return Digests([expected.algorithm], target).checksum(expected.algorithm) == expected
        if local.size_bytes == remote.size_bytes:
            if not has_same_time(transfer, local, remote):
                # The checksum is now the only evidence, and all files that end in their own CRC have the same one.
                remote = remote._replace(checksum=remote.strongest_checksum)
            expected = remote.checksum or await _missing_checksum(transfer, path, remote, may_download=may_download)
            return expected is not None and await _has_checksum(transfer, cache, path, local, expected)
    return False


async def _missing_checksum(
    transfer: Transfer, path: bytes, remote: RemoteFile, *, may_download: bool
) -> Checksum | None:
    """Return the checksum of a remote file that has none stored; None if that would take a forbidden download."""
    if needs_memo(remote):
        with transfer.directory.read(path) as file:
            expected = _recall(file, remote)
            if expected is None and may_download:
                expected = await downloaded_checksum(transfer, remote)
                if not transfer.rules.is_dry_run:
                    remember(file, remote, expected)
        return expected
    # Hundreds of small files wait for their replies at a time, so none is open meanwhile.
    return await downloaded_checksum(transfer, remote)


async def _has_checksum(
    transfer: Transfer, cache: ChecksumCache | None, path: bytes, local: LocalFile, expected: Checksum
) -> bool:
    if cache and cache.confirms(local, expected):
        return True
    with transfer.directory.read(path) as file:
        watched = await cache.watch(file) if cache else None
        digests = await Digests([expected.algorithm]).add_file(file, local.size_bytes)
    if digests.checksum(expected.algorithm) != expected:
        return False
    # Only a file that hasn't changed since the scan is sure to have been read to its end.
    if cache and watched == local:
        cache.add(local, expected)
    return True


async def downloaded_checksum(transfer: Transfer, remote: RemoteFile) -> Checksum:
    """Read a remote file, and return its checksum."""
    digests = Digests([FASTEST])
    if remote.size_bytes <= SMALL_BYTES:
        digests.write((await transfer.client.read(remote.name, version=remote.version)).content)
    else:
        await transfer.client.read_into(remote.name, digests, version=remote.version)
    return digests.checksum(FASTEST)


def needs_memo(remote: RemoteFile) -> bool:
    """Return whether comparing a file would otherwise take a long download each time."""
    return remote.checksum is None and remote.size_bytes > _COMPARED_BYTES_MAX


def remember(file: FileIO, remote: RemoteFile, checksum: Checksum) -> None:
    """Note the checksum of a remote version on a local file, if the file system can."""
    if remote.modified_us and hasattr(os, "setxattr"):
        with suppress(OSError):
            os.setxattr(file.fileno(), _MEMO, f"{_identity(remote)} {checksum.text}".encode())


def _recall(file: FileIO, remote: RemoteFile) -> Checksum | None:
    if hasattr(os, "getxattr"):
        with suppress(OSError):
            identity, _, text = os.getxattr(file.fileno(), _MEMO).decode(errors="replace").rpartition(" ")
            if identity == _identity(remote):
                return Checksum(FASTEST, text)
    return None


def _identity(remote: RemoteFile) -> str:
    return f"{remote.version} {remote.modified_us}"
