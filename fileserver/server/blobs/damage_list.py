"""Remembers across restarts which blobs are damaged, so that ``health`` keeps failing until they are dealt with.

The file has packed ids, and exists only while there is damage. It is a hint that says which blobs to check at the
start, so it isn't flushed and has no checksum. Without it, the next read or scrub finds the damage again.
"""

from __future__ import annotations

from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

import attrs

from fileserver.model.content.blobs import PACKED_ID, BlobIds, pack_ids, unpack_ids
from fileserver.server.blobs.condition import Condition
from fileserver.server.blobs.states import BlobStates
from raftnode.runtime import Runtime
from raftnode.storage.filesystem import FileSystem, OpenMode, opened, write_all

IDS_MAX: Final = 1000
_PAUSE_US: Final = 1_000_000


@attrs.define(eq=False)
class DamageList:
    """The file of one server."""

    _filesystem: FileSystem
    _path: Path
    _runtime: Runtime
    _saved: BlobIds = attrs.field(default=(), init=False)

    async def load(self) -> BlobIds:
        """Return the blobs that were damaged when the server last ran."""
        ids: BlobIds = await self._runtime.run_blocking(self._read)
        self._saved = ids
        return ids

    async def keep_saved(self, states: BlobStates, changed: Condition) -> None:
        """Rewrite the file whenever the damaged blobs have changed, until cancelled."""
        while True:
            damaged = tuple(islice(states.damaged, IDS_MAX))
            if damaged == self._saved:
                await changed.wait()
            else:
                await self._runtime.run_blocking(self._write, damaged)
                self._saved = damaged
                await self._runtime.sleep(_PAUSE_US)

    def _read(self) -> BlobIds:
        with suppress(OSError, ValueError), opened(self._filesystem, self._path) as handle:
            return unpack_ids(self._filesystem.read(handle, IDS_MAX * PACKED_ID.size, 0))
        return ()

    def _write(self, ids: BlobIds) -> None:
        with suppress(OSError):
            self._filesystem.unlink(self._path)
        if ids:
            with suppress(OSError), opened(self._filesystem, self._path, OpenMode.CREATE) as handle:
                write_all(self._filesystem, handle, [pack_ids(ids)], 0, flush=False)
