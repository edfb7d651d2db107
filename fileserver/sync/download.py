"""Copies a folder or file of the cluster into a local directory, as it was at one instant."""

from __future__ import annotations

import errno
import stat
from collections.abc import Iterable
from contextlib import suppress
from io import FileIO
from typing import Final

from fileserver.client import GoneError, NoSuchFileError
from fileserver.sync.local import LocalFile, ancestors_of, is_plain, parent_of
from fileserver.sync.remote import RemoteFile
from fileserver.sync.transfer import SMALL_BYTES, Meter, Transfer, has_metadata, reason_for

_ATTEMPTS: Final = 5


class Download:
    """Runs of ``get`` with the same source and target."""

    def __init__(self, transfer: Transfer) -> None:
        self.has_changed = False
        """Whether anything local was changed since the caller has reset this."""
        self._transfer: Final = transfer
        self._directory: Final = transfer.directory
        self._report: Final = transfer.report
        self._local: dict[bytes, LocalFile] = {}
        self._remote: dict[bytes, RemoteFile] = {}
        self._known: dict[bytes, tuple[RemoteFile, LocalFile | None]] = {}
        """Pairs that were found to be the same. Later runs needn't read them again."""
        self._outdated: list[bytes] = []
        self._is_complete = True
        self._has_existed = False

    async def run(self) -> bool:
        """Download what differs. Return whether the directory now has one instant's files, except impossible ones.

        Raises:
            NoSuchFileError: the source has never existed. A typing error mustn't empty the target.
            ClientError: the cluster has failed.
            OSError: the target can't be opened.
        """
        for _ in range(_ATTEMPTS):
            await self._attempt()
            if not self._outdated:
                break
        for path in self._outdated:
            self._fail(path, "it keeps changing, and the cluster's history is too short to read an earlier version")
        return self._is_complete

    async def _attempt(self) -> None:
        transfer = self._transfer
        listed = await transfer.remote_files()
        self._has_existed |= bool(listed)
        if not self._has_existed:
            raise NoSuchFileError(f"there is no such file or folder: {transfer.path.decode()}")
        self._outdated, self._is_complete = [], True
        self._local = self._scan()
        self._remote = self._possible(listed)
        self._known = {path: pair for path, pair in self._known.items() if path in self._remote}
        parents = _parents_of(self._remote)
        directories = parents | {path for path in self._remote if path.endswith(b"/")}
        extra = [path for path in self._local if path and path not in self._remote and path not in directories]
        if transfer.deletes:
            wanted = self._remote.keys() | directories
            self._delete([path for path in extra if _is_in_the_way(path, wanted)])
        blocked = self._make_directories(directories, parents)
        sizes = {
            path: file.size_bytes
            for path, file in self._remote.items()
            if path not in directories and parent_of(path) not in blocked
        }
        self._is_complete &= await transfer.for_each(sizes, self._get)
        if transfer.deletes and not self._outdated:
            self._delete([path for path in extra if path in self._local])
        for path in sorted(directories - parents - blocked):
            self._finish_empty_directory(path)

    def _scan(self) -> dict[bytes, LocalFile]:
        name, is_dry_run = self._transfer.file_name, self._transfer.is_dry_run
        with suppress(*([FileNotFoundError] if is_dry_run else [])):
            self._directory.open(create=not is_dry_run)
        tree = self._directory.scan(recursive=name is None)
        if not is_dry_run:
            self._directory.remove_stale(tree.temporary)
        if name is not None:
            file = self._directory.find(name)
            return {} if file is None else {name + b"/" * stat.S_ISDIR(file.mode): file}
        if self._transfer.deletes:  # Otherwise unreadable directories such as lost+found are none of our business.
            for path, error in tree.errors.items():
                self._report.failed(path, reason_for(error))
                if path:
                    del tree.files[path]
        return tree.files

    def _possible(self, listed: dict[bytes, RemoteFile]) -> dict[bytes, RemoteFile]:
        """Return the files that a file system can hold, and report the others."""
        refused = {path: why for path, file in listed.items() if (why := self._why_not(path, file))}
        possible = {path: file for path, file in listed.items() if path and path not in refused}
        parents = _parents_of(possible)
        for path in [path for path in possible if path + b"/" in parents or path + b"/" in possible]:
            refused[path] = "a folder has the same name; get this file by itself"
            del possible[path]
        for path, why in refused.items():
            self._report.failed(path, why)
        return possible

    def _why_not(self, path: bytes, file: RemoteFile) -> str | None:
        bytes_max = self._directory.component_bytes_max
        if path and not is_plain(path):
            return "a local path can't have a NUL or a component that is empty, . or ..; get this file by itself"
        if len(path) > bytes_max and (longest := max(map(len, path.split(b"/")))) > bytes_max:
            return f"a component of the path has {longest} bytes; the local file system allows {bytes_max}"
        if file.size_bytes and (not path or path.endswith(b"/")):
            return "its path ends in /, but it has content; read it with the command read"
        return None

    def _make_directories(self, directories: set[bytes], parents: set[bytes]) -> set[bytes]:
        """Create the missing directories, and return those that can't be created."""
        blocked: set[bytes] = set()
        for path in sorted(directories - self._local.keys() - {b""}):
            if parent_of(path) in blocked:
                blocked.add(path)
                continue
            try:
                obstacle = self._local.get(path[:-1])
                if obstacle is not None and not stat.S_ISLNK(obstacle.mode):
                    raise OSError(errno.EEXIST, "a local file is in the way; remove it, or use --delete")
                if not self._transfer.is_dry_run:
                    if obstacle is not None:
                        self._directory.remove(path[:-1])
                    self._directory.make_directory(path)
                self.has_changed |= path not in parents
            except OSError as error:
                self._fail(path, reason_for(error))
                blocked.add(path)
        return blocked

    def _finish_empty_directory(self, path: bytes) -> None:
        local, remote = self._local.get(path), self._remote[path]
        if remote.permissions is not None:  # A later run may have to create files in it.
            remote = remote._replace(permissions=remote.permissions | stat.S_IRWXU)
        try:
            if not self._transfer.is_dry_run and not (local and has_metadata(local, remote)):
                self._directory.set_metadata(path, remote.permissions, remote.mtime_ns)
        except OSError as error:
            self._report.failed(path, reason_for(error))
        else:
            if local is None:
                self._report.changed("get", path, 0)
            else:
                self._report.unchanged()

    async def _get(self, path: bytes, meter: Meter) -> None:
        local, remote = self._local.get(path), self._remote[path]
        if path + b"/" in self._local:
            raise OSError(errno.EISDIR, "a local directory is in the way; remove it, or use --delete")
        if local is not None and not stat.S_ISREG(local.mode):
            if not stat.S_ISLNK(local.mode) or self._transfer.file_name is not None:
                raise OSError(errno.EEXIST, "a local link, device, pipe or socket is in the way; remove it")
            local = None
        if local is not None and await self._is_same(path, local, remote):
            self._known[path] = remote, local
            self._report.unchanged()
            return
        if not self._transfer.is_dry_run:
            try:
                await self._fetch(path, remote, local, meter)
            except (GoneError, NoSuchFileError):
                self._outdated.append(path)
                return
            self._known[path] = remote, self._directory.find(path)
        self.has_changed = True
        self._report.changed("get", path, remote.size_bytes)

    async def _is_same(self, path: bytes, local: LocalFile, remote: RemoteFile) -> bool:
        with suppress(PermissionError):  # A file that can't be read can still be replaced.
            return self._known.get(path) == (remote, local) or await self._transfer.is_same(path, local, remote)
        return False

    async def _fetch(self, path: bytes, remote: RemoteFile, local: LocalFile | None, meter: Meter) -> None:
        client = self._transfer.client
        permissions = local.mode if remote.permissions is None and local is not None else remote.permissions
        replacing = self._directory.replacing(path, permissions, remote.mtime_ns)
        if remote.size_bytes <= SMALL_BYTES:
            content = (await client.read(remote.name, version=remote.version)).content
            with replacing as file:
                _Sink(file, meter).write(content)
        else:
            with replacing as file:
                await client.read_into(remote.name, _Sink(file, meter), version=remote.version)

    def _delete(self, paths: list[bytes]) -> None:
        for path in reversed(paths):
            try:
                if not self._transfer.is_dry_run:
                    self._directory.remove(path)
            except OSError as error:
                self._fail(path, f"it can't be deleted: {reason_for(error)}")
            else:
                file = self._local.pop(path)
                self.has_changed = True
                self._report.changed("delete", path, file.size_bytes if stat.S_ISREG(file.mode) else 0)

    def _fail(self, path: bytes, why: str) -> None:
        self._is_complete = False
        self._report.failed(path, why)


def _parents_of(paths: Iterable[bytes]) -> set[bytes]:
    parents = {b""}
    for path in paths:
        for parent in ancestors_of(path):
            if parent in parents:
                break
            parents.add(parent)
    return parents


def _is_in_the_way(path: bytes, wanted: set[bytes]) -> bool:
    """Return whether a file has the name of a wanted directory, or is (in) a directory with that of a wanted file."""
    return path + b"/" in wanted or any(
        each.endswith(b"/") and each[:-1] in wanted for each in (path, *ancestors_of(path))
    )


class _Sink:
    """A file that is being downloaded."""

    def __init__(self, file: FileIO, meter: Meter) -> None:
        self._file: Final = file
        self._meter: Final = meter
        self._position = 0

    def write(self, data: bytes, /) -> None:
        """Write all of the bytes."""
        self._position += len(data)
        while data:
            data = data[self._file.write(data) :]
        self._meter.reach(self._position)
