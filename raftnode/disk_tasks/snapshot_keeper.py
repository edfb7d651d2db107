"""Makes snapshots, sends them, installs received ones, and shortens the log.

**When.** A snapshot is made after a certain amount of log was applied: `LOG_GROWTH` times the size of the last
snapshot, so that the cost of snapshots stays proportional to the changes (thesis 5.1.2). There is a minimum, and a
maximum, since a starting server has to apply the log that follows its snapshot. It also creates that log's attachments
again, which may be far larger than their compressed entries, so the same amount of them leads to a snapshot too.
For a very large state, the maximum rises to half of the snapshot, or each write would cost more as the state grows.
Replay takes time for each entry and each change, however small, so their numbers are limited as well.

**What is kept.** On disk, the log reaches back to the previous snapshot, so that a server can start even if its newest
snapshot is damaged. Followers that are a little behind get entries that the snapshot covers, and those further behind
get the snapshot. In memory, only the newest entries are kept; the others are read from disk.

**For slow followers,** a leader also keeps the snapshots that they are receiving, and the entries that they will need
after that. Otherwise a follower that needs longer than it takes to make two more snapshots would have to start again
and again. It does have to if the log becomes larger than `FOLLOWERS_LOG` allows, or if the disk is full.

**The reserve** (:mod:`raftnode.storage.reserve`) grows with the state, so that it can hold the next snapshot. Growth is
only estimated, so once it is a noticeable share of the disk, a snapshot measures it.

**On full disks,** deletes and renewals would use up the log's space long before a snapshot is due. So the log moves to
a new file, an early snapshot is written into the reserve, and all older files refill the reserve. That leaves no
previous snapshot to fall back on. A snapshot that doesn't fit is tried again when it has a better chance.

**Damage.** A follower that asks for a snapshot again after receiving all of it couldn't use it. Then the
scrubber checks the file (:mod:`raftnode.disk_tasks.scrubber`).

**Attachments** (:mod:`raftnode.attachments`) are on disk before a snapshot gets its name. A follower fetches those that
it lacks before it reports the snapshot as installed, so it never counts for data that it doesn't have.

**Without delays.** The state is read, and a received one is loaded, for a few milliseconds at a time. A worker thread
writes the file.

**With memory for one state.** A received snapshot is read twice. The first pass checks it and finds its attachments.
Once all of that is durable, the old state is freed, and the second pass loads the new one, as a start after a crash
would. Meanwhile (:attr:`SnapshotKeeper.installing`), nothing is applied and no read barrier passes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import attrs

from raftnode.attachments import Attachments, Survey
from raftnode.disk_tasks.reserve_sizer import ReserveSizer, StateTotals
from raftnode.disk_tasks.saver import Saver
from raftnode.runtime import Runtime, Say, Signal
from raftnode.sessions.entries import NEEDED_AT_START
from raftnode.sessions.replica import Replica
from raftnode.storage.errors import DiskFailed, DiskFull, SnapshotCorrupt, SnapshotGone
from raftnode.storage.log_recovery import LoadLimit
from raftnode.storage.reserve import RESERVE_BYTES
from raftnode.storage.shortage import Shortage
from raftnode.storage.snapshots import SnapshotMeta, SnapshotReceiver, SnapshotStore, SnapshotWriter
from raftnode.storage.storage import Storage
from statemachine.interface.events import Event, LimitMemory, SnapshotInstalled, SnapshotRefused, SnapshotTaken
from statemachine.interface.messages import ServerId
from statemachine.interface.ready import ChunkToSend
from statemachine.raft import Raft

LOG_GROWTH = 3
LOG_GROWTH_MAX = 6
"""At most this many times the configured log size leads to a snapshot, unless that exceeds `AMPLIFICATION_MAX`."""
AMPLIFICATION_MAX = 2
"""Snapshots write at most this many bytes for each byte of log."""
TINY_LOG_BYTES = 128 << 10
"""A smaller configured log size asks for frequent snapshots at any cost, so only `LOG_GROWTH_MAX` applies."""
ENTRY_BYTES = 1024
CHANGE_BYTES = 64
"""What even the smallest entry, and the smallest change in an entry, count towards the next snapshot."""
COUNTED_BYTES_MIN = 1 << 20
"""Entries or changes that count less than this are replayed in an instant."""
FOLLOWERS_LOG = 3
"""For slow followers, the log may become larger than usual by this many times the size of the last snapshot."""
KEPT_FRACTION = 4
"""A quarter of the entries that a new snapshot covers stay available to followers."""
MEMORY_FRACTION = 4
"""A quarter of the configured log size may be in memory."""
LEAD_FRACTION = 6
"""A backlog may get ahead of an open snapshot by this part of the state. With a fixed amount and a small log size, a
large state would be written again for every few entries."""
MEMORY_DROPPED_FRACTION = 4
"""If there is more, a quarter of that is dropped."""
NO_ROOM_PAUSE_US = 5_000_000
NO_ROOM_PAUSE_US_MAX = 600_000_000
"""The totals miss some ways in which the state can shrink, so a snapshot that didn't fit is retried after this time."""
POLL_US = 500_000
RESIZES_PER_ALLOWANCE = 256
"""Entries can be compressed about this much, so the state can't outgrow the allowance between two measurements."""
ESTIMATED_BYTES_MIN = 16 << 20
ESTIMATED_DISK_FRACTION = 64
"""Growth by this amount, this part of the disk and half of the last snapshot, whichever is most, leads to another."""
EARLY_LOG_BYTES_MIN = RESERVE_BYTES // 4
"""On full disks, this much log leads to a snapshot, or half of a segment from the reserve if that is more."""
CATCH_UP_US = 2_000_000
"""How long an early snapshot waits for the entries that it is meant to replace."""
FETCH_PAUSE_US = 500_000
SLICE_US = 2_000
"""How long the state is read or loaded before other tasks get a turn."""
WRITE_BYTES = 1 << 20
"""About how much is written at once."""


