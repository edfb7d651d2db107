"""Bugs in how a server uses its disk, planted in the file system."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from pathlib import Path
from unittest.mock import patch

from lab.simulation.cluster.disks import TimedDisk
from raftnode.buffers import Chunk
from raftnode.storage.filesystem import OpenMode
from raftnode.storage.reserve import Reserve
from tests.stage5_evidence.planted.buggy_server import BuggyServer


class FlushForgotten(BuggyServer):
    """After a power cut, acknowledged changes are gone."""

    known_from = "robustmq#2039"
    conditions = "faults=power-cut"

    class Disk(TimedDisk):
        """Never flushes a file."""

        def write(self, handle: int, buffers: Sequence[Chunk], offset: int, *, flush: bool) -> int:
            """Write only."""
            return super().write(handle, buffers, offset, flush=False)

        def flush(self, handle: int) -> None:
            """Do nothing."""

    make_disk = staticmethod(Disk)


class NoSpaceHeldForTheSnapshot(BuggyServer):
    """Renewals use up the log's space on a full disk, and then even deletes are refused."""

    known_from = "cockroach#22387, leofs#591"
    conditions = "faults=none fills-disks=yes"
    seconds = 1
    first_seed = 6

    def patched(self) -> contextlib.AbstractContextManager[object]:
        """Don't let the reserve grow with the state."""
        return patch.object(Reserve, "expect_snapshot", lambda _reserve, _size_bytes: None)


class DirectoryFlushForgotten(BuggyServer):
    """After a power cut, a server doesn't find its snapshot, or its log."""

    known_from = "hashicorp/raft#229, consul#3362, braft#254, etcd#22314"
    conditions = "faults=power-cut snapshot-log-bytes=330 segment-bytes=1000"

    class Disk(TimedDisk):
        """Never flushes a directory."""

        def flush_directory(self, path: Path) -> None:
            """Do nothing."""

    make_disk = staticmethod(Disk)


class SnapshotFlushForgotten(BuggyServer):
    """After a power cut, the only copy of old changes is a damaged snapshot."""

    conditions = "faults=power-cut snapshot-log-bytes=330 segment-bytes=1000 survivals=nothing"

    class Disk(TimedDisk):
        """Never flushes what was written to snapshots."""

        def __init__(self, seed: int) -> None:
            """Begin with no open files."""
            super().__init__(seed)
            self._snapshots: set[int] = set()

        def open(self, path: Path, mode: OpenMode) -> int:
            """Remember which files are snapshots."""
            handle = super().open(path, mode)
            if "snap" in path.name:
                self._snapshots.add(handle)
            return handle

        def write(self, handle: int, buffers: Sequence[Chunk], offset: int, *, flush: bool) -> int:
            """Write only."""
            return super().write(handle, buffers, offset, flush=flush and handle not in self._snapshots)

        def flush(self, handle: int) -> None:
            """Flush other files."""
            if handle not in self._snapshots:
                super().flush(handle)

    make_disk = staticmethod(Disk)


class FailedFlushIgnored(BuggyServer):
    """The disk reports an error once, the server goes on, and acknowledged changes are gone after a power cut."""

    known_from = "PostgreSQL's fsync errors of 2018"
    conditions = "faults=disk-error,disk-error,power-cut fault-pause-us=1000000"

    class Disk(TimedDisk):
        """Hides failed flushes."""

        def write(self, handle: int, buffers: Sequence[Chunk], offset: int, *, flush: bool) -> int:
            """Ignore the flush's result."""
            written = super().write(handle, buffers, offset, flush=False)
            if flush:
                self.flush(handle)
            return written

        def flush(self, handle: int) -> None:
            """Ignore the result."""
            with contextlib.suppress(OSError):
                super().flush(handle)

    make_disk = staticmethod(Disk)


class ShortWriteIgnored(BuggyServer):
    """When the disk is full, half a record is taken for a whole one, and acknowledged changes are lost."""

    known_from = "etcd#2819, hashicorp/raft-wal#32"
    conditions = "faults=full-disk,full-disk,kill fault-pause-us=1000000 think-us=50000 segment-bytes=1000"

    class Disk(TimedDisk):
        """Claims to have written everything."""

        def write(self, handle: int, buffers: Sequence[Chunk], offset: int, *, flush: bool) -> int:
            """Ignore how much was written."""
            with contextlib.suppress(OSError):
                super().write(handle, buffers, offset, flush=flush)
            return sum(map(len, buffers))

    make_disk = staticmethod(Disk)


class PhantomWrites(BuggyServer):
    """The server believes in writes that never reached the disk, and forgets changes when it restarts."""

    known_from = "tarantool#12292"
    conditions = "faults=kill"

    class Disk(TimedDisk):
        """Loses every fiftieth write."""

        _writes = 0

        def write(self, handle: int, buffers: Sequence[Chunk], offset: int, *, flush: bool) -> int:
            """Write most of the time."""
            self._writes += 1
            if self._writes % 50 == 0:
                return sum(map(len, buffers))
            return super().write(handle, buffers, offset, flush=flush)

    make_disk = staticmethod(Disk)


class LogTailCutOff(BuggyServer):
    """A restarted server takes its last record for a torn one, and forgets a change that it acknowledged."""

    known_from = "Protocol-aware recovery (Alagappan et al., FAST 2018)"
    conditions = "faults=kill"

    class Disk(TimedDisk):
        """Doesn't read the end of what a log segment holds."""

        def read(self, handle: int, size_bytes: int, offset: int) -> bytes:
            """Return zeros for the last bytes that aren't zeros."""
            data = super().read(handle, size_bytes, offset)
            filled = data.rstrip(b"\0")
            return filled[:-8].ljust(len(data), b"\0") if len(filled) > 1_000 else data

    make_disk = staticmethod(Disk)


class NewestSnapshotOverlooked(BuggyServer):
    """A restarted server begins with an old snapshot, whose successors in the log are deleted already."""

    known_from = "hashicorp/raft#248"
    conditions = "faults=kill snapshot-log-bytes=330 segment-bytes=1000"
    first_seed = 6

    class Disk(TimedDisk):
        """Doesn't list the newest snapshot."""

        def list_directory(self, path: Path) -> list[str]:
            """Leave out the last snapshot by name."""
            names = super().list_directory(path)
            snapshots = sorted(name for name in names if name.endswith(".snap"))
            return [name for name in names if name not in snapshots[-1:]]

    make_disk = staticmethod(Disk)


class OldFilesKept(BuggyServer):
    """The disk fills with snapshots and logs that nobody needs."""

    conditions = "faults=kill snapshot-log-bytes=330 segment-bytes=1000 think-us=100000"

    class Disk(TimedDisk):
        """Deletes nothing."""

        def unlink(self, path: Path) -> None:
            """Do nothing."""

    make_disk = staticmethod(Disk)
