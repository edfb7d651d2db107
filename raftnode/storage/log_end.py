"""The file ``end-of-log``, which records how far the log goes. Without it, a shortened log looks like an intact one.

The record only ever describes frames that are already flushed, and it counts frames instead of entries. Truncations and
resets are frames too, so an intact log is never shorter than any record of it. An outdated record is therefore
harmless, whether a power cut, a full disk or a release that ignores the file has left it. A damaged one counts as
missing.

The file has two slots, so that a torn write leaves the previous record. The valid slot with the higher generation
counts. A slot, in little-endian numbers::

    8s magic, 16s cluster hash, u64 server id, u64 generation, u64 segment, u64 sequence,
    u64 term and u64 index of the last entry, u64 current term, u64 vote (0: nobody),
    u64 term and u64 index of the lost entry, u8 may have forgotten, u8 has a lost entry, u8 is final, u8 0,
    u32 CRC-32 of all that
"""

from __future__ import annotations

import struct
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final
from zlib import crc32

import attrs

from raftnode.storage.bad_blocks import read_if_possible, salvage
from raftnode.storage.errors import FULL_ERRORS, TEMPORARY_ERRORS, DiskHealth
from raftnode.storage.filesystem import FileSystem, OpenMode, opened, write_all
from raftnode.storage.log_format import VOTED_FOR_NOBODY, StorageIdentity
from raftnode.storage.read_back import Damage
from statemachine.interface.events import NO_ENTRY, EntryId, HardState

LOG_END_NAME: Final = "end-of-log"
_MAGIC: Final = b"QuintEnd"
_FIELDS: Final = struct.Struct("<8s16s10Q???x")
_CHECK: Final = struct.Struct("<I")
_SLOT_BYTES: Final = _FIELDS.size + _CHECK.size
_SLOTS: Final = 2


@attrs.frozen(slots=True)
class LogEnd:
    """How far a log went at some moment."""

    segment: int
    """The number of the newest segment."""
    sequence: int
    """The sequence number of the next frame."""
    last_entry: EntryId
    hard_state: HardState
    lost_entry: EntryId | None = None
    """Where the log ended before it was damaged, as long as the server hasn't caught up since."""
    is_final: bool = False
    """Whether the log was closed, so that nothing was saved afterwards."""


@attrs.frozen(slots=True)
class Record:
    """The contents of a slot."""

    owner: StorageIdentity
    generation: int
    end: LogEnd

    def encode(self) -> bytes:
        """Return the slot's bytes."""
        end = self.end
        data = _FIELDS.pack(
            _MAGIC,
            self.owner.cluster_hash,
            self.owner.server_id,
            self.generation,
            end.segment,
            end.sequence,
            *end.last_entry,
            end.hard_state.current_term,
            end.hard_state.voted_for or VOTED_FOR_NOBODY,
            *(end.lost_entry or NO_ENTRY),
            end.hard_state.may_have_forgotten,
            end.lost_entry is not None,
            end.is_final,
        )
        return data + _CHECK.pack(crc32(data))


def _decode(slot: bytes) -> Record | None:
    data = slot[: _FIELDS.size]
    check = slot[_FIELDS.size :]
    if not data.startswith(_MAGIC) or check != _CHECK.pack(crc32(data)):
        return None
    _, cluster_hash, server_id, generation, segment, sequence, *rest = _FIELDS.unpack(data)
    last_term, last_index, term, vote, lost_term, lost_index, is_forgetful, has_lost, is_final = rest
    hard_state = HardState(term, None if vote == VOTED_FOR_NOBODY else vote, is_forgetful)
    lost_entry = EntryId(lost_term, lost_index) if has_lost else None
    end = LogEnd(segment, sequence, EntryId(last_term, last_index), hard_state, lost_entry, is_final)
    return Record(StorageIdentity("", server_id, cluster_hash=cluster_hash), generation, end)


def read_record(filesystem: FileSystem, directory: Path) -> Record | None:
    """Return the latest record, or None if the file is missing or damaged. Raises OSError."""
    records = _valid_records(filesystem, directory / LOG_END_NAME, OpenMode.READ)
    return max(records, key=lambda record: record.generation, default=None)


def find_damage(filesystem: FileSystem, directory: Path) -> list[Damage]:
    """Report an invalid slot in the file of a server that doesn't run. Raises OSError."""
    path = directory / LOG_END_NAME
    written = [slot for slot in _read_slots(filesystem, path, OpenMode.VERIFY) if any(slot)]
    return [] if all(map(_decode, written)) else [Damage(path, "a record is invalid")]


