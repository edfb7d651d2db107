"""Modes, owners and times as the attributes of a file. ``put``, rclone and s3fs use the same keys."""

from __future__ import annotations

import re
import stat
from collections.abc import Mapping
from typing import Final, NamedTuple

from fileserver.model.attributes import metadata
from fileserver.model.attributes.metadata import PERMISSIONS, SPECIAL_KINDS, TYPE_ATTRIBUTE, USUAL_DIRECTORY_PERMISSIONS
from fileserver.model.files import (
    ATTRIBUTES_BYTES_MAX,
    GID_ATTRIBUTE,
    MODE_ATTRIBUTE,
    MTIME_ATTRIBUTE,
    UID_ATTRIBUTE,
    Attributes,
    attributes_bytes,
)
from fileserver.mount.interface import Process, Stat, StatChange
from fileserver.mount.options import MountOptions

_ATIME: Final = "atime"
_CTIME: Final = "ctime"
_DEVICE: Final = "rdev"
_USUAL_FILE_MODE: Final = stat.S_IFREG | 0o644
_FILE_TYPES: Final = (stat.S_IFREG, stat.S_IFLNK, *SPECIAL_KINDS)
_ID_MAX: Final = 2**32 - 2
_is_number: Final = re.compile(r"[0-9]{1,10}").fullmatch


class Metadata(NamedTuple):
    """What the attributes and the date of a file say, in the order of `Stat`."""

    mode: int
    uid: int
    gid: int
    device: int
    atime_ns: int
    mtime_ns: int
    ctime_ns: int


def metadata_in(attributes: Mapping[str, str], date_ns: int, options: MountOptions, *, is_directory: bool) -> Metadata:
    """Return the metadata of a file whose content has this date. Malformed attributes count as missing."""
    times = (attributes.get(key, "") for key in (MTIME_ATTRIBUTE, _CTIME, _ATIME))
    mtime_ns, ctime_ns, atime_ns = map(metadata.parse_mtime, times)
    if mtime_ns is None:  # An append or another protocol has changed the content, perhaps after the ctime was stored.
        mtime_ns = date_ns
        ctime_ns = max(date_ns, ctime_ns or 0)
    mode = _mode(attributes, is_directory=is_directory)
    if stat.S_ISLNK(mode):
        mode |= PERMISSIONS
    return Metadata(
        mode,
        _number(attributes, UID_ATTRIBUTE, options.uid),
        _number(attributes, GID_ATTRIBUTE, options.gid),
        _number(attributes, _DEVICE, 0),
        mtime_ns if atime_ns is None else atime_ns,
        mtime_ns,
        mtime_ns if ctime_ns is None else ctime_ns,
    )


def _mode(attributes: Mapping[str, str], *, is_directory: bool) -> int:
    # Unlike `get`, a mount can show special bits and devices, because the kernel ignores them there.
    mode = metadata.exact_mode_in(attributes)
    file_type = mode & ~0o7777
    valid_types = (stat.S_IFDIR,) if is_directory else _FILE_TYPES
    if file_type in valid_types:
        return mode
    usual = stat.S_IFDIR | USUAL_DIRECTORY_PERMISSIONS if is_directory else _USUAL_FILE_MODE
    return metadata.mode_in(attributes, is_folder=is_directory) or usual


def _number(attributes: Mapping[str, str], key: str, default: int) -> int:
    text = attributes.get(key)
    return int(text) if text and _is_number(text) and int(text) <= _ID_MAX else default


def for_new_file(
    path: bytes, mode: int, device: int, creator: Process, parent: Metadata, options: MountOptions
) -> Attributes:
    """Return the attributes of a new file or directory.

    A single-user mount doesn't store its user as the owner, so that users with different uids can share their files.
    With ``--allow-other``, a program runs under the mount's uid only by chance.
    """
    gid = creator.gid
    inherits_group = bool(parent.mode & stat.S_ISGID)
    if inherits_group:
        gid = parent.gid
        if stat.S_ISDIR(mode):
            mode |= stat.S_ISGID
    attributes = metadata.attributes_for(path, options.date_ns(), mode)
    if options.allows_others or creator.uid != options.uid:
        attributes[UID_ATTRIBUTE] = str(creator.uid)
    if options.allows_others or inherits_group or gid != options.gid:
        attributes[GID_ATTRIBUTE] = str(gid)
    if device:
        attributes[_DEVICE] = str(device)
    return tuple(sorted(attributes.items()))


def for_marker(directory: Stat) -> Attributes:
    """Return the attributes with which a directory that had no marker looks as before."""
    return tuple(sorted(metadata.attributes_for(b"", directory.mtime_ns, directory.mode).items()))


def for_rename(attributes: Attributes, source: bytes, target: bytes) -> Attributes:
    """Return the changes of attributes that go with a new path. Programs save under a temporary name, and then rename.

    A media type follows the extension, unless another protocol has chosen it.
    """
    current = dict(attributes)
    old = metadata.media_type_for(source)
    new = metadata.media_type_for(target)
    if old == new or current.get(TYPE_ATTRIBUTE, "") != old:
        return ()
    if not stat.S_ISREG(_mode(current, is_directory=False)):
        return ()
    changes = ((TYPE_ATTRIBUTE, new),)
    return changes if attributes_bytes(attributes + changes) <= ATTRIBUTES_BYTES_MAX else ()


def for_write(date_ns: int) -> dict[str, str]:
    """Return the changes of attributes that go with a change of the content."""
    return {MTIME_ATTRIBUTE: metadata.format_time(date_ns), _CTIME: ""}


def for_change(change: StatChange, old: Metadata, date_ns: int, options: MountOptions) -> dict[str, str]:
    """Return the changes of attributes for ``chmod``, ``chown`` or ``utimensat``; none for a mere ``truncate``."""
    if change._replace(size=None) == StatChange():
        return {}
    attributes = {_CTIME: metadata.format_time(date_ns)}
    if change.mode is not None:
        attributes[MODE_ATTRIBUTE] = metadata.format_mode(stat.S_IFMT(old.mode) | stat.S_IMODE(change.mode))
        if options.allows_others:  # The new mode mustn't lock out the present owner on the next machine.
            attributes |= {UID_ATTRIBUTE: str(old.uid), GID_ATTRIBUTE: str(old.gid)}
    for key, number in ((UID_ATTRIBUTE, change.uid), (GID_ATTRIBUTE, change.gid)):
        if number is not None:
            attributes[key] = str(number)
    if change.mtime_ns is not None:
        attributes[MTIME_ATTRIBUTE] = metadata.format_time(change.mtime_ns)
    if change.mtime_ns is not None or change.atime_ns is not None:  # A missing atime would follow the mtime.
        attributes[_ATIME] = metadata.format_time(old.atime_ns if change.atime_ns is None else change.atime_ns)
    return attributes
