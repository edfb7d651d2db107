"""Remembers across restarts when a scrubber's next *pass* is due, and how far the current one has got.

The schedule counts the server's running time, so the wall clock plays no part. Its file is only a hint. It isn't
flushed, and is overwritten in place, which needs no free space. Without a valid file, a pass is due at once. The file
holds, in little-endian numbers::

    i64 microseconds until the pass is due (negative while it is running), two u64 for the position,
    u32 CRC-32 of all that
"""

from __future__ import annotations

import struct
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple
from zlib import crc32

import attrs

from raftnode.runtime import Runtime
from raftnode.storage.errors import FULL_ERRORS, TEMPORARY_ERRORS
from raftnode.storage.filesystem import FileSystem, open_or_create, opened, write_all

SAVE_US: Final = 60_000_000
"""How often a scrubber saves its schedule between passes."""
_FIELDS: Final = struct.Struct("<qQQ")
_CHECK: Final = struct.Struct("<I")


class ScrubPosition(NamedTuple):
    """A place in the order in which a pass reads the files. The scrubber defines the groups and numbers."""

    group: int
    number: int


START: Final = ScrubPosition(0, 0)


@attrs.define(eq=False)
class ScrubSchedule:
    """Makes a pass due once per period. Call `load` first."""

    _filesystem: FileSystem
    _path: Path
    _period_us: int
    _runtime: Runtime
    position: ScrubPosition = attrs.field(default=START, init=False)
    """The current pass has checked everything before this."""
    _due_us: int = attrs.field(default=0, init=False)

    @property
    def is_due(self) -> bool:
        """Whether a pass should begin or continue."""
        return self._runtime.now_us() >= self._due_us

    @property
    def save_us(self) -> int:
        """How long to wait between two calls of `save`."""
        return min(SAVE_US, self._period_us)

    async def load(self) -> None:
        """Continue where the server's last run stopped."""
        remaining_us, self.position = await self._runtime.run_blocking(self._read)
        self._due_us = self._runtime.now_us() + min(remaining_us, self._period_us)
        if not await self.save():
            # Every start would find the same stale file, and so read either everything or nothing. Starting at a random
            # time of the period averages one pass per period, however often the server restarts.
            self.position = START
            self._due_us = self._runtime.now_us() + int.from_bytes(self._filesystem.random_bytes(8)) % self._period_us

    async def finish_pass(self) -> None:
        """Schedule the next pass one period after this one was due."""
        self.position = START
        self._due_us = max(self._due_us + self._period_us, self._runtime.now_us())
        await self.save()

    async def save(self) -> bool:
        """Write the file, and return whether that succeeded."""
        # Count the time until the next save in advance, or a server that never runs that long would make no progress.
        remaining_us = self._due_us - self._runtime.now_us() - self.save_us
        fields = _FIELDS.pack(remaining_us, *self.position)
        is_saved: bool = await self._runtime.run_blocking(self._write, fields + _CHECK.pack(crc32(fields)))
        return is_saved

    def _read(self) -> tuple[int, ScrubPosition]:
        with suppress(OSError), opened(self._filesystem, self._path) as handle:
            data = self._filesystem.read(handle, _FIELDS.size + _CHECK.size, 0)
            fields = data[: _FIELDS.size]
            if data[_FIELDS.size :] == _CHECK.pack(crc32(fields)):
                remaining_us, group, number = _FIELDS.unpack(fields)
                return remaining_us, ScrubPosition(group, number)
        return 0, START

    def _write(self, data: bytes) -> bool:
        try:
            handle = open_or_create(self._filesystem, self._path)
            try:
                write_all(self._filesystem, handle, [data], 0, flush=False)
            finally:
                self._filesystem.close(handle)
        except OSError as error:
            if error.errno not in FULL_ERRORS | TEMPORARY_ERRORS:
                with suppress(OSError):  # A part of a bad block can't be overwritten, so start a new file.
                    self._filesystem.unlink(self._path)
            return False
        return True
