"""Finds, makes, removes and renames files and directories.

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
                name, file = await self._look_up(await self._name_in(process, parent, leaf), parent)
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
        directory, path = name + b"/", path_of(name)
        listed = await self._remote.list(name, _NEIGHBOURS)
        last_path = path_of(listed[-1][0]) if len(listed) == _NEIGHBOURS else None
        if last_path is not None and last_path < path + b"/" and not is_too_long(directory):
            listed += await self._remote.list(directory, 1)
        files = dict(listed)
        if any(each.startswith(directory) for each in files):
            return directory, files.get(directory, FOLDER)
        file = await self._remote.describe(name) if last_path is not None and last_path < path else files.get(name)
        return None if file is None else (name, file)

    # Making

    async def make(
        self, process: Process, parent: Node, leaf: bytes, mode: int, *, device: int = 0, content: bytes = b""
    ) -> Node:
        """Make a file of any type. Raises FileExistsError."""
        nodes = self._nodes
        async with self.mutex:
            while True:
                generation, stem = nodes.generation, await self._name_in(process, parent, leaf)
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
                    raise failure(errno.ENOENT) from None
                return

    async def remove_directory(self, process: Process, parent: Node, leaf: bytes) -> None:
        """Remove an empty directory."""
        async with self.mutex:
            while True:
                stem = await self._name_in(process, parent, leaf)
                name = stem + b"/"
                try:
                    self._nodes.removed(name, await self._commit([Delete(name), *_no_directory(stem)], left=parent))
                except _Outdated:
                    continue
                except VersionError:
                    raise failure(errno.ENOTEMPTY) from None
                except NoSuchFileError:
                    found, marker = await self._existing(stem)
                    if found == name and marker.version:
                        continue
                    raise failure(errno.ENOTEMPTY if found == name else errno.ENOTDIR) from None
                return

    # Renaming

    async def rename(
        self, process: Process, parent: Node, leaf: bytes, new_parent: Node, new_leaf: bytes, *, may_replace: bool
    ) -> None:
        """Move a file, or a directory with all that it contains."""
        is_directory = self._nodes.named(parent.name + name_of(leaf) + b"/") is not None
        while True:
            async with self.mutex.exclusively() if is_directory else self.mutex:
                await self._coherence.enter(process, parent, new_parent)
                source = await self._name_in(process, parent, leaf)
                target = await self._name_in(process, new_parent, new_leaf)
                move = self._move_directory if is_directory else self._move_file
                try:
                    if source != target:
                        await move(source, target, parent, new_parent, may_replace)
                except _Outdated:
                    continue
                except NoSuchFileError:
                    is_directory = (await self._existing(source))[0] != source
                    continue
                return

    async def _move_file(self, source: Name, target: Name, left: Node, entered: Node, may_replace: bool) -> None:
        commands = [*_no_directory(target), *([] if may_replace else [Check(target, 0)])]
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
        old, new = source + b"/", _checked(target + b"/")
        if new.startswith(old):
            raise failure(errno.EINVAL)
        vacate: list[TransactionCommand] = [Check(target, 0)]
        if (replaced := await self._ask(target)) is not None:
            await self._existing(source)
            if not may_replace:
                raise failure(errno.EEXIST)
            if replaced[0] == target:
                raise failure(errno.ENOTDIR)
            if not replaced[1].version or old.startswith(new):
                raise failure(errno.ENOTEMPTY)
            vacate.append(Delete(new))
        vacate.append(CheckPrefix(new, False))
        try:
            version = await self._commit([CheckPrefix(old, True), *vacate, RenameAll(old, new)], left, entered)
        except VersionError as error:
            raise (failure(errno.ENOTEMPTY) if replaced and _is_about(error, new) else _Outdated()) from None
        if replaced:
            self._nodes.removed(new, replaced[1].version + 1)
        self._nodes.renamed(old, new, version)

    # Transactions

    async def _commit_removing(
        self, name: Name, commands: Sequence[TransactionCommand], left: Node, entered: Node | None = None
    ) -> int:
        """Like `_commit`, for commands that remove or replace a file. The programs that have it open can go on."""
        node = self._nodes.named(name)
        keeper: AbstractAsyncContextManager[None] = nullcontext()
        if node is not None and node.handles:
            keeper, commands = self._contents.removing(node), [CheckIdentity(name, node.identity), *commands]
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
        """Make commands that take an entry from the directory ``left``, or add one to ``entered``, or both.

        Raises `_Outdated` if a directory isn't as believed, and `CONDITION_FAILED` if the commands are refused.
        """
        directories = [*dict.fromkeys(filter(None, (left, entered)))]
        names = [each.name for each in directories]
        may_vanish = left is not None and left is not entered and not left.identity and left is not self._nodes.root
        # If the entry exists, so does a directory without a marker.
        checks = [check for each in directories if each is not left or each.identity for check in self._checks(each)]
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
        """Make commands, and give a directory a marker if it would otherwise end with its last file."""
        name = directory.name
        try:
            return await self._lease.commit([*commands, CheckPrefix(name, True)])
        except NoSuchFileError as error:
            if not _is_about(error, name):
                raise
        try:
            return await self._lease.commit([*commands, self._marker_of(directory)])
        except RequestError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise
            return await self._lease.commit(commands)  # Deleting has to work when there is no room.
        finally:
            self._nodes.doubt(directory)

    def _checks(self, directory: Node) -> list[TransactionCommand]:
        if directory is self._nodes.root:
            return []
        name, identity = directory.name, directory.identity
        return [CheckIdentity(name, identity) if identity else CheckPrefix(name, True)]


def _checked(name: Name) -> Name:
    if is_too_long(name):
        raise failure(errno.ENAMETOOLONG)
    return name


def _no_directory(name: Name) -> list[TransactionCommand]:
    return [] if is_too_long(name + b"/") else [CheckPrefix(name + b"/", False)]


def _is_about(error: ClientError, name: Name) -> bool:
    return error.name == name.decode()
