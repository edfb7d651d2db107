"""The log on disk. Appends frames to the last segment, and starts new segments.

:meth:`SegmentedLog.save` encodes everything it is given as one frame, and writes it with one flushing call. The state
in memory changes only if that succeeds. So a save that finds the disk full changes nothing, and the next one overwrites
whatever was written. If the server crashes before that, recovery may find the frame complete and accept it. That is
allowed: the server was about to be in this state, and told nobody that it isn't.

If a frame doesn't fit into the segment, the log continues in the blank file that :meth:`SegmentedLog.prepare_next`
made. The segment's header and first frame are written and flushed, then the file gets its name, and the directory is
flushed. Without a blank file, the log continues past the end of the current segment, which is only slower.

If the disk is full, the log continues in the files of the reserve (:mod:`raftnode.storage.reserve`).

Threads: ``save``, ``reset``, ``retire`` and ``close`` need one thread. ``prepare_next``, ``compact`` and ``read``
may run in others at the same time. A lock protects the list of segments and the index. The blank file is handed over by
setting one attribute, which only ``prepare_next`` fills and only ``save`` clears. ``top_up_reserve`` may shorten it.
"""

from __future__ import annotations

import contextlib
import errno
import threading
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

import attrs

from raftnode.storage import reserve
from raftnode.storage.bad_blocks import UNREADABLE
from raftnode.storage.checksums import CHECKSUMS, FORMAT_VERSION, Checksum
from raftnode.storage.errors import FULL_ERRORS, DiskFull, DiskHealth, EntriesGone, LogCorrupt
from raftnode.storage.filesystem import FileSystem, OpenMode, opened, write_all
from raftnode.storage.log_end import LogEnd
from raftnode.storage.log_format import (
    HEADER_BYTES,
    FrameBody,
    SegmentHeader,
    StorageIdentity,
    encode_body,
    encode_frame,
)
from raftnode.storage.log_index import read_entries
from raftnode.storage.log_recovery import FoundLog
from raftnode.storage.read_back import WrittenSegment
from raftnode.storage.segments import (
    Blank,
    Segment,
    SpareSegments,
    discard,
    end_zeros,
    make_blank,
    next_size_bytes,
    segment_path,
    take_blank,
    write_blank,
)
from raftnode.storage.shortage import Shortage
from statemachine.interface.events import EntryId, HardState, Stretch

BIG_SAVE_BYTES = 128 * 1024
"""If saves are on average this big, new segments aren't filled with zeros first."""
_AVERAGED_SAVES = 16
_PATIENT_SAVES = 20
"""A save is tried this many times before it takes the space of the next snapshot, which may be about to free some."""

_NEVER_VOTED = HardState(0, None)


class _BlankGone(DiskFull):
    """Somebody has deleted the file for the next segment, and with it the space that it held."""


@attrs.define
class _Position:
    """Where the next frame goes."""

    handle: int
    salt: int
    checksum: Checksum
    offset: int
    capacity_bytes: int
    """The size of the segment's file when it was started or opened."""
    chain: int
    """The ``check`` of the last frame."""
    sequence: int
    """The sequence number of the next frame."""
    torn_end: int = 0
    """How far failed or interrupted saves may have written into the segment."""


