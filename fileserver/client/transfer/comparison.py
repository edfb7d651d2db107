"""Finds out whether a local and a remote file are the same.

Size and time never decide alone: clocks tick coarsely, builds set fixed times, and a whole batch has one date.
"""

from __future__ import annotations

import os
import stat
from contextlib import suppress
from io import FileIO
from typing import Final

from fileserver.client.errors import GoneError, NoSuchFileError
from fileserver.client.transfer.checksums import FASTEST, Checksum, Digests
from fileserver.client.transfer.local import LocalFile
from fileserver.client.transfer.parallel import SMALL_BYTES
from fileserver.client.transfer.remote import RemoteFile
from fileserver.client.transfer.transfer import Transfer

_COMPARED_BYTES_MAX: Final = 1 << 20
"""Without a checksum, content up to this size is downloaded for each comparison."""
_MEMO: Final = "user.quintet.checksum"
"""The extended attribute of a local file that remembers the checksum of a remote version which has none."""
_COARSEST_TICK_NS: Final = 2 * 10**9
"""The resolution of FAT."""


def has_same_time(transfer: Transfer, local: LocalFile, remote: RemoteFile) -> bool:
    """Return whether the times agree, as far as the cluster knows them and the file system can hold them."""
    if remote.mtime_ns is None or remote.mtime_ns == local.mtime_ns:
        return True
    return is_foreign(transfer, local) and abs(remote.mtime_ns - local.mtime_ns) < _COARSEST_TICK_NS


def is_foreign(transfer: Transfer, local: LocalFile) -> bool:
    """Return whether a file's mode is probably made up, and its time rounded."""
    return transfer.directory.file_systems.is_foreign(local.device)


async def has_same_content(
    transfer: Transfer, path: bytes, local: LocalFile, remote: RemoteFile, *, may_download: bool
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
            return await _has_same_bytes(transfer, path, remote, may_download=may_download)
    return False


async def _has_same_bytes(transfer: Transfer, path: bytes, remote: RemoteFile, *, may_download: bool) -> bool:
    expected = remote.checksum
    if needs_memo(remote):
        with transfer.directory.read(path) as file:
            expected = _recall(file, remote)
            if expected is None and may_download:
                expected = await downloaded_checksum(transfer, remote)
                if not transfer.rules.is_dry_run:
                    remember(file, remote, expected)
    elif expected is None:  # Hundreds of small files wait for their replies at a time, so none is open meanwhile.
        expected = await downloaded_checksum(transfer, remote)
    if expected is None:
        return False
    with transfer.directory.read(path) as file:
        digests = await Digests([expected.algorithm]).add_file(file, remote.size_bytes)
    return digests.checksum(expected.algorithm) == expected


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
