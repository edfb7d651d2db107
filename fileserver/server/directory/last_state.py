"""The file ``last-state``: what the log had produced when the server last shut down cleanly.

A build that executes a command differently replays the same log to other files, and nothing in the log reveals that.
Comparing the replay with this record does.

The record states a fact about one position of one log, so it never has to be invalidated. After a crash, or a run of a
release that ignores the file, it still holds for its position. After ``recover``, a later snapshot or the loss of the
log, no replay passes that position, and nothing is compared. A damaged record counts as missing.
"""

from __future__ import annotations

import json
import logging
import platform
from pathlib import Path
from typing import Final
from zlib import crc32

import attrs

from fileserver.build import full_version
from fileserver.server.directory import state_files
from fileserver.store.store import Store
from raftnode.sessions.replica import Replica
from raftnode.storage.errors import StorageError

LAST_STATE_NAME: Final = "last-state"

_log = logging.getLogger(__name__)


class ReplayDiverged(StorageError):
    """The log no longer produces the state that the server had."""


@attrs.frozen
class Position:
    """Identifies the entries that have been applied. The index alone could belong to another log."""

    cluster_id: int
    index: int
    batches_checksum: int
    clock_us: int

    @classmethod
    def of(cls, replica: Replica) -> Position:
        """Return the position of a replica."""
        return cls(replica.cluster_id, replica.applied_index, replica.history, replica.clock_us)


@attrs.frozen
class Totals:
    """Numbers that clients can see, so they can't depend on the release or on a server's configuration.

    `Store.state_hash` would detect more, but a release may change how it is computed.
    """

    version: int
    files: int
    content_bytes: int

    @classmethod
    def of(cls, store: Store) -> Totals:
        """Return the totals of a store."""
        return cls(store.version, store.files, store.bytes)

    def __str__(self) -> str:
        """Describe the totals for an error message."""
        return f"version {self.version} (files: {self.files}, bytes: {self.content_bytes})"


@attrs.frozen
class LastState:
    """The record in a server's directory."""

    path: Path
    build: str
    position: Position
    totals: Totals

    def require_same(self, store: Store, replica: Replica) -> None:
        """Raise ReplayDiverged if the replica is at the recorded position, but with other totals."""
        if replica.applied_index != self.position.index:
            return
        totals = Totals.of(store)
        if Position.of(replica) == self.position and totals != self.totals:
            raise ReplayDiverged(
                f"this build replays the log differently: at entry {self.position.index}, {current_build()} reaches "
                f"{totals}, but {self.build} had reached {self.totals}, according to {self.path}. The data is "
                f"unchanged: go back to {self.build}, and see docs/troubleshooting.md#replays-the-log-differently"
            )


def current_build() -> str:
    """Name the code that applies the log, including its interpreter."""
    return f"{full_version()} on Python {platform.python_version()}"


def read(directory: Path) -> LastState | None:
    """Return the record, or None if it is missing or damaged."""
    path = directory / LAST_STATE_NAME
    try:
        return LastState(path, *parse(path.read_bytes()))
    except (OSError, ValueError):
        return None


def parse(data: bytes) -> tuple[str, Position, Totals]:
    """Return the build, the position and the totals in the file. Raises ValueError."""
    text, _, checksum = data.partition(b"\n")
    if checksum != b"%d\n" % crc32(text):
        raise ValueError("its checksum is wrong")
    try:
        fields = json.loads(text)
        return fields["build"], Position(**fields["position"]), Totals(**fields["totals"])
    except (KeyError, TypeError) as error:
        raise ValueError("it has other fields") from error


def record(directory: Path, store: Store, replica: Replica) -> None:
    """Record the state of a server that is shutting down. If that isn't possible, keep the earlier record."""
    if replica.is_halfway or store.is_unloaded:
        return  # The store doesn't correspond to any index.
    position = Position.of(replica)
    earlier = read(directory)
    if earlier is not None:
        # A server that found no leader hasn't replayed its log, and may not even know its cluster's id.
        is_same_cluster = position.cluster_id in (0, earlier.position.cluster_id)
        if is_same_cluster and position.index < earlier.position.index:
            return
    totals = Totals.of(store)
    text = json.dumps({"build": current_build(), "position": attrs.asdict(position), "totals": attrs.asdict(totals)})
    try:
        state_files.write_verbatim(directory / LAST_STATE_NAME, f"{text}\n{crc32(text.encode())}\n")
    except OSError as error:
        _log.warning("the last state wasn't recorded", extra={"why": str(error)})
