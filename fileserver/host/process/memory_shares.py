"""How the memory of a server and its gateway is shared: every limit that grows with the machine.

The shares are ceilings, not allocations, and they add up to more than the machine has:

>>> for mebibytes in (512, 2048, 24576):
...     print(f"{mebibytes} MiB: {sum_of_shares(mebibytes * MIB) // MIB} MiB")
512 MiB: 949 MiB
2048 MiB: 3413 MiB
24576 MiB: 33152 MiB

A server relies on few of them being full at once. When free memory runs short anyway, the cache shrinks, and below
`reserve_bytes` changes are refused (``server.resources.memory_watch``). Names, small files and the history have no
share, so they come on top of the sum.
"""

from __future__ import annotations

import sys
from typing import Final

import attrs

from fileserver.host.process.free_memory import usable_bytes

KIB: Final = 1 << 10
MIB: Final = 1 << 20
GIB: Final = 1 << 30


@attrs.frozen
class Share:
    """A limit that is the memory divided by ``divisor``, within bounds."""

    divisor: int
    at_least: int = 0
    at_most: int = sys.maxsize

    def of(self, memory_bytes: int) -> int:
        """Return the limit for this much memory."""
        return min(max(memory_bytes // self.divisor, self.at_least), self.at_most)

    def here(self) -> int:
        """Return the limit for the memory that this process may use."""
        return self.of(usable_bytes())


# Bytes. The table in docs/reference/limits.md has a row for each of these.

CONTENT: Final = Share(2)
"""Content in memory and the cache: the default of ``content_memory_bytes``."""
UNSAVED_CONTENT: Final = Share(16, at_most=64 * MIB)
"""Content that waits for a slow disk. Twice this much must fit into half of the smallest machine's reserve."""
UNPACKED_FILES: Final = Share(8)
"""The records of files that are being changed."""
IDEMPOTENCY_KEYS: Final = Share(4)
"""Nobody can delete the keys, so they must not crowd out the files."""
STAGING: Final = Share(12, at_most=256 * MIB)
"""Content that isn't part of a file yet."""
UNREAD_REPLIES: Final = Share(8, at_most=256 * MIB)
"""This is a share of the memory that is free at the moment."""
PRE_AUTH_INPUT: Final = Share(16, at_least=96 * MIB)
"""The minimum is enough for 1,000 TLS connections that wait for their sign-in, each with the start of a large write."""
GATEWAY_PRE_AUTH_INPUT: Final = Share(16, at_least=32 * MIB)
"""The same for HTTP and S3, where only connections with more than an ordinary request count."""
GATEWAY_STREAMS: Final = Share(4, at_least=128 * MIB)
"""Watches, archives and other requests that can't queue."""

BYTE_SHARES: Final = (
    # Each share, and how many times it can be taken.
    (CONTENT, 1),
    (UNSAVED_CONTENT, 2),  # Writes are throttled at the limit, and block at twice that.
    (UNPACKED_FILES, 1.5),  # Half as many are cached for reads.
    (IDEMPOTENCY_KEYS, 1),
    (STAGING, 2),  # Once for uploads, and once for open transactions.
    (UNREAD_REPLIES, 1),
    (PRE_AUTH_INPUT, 1),
    (GATEWAY_PRE_AUTH_INPUT, 1),
    (GATEWAY_STREAMS, 1),
)

# Counts, as one per divisor. The divisor exceeds an item's memory, so the counts aren't part of the sum. The limit on
# open files lowers some of them.

PRE_AUTH_CONNECTIONS: Final = Share(512 * KIB, at_least=1024)
"""Each connection takes about a fifth of this if its client fills every buffer."""
UNCROWDED_CONNECTIONS: Final = Share(2 * MIB)
UPLOADS: Final = Share(8 * MIB, at_least=16)
IDLE_HTTP_CONNECTIONS: Final = Share(256 * KIB, at_most=4096)
GATEWAY_QUEUED_TRANSFERS: Final = Share(256 * KIB, at_least=2048)
GATEWAY_MEDIUM_TRANSFERS: Final = Share(2 * MIB)
GATEWAY_LARGE_TRANSFERS: Final = Share(4 * MIB)
GATEWAY_LARGE_UPLOADS_IF_SMALL: Final = Share(12 * MIB)
"""A large upload takes up to 6 MiB in both processes together. The server's part of that has a fixed limit, which only
a machine with `LARGE_MACHINE_BYTES` can afford to reach."""
LARGE_MACHINE_BYTES: Final = 3 * GIB

# Bytes that stay free.

CACHE_MARGIN: Final = Share(8, at_most=GIB)
"""What the cache leaves free in addition to the reserve."""
_RESERVE: Final = Share(8, at_least=512 * MIB, at_most=GIB)
_RESERVE_IF_SMALL: Final = Share(4)


def reserve_bytes(memory_bytes: int) -> int:
    """Return how much must stay free: for the requests until the next check, and the log that the next start reads."""
    return min(_RESERVE.of(memory_bytes), _RESERVE_IF_SMALL.of(memory_bytes))


def sum_of_shares(memory_bytes: int) -> int:
    """Return how many bytes the shares would take if all were full at once."""
    return sum(int(times * share.of(memory_bytes)) for share, times in BYTE_SHARES)
