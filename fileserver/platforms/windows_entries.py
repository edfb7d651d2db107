r"""Directory entries on Windows, where calls take whole paths. See `entries`.

Paths begin with ``\\?\``, so Windows neither reinterprets them nor limits them to 260 characters. A subdirectory is
held open while its path is in use, so nobody can put a junction in its place meanwhile.
"""

from __future__ import annotations

import errno
import os
import re
import stat
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Final, NamedTuple

assert sys.platform == "win32"

from fileserver.platforms import windows_api as api

HAS_MODES: bool = False
CREATES_LINKS: bool = False
"""Creating a link takes a privilege, and Windows would read its target by other rules than POSIX does."""
_LITERAL: Final = "\\\\?\\"
_SEPARATOR: Final = re.compile(rb"[\\/:\0]")
_NAME_SURROGATE: Final = 0x2000_0000
"""The bit of a reparse tag that marks links and junctions, as opposed to OneDrive's placeholders, for example."""
_RETRY_SECONDS: Final = (0, 0.01, 0.03, 0.1)

set_time: Final = api.set_time
is_running: Final = api.is_running


class Handle(NamedTuple):
    """An open directory."""

    path: str
    pin: int | None = None
    """The descriptor that keeps a subdirectory in its place."""


def open_top(path: bytes) -> Handle:
    """Open a directory that the user has named, following links."""
    whole = os.path.realpath(os.fsdecode(path))
    if whole.startswith((_LITERAL, "\\\\.\\")):
        whole = whole[len(_LITERAL) :]
    elif whole.startswith("\\\\"):
        whole = "UNC" + whole[1:]
    top = Handle(_LITERAL + whole)
    _check_directory(directory_status(top))
    return top


def open_directory(directory: Handle, name: bytes) -> Handle:
    """Open a subdirectory."""
    path = _path(directory, name)
    pin = api.open_path(path, api.FILE_READ_DATA, pins=True)
    try:
        _check_directory(status(directory, name))
    except BaseException:
        os.close(pin)
        raise
    return Handle(path, pin)


def duplicate(top: Handle) -> Handle:
    """Return another handle for a result of `open_top`."""
    return Handle(top.path)


def close(directory: Handle) -> None:
    """Close a directory."""
    if directory.pin is not None:
        os.close(directory.pin)


def descriptor_of(_: Handle) -> int:
    """Fail, since no call accepts a directory's descriptor here."""
    raise OSError(errno.EBADF, os.strerror(errno.EBADF))


def name_bytes_max(_: Handle) -> int:
    """Return the maximum length of a name in UTF-8. Windows allows 255 units of UTF-16."""
    return 3 * 255


def names_in(directory: Handle) -> list[bytes]:
    """Return the sorted names of the entries."""
    return sorted(map(os.fsencode, os.listdir(directory.path)))


def directory_status(directory: Handle) -> os.stat_result:
    """Return the status of an open directory."""
    return _with_usual_mode(os.stat(directory.path))


def file_status(descriptor: int) -> os.stat_result:
    """Return the status of an open file."""
    return _with_usual_mode(os.fstat(descriptor))


def status(directory: Handle, name: bytes) -> os.stat_result:
    """Return the status of an entry. A junction counts as a link, and so does a reparse point of unknown type."""
    if name == b".":
        return directory_status(directory)
    path = _path(directory, name)
    found = os.lstat(path)
    is_link = stat.S_ISLNK(found.st_mode)
    if stat.S_ISDIR(found.st_mode) and api.attributes_of(path) & stat.FILE_ATTRIBUTE_REPARSE_POINT:
        tag = api.reparse_tag_of(path)  # Python omits the tags that it follows.
        is_link = tag == 0 or bool(tag & _NAME_SURROGATE)
    return _with_usual_mode(found, is_link=is_link)


def open_to_read(directory: Handle, name: bytes) -> int:
    """Return a descriptor for reading an entry."""
    return _open(directory, name, api.GENERIC_READ)


def open_to_update(directory: Handle, name: bytes) -> int:
    """Return a descriptor for setting the time of an entry."""
    return _open(directory, name, api.FILE_WRITE_ATTRIBUTES)


def create_file(directory: Handle, name: bytes, _permissions: int) -> int:
    """Return a descriptor for writing a new file, which inherits the directory's access control list."""
    path = _path(directory, name)
    try:
        return api.open_path(path, api.GENERIC_WRITE | api.WRITE_DAC, creates=True)
    except PermissionError:  # A share may allow changing files, but not their access control lists.
        return api.open_path(path, api.GENERIC_WRITE, creates=True)


def create_directory(directory: Handle, name: bytes, permissions: int) -> None:
    """Create a subdirectory. Recent versions of Python make it private if the permissions are 700."""
    os.mkdir(_path(directory, name), permissions)


def read_link(directory: Handle, name: bytes) -> bytes:
    """Return the target of a link or junction, with slashes."""
    try:
        target = os.readlink(_path(directory, name))
    except ValueError:
        raise OSError(errno.EINVAL, "this kind of link can't be read; exclude it") from None
    return os.fsencode(target.replace("\\", "/"))


