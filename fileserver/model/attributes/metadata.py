"""A local file's time, mode and media type as attributes, in the formats of rclone, s3fs and S3."""

from __future__ import annotations

import mimetypes
import re
import stat
from collections.abc import Mapping
from functools import cache, lru_cache
from posixpath import splitext
from typing import Final

from fileserver.model.attributes.metadata_table import LASTING_ATTRIBUTES
from fileserver.model.files import GID_ATTRIBUTE, MODE_ATTRIBUTE, MTIME_ATTRIBUTE, UID_ATTRIBUTE, Attributes

TYPE_ATTRIBUTE: Final = "content-type"
SPECIAL_KINDS: Final = {
    stat.S_IFIFO: "a named pipe",
    stat.S_IFSOCK: "a socket",
    stat.S_IFCHR: "a device",
    stat.S_IFBLK: "a device",
}
"""The types of files that only a mount can store."""
PERMISSIONS: Final = 0o777
"""The bits of a mode that are restored. A client of the cluster mustn't be able to plant a setuid program."""
DIRECTORY_PERMISSIONS: Final = PERMISSIONS | stat.S_ISVTX
"""Without its sticky bit, a shared directory would let users delete each other's files."""
USUAL_DIRECTORY_PERMISSIONS: Final = 0o755
"""Not stored for a directory with files, so that most trees add nothing but their files to a listing."""
_S3FS_FOLDER_TYPE: Final = "application/x-directory"
_NEWER_TYPES: Final = {
    ".gz": "application/gzip",
    ".md": "text/markdown",
    ".ogg": "audio/ogg",
    ".otf": "font/otf",
    ".ttf": "font/ttf",
    ".webp": "image/webp",
    ".woff": "font/woff",
    ".woff2": "font/woff2",
}
"""Common media types that Python 3.11 doesn't know."""
_NANOSECONDS: Final = 10**9
_SECONDS_MAX: Final = 10**12 - 1
_TIME: Final = re.compile(r"(-?)([0-9]{1,12})(?:\.([0-9]{1,9})[0-9]*)?")
_is_number: Final = re.compile(r"[0-9]{1,7}").fullmatch
_is_exact_mode: Final = re.compile(r"0[0-7]{5,6}").fullmatch


def attributes_for(path: bytes, mtime_ns: int, mode: int) -> dict[str, str]:
    """Return the attributes that describe a local file, except for its checksums."""
    attributes = {MTIME_ATTRIBUTE: format_time(mtime_ns), MODE_ATTRIBUTE: format_mode(mode)}
    if stat.S_ISREG(mode) and (media_type := media_type_for(path)):
        attributes[TYPE_ATTRIBUTE] = media_type
    return attributes


def after_overwrite(name: bytes, old: Attributes, new: Attributes) -> Attributes:
    """Return the new attributes of a file with the old ones that survive, such as its owner, unless they are set.

    A link, pipe or device loses its mode, and so becomes a regular file. A malformed owner is lost too. The store
    applies this rule, so any change to the result needs a cluster version.
    """
    values = dict(old)
    lasting = {key: text for key, text in old if key in LASTING_ATTRIBUTES}
    for key in (UID_ATTRIBUTE, GID_ATTRIBUTE):
        if not lasting.get(key, "").isdecimal():
            lasting.pop(key, None)
    mode = exact_mode_in(values) or mode_in(values, is_folder=name.endswith(b"/")) or 0
    if mode & ~0o7777 not in (stat.S_IFREG, stat.S_IFDIR):
        lasting.pop(MODE_ATTRIBUTE, None)
    return tuple(sorted((lasting | dict(new)).items()))


def media_type_for(path: bytes) -> str:
    """Return the media type for a path's extension; an empty string if that is unknown."""
    return _media_types().get(splitext(path)[1].decode().lower(), "")


