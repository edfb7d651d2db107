"""Copies a local tree or file into the cluster. Each file is one write, so an interruption leaves none half done."""

from __future__ import annotations

import errno
import os
import stat
from contextlib import suppress
from io import FileIO
from typing import Final

from crc32c import crc32c

from fileserver.client import NoSuchFileError, VersionError
from fileserver.model.files import PATH_BYTES_MAX
from fileserver.model.names import name_of
from fileserver.sync.local import LocalFile, Tree, ancestors_of, parent_of
from fileserver.sync.metadata import attributes_for
from fileserver.sync.remote import RemoteFile
from fileserver.sync.transfer import SMALL_BYTES, Meter, Transfer, checksum_of, has_metadata, reason_for

_KINDS: Final = {
    stat.S_IFLNK: "a symbolic link",
    stat.S_IFIFO: "a named pipe",
    stat.S_IFSOCK: "a socket",
    stat.S_IFCHR: "a device",
    stat.S_IFBLK: "a device",
}


class Upload:
    """One run of ``put``."""

    def __init__(self, transfer: Transfer) -> None:
        self._transfer: Final = transfer
        self._report: Final = transfer.report
        self._local: dict[bytes, LocalFile] = {}
        self._remote: dict[bytes, RemoteFile] = {}

    async def run(self) -> None:
        """Upload what differs, and then delete. Raises ClientError and OSError."""
        tree = self._scan()
        self._local, self._remote = tree.files, await self._transfer.remote_files()
        refused = {path: reason_for(error) for path, error in tree.errors.items()}
        refused |= dict.fromkeys(tree.temporary, "it is an unfinished download")
        refused |= {path: why for path, file in tree.files.items() if (why := self._why_not(path, file))}
        for path, why in refused.items():
            if refused.keys().isdisjoint(ancestors_of(path)):
                self._report.failed(path, why)
        accepted = [path for path in tree.files if path not in refused]
        parents = {parent_of(path) for path in accepted if path}
        sizes = {
            path: 0 if _is_directory(path) else tree.files[path].size_bytes
            for path in accepted
            if path not in parents and self._transfer.remote_path(path)
        }
        is_complete = await self._transfer.for_each(sizes, self._put)
        # After a failure, an extra file may be the only copy of one that was renamed.
        if self._transfer.deletes and (extra := self._extra(refused)):
            if is_complete:
                await self._transfer.for_each(dict.fromkeys(extra, 0), self._delete)
            else:
                self._report.failed(b"", "nothing was deleted, because some files couldn't be uploaded")

    def _scan(self) -> Tree:
        directory, name = self._transfer.directory, self._transfer.file_name
        directory.open()
        if name is None:
            return directory.scan()
        if (file := directory.find(name)) is None:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
        return Tree({name: file}, {}, [])

    def _why_not(self, path: bytes, file: LocalFile) -> str | None:
        if kind := _KINDS.get(stat.S_IFMT(file.mode)):
            return f"it is {kind}; only files and directories can be stored"
        remote_path = self._transfer.remote_path(path)
        try:
            remote_path.decode()
        except UnicodeDecodeError:
            return "the name isn't valid UTF-8; rename it"
        if len(remote_path) > PATH_BYTES_MAX:
            return f"the path would have {len(remote_path):,} bytes; {PATH_BYTES_MAX:,} are allowed"
        return None

    def _extra(self, refused: dict[bytes, str]) -> list[bytes]:
        """Return the remote files that don't exist locally. What is behind a link or unreadable may exist."""
        unknown = {path if _is_directory(path) else path + b"/" for path in refused}
        return [
            path
            for path in self._remote
            if path not in self._local and path not in unknown and unknown.isdisjoint(ancestors_of(path))
        ]

    async def _put(self, path: bytes, meter: Meter) -> None:
        transfer, local, remote = self._transfer, self._local[path], self._remote.get(path)
        is_directory = _is_directory(path)
        if remote is not None and (
            has_metadata(local, remote) and not remote.size_bytes
            if is_directory
            else self._has_same_executable_bit(local, remote) and await transfer.is_same(path, local, remote)
        ):
            self._report.unchanged()
            return
        if not transfer.is_dry_run:
            if is_directory:
                await self._write(path, b"", local, crc32c(b""))
            else:
                with transfer.directory.read(path) as file:
                    source = _Source(file, meter)
                    local = source.described
                    if local.size_bytes <= SMALL_BYTES:
                        content = source.read_whole()
                        file.close()  # Hundreds of files wait for their replies at a time.
                        await self._write(path, content, local, crc32c(content))
                    else:
                        await self._write(path, source, local, await checksum_of(file, local.size_bytes))
        self._report.changed("put", path, 0 if is_directory else local.size_bytes)

    def _has_same_executable_bit(self, local: LocalFile, remote: RemoteFile) -> bool:
        """A remote file without a mode isn't executable."""
        is_known = remote.permissions is not None or not self._transfer.client.keeps_attributes
        return is_known or not local.mode & stat.S_IXUSR

    async def _write(self, path: bytes, content: bytes | _Source, local: LocalFile, crc: int) -> None:
        client = self._transfer.client
        attributes = attributes_for(local.mtime_ns, local.mode, crc) if client.keeps_attributes else None
        await client.write(name_of(self._transfer.remote_path(path)), content, attributes=attributes)

    async def _delete(self, path: bytes, _: Meter) -> None:
        remote = self._remote[path]
        try:
            if not self._transfer.is_dry_run:
                with suppress(NoSuchFileError):
                    await self._transfer.client.delete(remote.name, remote.version)
        except VersionError:
            self._report.failed(path, "it wasn't deleted, because somebody has just changed it")
        else:
            self._report.changed("delete", path, remote.size_bytes)


def _is_directory(path: bytes) -> bool:
    return not path or path.endswith(b"/")


class _Source:
    """A file that is being uploaded. Reading fails once it has changed, so a mix of two versions is never stored."""

    def __init__(self, file: FileIO, meter: Meter) -> None:
        self._file: Final = file
        self._meter: Final = meter
        self.described: Final = LocalFile.of(os.fstat(file.fileno()))
        self.seek, self.tell, self.seekable = file.seek, file.tell, file.seekable

    def read(self, size: int, /) -> bytes:
        """Return the next piece."""
        piece = self._checked(self._file.read(size))
        self._meter.reach(self._file.tell())
        return piece

    def read_whole(self) -> bytes:
        """Return all of the content."""
        return self._checked(self._file.readall())

    def _checked(self, piece: bytes) -> bytes:
        if LocalFile.of(os.fstat(self._file.fileno())) != self.described:
            raise OSError(errno.EBUSY, "it changed while it was being read; run the command again")
        return piece
