"""A local file's time, mode and checksum as attributes, in the formats of rclone and S3."""

from __future__ import annotations

import re
import stat
from base64 import b64encode
from collections.abc import Mapping
from typing import Final

from fileserver.model.files import CHECKSUM_PREFIX, MTIME_ATTRIBUTE

MODE_ATTRIBUTE: Final = "mode"
CHECKSUM_ATTRIBUTE: Final = f"{CHECKSUM_PREFIX}crc32c"
PERMISSIONS: Final = 0o777
"""The bits of a mode that are restored. A client of the cluster mustn't be able to plant a setuid program."""
DIRECTORY_PERMISSIONS: Final = PERMISSIONS | stat.S_ISVTX
"""Without its sticky bit, a shared directory would let users delete each other's files."""
_NANOSECONDS: Final = 10**9
_TIME: Final = re.compile(r"(-?)([0-9]{1,12})(?:\.([0-9]{1,9})[0-9]*)?")
_is_number: Final = re.compile(r"[0-9]{1,7}").fullmatch


def attributes_for(mtime_ns: int, mode: int, crc: int) -> dict[str, str]:
    """Return the attributes that describe a local file."""
    seconds, fraction = divmod(abs(mtime_ns), _NANOSECONDS)
    mtime = f"{'-' if mtime_ns < 0 else ''}{seconds}.{fraction:09}"
    return {MTIME_ATTRIBUTE: mtime, MODE_ATTRIBUTE: format_mode(mode), CHECKSUM_ATTRIBUTE: format_checksum(crc)}


def format_checksum(crc: int) -> str:
    """Return a CRC as an attribute."""
    return b64encode(crc.to_bytes(4)).decode()


def parse_mtime(text: str) -> int | None:
    """Return decimal seconds as nanoseconds; None if they are malformed."""
    if (match := _TIME.fullmatch(text)) is None:
        return None
    sign, seconds, fraction = match.groups("")
    return int(f"{sign}{seconds}{fraction:0<9}")


def parse_mode(text: str, *, is_folder: bool = False) -> int | None:
    """Return the type and permissions in a ``mode`` attribute; None if it is malformed.

    ``put`` and rclone write octal numbers, and s3fs decimal ones. Only one reading has a type that fits the path. The
    result is a directory, a link or a regular file. It has no special bits, except for a directory's sticky bit.
    """
    if not _is_number(text):
        return None
    octal, decimal = (int(text, 8) if max(text) < "8" else None), int(text)
    kinds = (stat.S_IFDIR,) if is_folder else (stat.S_IFREG, stat.S_IFLNK)
    kept = DIRECTORY_PERMISSIONS if is_folder else PERMISSIONS
    for mode in (octal, decimal):
        if mode is not None and (kind := mode & ~0o7777) in kinds:
            return kind | mode & kept
    if octal is None:
        return kinds[0] | decimal if stat.S_IRUSR <= decimal <= PERMISSIONS else None
    if octal > 0o7777:  # A device, or a folder without its slash: the base is unknown, so both readings must agree.
        return kinds[0] | octal & decimal & kept
    if text[0] != "0" and decimal <= PERMISSIONS and (octal | octal >> 3) & ~(octal >> 6) & 0o7:
        octal &= decimal  # Others would have rights that the owner lacks, as in 420, which is 644 in decimal.
    return kinds[0] | octal & kept


def format_mode(mode: int) -> str:
    """Return a mode as an attribute. Without the leading zero, s3fs would read it as a decimal number."""
    return f"0{mode:o}"


def shown_mode(attributes: Mapping[str, str], *, is_folder: bool = False) -> str | None:
    """Return the mode of a file or folder as ``ls -l`` shows it, such as ``-rw-r--r--``; None if it has none."""
    mode = parse_mode(attributes.get(MODE_ATTRIBUTE, ""), is_folder=is_folder)
    return None if mode is None else stat.filemode(mode)