@attrs.define(eq=False)
class SnapshotKeeper:
    """Takes care of one server's snapshots."""

    _raft: Raft
    _replica: Replica
    """The state that snapshots contain."""
    _storage: Storage
    _saver: Saver
    """Has the snapshots that were received."""
    _step: Callable[[Event], None]
    _say: Say
    _log_bytes_max: int
    """How many bytes of log lead to a snapshot while the state is small."""
    _restored: Callable[[], None]
    """Called after a received snapshot has replaced the replica's state."""
    _set_lacks_room: Callable[[bool], None]
    """Called with whether a snapshot is waiting for room."""
    _suspect: Callable[[Path], None]
    """Called with a snapshot that seems damaged."""
    _runtime: Runtime
    installing: bool = attrs.field(default=False, init=False)
    attachments: Attachments | None = attrs.field(default=None, init=False)
    _count_changes: Callable[[], int] = attrs.field(default=lambda: 0, init=False)
    _covered_changes: int = attrs.field(default=0, init=False)
    _sizer: ReserveSizer = attrs.field(init=False)
    _resize_at_bytes: int = attrs.field(default=0, init=False)
    """At which `_counted_bytes` to size the reserve again."""
    _due_growth_bytes: int = attrs.field(init=False)
    _unfreed_log_bytes: int = attrs.field(default=0, init=False)
    """How much log the last early snapshot has left, because there was no room for a new segment."""
    _due_log_bytes: int = attrs.field(init=False)
    _applied_bytes: int = attrs.field(default=0, init=False)
    """The size of all entries applied since the start."""
    _covered_bytes: int = attrs.field(default=0, init=False)
    """How many of these bytes the last snapshot covers."""
    _covered_attachment_bytes: int = attrs.field(default=0, init=False)
    _is_reading_state: bool = attrs.field(default=False, init=False)
    _begun_at_bytes: int = attrs.field(default=0, init=False)
    """How many of the applied bytes the snapshot covers that is being made."""
    _lead_bytes_max: int = attrs.field(init=False)
    """How much more a starting server may apply meanwhile."""
    _is_requested: bool = attrs.field(default=False, init=False)
    """Whether to make a snapshot although none is due; for example because the newest one is damaged."""
    _without_fallback: SnapshotMeta | None = attrs.field(default=None, init=False)
    """The last snapshot whose predecessor was given up for room."""
    _is_making: bool = attrs.field(default=False, init=False)
    _sent_whole: set[tuple[int, int, int]] = attrs.field(factory=set, init=False)
    """(follower, index, term) of each snapshot that was sent completely."""
    _memory_bytes_max: int = attrs.field(init=False)
    _wanted: Signal = attrs.field(init=False)
    _received: Signal = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._memory_bytes_max = self._log_bytes_max // MEMORY_FRACTION
        self._wanted = self._runtime.signal()
        self._received = self._runtime.signal()
        self._sizer = ReserveSizer(self._storage)
        self._set_due(self._storage.reserve.saved_snapshot_bytes)
        self._size_reserve()

    def _set_due(self, snapshot_bytes: int) -> None:
        """Determine how much log leads to the next snapshot."""
        wanted_bytes = min(LOG_GROWTH * snapshot_bytes, LOG_GROWTH_MAX * self._log_bytes_max)
        if self._log_bytes_max >= TINY_LOG_BYTES:
            wanted_bytes = max(wanted_bytes, snapshot_bytes // AMPLIFICATION_MAX)
        self._due_log_bytes = max(self._log_bytes_max, wanted_bytes)
        self._lead_bytes_max = max(self._memory_bytes_max, snapshot_bytes // LEAD_FRACTION)
        # Until the first snapshot, the reserve holds the space for two, so that one comes early on any disk.
        disk_share_bytes = self._storage.reserve.disk_bytes // ESTIMATED_DISK_FRACTION if snapshot_bytes else 0
        self._due_growth_bytes = max(ESTIMATED_BYTES_MIN, disk_share_bytes, snapshot_bytes // 2)

    def _size_reserve(self) -> None:
        self._sizer.resize(self._applied_bytes - self._covered_bytes, is_snapshot_running=self._is_making)
        self._resize_at_bytes = self._counted_bytes + self._storage.reserve.allowance_bytes // RESIZES_PER_ALLOWANCE

    @property
    def _counted_bytes(self) -> int:
        """The applied log, with a minimum for each change, since one short entry can delete or expire thousands."""
        return self._applied_bytes + self._count_changes() * CHANGE_BYTES

    def measure_state_with(self, measure: Callable[[], StateTotals], count_changes: Callable[[], int]) -> None:
        """Use the application's totals and its counter of changes too. Call this before applying the log."""
        self._count_changes = count_changes
        self._covered_changes = count_changes()
        self._sizer.measure = measure
        self._sizer.covered = measure()
        self._size_reserve()

    def would_free_space(self) -> bool:
        """Return whether a snapshot would free enough space to be worth writing."""
        gained_bytes = self._sizer.measure().net_growth_since(self._sizer.covered)
        return self._applied_bytes - self._covered_bytes - gained_bytes >= self._early_log_bytes

    @property
    def _early_log_bytes(self) -> int:
        return max(EARLY_LOG_BYTES_MIN, self._storage.reserve.segment_bytes // 2)

    @property
    def _is_due_early(self) -> bool:
        """Whether a full disk needs a snapshot to free the log's space."""
        storage = self._storage
        latest = self._raft.snapshot
        if latest is not None and self._replica.applied_index <= latest.last_included_index:
            return False
        # A snapshot also frees the allowance that the totals have overstated.
        grown_bytes = max(storage.log_bytes - self._unfreed_log_bytes, self._sizer.grown_bytes)
        has_grown = grown_bytes >= self._early_log_bytes
        return self._raft.leader_id is not None and (has_grown or not storage.has_room_for_deletes)

    @property
    def _is_due(self) -> bool:
        if self._storage.shortage() and self._is_due_early:
            return True
        if self._sizer.grown_bytes >= self._due_growth_bytes:
            return True
        attachments = self.attachments
        due_bytes = self._due_log_bytes
        if self._applied_bytes - self._covered_bytes >= due_bytes:
            return True
        if attachments is not None and attachments.created_bytes - self._covered_attachment_bytes >= due_bytes:
            return True
        if self._log_bytes_max < TINY_LOG_BYTES:
            return False
        latest = self._raft.snapshot
        entries = self._replica.applied_index - (0 if latest is None else latest.last_included_index)
        counted_bytes = entries * ENTRY_BYTES + self.count_uncovered_changes() * CHANGE_BYTES
        return counted_bytes >= due_bytes and counted_bytes >= COUNTED_BYTES_MIN

    def count_uncovered_changes(self) -> int:
        """Count the changes that a start would have to replay."""
        return self._count_changes() - self._covered_changes

    @property
    def is_outpaced(self) -> bool:
        """Whether much was applied since a snapshot began, which holds whatever has been overwritten since."""
        return self._is_reading_state and self._applied_bytes - self._begun_at_bytes > self._lead_bytes_max

    def check(self, applied_bytes: int) -> None:
        """Make a snapshot if it is due, and limit the log's memory. Call this after applying entries."""
        self._applied_bytes += applied_bytes
        if self._counted_bytes >= self._resize_at_bytes or self._storage.shortage():
            self._size_reserve()
        log = self._raft.log
        if log.memory_bytes > self._memory_bytes_max:
            kept_bytes = self._memory_bytes_max - self._memory_bytes_max // MEMORY_DROPPED_FRACTION
            # Unapplied entries go too: a follower that catches up can receive them much faster than it applies them.
            self._raft.step(LimitMemory(kept_bytes, self._raft.commit_index), self._runtime.now_us())
        if self._is_due:
            self._wanted.set()

    def request(self) -> None:
        """Make a snapshot soon, whether or not one is due."""
        self._is_requested = True
        self._wanted.set()

    def received(self) -> None:
        """Install a snapshot whose last chunk was received and written."""
        self._received.set()

    def read_chunk(self, wanted: ChunkToSend) -> bytes | None:
        """Return a piece of a snapshot for a follower, or None if that snapshot is no longer kept."""
        header = wanted.header
        meta = self._storage.snapshots.find(header.last_included_index, header.last_included_term)
        if meta is None:
            return None
        transfer = (wanted.to, meta.index, meta.term)
        if header.offset == 0 and transfer in self._sent_whole:
            self._sent_whole.discard(transfer)
            self._suspect(meta.path)
        if header.done:
            self._sent_whole.add(transfer)
        try:
            data = self._storage.snapshots.read_raw(meta, header.offset, wanted.length)
        except (SnapshotCorrupt, SnapshotGone):
            data = None
        if data is None or len(data) < wanted.length:
            self._suspect(meta.path)
            return None
        return data

    def tasks(self) -> tuple[Callable[[], Awaitable[None]], ...]:
        """Return the tasks to run until cancelled. They raise DiskFailed."""
        return self._make_when_wanted, self._install_when_received, self._trim_after_replay

    async def _trim_after_replay(self) -> None:
        """Free what an earlier run has held in excess. Until the log is replayed, the size of the state isn't known."""
        last_index = self._raft.log.last_index
        while self._replica.applied_index < last_index:
            await self._runtime.sleep(POLL_US)
        self._size_reserve()
        await self._runtime.run_blocking(self._storage.reserve.trim)

    # Making snapshots

    async def _make_when_wanted(self) -> None:
        while True:
            await self._wanted.wait()
            self._wanted = self._runtime.signal()
            await self._until_ready()
            if self.installing or not (self._is_requested or self._is_due):
                self._set_lacks_room(False)
                continue
            self._is_requested = False
            try:
                with self._making():
                    await self._make_anywhere()
            except DiskFull as error:
                self._say("no room for a snapshot", why=str(error))
                self._set_lacks_room(True)
                await self._until_snapshot_may_fit()
                self.request()  # Changes are refused, so none will trigger the next attempt.
            else:
                self._set_lacks_room(False)
                self._size_reserve()

    async def _until_snapshot_may_fit(self) -> None:
        """Wait until there is more space or less state, so that a full disk isn't rewritten over and over."""
        storage = self._storage
        self._size_reserve()
        held_bytes = storage.reserve.size_bytes
        failed = self._sizer.measure()
        until_us = self._runtime.now_us() + NO_ROOM_PAUSE_US_MAX
        await self._runtime.sleep(NO_ROOM_PAUSE_US)
        while storage.shortage() >= Shortage.SNAPSHOT and self._runtime.now_us() < until_us:
            has_shrunk = self._sizer.measure().net_growth_since(failed) < 0
            if has_shrunk or storage.reserve.size_bytes > held_bytes or self._is_requested:
                return
            await self._runtime.sleep(POLL_US)

    async def _until_ready(self) -> None:
        while self._replica.is_halfway or self._is_making:
            await self._runtime.sleep(SLICE_US)

    @contextmanager
    def _making(self) -> Iterator[None]:
        self._is_making = True
        try:
            yield
        finally:
            self._is_making = False

    async def _make_anywhere(self) -> None:
        """Make a snapshot in the free space, or else in the reserve. Raises DiskFull, DiskFailed."""
        if not self._storage.shortage():
            with suppress(DiskFull):
                await self._make(in_reserve=False)
                return
        await self._make_in_reserve()

    async def _make_in_reserve(self) -> None:
        """Replace the log and the previous snapshots, whose space refills the reserve. Raises DiskFull, DiskFailed."""
        storage = self._storage
        await self._drop_covered()
        await self._runtime.run_blocking(storage.reserve.favour_snapshot)
        is_worth_retiring = storage.last_segment_bytes >= self._early_log_bytes // 2
        has_retired = is_worth_retiring and await self._retire_log()
        last_index = self._raft.log.last_index
        await self.until_caught_up(last_index, CATCH_UP_US, SLICE_US)
        if self.attachments is not None:
            await self.attachments.flush()  # They may need a part of the reserve.
        while self._replica.is_halfway:
            await self._runtime.sleep(SLICE_US)
        if self.installing:
            return
        await self._make(in_reserve=True)
        await self._drop_covered(last_index)
        self._unfreed_log_bytes = storage.log_bytes if is_worth_retiring and not has_retired else 0

    async def _retire_log(self) -> bool:
        """Continue the log in a new segment, unless snapshots keep failing, and each attempt would waste one."""
        return self._storage.shortage() < Shortage.SNAPSHOT and await self._saver.retire_log()

    async def shorten_log(self) -> None:
        """Give up what the newest snapshot covers, and make another if the log has grown. Raises DiskFailed."""
        if not self._is_making:
            with self._making():
                is_worth_retiring = self._storage.last_segment_bytes >= self._early_log_bytes
                if is_worth_retiring and await self._retire_log():  # The last snapshot may have lacked room for that.
                    self._unfreed_log_bytes = 0
                    self._without_fallback = None
                await self._drop_covered()
            self.check(0)

    async def until_caught_up(self, index: int, timeout_us: int, poll_us: int) -> None:
        """Wait a while for an entry to be applied, and to reach the followers, who may lack room for a snapshot."""
        raft = self._raft
        until_us = self._runtime.now_us() + timeout_us
        while self._runtime.now_us() < until_us:
            is_replicated = all(raft.progress[follower].match_index >= index for follower in raft.answering)
            if is_replicated and self._replica.applied_index >= index:
                return
            await self._runtime.sleep(poll_us)

    async def _drop_covered(self, last_index: int | None = None) -> None:
        """If the newest snapshot is intact, remove the older ones, and the log up to its last entry or this one."""
        storage = self._storage
        run_blocking = self._runtime.run_blocking
        latest = storage.snapshots.latest
        if latest is None or latest == self._without_fallback:
            return
        try:
            await run_blocking(storage.snapshots.check, latest)
        except SnapshotGone:
            return
        except SnapshotCorrupt:
            self._suspect(latest.path)
            return
        if self.installing or latest != storage.snapshots.latest:
            return
        self._without_fallback = latest
        storage.snapshots.needed = ()
        first_index_kept = 1 + (latest.index if last_index is None else min(last_index, latest.index))
        self._step(SnapshotTaken(latest.index, latest.term, latest.size_bytes, first_index_kept))
        await run_blocking(storage.recycle_covered, first_index_kept)

    async def _make(self, *, in_reserve: bool) -> None:
        """Make a snapshot, and then shorten the log. Raises DiskFull, DiskFailed."""
        covered_bytes = self._applied_bytes
        changes = self._count_changes()
        totals = self._sizer.measure()
        attachment_bytes = 0 if self.attachments is None else self.attachments.created_bytes
        self._storage.snapshots.needed = frozenset(
            (snapshot.last_included_index, snapshot.last_included_term)
            for follower in self._followers_to_keep_for()
            if (snapshot := self._raft.progress[follower].snapshot) is not None
        )
        meta = await self._write(in_reserve=in_reserve)
        previous = self._raft.snapshot
        previous_index = previous.last_included_index if previous is not None else 0
        if self.installing or previous_index > meta.index:
            return  # A newer snapshot was received in the meantime.
        self._set_due(meta.size_bytes)
        first_index_kept = self._first_index_kept(meta.index, previous_index)
        self._step(SnapshotTaken(meta.index, meta.term, meta.size_bytes, first_index_kept))
        self._covered_bytes = covered_bytes
        self._covered_changes = changes
        self._covered_attachment_bytes = attachment_bytes
        self._sizer.note_snapshot(meta.size_bytes, totals)
        self._unfreed_log_bytes = 0
        self._size_reserve()
        await self._runtime.run_blocking(self._storage.reserve.trim)
        if previous_index < meta.index:  # Otherwise the new snapshot has replaced a damaged one.
            await self._runtime.run_blocking(self._storage.compact, min(previous_index + 1, first_index_kept))
        self._say("snapshot made", index=meta.index, bytes=meta.size_bytes)

    def _first_index_kept(self, latest_index: int, previous_index: int) -> int:
        """Return from which index on followers still get entries instead of the snapshot."""
        kept = [latest_index + 1 - (latest_index - previous_index) // KEPT_FRACTION]
        for follower in self._followers_to_keep_for():
            progress = self._raft.progress[follower]
            kept.append(progress.next_index if progress.snapshot is None else progress.snapshot.last_included_index + 1)
        return min(kept)

    def _followers_to_keep_for(self) -> list[ServerId]:
        """Return the followers that get what they need, however old it is."""
        usual_bytes = 2 * self._due_log_bytes  # It reaches back to the previous snapshot.
        bytes_max = usual_bytes + FOLLOWERS_LOG * self._storage.reserve.saved_snapshot_bytes
        if self._storage.shortage() or self._storage.inner_log_bytes > bytes_max:
            return []
        return self._raft.answering

    async def free_disk(self) -> None:
        """Give up what is kept only for followers, because the disk is full. Raises DiskFailed."""
        snapshots = self._storage.snapshots
        latest = self._raft.snapshot
        snapshots.needed = ()
        oldest_index = await self._runtime.run_blocking(snapshots.remove_old)
        if latest is not None and oldest_index < latest.last_included_index:
            index = latest.last_included_index
            term = latest.last_included_term
            self._step(SnapshotTaken(index, term, latest.size, oldest_index + 1))
            await self._runtime.run_blocking(self._storage.compact, oldest_index + 1)

    async def _write(self, *, in_reserve: bool) -> SnapshotMeta:
        """Write a snapshot of the current state. Raises DiskFull, DiskFailed; nothing is left behind then."""
        replica = self._replica
        term = self._raft.log.term_at(replica.applied_index)
        assert term is not None, "the last applied entry is in the log, or just before it"
        writer = self._storage.snapshots.create(replica.applied_index, term, in_reserve=in_reserve)
        chunks = replica.snapshot()
        self._is_reading_state = True
        self._begun_at_bytes = self._applied_bytes
        try:
            await self._write_chunks(writer, chunks, in_reserve=in_reserve)
            self._is_reading_state = False
            if self.attachments is not None:
                await self.attachments.flush()
            meta: SnapshotMeta = await self._runtime.run_blocking(writer.commit)
            return meta
        except BaseException:
            self._is_reading_state = False
            chunks.close()
            writer.abort()
            raise

    async def _write_chunks(self, writer: SnapshotWriter, chunks: Iterator[bytes], *, in_reserve: bool) -> None:
        """Write all chunks. If not even the reserve holds them, measure their size. Raises DiskFull, DiskFailed."""
        size_bytes = 0
        try:
            while group := await self._next_chunks(chunks):
                size_bytes += sum(map(len, group))
                await self._runtime.run_blocking(_append_all, writer.append, group)
        except DiskFull:
            while in_reserve and (group := await self._next_chunks(chunks)):
                size_bytes += sum(map(len, group))
            raise
        finally:
            self._sizer.unsaved_bytes = size_bytes

    async def _next_chunks(self, chunks: Iterator[bytes]) -> list[bytes]:
        """Return about `WRITE_BYTES` of chunks, or none at the end."""
        group: list[bytes] = []
        size_bytes = 0
        until_us = self._runtime.now_us() + SLICE_US
        while size_bytes < WRITE_BYTES:
            chunk = next(chunks, None)
            if chunk is None:
                break
            group.append(chunk)
            size_bytes += len(chunk)
            if self._runtime.now_us() >= until_us:
                # Leave at least half of the time to clients.
                await self._runtime.sleep(SLICE_US)
                until_us = self._runtime.now_us() + SLICE_US
        return group

    # Installing received snapshots

    async def _install_when_received(self) -> None:
        while True:
            await self._received.wait()
            self._received = self._runtime.signal()
            receiver, index = self._saver.take_receiver()
            if receiver is None:
                await self._runtime.sleep(NO_ROOM_PAUSE_US)
                self._step(SnapshotRefused(index))
            elif index <= self._replica.applied_index:
                receiver.abort()
                self._step(SnapshotRefused(index))
            else:
                await self._install(receiver, index)

    async def _install(self, receiver: SnapshotReceiver, index: int) -> None:
        self.installing = True
        meta = await self._load(receiver, index)
        self.installing = False
        if meta is None:
            receiver.abort()
            self._say("a received snapshot could not be used", index=index)
            self._step(SnapshotRefused(index))
            return
        self._set_due(meta.size_bytes)
        self._step(SnapshotInstalled(meta.index, meta.term, meta.size_bytes, self._replica.members))
        self._covered_bytes = self._applied_bytes
        self._covered_changes = self._count_changes()
        self._sizer.note_snapshot(meta.size_bytes, self._sizer.measure())
        self._size_reserve()
        self._restored()
        self._say("snapshot installed", index=meta.index, bytes=meta.size_bytes)

    async def _load(self, receiver: SnapshotReceiver, index: int) -> SnapshotMeta | None:
        """Check a received snapshot, make it durable, and replace the replica's state.

        Return None, without changing the replica, if the snapshot is damaged, there is no room, or its attachments
        are unavailable. Raises DiskFailed.
        """
        try:
            chunks = receiver.read()
            version = self._read_head(next(chunks, b""))
            # The survey keeps the attachments alive while neither the old state nor the new one refers to them.
            survey = None if self.attachments is None else self.attachments.begin_survey(version)
            await self._in_slices(chunks if survey is None else map(survey.feed, chunks))
            if not await self._fetch_attachments(survey) or index <= self._replica.applied_index:
                return None
            while self._is_reading_state:  # This server's own snapshot would keep the old state in memory.
                await self._runtime.sleep(SLICE_US)
            meta: SnapshotMeta = await self._runtime.run_blocking(receiver.finish)
        except (DiskFull, SnapshotCorrupt, ValueError):
            return None
        await self._replace_state(meta)
        return meta

    def _read_head(self, chunk: bytes) -> int:
        """Check that this release can read a snapshot, and return its cluster version."""
        restore = self._replica.begin_restore()
        restore.feed(chunk)
        return restore.cluster_version

    async def _replace_state(self, meta: SnapshotMeta) -> None:
        """Free the replica's state, and load a snapshot that has been checked. Raises DiskFailed."""
        await self._in_slices(self._replica.machine.unload())
        try:
            restore = self._replica.begin_restore()
            with closing(self._storage.snapshots.read(meta)) as chunks:
                await self._in_slices(map(restore.feed, chunks))
            restore.finish()
        except (SnapshotCorrupt, ValueError) as error:
            # The log hasn't been reset yet, so without this file the next start has the old state again.
            await self._runtime.run_blocking(self._storage.snapshots.discard, meta)
            raise DiskFailed(f"a received snapshot can't be loaded, and was removed: {error}") from error

    async def _in_slices(self, steps: Iterable[object]) -> None:
        """Take all steps, and let other tasks run in between."""
        until_us = self._runtime.now_us() + SLICE_US
        for _ in steps:
            if self._runtime.now_us() >= until_us:
                await self._runtime.sleep(0)
                until_us = self._runtime.now_us() + SLICE_US

    async def _fetch_attachments(self, survey: Survey | None) -> bool:
        """Get the attachments of a received snapshot onto the disk, and return whether that has worked.

        This can take hours, in which a new leader may send entries instead. So they are applied meanwhile.
        """
        attachments = self.attachments
        if attachments is None:
            return True
        self.installing = False
        try:
            has_all = await attachments.fetch(survey)
            await attachments.flush()
        except DiskFull:
            has_all = False
        if not has_all:
            await self._runtime.sleep(NO_ROOM_PAUSE_US if self._storage.shortage() else FETCH_PAUSE_US)
        self.installing = True
        return has_all


def load_limit(log_bytes_max: int) -> LoadLimit:
    """Return the limit with which a starting server has no more of its log in memory than a running one."""
    return LoadLimit(log_bytes_max // MEMORY_FRACTION, NEEDED_AT_START)


def load_at_start(replica: Replica, snapshots: SnapshotStore, meta: SnapshotMeta) -> None:
    """Replace the replica's state while the server isn't running yet.

    Raises SnapshotCorrupt; ValueError if the application can't read the snapshot.
    """
    restore = replica.begin_restore()
    for chunk in snapshots.read(meta):
        restore.feed(chunk)
        del chunk  # The next chunk reuses its memory.
    restore.finish()


def _append_all(append: Callable[[bytes], None], chunks: list[bytes]) -> None:
    for chunk in chunks:
        append(chunk)
