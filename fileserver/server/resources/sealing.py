"""Decides when content of medium size moves into blobs (:mod:`fileserver.store.commands.sealing`).

Only the leader does so, and only once there is enough such content. A blob costs a file and a flush, which would be
wasted on content that is overwritten a moment later. So the leader seals:

* kept versions, which never change,
* the oldest files, by as much as the store has grown in more than a burst, or as they take too much memory,
* files that haven't changed for a while,
* the safety net's versions, when nothing else is due.

Sealing gives way to a slow disk, unless clients write faster than it seals. Then it *hurries*: it takes larger steps,
and its unsaved blobs slow the clients down before their content can fill the memory. The safety net never causes
that, since it is trimmed instead.

Small files have their own policy (:mod:`fileserver.server.resources.small_sealing`).
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from functools import partial
from itertools import islice
from typing import Final, TypeAlias

import attrs

from fileserver.model.access.users import BY_SERVER, Author
from fileserver.model.commands import ANY_VERSION, Proposal, Seal, Unseal
from fileserver.model.content.blob_checksums import checksum_of
from fileserver.model.content.blobs import BlobId, Extent
from fileserver.model.content.contents import FEW_PIECES, PIECE_BYTES, extents_of, pieces_of
from fileserver.model.files import File, Name
from fileserver.server.blobs.blob_store import BlobStore
from fileserver.server.resources.own_batches import execute_batch
from fileserver.store.commands.sealing import holder_of, holders_of, pack_ranges
from fileserver.store.content.medium import cut_extents, sealable_bytes
from fileserver.store.formats.batches import encode_batch
from fileserver.store.store import Store
from fileserver.store.tables.kept.row import Row
from raftnode.node.node import Node
from raftnode.runtime import Runtime

POLL_US: Final = 100_000
IDLE_POLL_US: Final = 500_000
"""On followers, and while nothing changes."""
POLLS_UNCHANGED: Final = 100
"""A file that stays unchanged for this many polls is worth sealing."""
_VERSIONS_AT_ONCE: Final = 128
_BYTES_AT_ONCE: Final = 4 << 20
_HURRY_FACTOR: Final = 3
"""So many steps still fit into the budget of one batch."""
_RANGES_AT_ONCE: Final = 1000
_TWINS_MAX: Final = 20_000
_AUTHOR: Final = Author(b"sealing", BY_SERVER)

Version: TypeAlias = tuple[Name, int]
"""A name with the id of a kept version, or with `ANY_VERSION` for the current file."""


@attrs.define(eq=False)
class SealingJob:
    """Runs on every server."""

    _store: Store
    _execute: Callable[[bytes], Awaitable[object]]
    """Returns once a batch has been applied."""
    _load: Callable[[Extent], Awaitable[list[bytes] | None]]
    _sleep: Callable[[int], Awaitable[None]]
    may_propose: Callable[[], bool]
    _loose_bytes_min: int
    """Sealing begins above this amount."""
    _loose_bytes_max: int
    """Beyond this, even content that keeps changing is sealed."""
    _is_disk_behind: Callable[[], bool] = lambda: False
    _damaged: Collection[BlobId] = ()
    _burst_bytes: int = 0
    """Growth up to this amount is sealed only once it rests, so that sealing doesn't slow down its writer."""
    _least_bytes: int = attrs.field(default=0, init=False)
    """The least loose content since this server may seal. It can be plenty after an upgrade, but fits into memory."""
    _twins: OrderedDict[tuple[int, int], Version] = attrs.field(factory=OrderedDict, init=False)
    """The last sealed versions by size and checksum. Copies share their memory, so they have to share a blob too."""

    def tasks(self) -> tuple[Callable[[], Awaitable[None]], ...]:
        """Return the tasks to run until cancelled. They are separate, so that a slow disk read holds up no sealing."""
        return self._seal_growth, self._seal_unchanged, self._unseal_cut

    @property
    def _is_active(self) -> bool:
        return self.may_propose() and (self._must_hurry or not self._is_disk_behind())

    @property
    def _must_hurry(self) -> bool:
        return self._store.sealable_bytes - self._least_bytes > self._loose_bytes_max + _BYTES_AT_ONCE

    @property
    def _pace(self) -> int:
        return _HURRY_FACTOR if self._must_hurry else 1

    @property
    def _is_due(self) -> bool:
        return self._store.sealable_bytes > self._loose_bytes_min and self._is_active

    @property
    def _is_net_due(self) -> bool:
        size_bytes = self._store.sealable_bytes + self._store.net.rows.sealable.size_bytes
        return size_bytes > self._loose_bytes_min and self.may_propose() and not self._is_disk_behind()

    async def _propose(self, commands: Iterable[Seal | Unseal]) -> None:
        proposals = [Proposal((command,), author=_AUTHOR) for command in commands]
        await self._execute(encode_batch(proposals, self._store.cluster_version))

    # Sealing

    async def _seal_growth(self) -> None:
        store = self._store
        grown_bytes = 0
        follows_growth = False
        seen_bytes = store.table.small_bytes
        seen_version = 0
        while True:
            grown_bytes += store.table.small_bytes - seen_bytes
            grown_bytes = min(max(grown_bytes, 0), store.sealable_bytes)
            seen_bytes = store.table.small_bytes
            if store.sealable_bytes < self._least_bytes or not self.may_propose():
                self._least_bytes = store.sealable_bytes
            follows_growth = follows_growth or grown_bytes > self._burst_bytes
            due: list[Version] = []
            if self._is_due:
                due += islice(store.kept.sealable.sizes, self._pace * _VERSIONS_AT_ONCE)
                excess_bytes = store.table.sealable.size_bytes - self._loose_bytes_max
                wanted_bytes = max(grown_bytes if follows_growth else 0, excess_bytes)
                for name, size in islice(store.table.sealable.sizes.items(), self._pace * _VERSIONS_AT_ONCE):
                    if 2 * wanted_bytes >= size:
                        due.append((name, ANY_VERSION))
                        wanted_bytes -= size
                        grown_bytes -= size
            if not due and self._is_net_due:
                due += islice(store.net.rows.sealable.sizes, _VERSIONS_AT_ONCE)
            if due:
                await self.seal(due)
            else:
                is_busy = self._is_active and store.version != seen_version
                seen_version = store.version
                await self._sleep(POLL_US if is_busy else IDLE_POLL_US)
                follows_growth = follows_growth and store.table.small_bytes > seen_bytes

    async def _seal_unchanged(self) -> None:
        store = self._store
        while True:
            last_version = store.version
            await self._sleep(POLLS_UNCHANGED * POLL_US)
            for _ in range(0, len(store.table.sealable.sizes), _VERSIONS_AT_ONCE):
                if not self._is_due:
                    break
                await self.seal(self._next_unchanged(last_version))

    def _next_unchanged(self, last_version: int) -> list[Version]:
        table = self._store.table
        due = []
        for name in [*islice(table.sealable.sizes, _VERSIONS_AT_ONCE)]:
            table.sealable.sizes.move_to_end(name)
            if (file := table.get(name)) and file.version <= last_version:
                due.append((name, ANY_VERSION))
        return due

    async def seal(self, due: Sequence[Version]) -> None:
        """Seal those of some versions that still exist, unless the disk is behind."""
        remaining = iter(due)
        while self._is_active and (commands := self._next_seals(remaining)):
            await self._propose(commands)
        await self._sleep(0)

    def _next_seals(self, due: Iterable[Version]) -> list[Seal]:
        commands = []
        size_bytes = 0
        bytes_max = self._pace * _BYTES_AT_ONCE
        for name, version in due:
            if holder := holder_of(self._store, name, version):
                # New times give a rule's row another version, but it keeps the id under which the net has it.
                number = holder.id if isinstance(holder, Row) else holder.version
                commands.append(Seal(name, number, *self._twin_of(name, holder)))
                size_bytes += sealable_bytes(holder.content)
                if size_bytes >= bytes_max or len(commands) >= _HURRY_FACTOR * _VERSIONS_AT_ONCE:
                    break
        return commands

    def _twin_of(self, name: Name, holder: File | Row) -> Version:
        """Return the last version that was sealed with the same content, and take its place."""
        # A weak checksum is enough, because the command compares digests.
        key = holder.size, checksum_of(it for it in pieces_of(holder.content)[:FEW_PIECES] if isinstance(it, bytes))
        twin = self._twins.pop(key, (b"", 0))
        self._twins[key] = name, holder.version
        if len(self._twins) > _TWINS_MAX:
            self._twins.popitem(last=False)
        # Content that is written again from a backup mustn't get the lost blob that it replaces.
        earlier = holder_of(self._store, *twin) if self._damaged else None
        if earlier and any(it.blob.id in self._damaged for it in extents_of(pieces_of(earlier.content)[:FEW_PIECES])):
            return b"", 0
        return twin

    # Unsealing

    async def _unseal_cut(self) -> None:
        store = self._store
        while True:
            await self._sleep(IDLE_POLL_US)
            for _ in range(max(len(table.sealable.cut) for table in (store.table, *store.version_tables))):
                if not self._is_active:
                    break
                if names := store.table.sealable.cut:
                    name, _ = names.popitem(last=False)
                    if not await self._unseal(name, ANY_VERSION):
                        names[name] = None
                for table in store.version_tables:
                    if versions := table.sealable.cut:
                        version, _ = versions.popitem(last=False)
                        if not await self._unseal(*version):
                            versions[version] = None
                await self._sleep(0)

    async def _unseal(self, name: Name, version: int) -> bool:
        """Make some cut extents of a version loose. Return False if that has to be tried again."""
        if self._store.is_halfway:  # A version can have its row already, and still be the current file.
            return False
        extents = self._next_cut(name, version)
        purges = self._store.purges.count
        blocks = {}
        for blob in dict.fromkeys(extent.blob for extent in extents):
            if (pieces := blob.whole().from_memory() or await self._load(blob.whole())) is None:
                return False
            blocks[blob.id] = b"".join(pieces)
        if self._store.purges.count != purges:  # Purged bytes mustn't enter the log again.
            return False
        if extents:
            content = b"".join([blocks[it.blob.id][it.start : it.end] for it in extents])
            await self._propose([Unseal(name, version, pack_ranges(extents), content)])
        return True

    def _next_cut(self, name: Name, version: int) -> list[Extent]:
        cut = [each for holder, _ in holders_of(self._store, name, version) for each in cut_extents(holder.content)]
        extents: dict[bytes, Extent] = {}
        room_bytes = PIECE_BYTES
        blobs = set()
        for extent in cut[:_RANGES_AT_ONCE]:
            key = pack_ranges([extent])
            if key not in extents:
                blobs.add(extent.blob.id)
                room_bytes -= len(extent)
                if room_bytes < 0 or len(blobs) * PIECE_BYTES > _BYTES_AT_ONCE:
                    break
                extents[key] = extent
        return [*extents.values()]


def sealing_begins_bytes(node: Node, memory_bytes: int) -> int:
    """Return how much loose content is left alone."""
    # Each snapshot rewrites what is loose, which should be little beside the log that the snapshot replaces.
    return min(node.options.snapshot_log_bytes // 4, memory_bytes // 16)


def sealing_job_for(store: Store, node: Node, blobs: BlobStore, runtime: Runtime, memory_bytes: int) -> SealingJob:
    """Return the job of a server in a cluster, whose content may take ``memory_bytes``."""

    def may_propose() -> bool:
        return node.is_up_to_date_leader and not node.refuses_changes

    log_bytes = node.options.snapshot_log_bytes
    limits = sealing_begins_bytes(node, memory_bytes), memory_bytes // 8
    execute = partial(execute_batch, node, runtime)
    return SealingJob(
        store,
        execute,
        blobs.load_and_check,
        runtime.sleep,
        may_propose,
        *limits,
        lambda: blobs.writer.is_behind,
        blobs.states.damaged,
        burst_bytes=min(2 * log_bytes, memory_bytes // 16),
    )
