"""Reads the log when a server starts, and tells the traces of a crash from damage.

A frame is written only after the previous one was flushed. So a crash can leave at most one incomplete frame, the last
one of the last segment:

* Invalid data **with no valid frame after it** is a save that the crash interrupted, unless the log is recorded to have
  gone further (:mod:`raftnode.storage.log_end`). It was never acknowledged, so it is dropped and reported
  (:class:`Torn`), and the next save overwrites it.
* Invalid data **followed by a valid frame** was valid once, and is damage.

In the last segment this takes a search through the rest of the file. Frames with lower sequence numbers don't count:
they are left over from a recycled segment. In earlier segments no search is needed, because the next segment's header
says where the log ended. Anything after that is a save that failed on a full disk and was repeated in the next segment.

Damage and missing segments divide the log into *runs* of intact frames. An intact log is a single run.
:mod:`raftnode.storage.log_cases` decides whether anything is lost, and :mod:`raftnode.storage.findings` which run to
use.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path

import attrs

from raftnode.storage import log_format, log_index
from raftnode.storage.bad_blocks import PAGE_BYTES, UNREADABLE, read_if_possible, salvage
from raftnode.storage.checksums import FORMAT_VERSION
from raftnode.storage.errors import LogCorrupt, WrongDirectory
from raftnode.storage.filesystem import FileSystem, opened
from raftnode.storage.log_end import LogEnd, read_record
from raftnode.storage.log_format import FRAME_HEAD, HEADER_BYTES, BadFrame, SegmentHeader, StorageIdentity
from raftnode.storage.log_index import LogIndex
from raftnode.storage.segments import Segment, segment_number, segment_path
from statemachine.interface.events import EntryId, HardState, Stretch

_ZERO_HEAD = bytes(log_format.FRAME_HEAD_BYTES)


@attrs.frozen(slots=True)
class Torn:
    """The remains of a save that a crash interrupted. It was never acknowledged, and is dropped."""

    path: Path
    offset: int
    """Where in the file it starts."""
    size_bytes: int
    """How much of it there is."""


@attrs.frozen(slots=True)
class LoadLimit:
    """Leaves the older part of a long log on disk. The log can be several times as large as the state."""

    bytes_max: int
    kept_prefixes: tuple[bytes, ...]
    """Entries that begin with one of these are loaded in any case."""


@attrs.define
class FoundLog:
    """A run of intact frames, as read so far."""

    first_index: int
    hard_state: HardState
    chain: int
    """The ``check`` of the last frame."""
    sequence: int
    """The sequence number of the next frame."""

    # The files, and where writing continues.
    salt: int = 0
    """The last segment's salt."""
    format_version: int = FORMAT_VERSION
    """The last segment's format."""
    segments: list[Segment] = attrs.Factory(list)
    last_frame_offset: int | None = None
    """The offset of the last frame in the last segment; None if that has no frames."""
    bad_offset: int | None = None
    """The offset of the first unreadable page after the last segment's frames."""
    torn: Torn | None = None

    # The damage around the run.
    damage: LogCorrupt | None = None
    """The damage at which the run ends. A segment with a damaged header is a run without segments."""
    earlier: FoundLog | None = None
    """The previous run."""
    is_hard_state_known: bool = True
    """False if a later hard state may have been in the damaged frames before this run."""

    # The entries.
    base_term: int = 0
    """The term of the entry before the first one, if that is known."""
    covered_index: int = 0
    """The last index that the snapshot covers. To save memory, entries up to it are kept as empty ones."""
    unloaded_index: int = 0
    """Up to this index, the entries that a `LoadLimit` doesn't keep are empty too."""
    entries: list[bytes] = attrs.Factory(list)
    terms: list[tuple[int, int]] = attrs.Factory(list)
    """(first index, term) of each stretch of entries with the same term."""
    index: LogIndex = attrs.Factory(LogIndex)

    @property
    def next_index(self) -> int:
        """The index after the last entry."""
        return self.first_index + len(self.entries)

    @property
    def last_entry(self) -> EntryId:
        """The entry with which the run ends."""
        return EntryId(self.terms[-1][1] if self.terms else self.base_term, self.next_index - 1)

    @property
    def earlier_damage(self) -> LogCorrupt | None:
        """The damage at which the previous run ends."""
        return None if self.earlier is None else self.earlier.damage

    def runs(self) -> list[FoundLog]:
        """Return this run and the earlier ones, the newest first."""
        runs = [self]
        while (earlier := runs[-1].earlier) is not None:
            runs.append(earlier)
        return runs

    def add_stretch(self, stretch: Stretch) -> None:
        """Append entries after removing those from the same index on. Raises BadFrame if there would be a gap."""
        if not 1 <= stretch.first_index <= self.next_index:
            raise BadFrame(f"entry {stretch.first_index} follows entry {self.next_index - 1}")
        if stretch.first_index < self.next_index:
            self._truncate(stretch.first_index)
        if not self.terms or self.terms[-1][1] != stretch.term:
            self.terms.append((stretch.first_index, stretch.term))
        if stretch.last_index > self.covered_index:
            self.entries += stretch.entries
        else:
            self.entries += [b""] * len(stretch.entries)

    def limit_memory(self, limit: LoadLimit) -> None:
        """Replace the entries so far by empty ones if they exceed the limit."""
        start = max(self.unloaded_index + 1 - self.first_index, 0)
        loaded = self.entries[start:]
        if sum(map(len, loaded)) > limit.bytes_max:
            self.entries[start:] = [entry if entry.startswith(limit.kept_prefixes) else b"" for entry in loaded]
            self.unloaded_index = self.next_index - 1

    def _truncate(self, index: int) -> None:
        self.unloaded_index = min(self.unloaded_index, index - 1)
        del self.entries[max(index - self.first_index, 0) :]
        while self.terms and self.terms[-1][0] >= index:
            self.terms.pop()
        # If the index is below the log's start, the segments that had it were removed already.
        self.first_index = min(self.first_index, index)
        for segment in self.segments:
            segment.end_index = min(segment.end_index, index)

    def reset(self, index: int, term: int) -> None:
        """Remove all entries. The log continues after this one."""
        self.base_term = term
        self.entries.clear()
        self.unloaded_index = 0
        self.terms.clear()
        self.index.clear()
        self.first_index = index + 1
        for segment in self.segments:
            segment.end_index = 0

    def term_at(self, index: int) -> int | None:
        """Return an entry's term, or None if the entry isn't in the log."""
        if not self.first_index <= index < self.next_index:
            return None
        return next(term for first_index, term in reversed(self.terms) if first_index <= index)

    def stretches_from(self, index: int) -> tuple[Stretch, ...]:
        """Return the entries from ``index`` on."""
        bounds = [*self.terms, (self.next_index, 0)]
        stretches = []
        for (begin, term), (end, _) in pairwise(bounds):
            begin = max(begin, index)
            if begin < end:
                entries = tuple(self.entries[begin - self.first_index : end - self.first_index])
                stretches.append(Stretch(begin, term, entries))
        return tuple(stretches)


