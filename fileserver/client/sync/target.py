"""Changes the local directory of a download, so that a power cut leaves each file with its old or its new content.

A new file is written under a temporary name, flushed, and only then renamed. Small files share a flush. Metadata that
the file system refuses is reported once, and never keeps content from arriving.
"""

from __future__ import annotations

import errno
import os
import stat
import threading
from collections.abc import AsyncIterator, Callable, Collection, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from io import FileIO
from typing import Final, NamedTuple

import anyio
import anyio.to_thread

from fileserver.client.selection.paths import is_directory, last_of, parent_of
from fileserver.client.sync.file_systems import flush_whole
from fileserver.client.sync.local import Directory, LocalFile, temporary_name, writer_of
from fileserver.model.metadata import permissions_of

_FEW_FILES: Final = 16
"""Up to this many are flushed one by one, because flushing a whole file system also waits for other programs' data."""
_GROUP_FILES: Final = 1000
_GROUP_BYTES: Final = 64 << 20
_OPEN_FILES_MAX: Final = 32
_ACL: Final = "system.posix_acl_access"
_WRONG_GROUP: Final = "user.quintet.wrong-group"
"""The extended attribute that tells later runs which group a file only has because its own couldn't be kept."""
_REFUSALS: Final = frozenset((errno.EPERM, errno.EACCES, errno.EINVAL, errno.ENOSYS, errno.ENOTSUP, errno.EOVERFLOW))
_in_progress: Final[set[bytes]] = set()
"""The names of this process's temporary files. A program can run several downloads into one directory."""


class Unrepresentable(OSError):
    """The target can't or mustn't have this file, so trying again is useless."""

    def __init__(self, why: str) -> None:
        super().__init__(errno.EINVAL, why)


class Replacement(NamedTuple):
    """A file or link that is about to arrive."""

    path: bytes
    old: LocalFile | None
    permissions: int | None
    mtime_ns: int | None
    report: Callable[[OSError | None], None]
    """Is told when the file has its name, or why it doesn't. That can be later, with the rest of its group."""


