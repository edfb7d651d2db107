"""Reads and changes the content and the attributes of files.

Writes gather in a node's `Edits` until a close, an fsync, an unlock or a pause, and are then saved as patches. An
append goes to the cluster at once, since only the cluster knows where the file ends.

A failed save discards the edits, as Linux does: retrying them later could overwrite what another machine has written
since. The handles that were open for writing get the error at their next ``close`` or ``fsync``. That is too late
for a database that has already told its other connections about the data. So if such a save fails while locks are held,
the file can't be used until all programs have closed it. An outage only postpones such a save
(:mod:`~fileserver.mount.postponed`).
"""

from __future__ import annotations

import errno
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from typing import Final, TypeAlias

import attrs

from fileserver.model.attributes.metadata_table import Origin, after_edit
from fileserver.model.commands import (
    TRANSACTION_COMMANDS_MAX,
    Append,
    Check,
    CheckIdentity,
    Patch,
    SetAttributes,
    Truncate,
)
from fileserver.model.content.contents import as_content, size_of
from fileserver.model.files import MAX_FILE_BYTES_DEFAULT, File, merged_attributes
from fileserver.model.names import path_of
from fileserver.model.values import replace
from fileserver.mount.attributes import for_change, for_write
from fileserver.mount.coherence import Coherence
from fileserver.mount.edits import Edits, PrivateCopy, Spools, WrittenRange
from fileserver.mount.interface import StatChange
from fileserver.mount.lease import LeaseHolder
from fileserver.mount.nodes import Node, NodeTable
from fileserver.mount.options import MountOptions
from fileserver.mount.postponed import Attempts, is_in_intact_database, may_postpone
from fileserver.mount.remote import CONDITION_FAILED, Remote, failure

PAUSE_SECONDS: Final = 0.5
"""Edits are saved once a file hasn't been written for this long."""
UNSAVED_SECONDS_MAX: Final = 10.0
_RANGES_MAX: Final = 20_000
_BATCH_BYTES: Final = 1 << 20
"""Smaller ranges are sent from memory, up to this much in a transaction. Larger ones are streamed."""
_BATCH_COMMANDS: Final = TRANSACTION_COMMANDS_MAX - 10
_LARGE_FILE_BYTES: Final = 32 << 20
_LARGE_FILE_COMMANDS: Final = 257
"""Each patch is charged for all pieces of its file. This still fits a truncation and `_BATCH_BYTES` of 4 KiB pages."""

_Edit: TypeAlias = Patch | Truncate | Append | SetAttributes
_Step: TypeAlias = tuple[list[_Edit], WrittenRange | None]
"""The commands of a transaction, which lack the file's name, and the content of the last one if that is streamed."""