def find_log(
    filesystem: FileSystem,
    directory: Path,
    names: Sequence[str],
    identity: StorageIdentity,
    covered_index: int = 0,
    limit: LoadLimit | None = None,
    recorded: LogEnd | None = None,
) -> FoundLog | None:
    """Read all segments, and return the newest run, or None if there are no segments.

    ``covered_index`` is the last index that a snapshot covers.

    Raises WrongDirectory, OSError; LogCorrupt if a valid frame contradicts itself.
    """
    numbers = sorted(number for name in names if (number := segment_number(name)) is not None)
    headers = {number: _header_or_damage(filesystem, directory, number, identity) for number in numbers}
    log: FoundLog | None = None
    for number, header in headers.items():
        if isinstance(header, LogCorrupt):
            log = FoundLog(1, HardState(0, None), chain=0, sequence=0, damage=header, earlier=log)
            continue
        path = segment_path(directory, number)
        log = _run_for(log, path, header)
        log.covered_index = covered_index
        following = headers.get(number + 1)
        known_end = following.previous_end if isinstance(following, SegmentHeader) else None
        log = _read_segment(filesystem, log, path, header, known_end, recorded)
        if limit is not None:
            log.limit_memory(limit)
    return log


def _run_for(log: FoundLog | None, path: Path, header: SegmentHeader) -> FoundLog:
    """Return the run that a segment continues, or a new one."""
    if log is not None and log.damage is None and log.segments[-1].number == header.number - 1:
        if (log.chain, log.sequence) == (header.chain, header.sequence):
            if not log.is_hard_state_known:
                log.hard_state = header.hard_state
                log.is_hard_state_known = True
            return log
        log.damage = LogCorrupt(path, 0, f"it does not continue {log.segments[-1].path.name}")
    return FoundLog(header.first_index, header.hard_state, header.chain, header.sequence, earlier=log)


