"""The reserve: disk space that a server holds in advance, so that it can always replace its log with a snapshot.

It consists of these files::

    reserve                         becomes the next snapshot
    reserve-second                  takes the place of ``reserve`` after the first snapshot, which replaces none
    reserve-log-1, reserve-log-2    become the next segments of the log
    reserve-inode                   stands in for ``reserve`` until there is an old snapshot to reuse
    reserve-inode-1, ...            give way to the attachments that the next snapshot needs
    reserve-small                   gives way to a small file that the application replaces

The disk is *full* while the reserve can't be topped up. Snapshots and segments are then written into these files, and
those that they replace become the reserve in turn. Their blocks and inodes never return to the file system, so neither
uploads nor other programs can take them. The space beyond a snapshot's size has to move between files, and is free from
one system call to the next. It stays with ``reserve``: a busy log takes every segment that it is offered, and could end
up with the space that the next snapshot needs.

The space for the snapshot includes an *allowance*, by which the state may grow on a full disk. Growth uses it up twice:
once in the new snapshot, and once more because the snapshot that it replaces is too small to hold the next one. The
application stops the growth when half of the allowance is gone. The other half is for what it can't refuse or foresee.

File systems such as ZFS never overwrite data in place, so each write takes new space there. The reserve then shrinks
to make room for it. It also shrinks on an ext4 whose reserved blocks root has used, because whatever an ordinary user
frees refills those. Space can't move between files then, and lasts only while each file fits its next use.

The content doesn't matter, and needs no flush: allocating it takes the space, and each start allocates it again.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Collection, Iterator
from functools import partial
from pathlib import Path
from random import Random
from typing import Final

from raftnode.storage import reserved_inodes
from raftnode.storage.errors import FULL_ERRORS, TEMPORARY_ERRORS
from raftnode.storage.filesystem import FileSystem, OpenMode, opened, write_all
from raftnode.storage.reserved_inodes import ReservedInodes

RESERVE_BYTES: Final = 1 << 20
"""The least that is held for the log. The other minimums and maximums derive from it."""
RESERVE_NAME: Final = "reserve"
"""Releases up to 0.9.0 have only this file, and remove it when they start."""
SMALL_NAME: Final = "reserve-small"
_SEGMENT_NAMES: Final = ("reserve-log-1", "reserve-log-2")
_INODE_NAME: Final = "reserve-inode"
_SECOND_NAME: Final = "reserve-second"
NAMES: Final = (SMALL_NAME, _INODE_NAME, *_SEGMENT_NAMES, RESERVE_NAME, _SECOND_NAME)
"""In the order in which they get free space, once each has the bare minimum."""
FREED_FOR_REPAIR: Final = (SMALL_NAME, _INODE_NAME, _SEGMENT_NAMES[-1])
"""A few inodes and one segment. The space for the snapshot that heals the server stays."""
_BLOCK_BYTES: Final = 4096
_STEP_DISK_FRACTION: Final = 1024
_ALLOWANCE_DISK_FRACTION: Final = 32
_WIPED_AT_ONCE_BYTES: Final = 1 << 20
_lending: Final = threading.Lock()
"""Keeps `Reserve.top_up` from taking the space of `small_file_lent`."""


def free_reserve(filesystem: FileSystem, directory: Path, only: Collection[str] | None = None) -> None:
    """Remove the reserve, or some of its files, while the log is closed. Opening it takes back what is left.

    Raises OSError.
    """
    for name in sorted(filesystem.list_directory(directory)):
        is_ours = name in NAMES or name.startswith(reserved_inodes.PREFIX)
        if is_ours and (only is None or name in only):
            # XFS frees a deleted file's blocks only in the background, so truncate it first.
            with contextlib.suppress(OSError), opened(filesystem, directory / name, OpenMode.WRITE) as handle:
                filesystem.truncate(handle, 0)
            filesystem.unlink(directory / name)


@contextlib.contextmanager
def small_file_lent(filesystem: FileSystem, directory: Path) -> Iterator[None]:
    """Free an inode and a few blocks during a ``with`` block, and take back what is free afterwards."""
    path = directory / SMALL_NAME
    with _lending:
        try:
            filesystem.unlink(path)
        except FileNotFoundError:
            yield
            return
        try:
            yield
        finally:
            with contextlib.suppress(OSError), opened(filesystem, path, OpenMode.CREATE) as handle:
                _grow(filesystem, handle, _small_bytes())


def _has_resources_for(step: Callable[[], None]) -> bool:
    """Take a step, and return False if space or other resources run out. Raises OSError."""
    try:
        step()
    except OSError as error:
        if error.errno not in FULL_ERRORS | TEMPORARY_ERRORS:
            raise
        return False
    return True


def _small_bytes() -> int:
    return RESERVE_BYTES // 32


def _allocated_bytes(size_bytes: int) -> int:
    return size_bytes + -size_bytes % _BLOCK_BYTES


def _grow(filesystem: FileSystem, handle: int, target_bytes: int) -> None:
    """Extend a file in ever smaller steps, since the free space that is reported ignores quotas. Raises OSError."""
    step_bytes = target_bytes
    size_bytes = filesystem.size(handle)
    while size_bytes < target_bytes:
        end = min(size_bytes + step_bytes, target_bytes)
        try:
            filesystem.take_space(handle, size_bytes, end)
            size_bytes = end
        except OSError as error:
            size_bytes = filesystem.size(handle)  # Part of the step may have succeeded.
            step_bytes = min(step_bytes, target_bytes - size_bytes) // 2
            if error.errno not in FULL_ERRORS or step_bytes < _BLOCK_BYTES // 2:
                raise


def _fill_holes(filesystem: FileSystem, handle: int) -> None:
    """Allocate a file again, since a sparse copy has its length but no blocks. Raises OSError."""
    try:
        filesystem.take_space(handle, 0, filesystem.size(handle))
    except OSError as error:
        if error.errno not in FULL_ERRORS:
            raise
        filesystem.truncate(handle, 0)  # Growing it again shows how much space it really has.


class Reserve:
    """The reserve of one directory. May be used from any thread."""

    def __init__(self, filesystem: FileSystem, directory: Path) -> None:
        """Start without knowing the files of an earlier run. `repair` finds them."""
        self._filesystem = filesystem
        self._directory = directory
        self._sizes = dict.fromkeys(NAMES, 0)
        self._snapshot_bytes = 0
        self._has_lost_moved_space = False
        self.disk_bytes: Final = filesystem.capacity_bytes(directory)
        self.inodes: Final = ReservedInodes(filesystem, directory)
        self.allowance_left_bytes = self.unused_allowance_bytes
        """How much the state may still grow on a full disk. :mod:`raftnode.disk_tasks.reserve_sizer` sets this."""
        self.saved_snapshot_bytes = 0
        """The size of the newest snapshot."""
        self._lock = threading.RLock()
        self.log_segment_bytes = 0
        """The size of the log's largest segment so far. A busy log has large ones, and many changes in flight."""
        self._wanted = self._compute_wanted()

    # Sizes

    def expect_snapshot(self, size_bytes: int) -> None:
        """Note how much space a snapshot of the current state needs."""
        self._snapshot_bytes = size_bytes
        self._wanted = self._compute_wanted()

    @property
    def allowance_bytes(self) -> int:
        """The size of the allowance: half that of the snapshot, from 4 to 64 MiB, but less on a small disk."""
        useful_bytes = min(max(self._snapshot_bytes // 2, 4 * RESERVE_BYTES), 64 * RESERVE_BYTES)
        affordable_bytes = max(self.disk_bytes // _ALLOWANCE_DISK_FRACTION, RESERVE_BYTES // 2)
        return min(useful_bytes, affordable_bytes)

    @property
    def unused_allowance_bytes(self) -> int:
        """How much growth a complete reserve permits: half of the allowance, for two snapshots."""
        return self.allowance_bytes // 4

    def _compute_wanted(self) -> dict[str, int]:
        # A full disk takes a snapshot for every half segment of log, so the segments grow with the snapshot.
        scaled_bytes = max(self.log_segment_bytes // 8, self.saved_snapshot_bytes // 16)
        segment_bytes = min(max(scaled_bytes, RESERVE_BYTES // 2), 16 * RESERVE_BYTES)
        # Changes in flight still reach the state after the disk is found full.
        in_flight_bytes = max(RESERVE_BYTES // 8, min(self.log_segment_bytes // 4, 4 * RESERVE_BYTES))
        # While a snapshot is written, the log may fill its two segments. Refilling them must leave enough for the next.
        refill_bytes = len(_SEGMENT_NAMES) * segment_bytes
        # Without an old snapshot to reuse, the second one would need the log's space, which other programs can take on
        # its way to the reserve.
        second_bytes = 0 if self.saved_snapshot_bytes else self._snapshot_bytes
        return {
            SMALL_NAME: _small_bytes(),
            _INODE_NAME: min(RESERVE_BYTES, 1),
            **dict.fromkeys(_SEGMENT_NAMES, segment_bytes),
            RESERVE_NAME: self._snapshot_bytes + self.allowance_bytes + in_flight_bytes + refill_bytes,
            _SECOND_NAME: second_bytes,
        }

    def _target_bytes(self, name: str) -> int:
        """Return to what size a file is topped up. Those for snapshots get more, so that few changes make them grow."""
        wanted_bytes = self._wanted[name]
        if wanted_bytes and name in (RESERVE_NAME, _SECOND_NAME):
            return wanted_bytes + wanted_bytes // 16 + self._step_bytes
        return wanted_bytes

    @property
    def _step_bytes(self) -> int:
        """The least by which the space for a snapshot grows.

        Each step costs a thread switch and an allocation, so a busy log on a large disk takes larger ones.
        """
        useful_bytes = max(RESERVE_BYTES, min(4 * self.log_segment_bytes, 16 * RESERVE_BYTES))
        affordable_bytes = max(RESERVE_BYTES // 8, self.disk_bytes // _STEP_DISK_FRACTION)
        return min(useful_bytes, affordable_bytes)

    @property
    def segment_bytes(self) -> int:
        """The size of a segment from the reserve."""
        return self._wanted[_SEGMENT_NAMES[0]]

    @property
    def is_whole(self) -> bool:
        """Whether it needs no topping up."""
        for name, wanted_bytes in self._wanted.items():
            if self._sizes[name] < wanted_bytes:
                return False
        return self.inodes.held >= self.inodes.wanted

    @property
    def size_bytes(self) -> int:
        """How much space is held."""
        return sum(self._sizes.values())

    @property
    def missing_bytes(self) -> int:
        """How much free space a complete top-up would take."""
        return sum(max(self._target_bytes(name) - self._sizes[name], 0) for name in NAMES)

    def log_bytes(self, *, from_snapshot: bool) -> int:
        """Return how much is held for the log, with or without the space for the snapshot."""
        return sum(self._sizes[name] for name in _SEGMENT_NAMES) + (self._sizes[RESERVE_NAME] if from_snapshot else 0)

    # Getting space

    def top_up(self) -> bool:
        """Take as much of the missing space as there is, and return whether there was enough. Raises OSError.

        The event loop may raise the demand while this runs in a thread. So an incomplete reserve doesn't show that the
        disk is full, unless an allocation has failed too.
        """
        with self._lock, _lending:
            self._wanted = self._compute_wanted()
            for name, size_bytes in self._essentials().items():
                if self._sizes[name] < size_bytes:
                    _has_resources_for(partial(self._extend, name, size_bytes, size_bytes))
            steps = [partial(self._extend, name, self._wanted[name], self._target_bytes(name)) for name in NAMES]
            successes = [*map(_has_resources_for, steps), _has_resources_for(self.inodes.top_up)]
            has_enough = all(successes) or self.is_whole
            if has_enough:
                self._has_lost_moved_space = False
            return has_enough

    def _essentials(self) -> dict[str, int]:
        """Return what gets free space first.

        A busy log takes every segment that it is offered. If it got the space that the next snapshot needs, nothing
        could free the log again.
        """
        largest_segment = max(_SEGMENT_NAMES, key=self._sizes.__getitem__)
        return {
            SMALL_NAME: self._wanted[SMALL_NAME],
            _INODE_NAME: self._wanted[_INODE_NAME],
            largest_segment: self.segment_bytes // 2,
            RESERVE_NAME: self._snapshot_bytes,
        }

    def _extend(self, name: str, wanted_bytes: int, target_bytes: int) -> None:
        """Grow a file to the target if it is smaller than wanted. Raises OSError."""
        if not wanted_bytes:
            return
        filesystem = self._filesystem
        handle = self._open(name)
        try:
            if filesystem.size(handle) > self._sizes[name]:  # The file is from an earlier run.
                _fill_holes(filesystem, handle)
            if filesystem.size(handle) < wanted_bytes:
                _grow(filesystem, handle, target_bytes)
        finally:
            self._sizes[name] = filesystem.size(handle)
            filesystem.close(handle)

    def _open(self, name: str) -> int:
        """Open a file, and create it if it is missing. Raises OSError."""
        try:
            return self._filesystem.open(self._directory / name, OpenMode.WRITE)
        except FileNotFoundError:
            self._sizes[name] = 0
            return self._filesystem.open(self._directory / name, OpenMode.CREATE)

    def repair(self) -> bool:
        """Do what `top_up` does, without assuming that the files for inodes are still there. Raises OSError."""
        with self._lock:
            self.inodes.recount()
            return self.top_up()

    def has_room_beside(self) -> bool:
        """Return whether `RESERVE_BYTES` are free, by taking them for a moment. Raises OSError."""
        with self._lock, _lending:
            size_bytes = self._sizes[RESERVE_NAME]
            probed_bytes = size_bytes + RESERVE_BYTES
            has_room = _has_resources_for(partial(self._extend, RESERVE_NAME, probed_bytes, probed_bytes))
            self._release(RESERVE_NAME, RESERVE_BYTES, kept_bytes=size_bytes)
            return has_room

    def absorb(self, path: Path) -> None:
        """Remove a file, and keep as much of its space as the reserve lacks. Raises OSError."""
        if self.is_whole:
            self._filesystem.unlink(path)
            return
        with opened(self._filesystem, path) as handle:
            size_bytes = self._filesystem.size(handle)
        gains = {name: min(size_bytes, self._wanted[name]) - self._sizes[name] for name in NAMES}
        name = max(gains, key=gains.__getitem__)
        if gains[name] > 0:
            self._recycle(path, name, min(size_bytes, self._target_bytes(name)))
        else:
            self._filesystem.unlink(path)
        self.top_up()
        self._filesystem.flush_directory(self._directory)  # Space that a power cut frees may go to others.

    def _recycle(self, path: Path, name: str, size_bytes: int) -> None:
        """Turn a file into one of the reserve. Overwrite it first, since its content may be purged later."""
        filesystem = self._filesystem
        temporary = path.with_suffix(".tmp")
        filler = Random(name).randbytes(min(size_bytes, _WIPED_AT_ONCE_BYTES))  # Compressed zeros would take no space.
        try:
            if temporary != path:
                filesystem.rename(path, temporary)
                path = temporary
                filesystem.flush_directory(self._directory)  # Otherwise a crash could leave a damaged file in use.
            with opened(filesystem, path, OpenMode.WRITE) as handle:
                for offset in range(0, size_bytes, _WIPED_AT_ONCE_BYTES):
                    write_all(filesystem, handle, [filler[: size_bytes - offset]], offset, flush=True)
                with self._lock, _lending:
                    filesystem.truncate(handle, size_bytes)
                    replaced_bytes = _allocated_bytes(self._sizes[name])
                    filesystem.rename(path, self._directory / name)
                    self._sizes[name] = size_bytes
                    self._take_freed(name, handle, replaced_bytes)
        except OSError as error:
            if error.errno not in FULL_ERRORS:
                raise
            filesystem.unlink(path)

    def shorten_snapshot(self, handle: int, size_bytes: int) -> None:
        """Truncate a snapshot that was written into the reserve, and keep the rest of its space. Raises OSError."""
        filesystem = self._filesystem
        self.expect_snapshot(max(self._snapshot_bytes, size_bytes))
        unused_bytes = _allocated_bytes(filesystem.size(handle)) - _allocated_bytes(size_bytes)

        def move_unused() -> None:
            reserve_handle = self._open(RESERVE_NAME)
            try:
                filesystem.truncate(handle, size_bytes)
                self._take_freed(RESERVE_NAME, reserve_handle, unused_bytes)
            finally:
                filesystem.close(reserve_handle)

        with self._lock, _lending:
            _has_resources_for(move_unused)
        filesystem.truncate(handle, size_bytes)  # There may have been no inode for the reserve's file.
        self.top_up()

    def _take_freed(self, name: str, handle: int, freed_bytes: int) -> None:
        """Add the space that was just freed to an open file, before another program can take it. Raises OSError."""
        size_bytes = self._sizes[name]
        end = min(_allocated_bytes(size_bytes) + freed_bytes, self._target_bytes(name))
        if freed_bytes > 0 and end > size_bytes:
            _has_resources_for(partial(self._filesystem.take_space, handle, size_bytes, end))
            self._sizes[name] = self._filesystem.size(handle)

    # Using space

    def take_for_segment(self, target: Path) -> bool:
        """Rename a file for a segment. Return False if there is none. Raises OSError."""
        return self._take(max(_SEGMENT_NAMES, key=self._sizes.__getitem__), target)

    def take_for_snapshot(self, target: Path) -> bool:
        """Rename the file for a snapshot, or else one that at least has an inode. Raises OSError."""
        with self._lock:
            is_taken = self._take(RESERVE_NAME, target) or self._take(_INODE_NAME, target)
            second_bytes = self._sizes[_SECOND_NAME]
            if self._take(_SECOND_NAME, self._directory / RESERVE_NAME):
                self._sizes[RESERVE_NAME] = second_bytes
            return is_taken

    def _take(self, name: str, target: Path) -> bool:
        with self._lock:
            if not self._sizes[name]:
                return False
            self._sizes[name] = 0
            try:
                self._filesystem.rename(self._directory / name, target)
            except FileNotFoundError:
                return False
            return True

    def release_for_log(self, size_bytes: int, *, from_snapshot: bool) -> bool:
        """Free up to this much for a save that has failed. Return False if nothing is left."""
        names = (RESERVE_NAME, *_SEGMENT_NAMES, SMALL_NAME) if from_snapshot else _SEGMENT_NAMES
        return any(self._release(name, size_bytes, kept_bytes=0) for name in names)

    def release_for_snapshot(self, size_bytes: int) -> bool:
        """Free up to this much for a snapshot or its attachments. Return False if nothing is left.

        The log keeps half a segment, so that deletes and elections go on if the snapshot fails.
        """
        kept = {RESERVE_NAME: 0, **self._kept_for_log()}
        return any(self._release(name, size_bytes, kept_bytes=kept_bytes) for name, kept_bytes in kept.items())

    def release_for_attachment(self, size_bytes: int) -> bool:
        """Free an inode and this much space, since the error doesn't say which is missing. False if neither is left."""
        with self._lock:
            has_freed_inode = self.inodes.release()
            return self.release_for_snapshot(size_bytes) or has_freed_inode

    def favour_snapshot(self) -> None:
        """Move space from the segments until a snapshot like the newest fits, before the log uses it up."""
        with self._lock:
            # The size varies a little even if the state doesn't grow. But if moved space never arrives, a margin would
            # cost the segments that much with every snapshot.
            margin_bytes = 0 if self._has_lost_moved_space else _small_bytes()
            needed_bytes = self.saved_snapshot_bytes + margin_bytes
            for name, kept_bytes in self._kept_for_log().items():
                held_bytes = self._sizes[RESERVE_NAME]
                missing_bytes = needed_bytes - held_bytes
                if missing_bytes > 0 and self._release(name, missing_bytes, kept_bytes=kept_bytes):
                    with contextlib.suppress(OSError):  # Writing the snapshot reports a failing disk.
                        self._extend(RESERVE_NAME, needed_bytes, self._target_bytes(RESERVE_NAME))
                    self._has_lost_moved_space = self._sizes[RESERVE_NAME] <= _allocated_bytes(held_bytes)

    def favour_log(self) -> None:
        """Free enough of the snapshot's space that the next top-up provides half a segment."""
        with self._lock:
            missing_bytes = self.segment_bytes // 2 - max(self._sizes[name] for name in _SEGMENT_NAMES)
            if missing_bytes > 0:
                self._release(RESERVE_NAME, missing_bytes, kept_bytes=0)

    def _kept_for_log(self) -> dict[str, int]:
        smaller, larger = sorted(_SEGMENT_NAMES, key=self._sizes.__getitem__)
        return {smaller: 0, larger: self.segment_bytes // 2}

    def trim(self) -> None:
        """Free what is no longer needed, once the size of the state is known."""
        for name in NAMES:
            self._release(name, self._sizes[name], kept_bytes=self._target_bytes(name))
        with self._lock:
            self.inodes.trim()
        if self.saved_snapshot_bytes:
            with self._lock, contextlib.suppress(OSError):
                self._filesystem.unlink(self._directory / _SECOND_NAME)

    def _release(self, name: str, size_bytes: int, *, kept_bytes: int) -> bool:
        with self._lock:
            if self._sizes[name] <= kept_bytes:
                return False
            self._sizes[name] = max(self._sizes[name] - max(size_bytes, _BLOCK_BYTES), kept_bytes)
            with (
                contextlib.suppress(OSError),
                opened(self._filesystem, self._directory / name, OpenMode.WRITE) as handle,
            ):
                self._filesystem.truncate(handle, self._sizes[name])
            return True