def _valid_records(filesystem: FileSystem, path: Path, mode: OpenMode) -> list[Record]:
    return [record for slot in _read_slots(filesystem, path, mode) if (record := _decode(slot))]


def _read_slots(filesystem: FileSystem, path: Path, mode: OpenMode) -> list[bytes]:
    try:
        with opened(filesystem, path, mode) as handle:
            data, _ = salvage(filesystem, handle)
    except FileNotFoundError:
        return []
    return [data[:_SLOT_BYTES], data[_SLOT_BYTES : _SLOTS * _SLOT_BYTES]]


class LogEndFile:
    """Writes the record. Its methods may be called from any thread."""

    def __init__(self, filesystem: FileSystem, directory: Path, identity: StorageIdentity, health: DiskHealth) -> None:
        """Continue after the record that is there. Raises OSError."""
        self._filesystem = filesystem
        self._path = directory / LOG_END_NAME
        self._identity = identity
        self._health = health
        earlier = read_record(filesystem, directory)
        self._generation = 0 if earlier is None else earlier.generation + 1
        """Advances with each flush, so that no write touches the slot that a power cut would leave."""
        self._is_name_durable = False
        self._may_be_unreadable = earlier is None
        self._lock = threading.Lock()
        self.flushed: LogEnd | None = None
        """The latest record that is known to be durable."""

    def replace(self, end: LogEnd) -> None:
        """Write both slots durably, since the earlier record may be ahead of this one. Raises OSError."""
        for _ in range(_SLOTS):
            self._write(lambda: end, flush=True)

    def advance(self, current_end: Callable[[], LogEnd], *, flush: bool) -> None:
        """Record the current end. Do nothing if disk space or file handles are lacking. Raises DiskFailed."""
        self._health.require()
        try:
            self._write(current_end, flush=flush)
        except OSError as error:
            if error.errno not in FULL_ERRORS | TEMPORARY_ERRORS:
                raise self._health.failed("writing", self._path, error) from error

    def scrub(self, current_end: Callable[[], LogEnd]) -> Damage | None:
        """Check both slots, and write them again unless they are valid. Raises DiskFailed."""
        if self.flushed is None or self._is_intact():  # A full disk may have prevented the first record.
            return None
        with self._lock:  # The first check skips the lock so that saves don't wait, and may have raced with a write.
            if self._is_intact():
                return None
            self._may_be_unreadable = True
        for _ in range(_SLOTS):
            self.advance(current_end, flush=True)
        return Damage(self._path, "a record is missing or invalid", is_repaired=self._is_intact())

    def _is_intact(self) -> bool:
        try:
            return len(_valid_records(self._filesystem, self._path, OpenMode.VERIFY)) == _SLOTS
        except OSError as error:
            return error.errno in TEMPORARY_ERRORS

    def _write(self, current_end: Callable[[], LogEnd], *, flush: bool) -> None:
        filesystem = self._filesystem
        handle = self._open()
        try:
            with self._lock:  # The lock isn't held during the flush, for which a save would otherwise wait.
                record = Record(self._identity, self._generation, current_end())
                offset = record.generation % _SLOTS * _SLOT_BYTES
                write_all(filesystem, handle, [record.encode()], offset, flush=False)
            if not flush:
                return
            filesystem.flush(handle)
        finally:
            filesystem.close(handle)
        if not self._is_name_durable:
            filesystem.flush_directory(self._path.parent)
            self._is_name_durable = True
        with self._lock:
            self._generation = max(self._generation, record.generation + 1)
            self.flushed = record.end

    def _open(self) -> int:
        """Open the file by its name each time, so that a deleted one is created again."""
        with self._lock:
            try:
                if self._may_be_unreadable:
                    self._may_be_unreadable = False
                    self._remove_if_unreadable()
                return self._filesystem.open(self._path, OpenMode.WRITE)
            except FileNotFoundError:
                self._is_name_durable = False
                return self._filesystem.open(self._path, OpenMode.CREATE)

    def _remove_if_unreadable(self) -> None:
        """Make way for a new file, since a part of a bad block can't be overwritten."""
        with opened(self._filesystem, self._path, OpenMode.VERIFY) as handle:
            data = read_if_possible(self._filesystem, handle, _SLOTS * _SLOT_BYTES, 0)
        if data is None:
            self._filesystem.unlink(self._path)
