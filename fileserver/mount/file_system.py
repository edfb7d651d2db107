"""All operations of a mount, free of any kernel.

This module keeps the handles, and passes the rest on:

* :mod:`~fileserver.mount.nodes` has what the mount believes, and :mod:`~fileserver.mount.coherence` keeps that true.
* :mod:`~fileserver.mount.answers` has what only a mount with ``--cached`` remembers.
* :mod:`~fileserver.mount.tree` changes names, and :mod:`~fileserver.mount.listings` lists them.
* :mod:`~fileserver.mount.contents` reads and writes.
* :mod:`~fileserver.mount.locks` locks, and :mod:`~fileserver.mount.lease` fences.

What a kernel has to do
    It checks modes, writes through its cache of pages, and never caches a missing name. If a call by path fails with
    ESTALE, it looks up all names again and retries once, as Linux does. It may run any number of calls at once, starts
    them in order, and cancels none.
"""

from __future__ import annotations

import errno
import math
import os
import stat
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from itertools import count
from operator import call
from typing import Final, NamedTuple

import attrs

from fileserver.client.access.own_rights import writable_prefixes
from fileserver.client.errors import BadRequestError, DeniedError, NoSuchFileError
from fileserver.client.history.past import find_instant, skipping_notes
from fileserver.client.session import Session, Task, files_in, status_in
from fileserver.model.errors import Reason
from fileserver.model.keeping.kept import At
from fileserver.model.locks.lock_marks import is_held_lock
from fileserver.model.names import name_of
from fileserver.model.queries import GetStatus, Info, ListFiles, MayWrite
from fileserver.model.sqlite_files import SHARED_MEMORY_SUFFIX
from fileserver.mount.coherence import Coherence
from fileserver.mount.contents import NodeContents
from fileserver.mount.edits import Spools
from fileserver.mount.interface import DirectoryEntry, FileLock, KernelCache, Opened, Process, Space, Stat, StatChange
from fileserver.mount.lease import LeaseHolder
from fileserver.mount.listings import Listing
from fileserver.mount.locks import Locks
from fileserver.mount.nodes import EntryChange, Node, NodeTable
from fileserver.mount.options import MountOptions
from fileserver.mount.remote import Remote, RequestError, failure
from fileserver.mount.space import space_for
from fileserver.mount.tree import Tree

_LINK_BYTES_MAX: Final = 4095
_RETRY_SECONDS: Final = 2.0
_RETRIES_MAX: Final = 1000


@attrs.define(eq=False)
class _OpenFile:
    node: Node
    pid: int
    is_writable: bool
    drops: int
    """The node's count when the file was opened. Opening completes these drops."""
    is_direct: bool = False
    error: OSError | None = None
    """Why writes that had been accepted were lost."""


class _Retry(NamedTuple):
    """An open that has failed with ESTALE, which the kernel repeats after looking up its path again."""

    expires_at: float
    looked_up: Node | None = None
    """What the process has looked up since."""