@cache
def _media_types() -> Mapping[str, str]:
    """Return media types by extension. The system's table isn't used: it differs, and takes ``.ts`` for a video."""
    # The first `MimeTypes` would parse the system's table. Until that happens, the module has only Python's own types.
    built_in = mimetypes.MimeTypes().types_map[True] if mimetypes.inited else mimetypes.types_map
    return _NEWER_TYPES | built_in


def permissions_of(mode: int) -> int:
    """Return the bits of a mode that are restored."""
    return mode & (DIRECTORY_PERMISSIONS if stat.S_ISDIR(mode) else PERMISSIONS)


def format_time(date_ns: int) -> str:
    """Return a date as decimal seconds, or the nearest one that `parse_mtime` reads."""
    seconds, fraction = divmod(abs(date_ns), _NANOSECONDS)
    return f"{'-' if date_ns < 0 else ''}{min(seconds, _SECONDS_MAX)}.{fraction:09}"


def parse_mtime(text: str) -> int | None:
    """Return decimal seconds as nanoseconds; None if they are malformed."""
    if (match := _TIME.fullmatch(text)) is None:
        return None
    sign, seconds, fraction = match.groups("")
    return int(f"{sign}{seconds}{fraction:0<9}")


def mode_in(attributes: Mapping[str, str], *, is_folder: bool = False) -> int | None:
    """Return the type and permissions of a file; None if its ``mode`` is missing or malformed.

    ``put`` and rclone write octal numbers, and s3fs decimal ones. Only one reading has a type that fits the path. The
    result is a directory, a link or a regular file. It has no special bits, except for a directory's sticky bit.
    """
    is_s3fs_folder = is_folder and attributes.get(TYPE_ATTRIBUTE) == _S3FS_FOLDER_TYPE
    return _parse_mode(attributes.get(MODE_ATTRIBUTE, ""), is_folder, is_s3fs_folder)


@lru_cache(maxsize=256)  # The files of a listing share a few modes.
def _parse_mode(text: str, is_folder: bool, is_s3fs_folder: bool) -> int | None:
    if not _is_number(text):
        return None
    octal = int(text, 8) if max(text) < "8" else None
    decimal = int(text)
    kinds = (stat.S_IFDIR,) if is_folder else (stat.S_IFREG, stat.S_IFLNK)
    kept = DIRECTORY_PERMISSIONS if is_folder else PERMISSIONS
    for mode in (octal, decimal):
        if mode is not None and (kind := mode & ~0o7777) in kinds:
            return kind | mode & kept
    if is_s3fs_folder and text[0] != "0":
        return stat.S_IFDIR | decimal & kept  # s3fs leaves out the type of a new folder.
    if octal is None:
        return kinds[0] | decimal if stat.S_IRUSR <= decimal <= PERMISSIONS else None
    if octal > 0o7777:  # A device, or a folder without its slash: the base is unknown, so both readings must agree.
        return kinds[0] | octal & decimal & kept
    others_exceed_owner = (octal | octal >> 3) & ~(octal >> 6) & 0o7
    if text[0] != "0" and decimal <= PERMISSIONS and others_exceed_owner:
        octal &= decimal  # The text is probably decimal, such as 420 for the mode 644.
    return kinds[0] | octal & kept


def exact_mode_in(attributes: Mapping[str, str]) -> int:
    """Return a mode as `format_mode` has written it, with any type and all bits; 0 if the ``mode`` isn't like that."""
    text = attributes.get(MODE_ATTRIBUTE, "")
    return int(text, 8) if _is_exact_mode(text) else 0


def format_mode(mode: int) -> str:
    """Return a mode as an attribute. Without the leading zero, s3fs would read it as a decimal number."""
    return f"0{mode:o}"


def shown_mode(attributes: Mapping[str, str], *, is_folder: bool = False) -> str | None:
    """Return the mode of a file or folder as ``ls -l`` shows it, such as ``-rw-r--r--``; None if it has none."""
    mode = mode_in(attributes, is_folder=is_folder)
    return None if mode is None else stat.filemode(mode)
