"""Everything that a server keeps on disk: log, hard state, snapshots and a reading of the cluster clock.

A directory contains::

    lock                                    locked while the directory is open
    log-0000000000000001.seg ...            the log and the hard state
    snapshot-<index>-<term>.snap            the newest two snapshots
    end-of-log                              how far the log goes
    *.damaged                               files that a repair has set aside until the server has caught up
    clock                                   the last reading of the cluster clock
    scrub-log                               when the log and the snapshots are read back next
    reserve, reserve-*                      space for the next snapshot and segments, in case the disk fills up
    *.tmp                                   unfinished or recycled files, removed at the next start

Other files are left alone.

Guarantees:

* When :meth:`Storage.save` returns, everything it was given is on disk and survives any later crash. After a crash
  during a save, either all of it is there or nothing.
* Everything that :meth:`Storage.open` returns is on disk, too, and not only in the page cache.
* After DiskFull, nothing has changed. After any other failed write or flush, every call raises DiskFailed.
* If :meth:`Storage.open` finds that saves are lost, it raises an error and changes nothing, unless the caller accepts
  the loss. Only damage to saves since the last :meth:`Storage.record_log_end` before a crash can go unnoticed.

Threads: ``save``, ``reset_to``, ``upgrade_log``, ``save_clock`` and ``close`` must be called from one thread.
``read_entries``, ``prepare_next``, ``top_up_reserve``, ``compact``, ``recycle_covered``, ``remove_spares``,
``record_log_end`` and all methods of ``snapshots`` and ``reserve`` may run in others at the same time.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Sequence
from pathlib import Path

import attrs

from raftnode.storage.checksums import UPGRADED_FORMAT
from raftnode.storage.clock_file import CLOCK_NAME, ClockFile
from raftnode.storage.errors import DirectoryInUse, DiskHealth, StorageError
from raftnode.storage.filesystem import FileSystem
from raftnode.storage.findings import Repair
from raftnode.storage.log_end import LogEndFile
from raftnode.storage.log_end_keeper import LogEndKeeper
from raftnode.storage.log_format import StorageIdentity
from raftnode.storage.log_recovery import LoadLimit
from raftnode.storage.read_back import Damage, WrittenFile, WrittenSnapshot
from raftnode.storage.recovery import Recovered, recover
from raftnode.storage.reserve import Reserve
from raftnode.storage.segmented_log import SegmentedLog
from raftnode.storage.shortage import Shortage
from raftnode.storage.snapshots import SnapshotStore
from statemachine.interface.events import EntryId, HardState, Stretch

LOCK_NAME = "lock"


@attrs.define(eq=False)
class Storage:
    """The open directory of one server, made by :meth:`open`."""

    filesystem: FileSystem
    directory: Path
    health: DiskHealth
    """An application that keeps files in the directory uses these three."""
    snapshots: SnapshotStore
    reserve: Reserve
    """The space that is held for the log and the next snapshot."""
    _log: SegmentedLog
    _log_end: LogEndKeeper
    _clock: ClockFile
    _lock_handle: int
    lacks_free_space: bool = attrs.field(default=False, init=False)
    """Whether the disk counts as full even with a complete reserve, until `has_free_space` is true."""
    _closed: bool = attrs.field(default=False, init=False)

    @classmethod
    def open(
        cls,
        directory: Path,
        identity: StorageIdentity,
        filesystem: FileSystem,
        distrusted: Collection[Path] = (),
        segment_bytes: int | None = None,
        *,
        is_new: bool = True,
        accepts_loss: Callable[[Repair], bool] = lambda _repair: False,
        limit: LoadLimit | None = None,
    ) -> tuple[Storage, Recovered]:
        """Open a directory, creating it if necessary, and read its contents.

        A snapshot's data is checked only when it is read. If that raises SnapshotCorrupt, open the directory again with
        the snapshot's path in ``distrusted``. Storage then starts from an older snapshot, if the log reaches back to
        it.

        Args:
            directory: where the files are.
            identity: the owner. The directory of another server or cluster is refused.
            filesystem: the operating system, or a simulated disk.
            distrusted: snapshots to ignore.
            segment_bytes: the size of all log segments. By default they grow.
            is_new: if there is no log, whether this is a new server. Otherwise it may have lost votes and entries, and
                its hard state says so until another one is saved.
            accepts_loss: asked whether to continue with what is left, if damage has destroyed saves. The hard state
                then says so until another one is saved.
            limit: how much of the log to load. By default, all entries after the snapshot.

        Raises:
            DirectoryInUse, WrongDirectory, LogCorrupt, SnapshotCorrupt, DiskFull, DiskFailed.
        """
        health = DiskHealth()
        try:
            filesystem.make_directory(directory)
            lock_handle = filesystem.lock(directory / LOCK_NAME)
        except BlockingIOError as error:
            raise DirectoryInUse(f"{directory} is in use by another server") from error
        except OSError as error:
            raise health.error_for("opening", directory, error) from error
        try:
            end_file = LogEndFile(filesystem, directory, identity, health)
            log, snapshots, recovered = recover(
                filesystem,
                directory,
                identity,
                health,
                end_file,
                distrusted,
                segment_bytes,
                is_new=is_new,
                accepts_loss=accepts_loss,
                limit=limit,
            )
            log_end = LogEndKeeper(filesystem, directory, health, end_file, log, recovered.lost_entry)
            snapshots.reserve = log.reserve
            snapshots.remove_old()  # A power failure can bring them back.
            if recovered.snapshot is not None:  # Take back the space of an unfinished snapshot before others do.
                log.reserve.saved_snapshot_bytes = recovered.snapshot.size_bytes
                log.reserve.expect_snapshot(recovered.snapshot.size_bytes)
                log.top_up_reserve()
        except OSError as error:
            filesystem.close(lock_handle)
            # Name the file if possible, for example one that belongs to another user.
            raise health.error_for("recovering", Path(error.filename or directory), error) from error
        except StorageError:
            filesystem.close(lock_handle)
            raise
        clock = ClockFile(filesystem, directory, health)
        return cls(filesystem, directory, health, snapshots, log.reserve, log, log_end, clock, lock_handle), recovered

    @property
    def needs_next(self) -> bool:
        """Whether it is time to call prepare_next. Stays true while the disk is full: try again later."""
        return self._log.needs_next

    def shortage(self) -> Shortage:
        """Return what the disk has run out of."""
        shortage = self._log.shortage()
        if not shortage and self.lacks_free_space:
            return Shortage.FREE_SPACE
        return shortage

    def set_snapshot_lacks_room(self, lacks_room: bool) -> None:
        """Note whether the last snapshot didn't even fit into the reserve."""
        self._log.set_snapshot_lacks_room(lacks_room)

    @property
    def has_room_for_deletes(self) -> bool:
        """Whether the log can take a few more entries, and still has room for elections then."""
        return self._log.has_room_for_deletes

    @property
    def log_bytes(self) -> int:
        """The size of the log."""
        return self._log.size_bytes

    @property
    def prepared_log_bytes(self) -> int:
        """The space that the log has taken and not yet used."""
        return self._log.prepared_bytes

    @property
    def last_segment_bytes(self) -> int:
        """The size of the log's newest segment."""
        return self._log.last_segment_bytes

    @property
    def inner_log_bytes(self) -> int:
        """The size of the log without its oldest and its newest segment."""
        return self._log.inner_bytes

    def save(self, hard_state: HardState | None, stretches: Sequence[Stretch]) -> None:
        """Save a hard state, entries or both, as a whole and with one flush.

        An entry replaces an earlier one with the same index, and removes everything after that.

        Raises DiskFull, DiskFailed; ValueError for stretches that would leave a gap.
        """
        if hard_state is not None or stretches:
            self._log.save(hard_state, stretches)

    @property
    def is_log_upgraded(self) -> bool:
        """Whether `upgrade_log` was called, now or in an earlier run."""
        return self._log.format_version == UPGRADED_FORMAT

    def upgrade_log(self) -> None:
        """Continue the log in `UPGRADED_FORMAT`: at once, or with the next segment if the disk is full.

        Raises DiskFailed.
        """
        self._log.change_format(UPGRADED_FORMAT)

    def retire_log(self) -> bool:
        """Continue the log in a new file, so that `compact` can leave no trace of the entries so far.

        Call this from the thread that saves. Return False if there is no room for it. Raises DiskFailed.
        """
        return self._log.retire()

    def has_erased(self, index: int) -> bool:
        """Return whether the retired log and all snapshots before an entry are gone for good. Raises DiskFailed."""
        if self._log.has_retired or self.snapshots.remove_old() < index:
            return False
        self.flush_directory()
        return True

    def flush_directory(self) -> None:
        """Make the removal of files permanent. Raises DiskFailed."""
        with self.health.critical("flushing", self.directory):
            self.filesystem.flush_directory(self.directory)

    def read_entries(self, first_index: int, last_index: int) -> tuple[bytes, ...]:
        """Read saved entries from ``first_index`` on: at least one, and at most up to ``last_index``.

        Raises EntriesGone, LogCorrupt, DiskFailed.
        """
        return self._log.read(first_index, last_index)

    def files(self) -> dict[Path, WrittenFile]:
        """Return the segments and snapshots that are in use. A file leaves this list before it is removed."""
        snapshots = [WrittenSnapshot(path, self._log.cluster_hash) for path in self.snapshots.paths()]
        files: list[WrittenFile] = [*self._log.written(), *snapshots]
        return {file.path: file for file in files}

    def check_names(self) -> list[Path]:
        """Repair the reserve, and return the missing `files`, which may have been removed just now."""
        paths = self.files()
        missing = []
        with contextlib.suppress(OSError):  # The process may lack resources.
            names = set(self.filesystem.list_directory(self.directory))
            missing = [path for path in paths if path.name not in names]
            self.reserve.repair()
        return missing

    def _missing(self, paths: Collection[Path]) -> list[Path]:
        try:
            names = set(self.filesystem.list_directory(self.directory))
        except OSError:  # The process may lack resources.
            return []
        return [path for path in paths if path.name not in names]

    def restore_lock_and_clock(self) -> list[Damage]:
        """Create these two files again if they were deleted, and report that. Call this from the thread that saves."""
        lock = self.directory / LOCK_NAME
        clock = self.directory / CLOCK_NAME
        missing = self._missing((lock, clock))
        found = []
        if clock in missing and self._clock.reopen():
            found.append(Damage(clock, "it is missing", is_repaired=True))
        if lock in missing:
            try:
                handle = self.filesystem.lock(lock)
            except OSError:
                return [*found, Damage(lock, "it is missing")]
            self.filesystem.close(self._lock_handle)
            self._lock_handle = handle
            found.append(Damage(lock, "it is missing", is_repaired=True))
        return found

    def prepare_next(self) -> None:
        """Prepare the next segment of the log. Call this in a worker thread; saves can go on.

        If the disk is full, note the `shortage` instead of raising an error. Raises DiskFailed.
        """
        self._log.prepare_next()

    def top_up_reserve(self) -> None:
        """Take what the reserve lacks, and update the `shortage`. Call this in a thread. Raises DiskFailed."""
        self._log.top_up_reserve()

    def has_free_space(self) -> bool:
        """Return whether there is some space beside the reserve. Call this in a thread. Raises DiskFailed."""
        return self._log.has_free_space()

    def compact(self, first_index_kept: int) -> None:
        """Remove entries below ``first_index_kept``, as far as they fill whole segments.

        Raises DiskFailed; ValueError if no snapshot covers them.
        """
        latest = self.snapshots.latest
        covered_index = 0 if latest is None else latest.index
        if first_index_kept > covered_index + 1:
            raise ValueError(f"no snapshot covers entry {first_index_kept - 1}")
        self._log.compact(first_index_kept)

    def recycle_covered(self, first_index_kept: int) -> None:
        """Refill the reserve with all snapshots but the newest, and with the segments that `compact` removes.

        A waiting save takes a recycled segment at once. So the snapshots go first, and whatever the next snapshot still
        lacks is taken from the segments right after them. Raises DiskFailed.
        """
        self.snapshots.remove_old(1)
        self.compact(first_index_kept)
        self._log.balance_reserve()

    def remove_spares(self) -> None:
        """Free the disk space of log segments kept for reuse. Raises DiskFailed."""
        self._log.remove_spares()

    def reset_to(self, index: int, term: int) -> None:
        """Empty the log after a snapshot was received. It continues after this entry, the snapshot's last one.

        There may already be a newer snapshot: on a slow disk, one of entries that were applied before they were saved.

        Raises DiskFull, DiskFailed; ValueError if no snapshot covers the entry.
        """
        latest = self.snapshots.latest
        if latest is None or latest.index < index or (latest.index == index and latest.term != term):
            raise ValueError(f"no snapshot covers entry {index} of term {term}")
        self._log.reset(index, term)
        self._log_end.remove_damaged_snapshots()
        self._log.compact(index + 1)

    @property
    def has_unrecorded_saves(self) -> bool:
        """Whether it is time to call `record_log_end`."""
        return self._log_end.is_behind

    def record_log_end(self) -> None:
        """Record durably how far the log goes. Ignore a full disk. Raises DiskFailed."""
        self._log_end.record()

    def scrub_log_end(self) -> Damage | None:
        """Check the record of the log's end, and repair it. Any thread may call this. Raises DiskFailed."""
        return self._log_end.scrub()

    def save_clock(self, clock_us: int, term: int, commit: EntryId | None = None) -> None:
        """Save the cluster clock, the term of the log's last entry and a committed entry, as hints for the next start.

        This doesn't flush, and ignores a full disk. Raises DiskFailed.
        """
        self._clock.save(clock_us, term, commit)

    def close(self) -> None:
        """Free unused disk space, and unlock the directory. Raises DiskFailed after unlocking it."""
        if self._closed:
            return
        self._closed = True
        try:
            self._log.close()
            self._log_end.close()
        finally:
            self._clock.close()
            with contextlib.suppress(OSError):
                self.filesystem.close(self._lock_handle)
