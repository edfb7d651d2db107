"""Collects changes and sends them together, to be made at one instant or not at all."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextvars import ContextVar
from os import PathLike
from typing import TYPE_CHECKING, Final

from fileserver.client.arguments import (
    AnyName,
    Content,
    Seconds,
    append_command,
    attributes_command,
    cas_command,
    check_version,
    copy_command,
    delete_command,
    encode_explicit_prefix,
    encode_name,
    encode_nonempty_prefix,
    increment_command,
    patch_command,
    rename_all_command,
    rename_command,
    touch_command,
    truncate_command,
    write_command,
)
from fileserver.client.core.call import Call
from fileserver.client.core.driver import run
from fileserver.client.core.messages import expect
from fileserver.client.core.session import Session
from fileserver.client.forks import OriginalProcess
from fileserver.client.streaming.local_file import Readable, inline_content, is_file
from fileserver.model.commands import (
    Check,
    CheckIdentity,
    CheckPrefix,
    Copy,
    DeleteAll,
    Proposal,
    Rename,
    Revert,
    TransactionCommand,
)

if TYPE_CHECKING:
    from fileserver.client.locks.fence import Fence
    from fileserver.client.streaming.attachments import Attachments

_BYPASSED: Final = (
    "this transaction is empty, and the client's own changes in its block were neither atomic nor fenced: "
    "write `with client.transaction() as changes:`, and call changes.write() instead of client.write()"
)


class _Block:
    """One use of a transaction in a ``with`` statement."""

    def __init__(self, session: Session) -> None:
        self.session: Final = session
        self.is_open = True
        self.has_direct_change = False


current_blocks: Final = ContextVar[tuple[_Block, ...]]("transaction_blocks", default=())
"""The blocks around the running code. Tasks that begin in a block inherit it, but other users of the client don't."""


def note_direct_change(session: Session) -> None:
    """Record that the running code changes a file through the client, rather than through a transaction."""
    for block in current_blocks.get():
        if block.session is session:
            block.has_direct_change = True


def _open_blocks() -> tuple[_Block, ...]:
    """Return the `current_blocks` that are still open. A block can end in a different context from its start."""
    return tuple(block for block in current_blocks.get() if block.is_open)


