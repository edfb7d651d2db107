"""The checksum of a server's small state files. Pure: bytes in, values out.

A file begins with two tabs, and then the CRC-32 of its content as 32 blanks: a space for each 0, and a tab for each 1.
Blanks are the one addition that all earlier releases and JSON parsers skip, so they can still read these files. And
with content and checksum in one file, neither a crash nor a full disk can leave one without the other.

Earlier releases write no checksum, and never a tab. The checksum comes first, so that neither truncation nor a flipped
bit can make a file pass for one of theirs.
"""

from __future__ import annotations

from typing import Final
from zlib import crc32

CONTACT_NAME: Final = "contact.json"
CLUSTER_ID_NAME: Final = "birth-mark"
"""The state files that clients read too."""
_MARK: Final = b"\t\t"
_BLANKS: Final = bytes.maketrans(b"01", b" \t")
_HEAD_BYTES: Final = len(_MARK) + 32


def with_checksum(content: bytes) -> bytes:
    """Return the bytes of a file with this content."""
    bits = f"{crc32(content):032b}".encode()
    return _MARK + bits.translate(_BLANKS) + content


def has_checksum(data: bytes) -> bool:
    """Return whether a file was written with a checksum, which may be wrong."""
    return b"\t" in data[: len(_MARK)]


def content_of(data: bytes) -> bytes:
    """Return a file's content. Raises ValueError if the file is known to be damaged."""
    if not data:
        raise ValueError("it is empty")
    if not has_checksum(data):
        return data
    content = data[_HEAD_BYTES:]
    if with_checksum(content) != data:
        raise ValueError("its checksum is wrong")
    return content
