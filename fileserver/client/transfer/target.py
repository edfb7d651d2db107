"""Changes the local directory of a download, so that a power cut leaves each file with its old or its new content.

A new file is written under a temporary name, flushed, and only then renamed. Small files share a flush. Metadata that
the file system refuses is reported once, and never keeps content from arriving.
"""

from __future__ import annotations

import asyncio
import errno
import os
import stat
import threading
from collections.abc import AsyncIterator, Callable, Collection, Iterator
from contextlib import asynccontextmanager, closing, contextmanager, suppress
from io import FileIO
from typing import Final, NamedTuple

from fileserver.client.selection.paths import is_directory, last_of, parent_of
from fileserver.client.transfer.file_systems import NEEDS_FSYNC_FIRST, flush_whole
from fileserver.client.transfer.local import Directory, LocalFile, temporary_name, writer_of
from fileserver.client.transfer.threads import in_thread
from fileserver.model.attributes.metadata import permissions_of
from fileserver.platforms.entries import entries
from raftnode.portable import flush

_FEW_FILES: Final = 16
"""Up to this many are flushed one by one, because flushing a whole file system also waits for other programs' data."""
_GROUP_FILES: Final = 1000
_GROUP_BYTES: Final = 64 << 20
_OPEN_FILES_MAX: Final = 32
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
        self._open_files: Final = asyncio.Semaphore(_OPEN_FILES_MAX)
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
        while not os.path.lexists(path) and path != os.path.dirname(path):  # On Windows, a drive can be missing.
            path = os.path.dirname(path)
            missing.append(path)
        if missing:
            os.makedirs(self._directory.path, _initial(permissions), exist_ok=True)
        for parent in missing:
            with suppress(PermissionError), closing(Directory(parent)) as above:
                above.open()
                _flush_entry(above, b"")
        self._directory.open()
        self._flush_errno = None
        with self._directory.opened(b"") as top:
            self._top_device = entries.directory_status(top).st_dev
            self._written_files = 0
        return bool(missing)

    @asynccontextmanager
    async def replacing(self, new: Replacement) -> AsyncIterator[FileIO]:
        """Yield a temporary file, which takes the place of the old one if the block succeeds."""
        async with self._open_files:
            with self._temporary(new.path) as (temporary, directory, name):
                mode = 0o666 if new.permissions is None else 0o600
                with FileIO(entries.create_file(directory, name, mode), "w") as file:
                    if not entries.HAS_MODES:  # Only the list can keep others from reading what is written.
                        _copy_acl(directory, new, file)
                    yield file
                    permissions = self._inherit(file.fileno(), new)
                    if entries.HAS_MODES:
                        _copy_acl(directory, new, file)
                    status = self._set_metadata(file.fileno(), permissions, new.mtime_ns)
                    self._written_files += 1
                    joins_group = self._written_files > _FEW_FILES and self._is_flushed_with_top(status.st_dev)
                    if not joins_group:
                        await in_thread(_flush, file.fileno())
                    elif NEEDS_FSYNC_FIRST:
                        await in_thread(os.fsync, file.fileno())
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
                entries.create_link(directory, name, target)
            except OSError as error:
                if error.errno in _REFUSALS - {errno.EACCES}:
                    raise Unrepresentable("it is a symbolic link, and the local file system has none") from None
                raise
            if new.old is not None and entries.user_id() == 0:
                with self._optional("owners of replaced files"):
                    entries.set_link_owner(directory, name, new.old.owner, new.old.group)
            if new.mtime_ns is not None:
                with self._optional("times"):
                    entries.set_link_time(directory, name, new.mtime_ns)
        self._publish(temporary, new)

    async def publish_group(self) -> None:
        """Flush the files that are waiting, and give them their names."""
        group = self._group
        self._group = {}
        self._group_bytes = 0
        try:
            if group:
                await in_thread(self._flush_top)
        except asyncio.CancelledError:  # Another download has failed. The next call keeps what has arrived.
            self._group |= group
            raise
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
                entries.rename(directory, last_of(temporary), name)
        except OSError as error:
            self._discard(temporary)
            is_bad_name = error.errno in (errno.EINVAL, errno.EILSEQ) and not isinstance(error, Unrepresentable)
            new.report(Unrepresentable("the local file system doesn't allow this name") if is_bad_name else error)
        else:
            self._forget(temporary)
            new.report(None)

    @contextmanager
    def _temporary(self, path: bytes) -> Iterator[tuple[bytes, entries.Handle, bytes]]:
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
            entries.remove_file(directory, name)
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
            entries.rename(directory, last_of(old), detour)
            try:
                entries.rename(directory, detour, name)
            except BaseException:
                entries.rename(directory, detour, last_of(old))
                raise
            return name in self._directory.names_in(parent_of(new))
        return False

    def make_directory(self, path: bytes, permissions: int | None) -> None:
        """Create a directory whose parent exists. Others never have more than these permissions."""
        with self._changing(path) as (directory, name):
            try:
                entries.create_directory(directory, name, _initial(permissions))
            except FileExistsError:
                self.check_name(path)
                if not stat.S_ISDIR(entries.status(directory, name).st_mode):
                    raise

    def remove(self, path: bytes) -> None:
        """Remove a file, a link or an empty directory."""
        with self._changing(path) as (directory, name), suppress(FileNotFoundError):
            if is_directory(path):
                entries.remove_directory(directory, name)
            else:
                entries.remove_file(directory, name)
        self._unflushed.discard(path)
        self._unlocked.pop(path, None)

    def remove_stale(self, temporary: Collection[bytes]) -> None:
        """Remove the temporary files of processes that were killed."""
        for path in temporary:
            if last_of(path) in _in_progress:
                continue
            if writer_of(path) == os.getpid() or not entries.is_running(writer_of(path)):  # In containers, ids repeat.
                with suppress(OSError):
                    self.remove(path)

    def update(self, path: bytes, permissions: int | None, mtime_ns: int | None) -> bool:
        """Set the permissions and the time of a file or directory in place. Return whether that made a difference."""
        if not entries.HAS_MODES:
            permissions = None
        with self._directory.beside(path) as (directory, name):
            descriptor = entries.open_to_update(directory, name)
        with _closing(descriptor):
            before = entries.file_status(descriptor)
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
        if permissions is not None and not entries.HAS_MODES:
            if not permissions & stat.S_IROTH:
                self._warn_once("permissions", "on Windows, even private files inherit those of their directory")
            permissions = None
        if permissions is not None:
            with self._optional("permissions"):
                entries.set_permissions(descriptor, permissions)
        if mtime_ns is not None:
            with self._optional("times"):
                entries.set_time(descriptor, mtime_ns)
        status = entries.file_status(descriptor)
        if permissions is not None and permissions_of(status.st_mode) != permissions & ~stat.S_ISGID:
            self._warn_once("permissions", "the file system ignores them")
        return status

    def _inherit(self, descriptor: int, new: Replacement) -> int | None:
        """Give a file the owner and group of the one that it replaces. Return its permissions."""
        permissions = new.permissions
        old = new.old
        if old is None or not stat.S_ISREG(old.mode):
            return permissions
        status = entries.file_status(descriptor)
        if status.st_gid != old.group:
            with self._optional("groups of replaced files"):
                entries.set_owner(descriptor, -1, old.group)
        group = entries.file_status(descriptor).st_gid
        if permissions is not None and (group != old.group or self._has_wrong_group(new.path, old)):
            permissions = _without_group(permissions)
            if hasattr(os, "setxattr"):
                with suppress(OSError):
                    os.setxattr(descriptor, _WRONG_GROUP, b"%d" % group)
        if status.st_uid != old.owner:
            with self._optional("owners of replaced files"):
                entries.set_owner(descriptor, old.owner, -1)
        return permissions

    def permissions_for(self, path: bytes, local: LocalFile, wanted: int | None) -> int | None:
        """Return as much of the wanted permissions as an existing file may have."""
        if not entries.HAS_MODES:
            return None
        if wanted is not None and wanted != permissions_of(local.mode) and self._has_wrong_group(path, local):
            return _without_group(wanted)
        return wanted

    def _has_wrong_group(self, path: bytes, local: LocalFile) -> bool:
        if hasattr(os, "getxattr"):
            with suppress(OSError), self._directory.read(path) as file:
                noted: bytes = os.getxattr(file.fileno(), _WRONG_GROUP)
                return noted == b"%d" % local.group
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
    def _changing(self, path: bytes) -> Iterator[tuple[entries.Handle, bytes]]:
        """Yield a path's directory, ready for a change, and the name in there."""
        parent = parent_of(path)
        with self._directory.beside(path) as (directory, name):
            status = entries.directory_status(directory)
            if self._may_unlock and not status.st_mode & stat.S_IWUSR and status.st_uid == entries.user_id():
                self._unlocked[parent] = stat.S_IMODE(status.st_mode)
                with suppress(OSError):
                    entries.set_permissions(directory, self._unlocked[parent] | stat.S_IWUSR)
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
                entries.set_permissions(directory, mode)
        self._unlocked.clear()

    def include_in_flush(self, path: bytes) -> None:
        """Note a file that was already there. Its writer may not have flushed it."""
        self._unflushed.update((path, parent_of(path)))

    async def flush(self) -> None:
        """Make all changes so far durable."""
        if self._unflushed:
            await in_thread(self._flush_paths, self._unflushed)
            self._unflushed.clear()

    def _flush_paths(self, paths: Collection[bytes]) -> None:
        if len(paths) > _FEW_FILES and self._is_flushed_with_top(self._top_device):
            if NEEDS_FSYNC_FIRST:
                self._flush_each(paths, _fsync_entry)
            self._flush_top()
            # Other file systems can only be mounted on directories.
            found = {path: self._directory.find(path) for path in paths if is_directory(path)}
            elsewhere = {path for path, file in found.items() if file and file.device != self._top_device}
            if not elsewhere:
                return
            paths = [path for path in paths if path in elsewhere or parent_of(path) in elsewhere]
        self._flush_each(paths, _flush_entry)

    def _flush_each(self, paths: Collection[bytes], flush_one: Callable[[Directory, bytes], None]) -> None:
        for path in sorted(paths, key=is_directory):  # Flushing a directory completes the flush of its files.
            try:
                flush_one(self._directory, path)
            except PermissionError:  # Without the permission to read a directory, there is no other way.
                entries.flush_everything()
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
                flush_whole(entries.descriptor_of(top))
            except OSError as error:
                if error.errno in (errno.EBADF, errno.EACCES, errno.EPERM):  # The directory or the call is off limits.
                    entries.flush_everything()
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


def _copy_acl(directory: entries.Handle, new: Replacement, file: FileIO) -> None:
    if new.old is not None and stat.S_ISREG(new.old.mode):
        entries.copy_acl(directory, last_of(new.path), file.fileno())


def _flush(descriptor: int) -> None:
    with _unless_unsupported():
        flush(descriptor)


def _flush_entry(top: Directory, path: bytes) -> None:
    with top.beside(path) as (directory, name), _unless_unsupported():
        entries.flush_entry(directory, name)


def _fsync_entry(top: Directory, path: bytes) -> None:
    with top.beside(path) as (directory, name), _unless_unsupported():
        descriptor = entries.open_to_read(directory, name)
        with _closing(descriptor):
            os.fsync(descriptor)


@contextmanager
def _unless_unsupported() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOSYS, errno.ENOTSUP):  # Network shares can't flush directories.
            raise


@contextmanager
def _closing(descriptor: int) -> Iterator[int]:
    try:
        yield descriptor
    finally:
        os.close(descriptor)