class Target:
    """Makes the changes of a download. Its methods raise OSError."""

    def __init__(self, directory: Directory, warn: Callable[[str], None], *, may_unlock: bool) -> None:
        """With ``may_unlock``, our own read-only directories are made writable until `tidy`."""
        self._directory: Final = directory
        self._warn: Final = warn
        self._may_unlock: Final = may_unlock
        self._warned: Final[set[str]] = set()
        self._unfinished: Final[set[bytes]] = set()
        self._unlocked: Final[dict[bytes, int]] = {}
        self._unflushed: Final[set[bytes]] = set()
        self._open_files: Final = anyio.Semaphore(_OPEN_FILES_MAX, fast_acquire=True)
        self._group: dict[bytes, Replacement] = {}
        """By the path of the temporary file."""
        self._group_bytes = 0
        self._written_files = 0
        self._top_device = 0
        self._flush_lock: Final = threading.Lock()
        self._flush_errno: int | None = None
        """Why a flush of the whole file system has failed since `open`."""

    def open(self, permissions: int | None) -> bool:
        """Open the directory, and return whether it had to be created. It then has at most these permissions."""
        missing = []
        path = os.path.abspath(self._directory.path)
        while not os.path.lexists(path):
            path = os.path.dirname(path)
            missing.append(path)
        if missing:
            os.makedirs(self._directory.path, _initial(permissions), exist_ok=True)
        for parent in missing:
            with suppress(PermissionError), _closing(os.open(parent, os.O_RDONLY)) as descriptor:
                _flush(descriptor)
        self._directory.open()
        self._flush_errno = None
        with self._directory.opened(b"") as top:
            self._top_device = os.fstat(top).st_dev
            self._written_files = 0
        return bool(missing)

    @asynccontextmanager
    async def replacing(self, new: Replacement) -> AsyncIterator[FileIO]:
        """Yield a temporary file, which takes the place of the old one if the block succeeds."""
        async with self._open_files:
            with self._temporary(new.path) as (temporary, directory, name):
                mode = 0o666 if new.permissions is None else 0o600
                with FileIO(os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode, dir_fd=directory), "w") as file:
                    yield file
                    permissions = self._inherit(file.fileno(), new)
                    status = self._set_metadata(file.fileno(), permissions, new.mtime_ns)
                    self._written_files += 1
                    joins_group = self._written_files > _FEW_FILES and self._is_flushed_with_top(status.st_dev)
                    if not joins_group:
                        await anyio.to_thread.run_sync(_flush, file.fileno())
        if not joins_group:
            self._publish(temporary, new)
            return
        self._group[temporary] = new
        self._group_bytes += status.st_size
        if len(self._group) >= _GROUP_FILES or self._group_bytes >= _GROUP_BYTES:
            await self.publish_group()

    def make_link(self, new: Replacement, target: bytes) -> None:
        """Put a symbolic link in the place of the old file."""
        with self._temporary(new.path) as (temporary, directory, name):
            try:
                os.symlink(target, name, dir_fd=directory)
            except OSError as error:
                if error.errno in _REFUSALS - {errno.EACCES}:
                    raise Unrepresentable("it is a symbolic link, and the local file system has none") from None
                raise
            if new.old is not None and os.geteuid() == 0:
                with self._optional("owners of replaced files"):
                    os.chown(name, new.old.owner, new.old.group, dir_fd=directory, follow_symlinks=False)
            if new.mtime_ns is not None:
                with self._optional("times"):
                    os.utime(name, ns=(new.mtime_ns, new.mtime_ns), dir_fd=directory, follow_symlinks=False)
        self._publish(temporary, new)

    async def publish_group(self) -> None:
        """Flush the files that are waiting, and give them their names."""
        group = self._group
        self._group = {}
        self._group_bytes = 0
        try:
            if group:
                await anyio.to_thread.run_sync(self._flush_top)
        except OSError as error:
            for temporary, new in group.items():
                self._discard(temporary)
                new.report(error)
        else:
            for temporary, new in group.items():
                self._publish(temporary, new)

    def _publish(self, temporary: bytes, new: Replacement) -> None:
        try:
            if new.old is None:
                self.check_name(new.path)
            with self._directory.beside(new.path) as (directory, name):
                os.rename(last_of(temporary), name, src_dir_fd=directory, dst_dir_fd=directory)
        except OSError as error:
            self._discard(temporary)
            is_bad_name = error.errno in (errno.EINVAL, errno.EILSEQ) and not isinstance(error, Unrepresentable)
            new.report(Unrepresentable("the local file system doesn't allow this name") if is_bad_name else error)
        else:
            self._forget(temporary)
            new.report(None)

    @contextmanager
    def _temporary(self, path: bytes) -> Iterator[tuple[bytes, int, bytes]]:
        """Yield the path, directory and name for a temporary file, which is removed if the block fails."""
        temporary = parent_of(path) + temporary_name()
        self._unfinished.add(temporary)
        _in_progress.add(last_of(temporary))
        try:
            with self._changing(temporary) as (directory, name):
                yield temporary, directory, name
        except BaseException:
            self._discard(temporary)
            raise

    def _discard(self, temporary: bytes) -> None:
        with suppress(OSError), self._directory.beside(temporary) as (directory, name):
            os.unlink(name, dir_fd=directory)
        self._forget(temporary)

    def _forget(self, temporary: bytes) -> None:
        self._unfinished.discard(temporary)
        _in_progress.discard(last_of(temporary))

    def check_name(self, path: bytes) -> None:
        """Raise Unrepresentable if the file system takes a new name for that of another file."""
        if self._directory.find(path) is not None:
            with suppress(PermissionError):
                if last_of(path) not in self._directory.names_in(parent_of(path)):
                    raise Unrepresentable(
                        "the local file system can't tell this name from another one, such as in other case; rename one"
                    )

    def respell(self, old: bytes, new: bytes) -> bool:
        """Rename a file to a name that the file system takes for the same. Return whether that made a difference."""
        with suppress(OSError), self._changing(new) as (directory, name):
            # A direct rename would do nothing. The detour isn't a temporary name, as a later run would remove it.
            detour = b"quintet-renamed-%b" % os.urandom(6).hex().encode()
            os.rename(last_of(old), detour, src_dir_fd=directory, dst_dir_fd=directory)
            try:
                os.rename(detour, name, src_dir_fd=directory, dst_dir_fd=directory)
            except BaseException:
                os.rename(detour, last_of(old), src_dir_fd=directory, dst_dir_fd=directory)
                raise
            return name in self._directory.names_in(parent_of(new))
        return False

    def make_directory(self, path: bytes, permissions: int | None) -> None:
        """Create a directory whose parent exists. Others never have more than these permissions."""
        with self._changing(path) as (directory, name):
            try:
                os.mkdir(name, _initial(permissions), dir_fd=directory)
            except FileExistsError:
                self.check_name(path)
                if not stat.S_ISDIR(os.lstat(name, dir_fd=directory).st_mode):
                    raise

    def remove(self, path: bytes) -> None:
        """Remove a file, a link or an empty directory."""
        with self._changing(path) as (directory, name), suppress(FileNotFoundError):
            if is_directory(path):
                os.rmdir(name, dir_fd=directory)
            else:
                os.unlink(name, dir_fd=directory)
        self._unflushed.discard(path)
        self._unlocked.pop(path, None)

    def remove_stale(self, temporary: Collection[bytes]) -> None:
        """Remove the temporary files of processes that were killed."""
        for path in temporary:
            if last_of(path) in _in_progress:
                continue
            if writer_of(path) == os.getpid() or not _is_running(writer_of(path)):  # In containers, ids repeat.
                with suppress(OSError):
                    self.remove(path)

    def update(self, path: bytes, permissions: int | None, mtime_ns: int | None) -> bool:
        """Set the permissions and the time of a file or directory in place. Return whether that made a difference."""
        with _closing(self._directory.open_entry(path)) as descriptor:
            before = os.fstat(descriptor)
            if permissions is not None and is_directory(path):
                # The local administrator has chosen the group of new files.
                permissions |= before.st_mode & stat.S_ISGID
            if permissions == stat.S_IMODE(before.st_mode):
                permissions = None
            if mtime_ns == before.st_mtime_ns:
                mtime_ns = None
            after = self._set_metadata(descriptor, permissions, mtime_ns)
        self._unflushed.add(path)
        return (after.st_mode, after.st_mtime_ns) != (before.st_mode, before.st_mtime_ns)

    def _set_metadata(self, descriptor: int, permissions: int | None, mtime_ns: int | None) -> os.stat_result:
        if permissions is not None:
            with self._optional("permissions"):
                os.fchmod(descriptor, permissions)
        if mtime_ns is not None:
            with self._optional("times"):
                os.utime(descriptor, ns=(mtime_ns, mtime_ns))
        status = os.fstat(descriptor)
        if permissions is not None and permissions_of(status.st_mode) != permissions & ~stat.S_ISGID:
            self._warn_once("permissions", "the file system ignores them")
        return status

    def _inherit(self, descriptor: int, new: Replacement) -> int | None:
        """Give a file the owner, group and access control list of the one that it replaces. Return its permissions."""
        permissions = new.permissions
        old = new.old
        if old is None or not stat.S_ISREG(old.mode):
            return permissions
        status = os.fstat(descriptor)
        if status.st_gid != old.group:
            with self._optional("groups of replaced files"):
                os.fchown(descriptor, -1, old.group)
        group = os.fstat(descriptor).st_gid
        if permissions is not None and (group != old.group or self._has_wrong_group(new.path, old)):
            permissions = _without_group(permissions)
            if hasattr(os, "setxattr"):
                with suppress(OSError):
                    os.setxattr(descriptor, _WRONG_GROUP, b"%d" % group)
        if status.st_uid != old.owner:
            with self._optional("owners of replaced files"):
                os.fchown(descriptor, old.owner, -1)
        if hasattr(os, "getxattr"):
            with suppress(OSError), self._directory.read(new.path) as file:
                os.setxattr(descriptor, _ACL, os.getxattr(file.fileno(), _ACL))
        return permissions

    def permissions_for(self, path: bytes, local: LocalFile, wanted: int | None) -> int | None:
        """Return as much of the wanted permissions as an existing file may have."""
        if wanted is not None and wanted != permissions_of(local.mode) and self._has_wrong_group(path, local):
            return _without_group(wanted)
        return wanted

    def _has_wrong_group(self, path: bytes, local: LocalFile) -> bool:
        if hasattr(os, "getxattr"):
            with suppress(OSError), self._directory.read(path) as file:
                return os.getxattr(file.fileno(), _WRONG_GROUP) == b"%d" % local.group
        return False

    @contextmanager
    def _optional(self, what: str) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if error.errno not in _REFUSALS:
                raise
            self._warn_once(what, os.strerror(error.errno))

    def _warn_once(self, what: str, why: str) -> None:
        if what not in self._warned:
            self._warned.add(what)
            self._warn(
                f"{os.fsdecode(self._directory.path)}: {what} can't be kept ({why}); the content is still copied"
            )

    @contextmanager
    def _changing(self, path: bytes) -> Iterator[tuple[int, bytes]]:
        """Yield a path's directory, ready for a change, and the name in there."""
        parent = parent_of(path)
        with self._directory.beside(path) as (directory, name):
            status = os.fstat(directory)
            if self._may_unlock and not status.st_mode & stat.S_IWUSR and status.st_uid == os.geteuid():
                self._unlocked[parent] = stat.S_IMODE(status.st_mode)
                with suppress(OSError):
                    os.fchmod(directory, self._unlocked[parent] | stat.S_IWUSR)
            self._unflushed.add(parent)
            yield directory, name

    def tidy(self) -> None:
        """Remove unfinished files, and make directories read-only again. A signal handler may call this."""
        self._group = {}
        self._group_bytes = 0
        for temporary in [*self._unfinished]:
            self._discard(temporary)
        for path, mode in [*self._unlocked.items()]:
            with suppress(OSError), self._directory.opened(path) as directory:
                os.fchmod(directory, mode)
        self._unlocked.clear()

    def include_in_flush(self, path: bytes) -> None:
        """Note a file that was already there. Its writer may not have flushed it."""
        self._unflushed.update((path, parent_of(path)))

    async def flush(self) -> None:
        """Make all changes so far durable."""
        if self._unflushed:
            await anyio.to_thread.run_sync(self._flush_paths, self._unflushed)
            self._unflushed.clear()

    def _flush_paths(self, paths: Collection[bytes]) -> None:
        if len(paths) > _FEW_FILES and self._is_flushed_with_top(self._top_device):
            self._flush_top()
            # Other file systems can only be mounted on directories.
            found = {path: self._directory.find(path) for path in paths if is_directory(path)}
            elsewhere = {path for path, file in found.items() if file and file.device != self._top_device}
            if not elsewhere:
                return
            paths = [path for path in paths if path in elsewhere or parent_of(path) in elsewhere]
        for path in paths:
            try:
                with _closing(self._directory.open_entry(path)) as descriptor:
                    _flush(descriptor)
            except PermissionError:  # Without the permission to read a directory, there is no other way.
                os.sync()
                return
            except OSError as error:
                if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):  # Somebody else has replaced it.
                    raise

    def _is_flushed_with_top(self, device: int) -> bool:
        return device == self._top_device and self._directory.file_systems.can_flush_whole(device)

    def _flush_top(self) -> None:
        """Flush the whole file system, and fail if it has lost any write since `open`.

        Linux reports a lost write once to each descriptor that was open before, so a new one could miss it. The write
        may belong to a later group, so all later flushes fail too.
        """
        with self._flush_lock, self._directory.opened(b"") as top:
            try:
                flush_whole(top)
            except OSError as error:
                if error.errno in (errno.EBADF, errno.EACCES, errno.EPERM):  # The directory or the call is off limits.
                    os.sync()
                else:
                    self._flush_errno = error.errno
            if self._flush_errno is not None:
                raise OSError(self._flush_errno, os.strerror(self._flush_errno))


def _initial(permissions: int | None) -> int:
    """Return the mode with which to create a directory that we still have to fill."""
    return 0o777 if permissions is None else permissions | stat.S_IRWXU


def _without_group(permissions: int) -> int:
    """Return permissions that give the group no more than everybody has."""
    return permissions & (~stat.S_IRWXG | (permissions & stat.S_IRWXO) << 3)


def _flush(descriptor: int) -> None:
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOSYS, errno.ENOTSUP):  # Network shares can't flush directories.
            raise


@contextmanager
def _closing(descriptor: int) -> Iterator[int]:
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _is_running(process_id: int) -> bool:
    try:
        os.kill(process_id, 0)
    except OSError as error:
        return isinstance(error, PermissionError)
    return True