class FileSystem:
    """One mount. Its operations raise OSError. Each `Stat` with a node that they find or make counts as a lookup."""

    def __init__(self, session: Session, kernel: KernelCache, options: MountOptions) -> None:
        folder = name_of(options.folder)
        self._options: Final = options
        self._kernel: Final = kernel
        self._remote: Final = Remote(session, options.report)
        self._nodes: Final = NodeTable(folder, session.driver, kernel, options)
        self._coherence: Final = Coherence(
            self._remote, self._nodes, kernel, lambda: (each.node for each in self._files.values())
        )
        self._lease: Final = LeaseHolder(self._remote, self._nodes.answers, folder, options)
        self._spools: Final = Spools(options.spool_directory)
        self._contents: Final = NodeContents(
            self._remote, self._nodes, self._coherence, self._lease, self._spools, options, self._note_failure
        )
        self._tree: Final = Tree(self._remote, self._nodes, self._coherence, self._lease, self._contents, options)
        self._locks: Final = Locks(
            session.driver,
            self._remote,
            self._coherence,
            self._lease,
            self._contents,
            lambda handle: handle in self._files,
        )
        self._handles: Final = count(1)
        self._files: Final[dict[int, _OpenFile]] = {}
        self._listings: Final[dict[int, tuple[int, Listing]]] = {}
        """By handle, with the number by which the directory was opened."""
        self._retries: Final[dict[int, _Retry]] = {}
        """By pid."""
        self._tasks: Final[list[Task]] = []
        self._may_write_all = False
        self._is_ending = False
        self._timed_out_at = -math.inf
        """When writes were last lost because the cluster didn't answer, on the clock of leases."""
        self._losses: Final[set[int]] = set()
        """The nodes that have lost writes, unless a ``close`` or ``fsync`` has reported that before the end began."""
        self.can_map_direct_files = True
        """Whether the kernel can map a file whose writes bypass its cache, which needs Linux 6.6."""
        self.was_empty = False
        """Whether the folder had no files at the start, which may be due to a typing error."""

    async def start(self, run: Callable[[Callable[[], Awaitable[None]]], Awaitable[None]] = call) -> None:
        """Check that the folder can be mounted, and start the background tasks. Raises ClientError.

        ``run`` runs each background task. By default an exception ends the task, which a simulation notices.
        """
        session = self._remote.session
        folder = self._nodes.root.name
        listed = files_in(await session.call(ListFiles(folder, limit=1)))
        self.was_empty = not listed and self._options.at is None
        if self.was_empty and folder:
            with suppress(NoSuchFileError, DeniedError):
                await session.call(Info(folder[:-1]))
                raise BadRequestError(f"{self._options.folder[:-1].decode()} is a file: mount the folder that has it")
        status = status_in(await session.call(GetStatus()))
        if status.max_file_bytes:
            self._contents.size_max = status.max_file_bytes
        if self._options.at is not None:
            skips = self._options.skips_unknown
            self._remote.skips_unknown = skips
            instant = await find_instant(session, folder, self._options.at, is_prefix=True, partly=skips)
            self._remote.at = At(instant.version)
            for note in skipping_notes(instant.unknown):
                self._options.report(note)
            return
        self._may_write_all = folder.startswith(await writable_prefixes(session))
        await self._coherence.start()
        chores: dict[str, Callable[[], Awaitable[None]]] = {
            "follow changes": self._coherence.follow,
            "end trust": self._coherence.end_trust_in_time,
            "follow drops": self._nodes.former_names.follow,
            "save edits": self._contents.save_after_pauses,
            "save times": self._tree.times.save_after_pauses,
            "renew": lambda: self._lease.keep(lambda: self._locks.needs_lease),
        }
        self._tasks.extend(session.driver.spawn(partial(run, chore), name) for name, chore in chores.items())

    @property
    def has_lost_writes(self) -> bool:
        """Whether writes were lost while the mount was ending, in an outage that lasts, or unknown to their program.

        A program that exits ignores the result of closing its files, and it has to exit before ``fusermount3 -u``.
        """
        return bool(self._losses) or self._timed_out_at > self._coherence.confirmed_at

    def begin_to_end(self) -> None:
        """Count every further loss for `has_lost_writes`."""
        self._is_ending = True

    async def collect_mapped_writes(self) -> None:
        """Make the kernel write the pages that programs have changed through mappings, which drops those pages."""
        for file in self._files.values():
            # SQLite rebuilds its shared memory anyway, and would get SIGBUS instead of an error without the pages.
            if file.is_writable and not file.node.is_taken and not file.node.is_private:
                self._kernel.drop_content(file.node.number)
        await self._kernel.settle()

    async def close(self) -> None:
        """Save all edits, release the locks, and stop the background tasks."""
        await self._contents.close()
        await self._tree.times.save_all()
        for task in self._tasks:
            task.cancel()
        for task in self._tasks:
            await task.join()
        await self._locks.close()
        await self._lease.close()
        self._coherence.close()
        self.discard_edits()

    def discard_edits(self) -> None:
        """Free the local files without saving them. No operation may be running, or follow."""
        self._spools.close()

    async def space(self, node: int) -> Space:
        """Return what ``df`` shows for a file or directory."""
        return await space_for(self._nodes[node].name, self._remote)

    # Names

    async def lookup(self, process: Process, parent: int, leaf: bytes) -> Stat:
        """Return an entry of a directory, as the cluster has it now. Only its absence may come from a cache."""
        retry = self._retries.pop(process.pid, None)
        node = await self._tree.find(process, self._nodes[parent], leaf)
        if retry is not None:
            self._retries[process.pid] = _Retry(retry.expires_at, looked_up=node)
        found = self._nodes.looked_up(node, process.pid)
        is_opening = retry is not None and self._remote.driver.now() < retry.expires_at
        if self._nodes.has_former_name(node) and not is_opening:
            return self._nodes.as_alias(found)
        return self._nodes.seen_through(parent, found)

    def forget(self, node: int, count: int) -> None:
        """Undo lookups."""
        self._nodes.forget(node, count)

    async def make(
        self, process: Process, parent: int, leaf: bytes, mode: int, *, device: int = 0, target: bytes = b""
    ) -> Stat:
        """Create a directory, a link to ``target``, or any other type of file. The mode includes the type."""
        node = await self._tree.make(process, self._nodes[parent], leaf, mode, device=device, content=target)
        return self._nodes.seen_through(parent, self._nodes.looked_up(node, process.pid))

    async def unlink(self, process: Process, parent: int, leaf: bytes) -> None:
        """Remove a file."""
        await self._tree.unlink(process, self._nodes[parent], leaf)
        self._nodes.changed_through(parent, leaf)

    async def remove_directory(self, process: Process, parent: int, leaf: bytes) -> None:
        """Remove an empty directory."""
        await self._tree.remove_directory(process, self._nodes[parent], leaf)
        self._nodes.changed_through(parent, leaf)

    async def rename(
        self, process: Process, parent: int, leaf: bytes, new_parent: int, new_leaf: bytes, *, may_replace: bool = True
    ) -> None:
        """Move a file or a directory."""
        nodes = self._nodes
        await self._tree.rename(process, nodes[parent], leaf, nodes[new_parent], new_leaf, may_replace=may_replace)
        nodes.changed_through(parent, leaf)
        nodes.changed_through(new_parent, new_leaf)

    # Nodes

    async def stat(self, process: Process, node: int) -> Stat:
        """Return what is known about a node. A file that is gone has no links, since it may still be open."""
        subject = self._nodes[node]
        if subject.is_stale and subject.is_directory:
            async with self._tree.mutex:
                name = subject.name
                ticket = subject.name_ticket
                may_be_by_name = not ticket or self._nodes.former_names.may_be_cached(ticket)
                await self._coherence.refresh(subject)
                # The kernel retries a call only once and `fstat` never, so a working directory mustn't get more.
                has_moved = may_be_by_name and subject.name != name and self._nodes.is_news(subject, process.pid)
                if subject.is_gone or has_moved:
                    raise failure(errno.ESTALE)
        elif subject.is_stale:
            await self._coherence.refresh(subject)
        if subject.is_gone and subject.is_size_guessed and not subject.is_private:
            await self._coherence.fetch_last_size(subject)
        return self._nodes.seen_through(node, self._nodes.stat(subject))

    async def set_stat(self, process: Process, node: int, change: StatChange, handle: int | None) -> Stat:
        """Change the size, mode, owner or times of a node. ``handle`` is given for ``ftruncate`` only."""
        subject = self._nodes[node]
        if subject.is_directory:
            await self._change_directory(process, subject, change)
        elif subject.handles:
            # A program that writes a file and then sets its times closes it next, and one save is enough for both.
            # Under root, SQLite gives each journal the owner that it has already, which changes only the ctime.
            old = self._nodes.metadata(subject)
            may_wait = subject.edits is not None or change == StatChange(uid=old.uid, gid=old.gid)
            is_writer = may_wait and any(
                each.node is subject and each.pid == process.pid and each.is_writable for each in self._files.values()
            )
            await self._contents.change(subject, change, may_defer=is_writer or handle is not None)
        else:
            await self._coherence.enter(process, subject)
            await self._contents.change(subject, change, may_defer=False, may_follow=False)
        self._nodes.changed_through(node)
        return self._nodes.seen_through(node, self._nodes.stat(subject))

    async def _change_directory(self, process: Process, directory: Node, change: StatChange) -> None:
        async with self._tree.mutex:
            await self._coherence.enter(process, directory)
            version = directory.entries_changed.version
            shown_ns = self._nodes.stat(directory).mtime_ns
            if change.mtime_ns is None and shown_ns != self._nodes.metadata(directory).mtime_ns:
                change = change._replace(mtime_ns=shown_ns)
            with self._tree.times.saved_by_caller(directory):
                await self._tree.ensure_marker(directory)
                await self._contents.change(directory, change, may_defer=False)
            if directory.is_private and change.mtime_ns is not None:
                directory.entries_changed = EntryChange(version, change.mtime_ns)

    async def read_link(self, node: int) -> bytes:
        """Return the target of a symbolic link."""
        link = self._nodes[node]
        target = await self._contents.read(link, 0, _LINK_BYTES_MAX + 1)
        # The kernel finds a replaced link until the event arrives, and an open would then reach the former target.
        if link.is_gone and (found := await self._remote.read(link.name, 0, _LINK_BYTES_MAX + 1)):
            successor, content = found
            if stat.S_ISLNK(self._nodes.preview(link.name, successor).mode):
                target = content
        if len(target) > _LINK_BYTES_MAX:
            raise failure(errno.ENAMETOOLONG)
        return target

    # Opening and closing files

    async def create(self, process: Process, parent: int, leaf: bytes, mode: int, flags: int) -> tuple[Stat, Opened]:
        """Create and open a file that a lookup hasn't found. Without ``O_EXCL``, one that exists by now is opened."""
        directory = self._nodes[parent]
        node = None
        is_new = False
        while node is None:
            try:
                node = await self._tree.make(process, directory, leaf, stat.S_IFREG | stat.S_IMODE(mode))
                flags &= ~os.O_TRUNC
                is_new = True
            except FileExistsError:
                if flags & os.O_EXCL:
                    raise
                with suppress(FileNotFoundError):
                    node = await self._tree.find(process, directory, leaf)
        found = self._nodes.looked_up(node, process.pid)
        try:
            if not stat.S_ISREG(found.mode):
                raise failure(errno.EISDIR if node.is_directory else errno.ESTALE)
            if not is_new and not _is_surely_permitted(process, found):
                raise failure(errno.ESTALE)  # The kernel checks the mode only of a file that its lookup has found.
            opened = await self._open(process, node, flags)
        except OSError:
            self._nodes.forget(node.number, 1)
            raise
        return self._nodes.seen_through(parent, self._nodes.stat(node)), opened

    async def open(self, process: Process, node: int, flags: int) -> Opened:
        """Open a file as the cluster or a usable cache has it now, and truncate it if the flags say so."""
        subject = self._nodes[node]
        now = self._remote.driver.now()
        retry = self._retries.pop(process.pid, None)
        # A writer always asks: it would otherwise lose its data to a file that was replaced a moment ago.
        is_known = self._nodes.answers.are_usable and not (subject.is_stale or _is_for_writing(flags))
        if not (subject.is_gone or is_known):
            await self._coherence.refresh(subject)
        # The kernel retries only once, and a file can be replaced again and again. The retry's lookup is recent enough.
        is_retry = retry is not None and retry.looked_up is subject and now < retry.expires_at
        is_misnamed = self._nodes.is_news(subject, process.pid) or (subject.is_gone and not subject.is_private)
        is_alias = node != subject.number  # An alias would have pages of its own.
        if is_alias or (is_misnamed and not is_retry):
            self._retries[process.pid] = _Retry(expires_at=self._remote.driver.now() + _RETRY_SECONDS)
            if len(self._retries) > _RETRIES_MAX:
                del self._retries[next(iter(self._retries))]
            raise failure(errno.ESTALE)
        if not flags & os.O_TRUNC and flags & os.O_ACCMODE != os.O_WRONLY:
            await self._coherence.show_size(subject)
        return await self._open(process, subject, flags)

    async def _open(self, process: Process, node: Node, flags: int) -> Opened:
        is_writable = _is_for_writing(flags)
        if is_writable:
            # Shells ignore the error of a close, so refuse now what the cluster would refuse then.
            self._lease.check_writable()
            if not self._may_write_all:
                await self._remote.call(MayWrite(node.name))
            if is_held_lock(node.name, node.file) and not node.is_gone:
                raise failure(errno.EBUSY)
        handle = next(self._handles)
        keeps_content = node.cached.drops == node.cached.completed_drops
        file = self._files[handle] = _OpenFile(node, process.pid, is_writable, node.cached.drops)
        node.handles += 1
        try:
            if node.name.endswith(SHARED_MEMORY_SUFFIX):
                await self._locks.take(node, handle, is_writable=is_writable)
            if flags & os.O_TRUNC:
                await self._contents.change(node, StatChange(size=0), may_defer=True)
        except OSError:
            file.drops = 0
            await self.release(handle)
            raise
        if is_writable and flags & os.O_APPEND:  # Mapping needs the permission to read.
            file.is_direct = self.can_map_direct_files or flags & os.O_ACCMODE == os.O_WRONLY
        return Opened(handle, keeps_content, file.is_direct)

    async def flush(self, handle: int, lock_owner: int) -> None:
        """Save a file because a descriptor is closed, and release that process's ``fcntl`` locks on it."""
        file = self._files[handle]
        everything = FileLock(lock_owner, is_exclusive=False)
        try:
            if file.is_writable:
                await self._contents.save(file.node)
        except OSError:
            self._locks.unlock_soon(file.node, everything)
            self._note_reported(file)
            raise
        await self._locks.unlock(file.node, everything)
        await self._locks.prepare_release(file.node, handle)
        if file.error is not None:  # This stays, since the descriptor may be a copy whose result nobody looks at.
            self._note_reported(file)
            raise OSError(file.error.errno, file.error.strerror)

    async def fsync(self, handle: int) -> None:
        """Save a file. A failure is reported once to each handle, as on Linux."""
        file = self._files[handle]
        try:
            await self._contents.save(file.node)
        finally:
            self._note_reported(file)
            error, file.error = file.error, None
        if error is not None:
            raise OSError(error.errno, error.strerror)

    async def release(self, handle: int) -> None:
        """Close a handle, and release all locks that were taken through it. This never fails."""
        file = self._files.pop(handle)
        node = file.node
        node.handles -= 1
        node.cached.completed_drops = max(node.cached.completed_drops, file.drops)
        if file.is_writable:
            with suppress(OSError):  # These writes come from a mapping, or a close has reported the error.
                await self._contents.save(node)
        await self._locks.release(node, handle)
        if not node.handles:
            await self._contents.forget(node)

    def _note_reported(self, file: _OpenFile) -> None:
        if file.error is not None and not self._is_ending:
            self._losses.discard(file.node.number)

    def _note_failure(self, node: Node, error: OSError) -> None:
        if not node.is_taken:
            self._losses.add(node.number)
            if isinstance(error, RequestError) and error.errno == errno.EIO and error.reason is not Reason.LEASE_LOST:
                self._timed_out_at = self._remote.driver.lease_time()
        if error.errno == errno.EACCES:
            self._may_write_all = False
        for file in self._files.values():
            if file.node is node and file.is_writable:
                file.error = error

    # Content

    async def read(self, handle: int, offset: int, size: int) -> bytes:
        """Return a range of a file."""
        return await self._contents.read(self._files[handle].node, offset, size)

    async def write(self, handle: int, offset: int, data: bytes, *, is_append: bool = False) -> None:
        """Write at an offset, or with ``is_append`` wherever the file ends."""
        file = self._files[handle]
        node = file.node
        if not file.is_direct:  # The kernel caches even an append, at an offset that it has only guessed.
            node.cached.has_pages = True
        if is_append:
            await self._contents.append(node, data)
        else:
            await self._contents.write(node, offset, data)

    async def write_late(self, handle: int, offset: int, data: bytes, *, is_append: bool = False) -> None:
        """Do a `write` that its program believes to be made already, so that a failure is a loss."""
        file = self._files[handle]
        try:
            await self.write(handle, offset, data, is_append=is_append)
        except OSError as error:
            if file.error is None and not file.node.is_taken:
                self._contents.report_loss(file.node, error)
            if is_append:
                self._nodes.doubt_content(file.node)
            raise

    # Directories

    async def open_directory(self, process: Process, node: int) -> int:
        """Return a handle for reading a directory."""
        directory = self._nodes[node]
        async with self._tree.mutex:
            await self._coherence.enter(process, directory)
        handle = next(self._handles)
        self._listings[handle] = node, Listing(directory, self._remote, self._nodes, self._coherence)
        return handle

    async def read_directory(self, handle: int, offset: int, fits: Callable[[bytes], bool]) -> list[DirectoryEntry]:
        """Return the entries from an offset on, while ``fits`` says that a name has room; none at the end."""
        number, listing = self._listings[handle]
        async with self._tree.mutex:
            if listing.directory.is_stale:
                await self._coherence.refresh(listing.directory)
            entries = await listing.read(offset, fits)
        if number == listing.directory.number:
            return entries
        return [each._replace(stat=self._nodes.seen_through(number, each.stat)) for each in entries]

    def release_directory(self, handle: int) -> None:
        """Close the handle of a directory."""
        del self._listings[handle]

    # Locks

    async def lock(self, handle: int, lock: FileLock, *, waits: bool, is_interrupted: Callable[[], bool]) -> None:
        """Take or change a lock. Raises EAGAIN unless the caller waits, and EINTR once it is interrupted."""
        await self._locks.lock(self._files[handle].node, handle, lock, waits=waits, is_interrupted=is_interrupted)

    async def unlock(self, handle: int, lock: FileLock) -> None:
        """Release a range."""
        await self._locks.unlock(self._files[handle].node, lock)

    async def test_lock(self, handle: int, lock: FileLock) -> FileLock | None:
        """Return a lock that is in the way of another."""
        return await self._locks.test(self._files[handle].node, lock)


def _is_for_writing(flags: int) -> bool:
    return flags & os.O_ACCMODE != os.O_RDONLY or bool(flags & os.O_TRUNC)


def _is_surely_permitted(process: Process, file: Stat) -> bool:
    """Return whether a process may read and write a file, whichever groups it is in."""
    needed = 0o600 if process.uid == file.uid else 0o066
    return process.uid == 0 or file.mode & needed == needed