@attrs.define(eq=False)
class NodeContents:
    """The content of all nodes. The methods raise OSError."""

    _remote: Remote
    _nodes: NodeTable
    _coherence: Coherence
    _lease: LeaseHolder
    _spools: Spools
    _options: MountOptions
    _on_failure: Callable[[Node, OSError], None]
    """Is called when writes that had been accepted are lost."""
    size_max: int = attrs.field(default=MAX_FILE_BYTES_DEFAULT, init=False)
    _unsaved: dict[Node, None] = attrs.field(factory=dict, init=False)
    """The nodes with edits that a program believes to be made. Those of a node that is gone are never saved."""
    _postponed: dict[Node, Attempts] = attrs.field(factory=dict, init=False)
    _is_closing: bool = attrs.field(default=False, init=False)

    # Reading

    async def read(self, node: Node, offset: int, size: int) -> bytes:
        """Return a range of a file, with its edits."""
        _check_usable(node)
        node.cached.has_pages = True
        if node.edits is None:
            return await self._fetch(node, offset, size)
        async with node.mutex:
            return await self._read_edited(node, offset, size)

    async def _read_edited(self, node: Node, offset: int, size: int) -> bytes:
        edits = node.edits
        end = offset + size
        if edits is None:
            return await self._fetch(node, offset, size)
        saved_end = end if node.is_stale else min(end, node.file.size)
        saved = b""
        if not edits.hides(offset, saved_end):
            saved = await self._fetch(node, offset, size)
        return edits.applied_to(saved, offset, end)

    async def _fetch(self, node: Node, offset: int, size: int) -> bytes:
        while not node.is_gone:
            generation = self._nodes.generation
            name = node.name
            found = await self._remote.read(name, offset, size)
            if found is not None:
                file, content = found
                if file.identity == node.identity:
                    self._nodes.update(node, name, file, generation)
                    return content
            await self._coherence.refresh(node)
        # The history usually still has a file that was replaced or deleted a moment ago.
        found = await self._remote.read(node.name, offset, size, node.file.version)
        if found is None:
            raise failure(errno.ESTALE)
        _, content = found
        return content

    # Editing

    async def write(self, node: Node, offset: int, data: bytes) -> None:
        """Accept a write."""
        while True:
            async with node.mutex:
                self._check_edit(node, offset + len(data))
                node.cached.has_pages = True
                is_written = self._write_if_room(node, offset, data)
                is_fragmented = node.edits is not None and node.edits.range_count > _RANGES_MAX
                if not is_written or is_fragmented:
                    await self._save(node)
            if is_written:
                return
            await self.save_all()

    def _write_if_room(self, node: Node, offset: int, data: bytes) -> bool:
        """Write, or return False if the local disk is full and saving would free some space."""
        try:
            self._write(node, offset, data)
        except OSError as error:
            savable = self._unsaved.keys() - self._postponed
            if any(each.edits is not None and each.edits.range_count for each in savable):
                return False
            place = self._options.spool_directory or "the temporary directory"
            self._report(node, f"can't write to {place}: {error.strerror}: make room, or mount with another --spool")
            raise
        return True

    def _report(self, node: Node, problem: str) -> None:
        self._options.report(f"{path_of(node.name).decode()}: {problem}")

    def _write(self, node: Node, offset: int, data: bytes) -> None:
        edits = self._edits_of(node)
        self._defer(node)
        edits.write(offset, data)
        edits.attributes.update(for_write(self._options.date_ns()))

    async def append(self, node: Node, data: bytes) -> None:
        """Add to the end of a file, wherever that is by now."""
        async with node.mutex:
            if isinstance(node.edits, PrivateCopy):
                self._check_edit(node, node.edits.end + len(data))
                self._write(node, node.edits.end, data)
                return
            await self._save(node)
            self._check_edit(node, len(data))
            try:
                await self._commit(node, [Append(b"", as_content(data), self.size_max)])
            finally:  # The kernel has only guessed the offset, and only the cluster knows the new date.
                self._nodes.doubt_content(node)

    async def change(self, node: Node, change: StatChange, *, may_defer: bool, may_follow: bool = True) -> None:
        """Set the size, mode, owner or times of a file.

        With ``may_defer``, they wait for the next save. Without ``may_follow``, a file that has moved causes ESTALE.
        """
        async with node.mutex:
            self._check_edit(node, change.size or 0)
            old = self._nodes.metadata(node)
            date_ns = self._options.date_ns()
            edits = self._edits_of(node)
            if change.size is not None:
                edits.truncate(change.size)
                edits.attributes.update(for_write(date_ns))
            edits.attributes.update(for_change(change, old, date_ns, self._options))
            if may_defer:
                self._defer(node)
            else:
                await self._save(node, may_follow=may_follow or node in self._unsaved)

    def _check_edit(self, node: Node, size: int) -> None:
        if not node.is_taken:  # Shared memory has changed already, and refusing would undo that.
            self._lease.check_writable()
        _check_usable(node)
        if node.is_gone and not node.is_private:
            raise failure(errno.ESTALE)
        if size > self.size_max:
            raise failure(errno.EFBIG)

    def _edits_of(self, node: Node) -> Edits:
        now = self._remote.driver.now()
        if node.edits is None:
            node.edits = Edits(self._spools, now)
        node.edits.last_at = now
        return node.edits

    def _defer(self, node: Node) -> None:
        if not node.is_private:
            self._unsaved[node] = None

    @asynccontextmanager
    async def removing(self, node: Node) -> AsyncIterator[None]:
        """Keep an open file usable although the block removes it, by making a private copy first."""
        async with node.mutex:
            copy = PrivateCopy(self._spools)
            try:
                is_complete = await self._copy(node, copy)
                yield
            except BaseException:
                copy.close()
                raise
            if is_complete:
                if node.edits is not None:
                    copy.attributes.update(node.edits.attributes)
                self.discard(node)
                node.edits = copy
            else:
                copy.close()

    async def _copy(self, node: Node, copy: Edits) -> bool:
        try:
            while piece := await self._read_edited(node, copy.end, _BATCH_BYTES):
                if piece.count(0) == len(piece):  # A sparse file mustn't fill the local disk.
                    copy.truncate(copy.end + len(piece))
                else:
                    copy.write(copy.end, piece)
                if len(piece) < _BATCH_BYTES:
                    break
        except OSError:  # A full local disk mustn't prevent a deletion. The file's readers may get ESTALE.
            return False
        return True

    async def forget(self, node: Node) -> None:
        """Drop what was kept only for the programs that had a file open."""
        async with node.mutex:
            if not node.handles:
                node.failure = None
                if node.edits is not None and node not in self._unsaved:
                    self.discard(node)
                    self._nodes.doubt_content(node)

    def discard(self, node: Node) -> None:
        """Drop the edits of a node."""
        self._unsaved.pop(node, None)
        self._postponed.pop(node, None)
        if node.edits is not None:
            node.edits.close()
            node.edits = None

    # Saving

    async def save(self, node: Node) -> None:
        """Save the edits of a node."""
        if node in self._unsaved:
            async with node.mutex:
                await self._save(node)
        _check_usable(node)

    async def save_all(self) -> None:
        """Save all edits that have been accepted so far. Failures only go to ``on_failure``."""
        for node in [*self._unsaved]:
            await self._save_unasked(node)

    async def close(self) -> None:
        """Like `save_all`, but postpone nothing."""
        self._is_closing = True
        await self.save_all()

    def has_postponed(self, *, is_lock_lost: bool) -> bool:
        """Return whether a lock may protect edits that wait for the end of an outage."""
        if not is_lock_lost:
            return bool(self._postponed)
        return not all(is_in_intact_database(node, self._nodes, self._lease) for node in self._postponed)

    async def _save_unasked(self, node: Node) -> None:
        try:
            await self.save(node)
        except OSError as error:
            are_edits_lost = not node.is_taken and node not in self._postponed
            if are_edits_lost and self._lease.held and node.handles:
                node.failure = error

    async def save_after_pauses(self) -> None:
        """Save the edits that nobody asks to save, until cancelled."""
        driver = self._remote.driver
        while True:
            await driver.sleep(PAUSE_SECONDS / 2)
            for node in [*self._unsaved]:
                edits = node.edits
                if edits is None:
                    continue
                due_at = min(edits.last_at + PAUSE_SECONDS, edits.first_at + UNSAVED_SECONDS_MAX)
                if driver.now() >= due_at:
                    await self._save_unasked(node)

    async def _save(self, node: Node, *, may_follow: bool = True) -> None:
        if node.edits is None or node.is_private:
            return
        # A save that timed out may still be in flight, and could arrive after its retry. Resuming the lease makes the
        # cluster refuse such a latecomer, so only saves under the lease may be postponed and retried.
        may_wait = bool(self._lease.held) and node in self._unsaved
        attempts = self._postponed.get(node)
        if attempts is None:
            attempts = Attempts(node.file)
        attempts.add(node.edits)
        try:
            for commands, streamed in self._steps(node.edits, node.file.size):
                await self._commit(node, commands, streamed, may_follow=may_follow)
        except OSError as error:
            if may_wait and not self._is_closing and may_postpone(node, error, self._nodes, self._lease):
                self._postponed[node] = attempts
                raise
            self._postponed.pop(node, None)
            if node in self._unsaved:
                del self._unsaved[node]
                self.report_loss(node, error)
            if not node.is_taken:  # SQLite's shared memory must never go back, and no other machine writes to it.
                self.discard(node)
                self._nodes.doubt(node)
            raise
        self.discard(node)

    def report_loss(self, node: Node, error: OSError) -> None:
        """Tell the operator and the file's writers that accepted writes are lost."""
        self._report(node, f"changes were not saved: {error.strerror}")
        self._on_failure(node, error)

    def _steps(self, edits: Edits, saved_size: int) -> Iterator[_Step]:
        """Yield the transactions that save edits. Most saves take one, so that nobody sees a part of them."""
        attributes = tuple(sorted(edits.attributes.items()))
        batch: list[_Edit] = []
        if edits.cut is not None:
            batch.append(Truncate(b"", edits.cut, self.size_max))
        commands_max = _LARGE_FILE_COMMANDS if saved_size > _LARGE_FILE_BYTES else _BATCH_COMMANDS
        batch_bytes = 0
        written_end = 0
        for start, end in edits.ranges():
            written_end = end
            is_streamed = end - start > _BATCH_BYTES
            content = b"" if is_streamed else edits.written(start, end)
            if len(batch) >= commands_max or batch_bytes + len(content) > _BATCH_BYTES:
                yield _with_attributes(batch, attributes), None
                batch = []
                batch_bytes = 0
            batch.append(Patch(b"", start, as_content(content), self.size_max))
            batch_bytes += len(content)
            if is_streamed:
                yield _with_attributes(batch, attributes), WrittenRange(edits, start, end)
                batch = []
                batch_bytes = 0
        if edits.end > max(written_end, edits.cut or 0):
            # Unlike truncating, an empty patch keeps what another machine has added.
            batch.append(Patch(b"", edits.end, b"", self.size_max))
        if batch:
            yield _with_attributes(batch, attributes), None
        elif attributes and not edits.has_content:
            yield [SetAttributes(b"", attributes)], None

    async def _commit(
        self, node: Node, commands: list[_Edit], streamed: WrittenRange | None = None, *, may_follow: bool = True
    ) -> None:
        """Apply commands to the file of a node, wherever that is by now."""
        nodes = self._nodes
        first_name = node.name
        with nodes.change_in_flight(node):
            while not node.is_gone and (may_follow or node.name == first_name):
                if (attempts := self._postponed.get(node)) is not None:
                    await self._coherence.refresh(node)
                    if not attempts.is_only_writer_of(node.file):
                        raise OSError(errno.EIO, "another machine has changed the file during an outage")
                # If the version is the one we know, nobody else has written, and the caches stay valid. Otherwise the
                # node becomes stale, and the retry checks only the identity. Streamed content is too costly to send
                # twice, so it starts with that weaker check. Postponed edits always need the exact version.
                name = node.name
                is_exact = attempts is not None or (not node.is_stale and streamed is None)
                check = Check(name, node.file.version) if is_exact else CheckIdentity(name, node.identity)
                addressed = (replace(command, name=name) for command in commands)
                try:
                    version = await self._lease.commit([check, *addressed], streamed)
                except CONDITION_FAILED:
                    nodes.doubt(node)
                    if not is_exact:
                        await self._coherence.refresh(node)
                    continue
                # An answer may have brought a larger size meanwhile, which readers have already seen.
                nodes.edited(node, _after(node.file, commands, streamed, version, self._options.date_ns()))
                if not is_exact:
                    node.is_size_guessed = True
                    nodes.doubt_content(node)
                return
            raise failure(errno.ESTALE)


def _check_usable(node: Node) -> None:
    if node.failure is not None:
        raise OSError(node.failure.errno, node.failure.strerror)


def _with_attributes(batch: list[_Edit], attributes: tuple[tuple[str, str], ...]) -> list[_Edit]:
    return [*batch[:-1], replace(batch[-1], attributes=attributes)]


def _after(file: File, commands: list[_Edit], streamed: WrittenRange | None, version: int, date_ns: int) -> File:
    """Predict the file's metadata after these commands."""
    size = file.size
    attributes = file.attributes
    modified_us = file.modified_us
    for command in commands:
        match command:
            case Patch():
                size = max(size, command.offset + size_of(command.content))
            case Truncate():
                size = command.size
            case Append():
                size += size_of(command.content)
        if not isinstance(command, SetAttributes):
            attributes = after_edit(attributes)
            modified_us = date_ns // 1000
        if not isinstance(command, Append):
            attributes = merged_attributes(attributes, command.attributes)
    if streamed is not None:
        size = max(size, streamed.end)
    return File(version, file.deadline_us, size, b"", attributes, modified_us, Origin(file.identity).packed)