def _read_segment(
    filesystem: FileSystem,
    log: FoundLog,
    path: Path,
    header: SegmentHeader,
    known_end: int | None,
    recorded: LogEnd | None,
) -> FoundLog:
    """Add a segment to a run, and begin another run after each damaged place. Return the last run."""
    with opened(filesystem, path) as handle:
        data, bad_offsets = salvage(filesystem, handle)
    limit = len(data) if known_end is None else known_end
    start = HEADER_BYTES
    while True:
        end = _read_frames(log, path, data, header, start, limit)
        log.segments.append(Segment(header.number, path, end, log.next_index))
        bad_offset = next((offset for offset in bad_offsets if end < offset + PAGE_BYTES), None)
        log.bad_offset = bad_offset
        has_more = end < limit and not data.startswith(_ZERO_HEAD, end)
        if bad_offset is not None and has_more:  # A crash doesn't explain that.
            log.damage = LogCorrupt(path, bad_offset, UNREADABLE)
        elif known_end is None:
            rest = _check_rest(path, data, end, header, log.sequence)
            if isinstance(rest, LogCorrupt):
                log.damage = rest
            elif bad_offset is None:  # The filler for an unreadable page would pass for a torn save.
                log.torn = rest
        elif end != known_end:
            log.damage = LogCorrupt(path, end, "there is no valid frame, and the log continues in the next segment")
        resumed = None if log.damage is None else _resume(log, data, header, end, limit, recorded)
        if resumed is None:
            return log
        log, start = resumed


def _resume(
    log: FoundLog, data: bytes, header: SegmentHeader, damage_offset: int, limit: int, recorded: LogEnd | None
) -> tuple[FoundLog, int] | None:
    """Return a run that begins with the next valid frame that has entries, and that frame's offset."""
    offset: int | None = damage_offset
    while offset is not None:
        offset = log_format.find_frame(data, offset + 1, header.salt, log.sequence + 1, header.checksum)
        if offset is None or offset >= limit:
            break
        _, _, _, previous, _, _, _, sequence = FRAME_HEAD.unpack_from(data, offset)
        with suppress(BadFrame):
            _, _, stretches = log_format.decode_body(data, offset)
            if not stretches:
                continue
            run = FoundLog(stretches[0].first_index, log.hard_state, previous, sequence, earlier=log)
            run.covered_index = log.covered_index
            if recorded is not None and recorded.sequence >= sequence:
                run.hard_state = recorded.hard_state
            else:
                run.is_hard_state_known = False
            return run, offset
    return None


def find_owner(filesystem: FileSystem, directory: Path, names: Sequence[str]) -> StorageIdentity | None:
    """Return whose log is in a directory, without the cluster's name, which isn't there. None if there is no log.

    Raises WrongDirectory, OSError; LogCorrupt if all files that would tell are damaged.
    """
    numbers = [number for name in names if (number := segment_number(name)) is not None]
    errors = []
    for number in sorted(numbers, reverse=True):
        try:
            header = _read_any_header(filesystem, segment_path(directory, number))
        except LogCorrupt as error:
            errors.append(error)
        else:
            return StorageIdentity("", header.server_id, cluster_hash=header.cluster_hash)
    if (record := read_record(filesystem, directory)) is not None:
        return record.owner
    if errors:
        raise errors[0]
    return None


def _read_any_header(filesystem: FileSystem, path: Path) -> SegmentHeader:
    with opened(filesystem, path) as handle:
        data = read_if_possible(filesystem, handle, HEADER_BYTES, 0)
    if data is None:
        raise LogCorrupt(path, 0, UNREADABLE)
    try:
        return log_format.decode_header(data)
    except log_format.BadHeader as error:
        raise LogCorrupt(path, 0, str(error)) from error
    except log_format.OtherVersion as error:
        raise WrongDirectory(f"{path} has format {error}, which this version doesn't know") from error