class SegmentedLog:
    """The log of one server, made by :meth:`create` or :meth:`reopen`."""

    def __init__(
        self,
        filesystem: FileSystem,
        directory: Path,
        identity: StorageIdentity,
        health: DiskHealth,
        found: FoundLog,
        position: _Position,
        segment_bytes: int | None,
    ) -> None:
        self._filesystem = filesystem
        self._directory = directory
        self._identity = identity
        self._health = health
        self._position = position
        self._segment_bytes = segment_bytes
        self.format_version = max(found.format_version, FORMAT_VERSION)
        """The format of new segments."""
        self._segments = found.segments
        largest_bytes = max(segment.size_bytes for segment in found.segments)
        self._earlier_bytes = 0 if segment_bytes else min(largest_bytes, next_size_bytes(largest_bytes))
        """How large segments were before closing the log truncated one, or a full disk forced a small one."""
        self._index = found.index
        self._hard_state = found.hard_state
        self._first_index = found.first_index
        self._next_index = found.next_index
        self._last_term = found.last_entry.term
        self.on_milestone: Callable[[], None] = lambda: None
        """Called when a new segment or hard state is durable."""
        self._blank: Blank | None = None
        self._spares = SpareSegments(filesystem, directory)
        self._blank_lock = threading.Lock()
        """Held while the blank file is written or shortened."""
        self.reserve = reserve.Reserve(filesystem, directory)
        self._segments_lock = threading.Lock()
        """Protects the list of segments and the index."""
        self._prepare_lock = threading.Lock()
        self._average_save_bytes = 0.0
        self._is_reserve_short = False
        self._no_room_to_prepare = False
        self._no_room_to_save = False
        self._no_room_for_snapshot = False
        self._failed_saves = 0
        self._closed = False
        with contextlib.suppress(OSError):
            self._is_reserve_short = not self.reserve.repair()

    @classmethod
    def create(
        cls,
        filesystem: FileSystem,
        directory: Path,
        identity: StorageIdentity,
        health: DiskHealth,
        segment_bytes: int | None = None,
        hard_state: HardState = _NEVER_VOTED,
    ) -> SegmentedLog:
        """Create an empty log. Raises OSError.

        With ``segment_bytes``, all segments have this size; otherwise they grow.
        """
        found = FoundLog(first_index=1, hard_state=hard_state, chain=0, sequence=1)
        header = SegmentHeader(
            identity.cluster_hash,
            identity.server_id,
            number=1,
            salt=_new_salt(filesystem),
            chain=0,
            sequence=1,
            first_index=1,
            hard_state=hard_state,
            previous_end=0,
        )
        blank = make_blank(filesystem, directory, segment_bytes or next_size_bytes(0))
        path = segment_path(directory, 1)
        try:
            write_blank(filesystem, blank, [header.encode()])
            filesystem.rename(blank.path, path)
            filesystem.flush_directory(directory)
        except OSError:
            filesystem.close(blank.handle)
            raise
        found.segments.append(Segment(1, path, HEADER_BYTES, 1))
        position = _Position(
            blank.handle, header.salt, header.checksum, HEADER_BYTES, blank.size_bytes, chain=0, sequence=1
        )
        return cls(filesystem, directory, identity, health, found, position, segment_bytes)

    @classmethod
    def reopen(
        cls,
        filesystem: FileSystem,
        directory: Path,
        identity: StorageIdentity,
        health: DiskHealth,
        found: FoundLog,
        segment_bytes: int | None = None,
    ) -> SegmentedLog:
        """Continue a log that was read. Raises OSError.

        The last frame may exist only in the page cache, if the process died before its flush or because the flush
        failed. In the latter case the kernel considers the page clean, so flushing alone doesn't help. Therefore the
        frame is written again, and flushed, before anybody relies on it.
        """
        active = found.segments[-1]
        handle = filesystem.open(active.path, OpenMode.WRITE)
        try:
            if found.bad_offset is not None:
                # A write to part of an unreadable page fails, so the log could never grow past that page.
                filesystem.truncate(handle, max(found.bad_offset, active.size_bytes))
            if found.last_frame_offset is not None:
                offset = found.last_frame_offset
                frame = filesystem.read(handle, active.size_bytes - offset, offset)
                _write_again(filesystem, directory, handle, frame, offset)
            filesystem.flush(handle)
            filesystem.flush_directory(directory)
            capacity_bytes = filesystem.size(handle)
            if capacity_bytes == active.size_bytes:  # It was closed cleanly.
                _add_room(filesystem, handle, capacity_bytes, segment_bytes)
                capacity_bytes = filesystem.size(handle)
        except OSError:
            filesystem.close(handle)
            raise
        has_old_format = found.format_version < FORMAT_VERSION
        if has_old_format:
            # New entries may need the new format, so start a new segment with the next save.
            capacity_bytes = active.size_bytes
        position = _Position(
            handle,
            found.salt,
            CHECKSUMS[found.format_version],
            active.size_bytes,
            capacity_bytes,
            found.chain,
            found.sequence,
        )
        if found.torn is not None:
            position.torn_end = found.torn.offset + found.torn.size_bytes
        log = cls(filesystem, directory, identity, health, found, position, segment_bytes)
        if has_old_format:
            log.prepare_next()
        return log

    @property
    def size_bytes(self) -> int:
        """The size of the log, without space that is prepared and unused."""
        with self._segments_lock:
            return sum(segment.size_bytes for segment in self._segments[:-1]) + self._position.offset

    @property
    def end(self) -> LogEnd:
        """How far the log is durable. In another thread, some fields may lack the latest save."""
        last_term = self._last_term  # Read first, so that a new term is never paired with a truncated index.
        with self._segments_lock:
            segment = self._segments[-1].number
        return LogEnd(segment, self._position.sequence, EntryId(last_term, self._next_index - 1), self._hard_state)

    @property
    def last_segment_bytes(self) -> int:
        """How much has been written to the newest segment."""
        return self._position.offset

    @property
    def inner_bytes(self) -> int:
        """The size of the segments between the oldest, which may have few entries that are needed, and the newest."""
        with self._segments_lock:
            return sum(segment.size_bytes for segment in self._segments[1:-1])

    def shortage(self) -> Shortage:
        """Return what the disk has run out of, apart from the space for attachments."""
        if self._no_room_to_save:
            return Shortage.LOG
        if not (self._is_reserve_short or self._no_room_to_prepare):
            return Shortage.FREE_SPACE if self._no_room_for_snapshot else Shortage.NONE
        if self._no_room_for_snapshot:
            return Shortage.SNAPSHOT
        return Shortage.RESERVE if self.reserve.allowance_left_bytes > 0 else Shortage.ALLOWANCE

    def set_snapshot_lacks_room(self, lacks_room: bool) -> None:
        """Note whether the last snapshot didn't fit. Only deletes can help then, so the log may use its space."""
        self._no_room_for_snapshot = lacks_room

    @property
    def _is_using_reserve(self) -> bool:
        return self.shortage() >= Shortage.RESERVE

    @property
    def has_room_for_deletes(self) -> bool:
        """Whether the log can take a few more entries, and still has room for elections then."""
        room_bytes = self.prepared_bytes + self.reserve.log_bytes(from_snapshot=self._no_room_for_snapshot)
        return room_bytes >= reserve.RESERVE_BYTES // 4 and not self._no_room_to_save

    @property
    def prepared_bytes(self) -> int:
        """The unused space in the newest segment and the next one."""
        position = self._position
        blank = self._blank
        return max(position.capacity_bytes - position.offset, 0) + (0 if blank is None else blank.size_bytes)

    @property
    def needs_next(self) -> bool:
        """Whether it is time to call prepare_next."""
        if not self._no_room_to_prepare:
            capacity_bytes = self._position.capacity_bytes
            room_bytes = capacity_bytes - self._position.offset
            if self._blank is not None or 2 * room_bytes > max(capacity_bytes, self._earlier_bytes):
                return False
        return not self._prepare_lock.locked() and not self._closed and self._health.failure is None

    @property
    def cluster_hash(self) -> bytes:
        """What stands for the cluster's name in all headers."""
        return self._identity.cluster_hash

    def written(self) -> list[WrittenSegment]:
        """Return what each segment contains by now, the oldest first."""
        with self._segments_lock:
            *earlier, last = self._segments
            complete = [WrittenSegment(each.path, each.number, each.size_bytes, each.end_index) for each in earlier]
            return [*complete, WrittenSegment(last.path, last.number, self._position.offset, end_index=None)]

    def save(
        self, hard_state: HardState | None, stretches: Sequence[Stretch], reset: tuple[int, int] | None = None
    ) -> None:
        """Save everything with one flush.

        ``reset`` empties the log first, which then continues after this (index, term).

        Raises DiskFull, DiskFailed; ValueError for stretches that would leave a gap.
        """
        self._require_open()
        next_index, lowest_index = self._check_order(stretches, reset)
        body = encode_body(hard_state, stretches, reset)
        frame_bytes = body.frame_bytes
        try:
            self._write(body)
        except DiskFull:
            with self._prepare_lock:  # Preparing a segment has taken space too, if it is in progress.
                self._no_room_to_prepare = True
                self._failed_saves += 1
                can_wait = bool(stretches) and self._failed_saves <= _PATIENT_SAVES and not self._no_room_for_snapshot
                self._write_with_reserve(body, from_snapshot=not can_wait)
        self._no_room_to_save = False
        self._failed_saves = 0
        self._average_save_bytes += (frame_bytes - self._average_save_bytes) / _AVERAGED_SAVES
        if hard_state is not None:
            self._hard_state = hard_state
        with self._segments_lock:
            if lowest_index < self._next_index:
                for segment in self._segments[:-1]:
                    segment.end_index = min(segment.end_index, lowest_index)
            if reset is not None:
                self._first_index = lowest_index = reset[0] + 1
                self._index.clear()
            if stretches:
                offset = self._position.offset - frame_bytes
                self._index.add(lowest_index, self._next_index, self._segments[-1].number, offset)
        self._next_index = next_index
        if stretches:
            self._last_term = stretches[-1].term
        elif reset is not None:
            self._last_term = reset[1]
        if hard_state is not None:
            self.on_milestone()

    def read(self, first_index: int, last_index: int) -> tuple[bytes, ...]:
        """Read entries from ``first_index`` on: at least one, and at most up to ``last_index``.

        Raises EntriesGone, LogCorrupt, DiskFailed.
        """
        self._require_open()
        with self._segments_lock:
            found = self._index.find(first_index)
            if found is None:
                raise EntriesGone(f"entry {first_index} is no longer in the log")
            start, following = found
            segment = next(segment for segment in self._segments if segment.number == start.segment)
            end = self._position.offset if segment is self._segments[-1] else segment.size_bytes
        if following is not None:
            last_index = min(last_index, following.index - 1)
            if following.segment == start.segment:
                end = following.offset
        try:
            return read_entries(self._filesystem, segment.path, start.offset, end, first_index, last_index)
        except (OSError, LogCorrupt) as error:
            with self._segments_lock:
                if segment not in self._segments:
                    # It was removed while being read, and perhaps recycled.
                    raise EntriesGone(f"entry {first_index} is no longer in the log") from error
            if isinstance(error, LogCorrupt):
                raise
            if isinstance(error, FileNotFoundError):
                raise LogCorrupt(segment.path, 0, "it is missing") from error
            if error.errno == errno.EIO:
                raise LogCorrupt(segment.path, start.offset, UNREADABLE) from error
            raise self._health.failed("reading", segment.path, error) from error

    def _require_open(self) -> None:
        self._health.require()
        if self._closed:
            raise ValueError("the log is closed")

    def _check_order(self, stretches: Sequence[Stretch], reset: tuple[int, int] | None) -> tuple[int, int]:
        """Return the index after these stretches, and the lowest index that they or the reset replace."""
        first_index = self._first_index
        next_index = self._next_index
        lowest_index = self._next_index
        if reset is not None:
            first_index = next_index = reset[0] + 1
            lowest_index = 0
        for stretch in stretches:
            if not first_index <= stretch.first_index <= next_index or not stretch.entries:
                raise ValueError(
                    f"{len(stretch.entries)} entries from {stretch.first_index} can't follow entry {next_index - 1}"
                )
            if stretch.first_index < lowest_index:
                lowest_index = stretch.first_index
            next_index = stretch.first_index + len(stretch.entries)
        return next_index, lowest_index

    def _write(self, body: FrameBody) -> None:
        """Write a frame after the last one, in a new segment if necessary. Raises DiskFull, DiskFailed."""
        if self._position.offset + body.frame_bytes > self._position.capacity_bytes:
            with self._blank_lock, contextlib.suppress(_BlankGone):
                if self._blank is not None:
                    self._start_segment(self._blank, body)
                    return
        self._append(body)

    def _write_with_reserve(self, body: FrameBody, *, from_snapshot: bool) -> None:
        """Write a frame that has found the disk full. Raises DiskFull, DiskFailed."""
        if self._blank is None:
            with self._preparing():
                self._blank = take_blank(self._filesystem, self._directory, self.reserve)
        may_fit = body.frame_bytes <= self.prepared_bytes + self.reserve.log_bytes(from_snapshot=from_snapshot)
        while True:
            try:
                self._write(body)
                return
            except DiskFull:
                if not (may_fit and self.reserve.release_for_log(body.frame_bytes, from_snapshot=from_snapshot)):
                    raise

    def _append(self, body: FrameBody) -> None:
        """Write a frame after the last one."""
        position = self._position
        check, buffers = encode_frame(body, position.salt, position.chain, position.sequence, position.checksum)
        end = position.offset + body.frame_bytes
        zeros_after = end_zeros(end, position.capacity_bytes)
        try:
            self._filesystem.append(position.handle, buffers, position.offset, zeros_after=zeros_after)
        except OSError as error:
            position.torn_end = max(position.torn_end, end)
            raise self._write_error(
                self._segments[-1].path, error, position.handle, max(position.offset, position.capacity_bytes)
            ) from error
        position.chain = check
        position.sequence += 1
        position.offset = end

    def _start_segment(self, blank: Blank, body: FrameBody) -> None:
        """Continue the log in a new segment, with this frame."""
        old = self._position
        header = SegmentHeader(
            self._identity.cluster_hash,
            self._identity.server_id,
            number=self._segments[-1].number + 1,
            salt=_new_salt(self._filesystem),
            chain=old.chain,
            sequence=old.sequence,
            first_index=self._next_index,
            hard_state=self._hard_state,
            previous_end=old.offset,
            is_reused=blank.is_reused or blank.is_from_reserve,
            format_version=self.format_version,
        )
        check, buffers = encode_frame(body, header.salt, old.chain, old.sequence, header.checksum)
        path = segment_path(self._directory, header.number)
        try:
            write_blank(self._filesystem, blank, [header.encode(), *buffers])
            self._filesystem.rename(blank.path, path)
        except FileNotFoundError as error:
            self._filesystem.close(blank.handle)
            self._blank = None
            raise _BlankGone(f"{blank.path} is missing") from error
        except OSError as error:
            raise self._write_error(path, error, blank.handle, blank.size_bytes) from error
        with self._health.critical("flushing", self._directory):
            self._filesystem.flush_directory(self._directory)
            self._filesystem.close(old.handle)
        offset = HEADER_BYTES + body.frame_bytes
        with self._segments_lock:
            self._segments[-1].size_bytes = old.offset
            self._segments[-1].end_index = self._next_index
            self._segments.append(Segment(header.number, path, 0, 0))
            self._position = _Position(
                blank.handle, header.salt, header.checksum, offset, blank.size_bytes, check, old.sequence + 1
            )
        self._blank = None
        self.on_milestone()

    def _write_error(self, path: Path, error: OSError, handle: int, size_bytes: int) -> Exception:
        """Return the exception for a failed write to a segment whose file had ``size_bytes`` before."""
        failure = self._health.error_for("writing", path, error)
        if isinstance(failure, DiskFull):
            self._no_room_to_save = True
            # Free what a part of a big frame has taken. The next save would overwrite it, so this may fail.
            with contextlib.suppress(OSError):
                self._filesystem.truncate(handle, size_bytes)
        return failure

    def prepare_next(self) -> None:
        """Prepare the file for the next segment. Return at once if that is done, or being done in another thread.

        If the disk is full, note the `shortage` instead of raising an error. Raises DiskFailed.
        """
        if not self._prepare_lock.acquire(blocking=False):
            return
        try:
            self._prepare()
        finally:
            self._prepare_lock.release()

    def _prepare(self) -> None:
        self._health.require()
        if self._closed or self._no_room_to_save:  # A save that waits for room comes first.
            return
        if self._is_reserve_short:
            self._top_up_reserve()
        # A save in another thread can take the blank file at any moment, so its absence later proves nothing.
        blank = self._blank
        if blank is None:
            last_bytes = max(self._position.capacity_bytes, self._earlier_bytes)
            size_bytes = self._segment_bytes or next_size_bytes(last_bytes)
            self._blank = blank = self._find_blank(size_bytes, write_zeros=self._average_save_bytes < BIG_SAVE_BYTES)
        self._top_up_reserve()
        self._no_room_to_prepare = blank is None

    def _find_blank(self, size_bytes: int, *, write_zeros: bool) -> Blank | None:
        """Recycle a segment or create one. Without the space for that, take a smaller one from the reserve."""
        filesystem = self._filesystem
        blank = None
        if not self._is_reserve_short:
            with self._preparing():
                spare = self._spares.take(size_bytes)
                blank = spare or make_blank(filesystem, self._directory, size_bytes, write_zeros=write_zeros)
        if blank is None:
            with self._preparing():
                blank = take_blank(filesystem, self._directory, self.reserve)
        return blank

    @contextlib.contextmanager
    def _preparing(self) -> Iterator[None]:
        """End a ``with`` block quietly if the disk is full. Raises DiskFailed."""
        try:
            yield
        except OSError as error:
            if error.errno not in FULL_ERRORS:
                raise self._health.failed("preparing a segment in", self._directory, error) from error

    def top_up_reserve(self) -> None:
        """Take the space that the reserve lacks, and update the `shortage`. Raises DiskFailed."""
        with self._prepare_lock:
            self._health.require()
            if not self._closed:
                self._top_up_reserve()

    def balance_reserve(self) -> None:
        """Give the next snapshot its space, and a log of one segment a file to move to. Raises DiskFailed."""
        with self._prepare_lock:
            self.reserve.favour_snapshot()
            if len(self._segments) == 1 and self._blank is None:  # No snapshot can free the segment in use.
                self.reserve.favour_log()
        self.top_up_reserve()

    def _top_up_reserve(self) -> None:
        held = self.reserve
        held.log_segment_bytes = max(held.log_segment_bytes, self._position.capacity_bytes)
        with self._health.critical("reserving space in", self._directory):
            has_space = held.top_up()
            if not has_space:
                self._free_prepared_space()
                has_space = held.top_up()
        self._is_reserve_short = not has_space

    def has_free_space(self) -> bool:
        """Return whether there is some space beside the reserve. Raises DiskFailed."""
        with self._prepare_lock, self._health.critical("reserving space in", self._directory):
            self._free_prepared_space()
            return self.reserve.has_room_beside()

    def _free_prepared_space(self) -> None:
        """Remove the spare segments, and shorten the blank file to the size of one from the reserve. Raises OSError."""
        self._spares.remove_all()
        size_bytes = self.reserve.segment_bytes
        with self._blank_lock, self._preparing():
            if (blank := self._blank) is not None and 0 < size_bytes < blank.size_bytes:
                self._filesystem.truncate(blank.handle, size_bytes)
                self._blank = attrs.evolve(blank, size_bytes=size_bytes)

    def change_format(self, format_version: int) -> None:
        """Start a segment of a new format. If the disk is full, the next one will have it. Raises DiskFailed."""
        self.format_version = format_version
        with self._prepare_lock:
            self._prepare()
        if self._blank is not None:
            with contextlib.suppress(DiskFull):
                self._start_segment(self._blank, encode_body(self._hard_state, ()))
            self._no_room_to_save = False  # No save waits for room.

    def retire(self) -> bool:
        """Continue in a file that has never held entries, and recycle no earlier one.

        Return False if there is no room for it. Raises DiskFailed.
        """
        with self._prepare_lock:
            self._spares.first_number = self._segments[-1].number + 1
            self.remove_spares()
            if (blank := self._blank) is not None and blank.is_reused:
                self._blank = None
                with self._preparing():
                    discard(self._filesystem, blank)
            if self._blank is None:  # The log hasn't outgrown its segment, so the size doesn't double.
                size_bytes = self._segment_bytes or next_size_bytes(self._position.capacity_bytes // 2)
                self._blank = self._find_blank(size_bytes, write_zeros=False)
            if self._blank is None:
                return False
            retired = self._segments[-1]
            try:
                self._start_segment(self._blank, encode_body(self._hard_state, ()))
            except DiskFull:
                self._no_room_to_save = False  # No save waits for room.
                return False
            if self._is_using_reserve:
                self._free_unused_end(retired)
                self._top_up_reserve()
        return True

    def _free_unused_end(self, segment: Segment) -> None:
        """Shorten a segment that wasn't filled, but keep it large enough for the reserve."""
        size_bytes = max(segment.size_bytes, self.reserve.segment_bytes)
        with contextlib.suppress(OSError), opened(self._filesystem, segment.path, OpenMode.WRITE) as handle:
            if self._filesystem.size(handle) > size_bytes:
                self._filesystem.truncate(handle, size_bytes)

    @property
    def has_retired(self) -> bool:
        """Whether any segment from before the last call of `retire` is left."""
        with self._segments_lock:
            return self._segments[0].number < self._spares.first_number

    def reset(self, index: int, term: int) -> None:
        """Empty the log, which then continues after this entry. Raises the same errors as save."""
        self.save(None, (), reset=(index, term))

    def compact(self, first_index_kept: int) -> None:
        """Remove the segments that only have entries below ``first_index_kept``. Raises DiskFailed."""
        self._require_open()
        removable: list[Segment] = []
        with self._segments_lock:
            while len(self._segments) > 1 and self._segments[0].end_index <= first_index_kept:
                removable.append(self._segments.pop(0))
            self._index.drop_before(self._segments[0].number)
        # Oldest first: then a crash leaves no gap, or one that recovery knows to be harmless.
        for segment in removable:
            with self._health.critical("removing", segment.path), contextlib.suppress(FileNotFoundError):
                if self._is_using_reserve:
                    self.reserve.absorb(segment.path)
                else:
                    self._spares.keep(segment.path)

    def remove_spares(self) -> None:
        """Free the disk space of segments kept for reuse. Raises DiskFailed."""
        self._require_open()
        with self._health.critical("removing spare segments in", self._directory):
            self._spares.remove_all()

    def close(self) -> None:
        """Free unused disk space, and close the files. Wait for a running prepare_next. Raises DiskFailed."""
        with self._prepare_lock:
            if self._closed:
                return
            self._closed = True
            blank, self._blank = self._blank, None
            position = self._position
            try:
                if (
                    self._health.failure is None and self._is_using_reserve
                ):  # Others would take any space that is freed.
                    if blank is not None:
                        self._filesystem.close(blank.handle)
                        self.reserve.absorb(blank.path)
                    _erase_torn_frames(self._filesystem, position)
                elif self._health.failure is None:
                    self._filesystem.truncate(position.handle, position.offset)
                    self._filesystem.flush(position.handle)
                    if blank is not None:
                        discard(self._filesystem, blank)
                    self._spares.remove_all()
                elif blank is not None:
                    self._filesystem.close(blank.handle)
            except OSError as error:
                if error.errno not in FULL_ERRORS:
                    raise self._health.failed("closing", self._segments[-1].path, error) from error
            finally:
                self._filesystem.close(position.handle)


def _write_again(filesystem: FileSystem, directory: Path, handle: int, frame: bytes, offset: int) -> None:
    """Overwrite a frame with itself, which takes space on file systems that copy on write. Raises OSError."""
    try:
        write_all(filesystem, handle, [frame], offset, flush=True)
    except OSError as error:
        if error.errno not in FULL_ERRORS:
            raise
        reserve.free_reserve(filesystem, directory)
        write_all(filesystem, handle, [frame], offset, flush=True)


def _erase_torn_frames(filesystem: FileSystem, position: _Position) -> None:
    """Zero the remains of failed saves, which the next start would report as a crash. Raises OSError."""
    end = min(position.torn_end, filesystem.size(position.handle))
    if end > position.offset:
        write_all(filesystem, position.handle, [bytes(end - position.offset)], position.offset, flush=True)


def _add_room(filesystem: FileSystem, handle: int, size_bytes: int, segment_bytes: int | None) -> None:
    """Fill up a segment of ``size_bytes`` with zeros, if there is space. Raises OSError.

    So the log can grow on a disk that stays full, and doesn't need another segment each time that it is opened.
    """
    room_bytes = -size_bytes % (segment_bytes or next_size_bytes(0))
    try:
        write_all(filesystem, handle, [bytes(room_bytes)], size_bytes, flush=False)
    except OSError as error:
        if error.errno not in FULL_ERRORS:
            raise


def _new_salt(filesystem: FileSystem) -> int:
    return int.from_bytes(filesystem.random_bytes(4), "little")
