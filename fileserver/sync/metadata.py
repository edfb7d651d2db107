"""A local file's time, mode and checksum as attributes, in the formats of rclone and S3."""

from __future__ import annotations

import re
from base64 import b64encode
from typing import Final

from fileserver.model.files import CHECKSUM_PREFIX, MTIME_ATTRIBUTE

MODE_ATTRIBUTE: Final = "mode"
CHECKSUM_ATTRIBUTE: Final = f"{CHECKSUM_PREFIX}crc32c"
PERMISSIONS: Final = 0o777
"""The bits of a mode that are restored. A client of the cluster mustn't be able to plant a setuid program."""
_NANOSECONDS: Final = 10**9
_TIME: Final = re.compile(r"(-?)([0-9]{1,12})(?:\.([0-9]{1,9})[0-9]*)?")
_MODE: Final = re.compile(r"[0-7]{1,7}")


def attributes_for(mtime_ns: int, mode: int, crc: int) -> dict[str, str]:
    """Return the attributes that describe a local file."""
    seconds, fraction = divmod(abs(mtime_ns), _NANOSECONDS)
    mtime = f"{'-' if mtime_ns < 0 else ''}{seconds}.{fraction:09}"
    return {MTIME_ATTRIBUTE: mtime, MODE_ATTRIBUTE: f"{mode:o}", CHECKSUM_ATTRIBUTE: format_checksum(crc)}


def format_checksum(crc: int) -> str:
    """Return a CRC as an attribute."""
    return b64encode(crc.to_bytes(4)).decode()


def parse_mtime(text: str) -> int | None:
    """Return decimal seconds as nanoseconds; None if they are malformed."""
    if (match := _TIME.fullmatch(text)) is None:
        return None
    sign, seconds, fraction = match.groups("")
    return int(f"{sign}{seconds}{fraction:0<9}")


def parse_permissions(text: str) -> int | None:
    """Return the permissions in an octal mode; None if it is malformed."""
    return int(text, 8) & PERMISSIONS if _MODE.fullmatch(text) else None
