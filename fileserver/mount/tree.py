"""Finds, creates, removes and renames files and directories.

Each change is one transaction, which also checks that the directories are still the ones that the kernel means. So a
directory can't be removed while another machine creates a file in it, and two can't be moved into each other.

A name can be both a file and a prefix for other protocols. The mount shows the directory then.
"""

from __future__ import annotations

import errno
import stat
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from typing import Final

from fileserver.client.errors import ClientError, NoSuchFileError, VersionError
from fileserver.model.commands import (
    Cas,
    Check,
    CheckIdentity,
    CheckPrefix,
    Delete,
    Rename,
    RenameAll,
    SetAttributes,
    TransactionCommand,
)
from fileserver.model.files import FOLDER, File, Name
from fileserver.model.names import is_too_long, name_of, path_of
from fileserver.mount.attributes import for_marker, for_new_file, for_rename
from fileserver.mount.coherence import Coherence
from fileserver.mount.contents import NodeContents
from fileserver.mount.directory_times import DirectoryTimes
from fileserver.mount.exclusion import SharedMutex
from fileserver.mount.interface import LEAF_BYTES_MAX, Process
from fileserver.mount.lease import LeaseHolder
from fileserver.mount.nodes import Node, NodeTable
from fileserver.mount.options import MountOptions
from fileserver.mount.remote import CONDITION_FAILED, Remote, RequestError, failure

_NEIGHBOURS: Final = 3
"""How many names a lookup lists. ``a``, ``a.txt`` and ``a/`` are in this order."""


class _Outdated(Exception):
    """A belief about a node was wrong, and the operation has to begin again."""