def _header_or_damage(
    filesystem: FileSystem, directory: Path, number: int, identity: StorageIdentity
) -> SegmentHeader | LogCorrupt:
    path = segment_path(directory, number)
    try:
        header = _read_any_header(filesystem, path)
    except LogCorrupt as error:
        return error
    if not header.belongs_to(identity):
        cluster = "this" if header.cluster_hash == identity.cluster_hash else "another"
        raise WrongDirectory(
            f"{path} belongs to server {header.server_id} of {cluster} cluster,"
            f" not to server {identity.server_id} of {identity.cluster!r}; use another directory"
        )
    if header.number != number:
        return LogCorrupt(path, 0, f"its header is that of segment {header.number}")
    return header


def _read_frames(log: FoundLog, path: Path, data: bytes, header: SegmentHeader, offset: int, limit: int) -> int:
    """Add the frames from ``offset`` up to ``limit`` or the first invalid one. Return the offset after them.

    Most frames hold a single entry that continues the current term. They are decoded right here, since function calls
    for each of them would double the time that a server takes to start.
    """
    view = memoryview(data)
    chain = log.chain
    sequence = log.sequence
    salt = header.salt
    checksum = header.checksum
    limit = min(limit, len(data))
    last_offset = None
    index_due_at = 0
    entries = log.entries
    covered_index = log.covered_index
    add_entry = entries.append
    while offset + log_format.FRAME_HEAD_BYTES <= limit:
        magic, check, _, previous, body_bytes, flags, stretch_count, number = FRAME_HEAD.unpack_from(data, offset)
        body = offset + log_format.FRAME_HEAD_BYTES
        end = body + body_bytes
        if (
            magic != log_format.FRAME_MAGIC
            or previous != chain
            or number != sequence
            or end > limit
            or checksum(view[offset + log_format.CHECKED_FROM : end], salt) != check
        ):
            break
        entry = body + log_format.ONE_ENTRY_HEAD.size
        if stretch_count == 1 and not flags and entry <= end:
            first_index, term, count, _, size = log_format.ONE_ENTRY_HEAD.unpack_from(data, body)
        else:
            first_index = term = count = size = 0
        if (
            count == 1
            and log.terms
            and term == log.terms[-1][1]
            and first_index == log.first_index + len(entries)
            and 0 <= end - entry - size < log_format.ALIGNMENT_BYTES
        ):
            if offset >= index_due_at:
                log.index.add(first_index, first_index, header.number, offset)
                index_due_at = offset + log_index.INTERVAL_BYTES
            add_entry(data[entry : entry + size] if first_index > covered_index else b"")
        else:
            _add_frame(log, path, data, offset, header.number)
        chain = check
        sequence += 1
        last_offset = offset
        offset = end
    log.chain = chain
    log.sequence = sequence
    log.salt = salt
    log.format_version = header.format_version
    log.last_frame_offset = last_offset
    return offset


def _add_frame(log: FoundLog, path: Path, data: bytes, offset: int, segment: int) -> None:
    try:
        hard_state, reset, stretches = log_format.decode_body(data, offset)
        if hard_state is not None:
            log.hard_state = hard_state
            log.is_hard_state_known = True
        if reset is not None:
            log.reset(*reset)
        if stretches:
            log.index.add(min([stretch.first_index for stretch in stretches]), log.next_index, segment, offset)
        for stretch in stretches:
            log.add_stretch(stretch)
    except BadFrame as error:
        raise LogCorrupt(path, offset, str(error)) from error


def _check_rest(path: Path, data: bytes, end: int, header: SegmentHeader, sequence: int) -> Torn | LogCorrupt | None:
    """Check what follows the last valid frame of the last segment: nothing, a torn save, or damage.

    Zeros are nothing. In a recycled segment, the zeros written after the last frame may be followed by old frames,
    whose sequence numbers are lower than ``sequence``, that of the next frame.
    """
    rest = data[end:]
    if rest == bytes(len(rest)):
        return None
    follower = log_format.find_frame(data, end, header.salt, sequence if header.is_reused else 0, header.checksum)
    if follower == end:
        return LogCorrupt(path, end, "the frame there does not continue the one before it")
    if follower is not None:
        return LogCorrupt(path, end, f"there is no valid frame, but one follows at offset {follower}")
    if header.is_reused:
        if rest.startswith(_ZERO_HEAD):
            return None
        # Count only the torn frame, without the old ones after it.
        rest = rest[: log_format.FRAME_HEAD_BYTES + log_format.body_bytes_at(rest)]
    return Torn(path, end, len(rest.rstrip(b"\0")))
