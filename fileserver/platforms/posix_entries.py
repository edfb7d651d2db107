"""Directory entries on Linux and macOS, where every call is relative to a directory's descriptor. See `entries`."""

from __future__ import annotations

import os
import stat
import sys
from contextlib import suppress
from io import FileIO
from typing import Final, TypeAlias

from raftnode.portable import flush

assert sys.platform != "win32"

Handle: TypeAlias = int
"""An open directory."""
HAS_MODES: bool = True
CREATES_LINKS: bool = True
_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY
_UNLISTED: Final = getattr(os, "O_PATH", 0)
_ACL: Final = "system.posix_acl_access"

duplicate: Final = os.dup
close: Final = os.close
directory_status: Final = os.fstat
file_status: Final = os.fstat


def open_top(path: bytes) -> Handle:
    """Open a directory that the user has named, following links."""
    try:
        return os.open(path, _DIRECTORY)
    except PermissionError:  # Files can be read and written in a directory that mustn't be listed.
        return os.open(path, _DIRECTORY | _UNLISTED)


def open_directory(directory: Handle, name: bytes) -> Handle:
    """Open a subdirectory."""
    return os.open(name, _DIRECTORY | os.O_NOFOLLOW, dir_fd=directory)


def descriptor_of(directory: Handle) -> int:
    """Return the descriptor of an open directory."""
    return directory


def name_bytes_max(directory: Handle) -> int:
    """Return the maximum length of an entry's name."""
    return os.fpathconf(directory, "PC_NAME_MAX")


def names_in(directory: Handle) -> list[bytes]:
    """Return the sorted names of the entries."""
    listed = os.open(b".", _DIRECTORY, dir_fd=directory)  # The top may have been opened with O_PATH.
    try:
        return sorted(map(os.fsencode, os.listdir(listed)))
    finally:
        os.close(listed)


def status(directory: Handle, name: bytes) -> os.stat_result:
    """Return the status of an entry."""
    return os.lstat(name, dir_fd=directory)


def open_to_read(directory: Handle, name: bytes) -> int:
    """Return a descriptor for reading an entry."""
    # Without O_NONBLOCK, opening a pipe would wait.
    return os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=directory)


open_to_update: Final = open_to_read


def create_file(directory: Handle, name: bytes, permissions: int) -> int:
    """Return a descriptor for writing a new file."""
    return os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, permissions, dir_fd=directory)


def create_directory(directory: Handle, name: bytes, permissions: int) -> None:
    """Create a subdirectory."""
    os.mkdir(name, permissions, dir_fd=directory)


def create_link(directory: Handle, name: bytes, target: bytes) -> None:
    """Create a symbolic link."""
    os.symlink(target, name, dir_fd=directory)


def read_link(directory: Handle, name: bytes) -> bytes:
    """Return the target of a link."""
    return os.readlink(name, dir_fd=directory)


def set_link_owner(directory: Handle, name: bytes, owner: int, group: int) -> None:
    """Set the owner and group of a link."""
    os.chown(name, owner, group, dir_fd=directory, follow_symlinks=False)


def set_link_time(directory: Handle, name: bytes, mtime_ns: int) -> None:
    """Set the modification time of a link."""
    os.utime(name, ns=(mtime_ns, mtime_ns), dir_fd=directory, follow_symlinks=False)


def rename(directory: Handle, old: bytes, new: bytes) -> None:
    """Rename an entry, replacing any file that has the new name."""
    os.rename(old, new, src_dir_fd=directory, dst_dir_fd=directory)


def remove_file(directory: Handle, name: bytes) -> None:
    """Remove a file or a link."""
    os.unlink(name, dir_fd=directory)


def remove_directory(directory: Handle, name: bytes) -> None:
    """Remove an empty subdirectory."""
    os.rmdir(name, dir_fd=directory)


def read_at(descriptor: int, size_bytes: int, offset: int) -> bytes:
    """Read from a file without moving its position."""
    return os.pread(descriptor, size_bytes, offset)


def write_at(descriptor: int, data: bytes, offset: int) -> int:
    """Write to a file, and return the number of bytes written."""
    return os.pwrite(descriptor, data, offset)


def user_id() -> int:
    """Return the owner of the files that this process creates."""
    return os.geteuid()


def set_owner(descriptor: int, owner: int, group: int) -> None:
    """Set the owner and group of a file. The value -1 leaves one unchanged."""
    os.fchown(descriptor, owner, group)


def set_permissions(descriptor: int, permissions: int) -> None:
    """Set the permissions of a file or directory."""
    os.fchmod(descriptor, permissions)


def set_time(descriptor: int, mtime_ns: int) -> None:
    """Set the modification time of a file or directory."""
    os.utime(descriptor, ns=(mtime_ns, mtime_ns))


def copy_acl(directory: Handle, name: bytes, descriptor: int) -> None:
    """Copy an entry's access control list, if it has one, to a new file."""
    if sys.platform == "linux":
        with suppress(OSError), FileIO(open_to_read(directory, name)) as file:
            os.setxattr(descriptor, _ACL, os.getxattr(file.fileno(), _ACL))


def flush_entry(directory: Handle, name: bytes) -> None:
    """Flush an entry. A file is only durable once its directory has been flushed after it."""
    descriptor = open_to_read(directory, name)
    try:
        # On macOS, a full flush is slow, but covers all that fsync has sent to the drive before.
        if sys.platform == "darwin" and stat.S_ISDIR(os.fstat(descriptor).st_mode):
            flush(descriptor)
        else:
            os.fsync(descriptor)
    finally:
        os.close(descriptor)


def flush_everything() -> None:
    """Flush all file systems."""
    os.sync()


def is_running(process_id: int) -> bool:
    """Return whether a process exists, such as the writer of a temporary file."""
    try:
        os.kill(process_id, 0)
    except OSError as error:
        return isinstance(error, PermissionError)
    return True