def rename(directory: Handle, old: bytes, new: bytes) -> None:
    """Rename an entry, replacing any file that has the new name."""
    source = _path(directory, old)
    _displace(_path(directory, new), lambda path: os.replace(source, path))


def remove_file(directory: Handle, name: bytes) -> None:
    """Remove a file, a link or a junction."""
    _displace(_path(directory, name), os.unlink)


def remove_directory(directory: Handle, name: bytes) -> None:
    """Remove an empty subdirectory."""
    _displace(_path(directory, name), os.rmdir)


def read_at(descriptor: int, size_bytes: int, offset: int) -> bytes:
    """Read from a file, and restore its position."""
    position = os.lseek(descriptor, 0, os.SEEK_CUR)
    os.lseek(descriptor, offset, os.SEEK_SET)
    try:
        return os.read(descriptor, size_bytes)
    finally:
        os.lseek(descriptor, position, os.SEEK_SET)


def write_at(descriptor: int, data: bytes, offset: int) -> int:
    """Write to a file, and return the number of bytes written."""
    os.lseek(descriptor, offset, os.SEEK_SET)
    return os.write(descriptor, data)


def user_id() -> int:
    """Return the owner that Python reports for every file."""
    return 0


def _unsupported(*_: object) -> None:
    raise OSError(errno.ENOTSUP, "Windows doesn't support this")


create_link = set_link_owner = set_link_time = set_owner = set_permissions = _unsupported


def copy_acl(directory: Handle, name: bytes, descriptor: int) -> None:
    """Copy an entry's access control list, if it has one, to a new file."""
    with suppress(OSError), _closing(_open(directory, name, api.READ_CONTROL)) as old:
        acl = api.acl_of(old)
        if acl != api.acl_of(descriptor):
            api.set_acl(descriptor, acl)


def flush_entry(directory: Handle, name: bytes) -> None:
    """Flush an entry. Only a writer may do that, so one that is read-only or in use is skipped."""
    with suppress(PermissionError), _closing(_open(directory, name, api.GENERIC_WRITE)) as descriptor:
        try:
            os.fsync(descriptor)
        except OSError:
            if not stat.S_ISDIR(os.fstat(descriptor).st_mode):  # Not every file system can flush a directory.
                raise


def flush_everything() -> None:
    """Do nothing, since only administrators may flush a volume."""


def _path(directory: Handle, name: bytes) -> str:
    if name == b".":
        return directory.path
    if _SEPARATOR.search(name):
        raise OSError(errno.EINVAL, "Windows doesn't allow this name")
    return directory.path.removesuffix("\\") + "\\" + os.fsdecode(name)


def _open(directory: Handle, name: bytes, access: int) -> int:
    # The pin can't serve as the result: it bypasses the drivers that supply deduplicated content, and would keep
    # other programs from renaming the file during a long upload.
    path = _path(directory, name)
    with _closing(api.open_path(path, api.FILE_READ_DATA, pins=True)):
        if stat.S_ISLNK(status(directory, name).st_mode):
            raise OSError(errno.ELOOP, "it is a link or a junction")
        return api.open_path(path, access)


def _check_directory(found: os.stat_result) -> None:
    if not stat.S_ISDIR(found.st_mode):
        raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR))


def _with_usual_mode(found: os.stat_result, *, is_link: bool = False) -> os.stat_result:
    """Replace the permissions that Python makes up, which would let everybody write to an upload."""
    kind = stat.S_IFLNK if is_link else stat.S_IFMT(found.st_mode)
    permissions = 0o755 if kind == stat.S_IFDIR else 0o644
    times = {"st_mtime_ns": found.st_mtime_ns, "st_ctime_ns": found.st_ctime_ns}
    return os.stat_result((kind | permissions, *found[1:]), times)


def _displace(path: str, action: Callable[[str], None]) -> None:
    """Replace or remove an entry, even if it is read-only or a virus scanner has it open for a moment."""
    with suppress(PermissionError):
        action(path)
        return
    with _writable(path):
        for seconds in _RETRY_SECONDS:
            time.sleep(seconds)
            with suppress(PermissionError):
                action(path)
                return
    raise PermissionError(errno.EACCES, "it is open in another program, or access is denied; close it and try again")


@contextmanager
def _writable(path: str) -> Iterator[None]:
    """Clear the read-only attribute, and afterwards restore it on whatever has the path."""
    was_cleared = False
    with suppress(OSError):
        attributes = api.attributes_of(path)
        if attributes & stat.FILE_ATTRIBUTE_READONLY:
            api.set_attributes(path, attributes & ~stat.FILE_ATTRIBUTE_READONLY)
            was_cleared = True
    try:
        yield
    finally:
        if was_cleared:
            with suppress(OSError):
                api.set_attributes(path, api.attributes_of(path) | stat.FILE_ATTRIBUTE_READONLY)


@contextmanager
def _closing(descriptor: int) -> Iterator[int]:
    try:
        yield descriptor
    finally:
        os.close(descriptor)
