"""The checksums of the log and of snapshots, by format version.

Format 1 uses zlib's CRC-32. Later formats use CRC-32C (Castagnoli), which processors compute several times faster.
Headers and footers, which name the format, are always checked with CRC-32.

Formats 2 and 3 differ only in the entries that the application stores: since format 3 they may be compressed. The new
number makes earlier versions refuse such files instead of misreading them.

Format 4 is format 3 in a cluster whose version is 2 or higher (:mod:`raftnode.versions`). It is only used for
the log, so that releases which know no cluster version refuse the directory. Later ones find the version in the data.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final, TypeAlias
from zlib import crc32

from crc32c import crc32c

Checksum: TypeAlias = Callable[[bytes | bytearray | memoryview, int], int]
"""Compute the checksum of some bytes, continuing from the checksum of those before them (or from 0, or a salt)."""

FORMAT_VERSION: Final = 3
"""The format of new files."""
UPGRADED_FORMAT: Final = 4
CHECKSUMS: Final[Mapping[int, Checksum]] = {1: crc32, 2: crc32c, FORMAT_VERSION: crc32c, UPGRADED_FORMAT: crc32c}
"""All formats that can be read."""
CHECKSUM: Final = CHECKSUMS[FORMAT_VERSION]