class _Changes:
    """The changes of a transaction."""

    def __init__(self, session: Session, fence: Fence | None = None) -> None:
        self.version = 0
        """The version of the last change, once all have been made. The others have the versions before it."""
        self._session = session
        self._fence = fence
        self._commands: list[TransactionCommand] | None = None
        """None outside of the block."""
        self._transfers_to_paths: list[Copy | Rename] = []
        self._attachments: list[Attachments] = []
        """Only the first is used. Threads that add files at the same time may each append one."""
        self._origin = OriginalProcess()
        self._block = _Block(session)

    def _begin(self) -> None:
        if self._commands is not None:
            raise RuntimeError("this transaction has already begun: call transaction() again for another one")
        self._commands = []
        self._transfers_to_paths = []
        self._origin = OriginalProcess()
        self._block = _Block(self._session)
        current_blocks.set((*_open_blocks(), self._block))

    def _add(self, command: TransactionCommand, content: Content | Readable = b"") -> None:
        if self._commands is None:
            raise RuntimeError("this change would never be made: add it inside the transaction's `with` block")
        self._origin.check("transaction")
        if type(content) is not bytes and is_file(content):
            self._attach(command, content)
        self._commands.append(command)

    def _attach(self, command: TransactionCommand, file: Readable) -> None:
        from fileserver.client.streaming.attachments import Attachments  # noqa: PLC0415 - few programs need it

        if not self._attachments:
            self._attachments.append(Attachments(self._session))
        self._attachments[0].attach(command, file)

    def _add_transfer(self, command: Copy | Rename, target: AnyName) -> None:
        self._add(command)
        if isinstance(target, PathLike):
            self._transfers_to_paths.append(command)

    async def _check_targets(self, commands: list[TransactionCommand]) -> None:
        from fileserver.client.guesses import targets  # noqa: PLC0415 - few calls need it

        await targets.refuse_own_locks(self._session, commands)
        await targets.refuse_existing_folders(self._session, self._transfers_to_paths)

    async def _end(self, error: BaseException | None) -> None:
        commands, self._commands = self._commands, None
        self._block.is_open = False
        current_blocks.set(_open_blocks())
        try:
            if self._block.has_direct_change and not commands:
                if error is None:
                    raise RuntimeError(_BYPASSED)
                error.add_note(_BYPASSED)
            if error is None:
                await self._apply(commands or [])
        finally:
            while self._attachments:
                self._attachments.pop().close()

    async def _apply(self, commands: list[TransactionCommand]) -> None:
        self._origin.check("transaction")  # Otherwise both processes would commit the changes.
        if not commands:
            if self._fence is not None:
                await self._fence.commit((), self._call_for)
            return
        if self._session.held_locks or self._transfers_to_paths:
            await self._check_targets(commands)
        if Revert in map(type, commands):
            await self._commit_reverts(commands)
        else:
            self.version = await self._commit(commands)

    async def _commit_reverts(self, commands: list[TransactionCommand]) -> None:
        from fileserver.client.file_revert import (  # noqa: PLC0415 - few programs need it
            log_changed_expiries,
            refuse_split_reverts,
        )

        await refuse_split_reverts(self._session, commands)
        self.version = await self._commit(commands)
        await log_changed_expiries(self._session, commands)

    async def _commit(self, commands: list[TransactionCommand]) -> int:
        if self._attachments:
            await self._attachments[0].capture_postponed()
        if self._fence is not None:
            return await self._fence.commit(commands, self._call_for)
        return expect(int, await self._session.perform(self._call_for(commands)))

    def _call_for(self, commands: Sequence[TransactionCommand]) -> Call:
        if self._attachments:
            return self._attachments[0].call_for(commands)
        return Call(Proposal(tuple(commands), is_transaction=True))

    def check(self, name: AnyName, version: int) -> None:
        """Require that a file has this version; 0 means that it doesn't exist."""
        self._add(Check(encode_name(name), check_version(version)))

    def check_identity(self, name: AnyName, identity: int) -> None:
        """Require that a name has the file with this `FileInfo.identity`; or else raise VersionError."""
        self._add(CheckIdentity(encode_name(name), check_version(identity)))

    def check_prefix(self, prefix: AnyName, *, has_files: bool) -> None:
        """Require that some file has a prefix, or that none has; or else raise NoSuchFileError or VersionError."""
        self._add(CheckPrefix(encode_nonempty_prefix(prefix), bool(has_files)))

    def write(
        self,
        name: AnyName,
        content: Content | Readable,
        *,
        expires_in_seconds: Seconds | None = 0,
        keep_expiry: bool = False,
        attributes: Mapping[str, str] | None = None,
    ) -> None:
        """Create or replace a file. Here and in `cas`, `append` and `patch`, the content can be a binary file."""
        command = write_command(name, inline_content(content), expires_in_seconds, attributes, keep_expiry=keep_expiry)
        self._add(command, content)

    def cas(
        self,
        name: AnyName,
        version: int,
        content: Content | Readable,
        *,
        expires_in_seconds: Seconds | None = 0,
        keep_expiry: bool = False,
        attributes: Mapping[str, str] | None = None,
    ) -> None:
        """Replace a file, and require that it has this version; 0 means that it doesn't exist."""
        command = cas_command(
            name, version, inline_content(content), expires_in_seconds, attributes, keep_expiry=keep_expiry
        )
        self._add(command, content)

    def increment(self, name: AnyName, by: int = 1, *, expires_in_seconds: Seconds | None = 0) -> None:
        """Add to a counter. The expiry applies only if this creates the file."""
        self._add(increment_command(name, by, expires_in_seconds))

    def append(self, name: AnyName, content: Content | Readable, *, expires_in_seconds: Seconds | None = None) -> None:
        """Add to the end of a file. Without ``expires_in_seconds`` its expiry stays the same."""
        self._add(append_command(name, inline_content(content), expires_in_seconds), content)

    def patch(self, name: AnyName, offset: int, content: Content | Readable) -> None:
        """Replace the bytes of a file from an offset on, and require that it exists. A gap is filled with zeros."""
        self._add(patch_command(name, offset, inline_content(content)), content)

    def truncate(self, name: AnyName, size: int) -> None:
        """Shorten a file or extend it with zeros, and require that it exists."""
        self._add(truncate_command(name, size))

    def delete(self, name: AnyName, version: int | None = None) -> None:
        """Delete a file, and require that it exists; with ``version``, that it has this one."""
        self._add(delete_command(name, version))

    def touch(self, name: AnyName, expires_in_seconds: Seconds, *, version: int | None = None) -> None:
        """Set when a file expires, 0 for never, and require that it exists; with ``version``, that it has this one."""
        self._add(touch_command(name, expires_in_seconds, version))

    def set_attributes(self, name: AnyName, attributes: Mapping[str, str]) -> None:
        """Change some attributes of a file, and require that it exists. An empty value removes its key."""
        self._add(attributes_command(name, attributes))

    def copy(self, name: AnyName, target: AnyName, *, attributes: Mapping[str, str] | None = None) -> None:
        """Copy a file, and require that it exists."""
        self._add_transfer(copy_command(name, target, attributes), target)

    def rename(self, name: AnyName, target: AnyName) -> None:
        """Rename a file, and require that it exists."""
        self._add_transfer(rename_command(name, target), target)

    def revert(self, name: AnyName, version: int) -> None:
        """Bring back a version of a file, and require that it is kept or current."""
        self._add(Revert(encode_name(name), check_version(version)))

    def rename_all(self, prefix: AnyName, target: AnyName) -> None:
        """Replace a prefix in the names of all files that have it."""
        self._add(rename_all_command(prefix, target))

    def delete_all(self, prefix: AnyName) -> None:
        """Delete all files with a prefix."""
        self._add(DeleteAll(encode_explicit_prefix(prefix)))


class Transaction(_Changes):
    """The changes of a ``with`` statement, which are made when it ends without an exception."""

    def __enter__(self) -> Transaction:
        self._begin()
        return self

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        run(self._end(error))


class AsyncTransaction(_Changes):
    """The changes of an ``async with`` statement, which are made when it ends without an exception."""

    async def __aenter__(self) -> AsyncTransaction:
        self._begin()
        return self

    async def __aexit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        await self._end(error)