class Tree:
    """The names of a mount. The methods raise OSError."""

    def __init__(
        self,
        remote: Remote,
        nodes: NodeTable,
        coherence: Coherence,
        lease: LeaseHolder,
        contents: NodeContents,
        options: MountOptions,
    ) -> None:
        self.mutex: Final = SharedMutex(remote.driver)
        """Shared by all that use the name of a directory, which would otherwise seem gone while it is renamed."""
        self.times: Final = DirectoryTimes(remote, nodes, coherence, lease, self.mutex)
        self._remote: Final = remote
        self._nodes: Final = nodes
        self._coherence: Final = coherence
        self._lease: Final = lease
        self._contents: Final = contents
        self._options: Final = options

    # Finding

    async def find(self, process: Process, parent: Node, leaf: bytes) -> Node:
        """Ask the cluster for an entry of a directory, unless it is known to be missing."""
        nodes = self._nodes
        async with self.mutex:
            while True:
                generation = nodes.generation
                stem = await self._name_in(process, parent, leaf)
                name, file = await self._look_up(stem, parent)
                known = nodes.named(name)
                if known is None or known.identity != file.identity:  # A cached listing may not have this file yet.
                    nodes.answers.forget(name, exists=True)
                if known is not None and known.is_directory and known.identity != file.identity:
                    await self._coherence.refresh(known)  # This tells a new marker from a new directory.
                if (node := nodes.install(name, file, generation)) is not None:
                    return node

    async def _name_in(self, process: Process, parent: Node, leaf: bytes) -> Name:
        if len(leaf) > LEAF_BYTES_MAX:
            raise failure(errno.ENAMETOOLONG)
        try:
            leaf.decode()
        except UnicodeError:
            raise failure(errno.EILSEQ) from None
        await self._coherence.enter(process, parent)
        return _checked(parent.name + name_of(leaf))

    async def _look_up(self, name: Name, parent: Node) -> tuple[Name, File]:
        answers = self._nodes.answers
        if answers.get(name, parent.number) is None:
            with answers.asking(name, parent.number) as keep:
                if (found := await self._ask(name)) is not None:
                    return found
                keep(())
        raise failure(errno.ENOENT)

    async def _existing(self, name: Name) -> tuple[Name, File]:
        if (found := await self._ask(name)) is None:
            raise failure(errno.ENOENT)
        return found

    async def _ask(self, name: Name) -> tuple[Name, File] | None:
        """Return the directory with a name and its marker, or else the file."""
        directory = name + b"/"
        path = path_of(name)
        listed = await self._remote.list(name, _NEIGHBOURS)
        # One listing usually finds both. But a full one may have stopped short of the directory, or even of the file.
        may_miss_file = False
        if len(listed) == _NEIGHBOURS:
            last_name, _ = listed[-1]
            last_path = path_of(last_name)
            may_miss_file = last_path < path
            if last_path < path + b"/" and not is_too_long(directory):
                listed += await self._remote.list(directory, 1)
        files = dict(listed)
        if any(each.startswith(directory) for each in files):
            return directory, files.get(directory, FOLDER)
        if may_miss_file:
            file = await self._remote.describe(name)
        else:
            file = files.get(name)
        return None if file is None else (name, file)

    # Creating

    async def make(
        self, process: Process, parent: Node, leaf: bytes, mode: int, *, device: int = 0, content: bytes = b""
    ) -> Node:
        """Create a file of any type. Raises FileExistsError."""
        nodes = self._nodes
        async with self.mutex:
            while True:
                generation = nodes.generation
                stem = await self._name_in(process, parent, leaf)
                name = _checked(stem + b"/") if stat.S_ISDIR(mode) else stem
                attributes = for_new_file(leaf, mode, device, process, nodes.metadata(parent), self._options)
                rival = [Check(stem, 0)] if stat.S_ISDIR(mode) else []
                commands = [*rival, *_no_directory(stem), Cas(name, content, 0, attributes=attributes)]
                try:
                    version = await self._commit(commands, entered=parent)
                except _Outdated:
                    continue
                except VersionError:
                    raise failure(errno.EEXIST) from None
                file = File(version, 0, len(content), b"", attributes, self._options.date_ns() // 1000)
                if (node := nodes.install(name, file, generation)) is not None:
                    return node
                raise failure(errno.ENOENT)  # Another machine has renamed the file already.

    async def ensure_marker(self, directory: Node) -> None:
        """Give a directory the file that holds its attributes."""
        while not (directory.identity or directory.is_private or directory.is_gone):
            with suppress(*CONDITION_FAILED):
                await self._lease.commit([*self._checks(directory), self._marker_of(directory)])
            await self._coherence.refresh(directory)

    def _marker_of(self, directory: Node) -> Cas:
        return Cas(directory.name, b"", 0, attributes=for_marker(self._nodes.stat(directory)))

    # Removing

    async def unlink(self, process: Process, parent: Node, leaf: bytes) -> None:
        """Remove a file."""
        async with self.mutex:
            while True:
                name = await self._name_in(process, parent, leaf)
                try:
                    await self._commit_removing(name, [Delete(name)], left=parent)
                except _Outdated:
                    continue
                except NoSuchFileError:
                    # The kernel's cache may be outdated: another machine can have replaced the file with a directory.
                    found, _ = await self._existing(name)
                    raise failure(errno.ENOENT if found == name else errno.EISDIR) from None
                return

    async def remove_directory(self, process: Process, parent: Node, leaf: bytes) -> None:
        """Remove an empty directory."""
        async with self.mutex:
            while True:
                stem = await self._name_in(process, parent, leaf)
                name = stem + b"/"
                try:
                    version = await self._commit([Delete(name), *_no_directory(stem)], left=parent)
                except _Outdated:
                    continue
                except VersionError:
                    raise failure(errno.ENOTEMPTY) from None
                except NoSuchFileError:
                    found, marker = await self._existing(stem)
                    if found == name and marker.version:
                        continue
                    raise failure(errno.ENOTEMPTY if found == name else errno.ENOTDIR) from None
                self._nodes.removed(name, version)
                return

    # Renaming

    async def rename(
        self, process: Process, parent: Node, leaf: bytes, new_parent: Node, new_leaf: bytes, *, may_replace: bool
    ) -> None:
        """Move a file, or a directory with all that it contains."""
        is_directory = self._nodes.named(parent.name + name_of(leaf) + b"/") is not None
        while True:
            exclusion = self.mutex.exclusively() if is_directory else self.mutex
            async with exclusion:
                await self._coherence.enter(process, parent, new_parent)
                source = await self._name_in(process, parent, leaf)
                target = await self._name_in(process, new_parent, new_leaf)
                if source == target:
                    return
                try:
                    if is_directory:
                        await self._move_directory(source, target, parent, new_parent, may_replace)
                    else:
                        await self._move_file(source, target, parent, new_parent, may_replace)
                except _Outdated:
                    continue
                except NoSuchFileError:
                    found, _ = await self._existing(source)
                    is_directory = found != source
                    continue
                return

    async def _move_file(self, source: Name, target: Name, left: Node, entered: Node, may_replace: bool) -> None:
        commands = _no_directory(target)
        if not may_replace:
            commands.append(Check(target, 0))
        if (node := self._nodes.named(source)) is not None:
            await self._contents.save(node)  # Other machines must not find the new name with half of the content.
            if changes := for_rename(node.file.attributes, path_of(source), path_of(target)):
                commands.append(SetAttributes(source, changes))
        commands.append(Rename(source, target))
        try:
            version = await self._commit_removing(target, commands, left=left, entered=entered)
        except VersionError:
            await self._existing(source)  # If another machine has made the same rename, the answer is ENOENT.
            raise failure(errno.EISDIR if may_replace else errno.EEXIST) from None
        self._nodes.renamed(source, target, version)

    async def _move_directory(self, source: Name, target: Name, left: Node, entered: Node, may_replace: bool) -> None:
        old = source + b"/"
        new = _checked(target + b"/")
        if new.startswith(old):
            raise failure(errno.EINVAL)
        vacate: list[TransactionCommand] = [Check(target, 0)]
        replaced_marker = None
        existing = await self._ask(target)
        if existing is not None:
            existing_name, replaced_marker = existing
            await self._existing(source)
            if not may_replace:
                raise failure(errno.EEXIST)
            if existing_name == target:
                raise failure(errno.ENOTDIR)
            if not replaced_marker.version or old.startswith(new):
                raise failure(errno.ENOTEMPTY)
            vacate.append(Delete(new))
        vacate.append(CheckPrefix(new, has_files=False))
        commands: list[TransactionCommand] = [CheckPrefix(old, has_files=True), *vacate, RenameAll(old, new)]
        try:
            version = await self._commit(commands, left, entered)
        except VersionError as error:
            if replaced_marker is not None and _is_about(error, new):
                raise failure(errno.ENOTEMPTY) from None
            raise _Outdated from None
        if replaced_marker is not None:
            self._nodes.removed(new, replaced_marker.version + 1)
        self._nodes.renamed(old, new, version)

    # Transactions

    async def _commit_removing(
        self, name: Name, commands: Sequence[TransactionCommand], left: Node, entered: Node | None = None
    ) -> int:
        """Like `_commit`, for commands that remove or replace a file. The programs that have it open can go on."""
        node = self._nodes.named(name)
        keeper: AbstractAsyncContextManager[None] = nullcontext()
        if node is not None and node.handles:
            keeper = self._contents.removing(node)
            commands = [CheckIdentity(name, node.identity), *commands]
        try:
            async with keeper:
                version = await self._commit(commands, left, entered)
        except CONDITION_FAILED as error:
            if node is not None and type(commands[0]) is CheckIdentity and _is_about(error, name):
                await self._coherence.refresh(node)
                if self._nodes.named(name) is not node:
                    raise _Outdated from None
            raise
        if node is not None and node.is_private:
            self._nodes.lose(node)
        if entered is None:
            self._nodes.removed(name, version)
        elif node is not None:  # All that is known about the file that has the name now is that it is newer.
            self._nodes.removed(name, node.file.version + 1)
        return version

    async def _commit(
        self, commands: Sequence[TransactionCommand], left: Node | None = None, entered: Node | None = None
    ) -> int:
        """Commit commands that take an entry from the directory ``left``, or add one to ``entered``, or both.

        Raises `_Outdated` if a directory isn't as believed, and `CONDITION_FAILED` if the commands are refused.
        """
        directories = [*dict.fromkeys(filter(None, (left, entered)))]
        names = [each.name for each in directories]
        may_vanish = left is not None and left is not entered and not left.identity and left is not self._nodes.root
        checks: list[TransactionCommand] = []
        for directory in directories:
            # A directory without a marker needs no check if an entry leaves it: that entry proves that it exists.
            if directory is not left or directory.identity:
                checks += self._checks(directory)
        try:
            if may_vanish and left is not None:
                version = await self._commit_keeping(left, [*checks, *commands])
            else:
                version = await self._lease.commit([*checks, *commands])
        except CONDITION_FAILED as error:
            for directory, name in zip(directories, names, strict=True):
                if _is_about(error, name):
                    self._nodes.doubt(directory)
                    raise _Outdated from None
            raise
        self._nodes.answers.needed_version = max(self._nodes.answers.needed_version, version)
        for directory in directories:
            self._nodes.touch(directory, version)
            self.times.note(directory)
        return version

    async def _commit_keeping(self, directory: Node, commands: Sequence[TransactionCommand]) -> int:
        """Commit commands, and give a directory a marker if it would otherwise vanish with its last file."""
        name = directory.name
        try:
            return await self._lease.commit([*commands, CheckPrefix(name, has_files=True)])
        except NoSuchFileError as error:
            if not _is_about(error, name):
                raise
        try:
            return await self._lease.commit([*commands, self._marker_of(directory)])
        except RequestError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise
            return await self._lease.commit(commands)  # Deleting has to work without free space.
        finally:
            self._nodes.doubt(directory)

    def _checks(self, directory: Node) -> list[TransactionCommand]:
        if directory is self._nodes.root:
            return []
        if identity := directory.identity:
            return [CheckIdentity(directory.name, identity)]
        return [CheckPrefix(directory.name, has_files=True)]


def _checked(name: Name) -> Name:
    if is_too_long(name):
        raise failure(errno.ENAMETOOLONG)
    return name


def _no_directory(name: Name) -> list[TransactionCommand]:
    directory = name + b"/"
    if is_too_long(directory):
        return []
    return [CheckPrefix(directory, has_files=False)]


def _is_about(error: ClientError, name: Name) -> bool:
    return error.escaped_name == name.decode()
