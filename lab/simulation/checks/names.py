"""The names that the features of a run use.

Most runs use `SHARED`: the lock, the mounted folder and memcached's keys are among the files that all other
clients write, move, revert and purge. The other runs use `APART`, so that each feature also runs undisturbed.
"""

from __future__ import annotations

from typing import Final

import attrs

# The paths in the mounted folder that are never directories.
LOG = b"log"
OLD_LOG = b"log.1"
DATA = b"data"
FLOCKED = b"lock"


@attrs.frozen(slots=True)
class Names:
    """The names that one run gives to its lock, its mounted folder, memcached's keys and its counters."""

    lock: bytes
    mounted: bytes
    """The folder of the mounts."""
    keys: tuple[bytes, ...]
    """The keys that memcached's clients use."""
    reverted: bytes
    """The prefix that updaters revert."""

    @property
    def counters(self) -> tuple[bytes, ...]:
        """The files that updaters change. Few other requests reach the last one, so it lives until it expires."""
        return self.reverted, self.reverted + b"/a", self.reverted + b"-count"

    @property
    def mounted_files(self) -> tuple[bytes, ...]:
        """The files that other clients may change one by one, and only by whole cells. The tree then stays a tree."""
        return tuple(self.mounted + path for path in (LOG, OLD_LOG, DATA, FLOCKED))


APART: Final = Names(b"lock-1", b"mounted/", (b"cache-0", b"cache-1"), b"cache-updated")
SHARED: Final = Names(b"file-1/lock", b"file-mounted/", (b"file-0", b"file-1", b"file-1/a"), b"file-1")
