"""The cluster version: which commands and formats the servers may use.

Each release supports all versions up to a highest one, and says so in its handshakes. Once the leader sees that every
member supports a higher version than the cluster uses, it appends an entry that raises it. The version never falls.
From that entry on, newer commands may be in the log, servers of older releases are refused, and they refuse the
directories.

Every log begins at version 1, that of releases which know nothing of this. But a release only serves from an *oldest
version* on, and refuses servers that don't support that one. So its leader raises the cluster to the oldest version
without waiting for missing members, and reads and changes wait until then. Lower versions are only replayed.
"""

from __future__ import annotations

from typing import Final, NamedTuple


class ClusterVersion(NamedTuple):
    """A version, and the first release that supports it, so that older ones can name it."""

    number: int
    release: str


FIRST_VERSION: Final = ClusterVersion(1, "")


class ReleaseTooOld(Exception):
    """The log or a snapshot has a higher cluster version than this release supports. The server must stop."""


def require_supported(version: ClusterVersion, supported: int) -> None:
    """Raise ReleaseTooOld if a version is higher than the supported one."""
    if version.number > supported:
        raise ReleaseTooOld(
            f"the cluster uses version {version.number}, and this server supports only version {supported}: "
            f"upgrade it to release {version.release} or later"
        )
