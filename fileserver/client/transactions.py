"""Collects changes and sends them together, to be made at one instant or not at all."""

from __future__ import annotations

from collections.abc import Mapping
from types import TracebackType

from fileserver.client.arguments import (
    Content,
    Seconds,
    append_command,
    cas_command,
    check_version,
    copy_command,
    delete_command,
    encode_name,
    touch_command,
    write_command,
)
from fileserver.client.core.driver import run
from fileserver.client.core.messages import expect
from fileserver.client.core.session import Session
from fileserver.model.commands import Check, DeleteAll, Proposal, Rename, RenameAll, TransactionCommand


class _Changes:
    """The changes of a transaction."""

    def __init__(self, session: Session) -> None:
        self.version = 0
        """That of the last change, once all have been made. The others have the versions before it."""
        self._session = session
        self._commands: list[TransactionCommand] = []

    async def _commit(self) -> None:
        if self._commands:
            self.version = expect(int, await self._session.call(Proposal(tuple(self._commands), is_transaction=True)))

    def check(self, name: bytes | str, version: int) -> None:
        """Require that a file has this version; 0 means that there is none."""
        self._commands.append(Check(encode_name(name), check_version(version)))

    def write(
        self,
        name: bytes | str,
        content: Content,
        *,
        expires_in_seconds: Seconds = 0,
        attributes: Mapping[str, str] | None = None,
    ) -> None:
        """Create or replace a file."""
        self._commands.append(write_command(name, content, expires_in_seconds, attributes))

    def cas(
        self,
        name: bytes | str,
        version: int,
        content: Content,
        *,
        expires_in_seconds: Seconds = 0,
        attributes: Mapping[str, str] | None = None,
    ) -> None:
        """Replace a file, and require that it has this version; 0 means that there is none."""
        self._commands.append(cas_command(name, version, content, expires_in_seconds, attributes))

    def append(self, name: bytes | str, content: Content, *, expires_in_seconds: Seconds | None = None) -> None:
        """Add to the end of a file. Without ``expires_in_seconds`` its expiry stays the same."""
        self._commands.append(append_command(name, content, expires_in_seconds))

    def delete(self, name: bytes | str, version: int | None = None) -> None:
        """Delete a file, and require that it exists; with ``version``, that it has this one."""
        self._commands.append(delete_command(name, version))

    def touch(self, name: bytes | str, expires_in_seconds: Seconds) -> None:
        """Set when a file expires, 0 for never, and require that it exists."""
        self._commands.append(touch_command(name, expires_in_seconds))

    def copy(self, name: bytes | str, target: bytes | str, *, attributes: Mapping[str, str] | None = None) -> None:
        """Copy a file, and require that it exists."""
        self._commands.append(copy_command(name, target, attributes))

    def rename(self, name: bytes | str, target: bytes | str) -> None:
        """Rename a file, and require that it exists."""
        self._commands.append(Rename(encode_name(name), encode_name(target)))

    def rename_all(self, prefix: bytes | str, target: bytes | str) -> None:
        """Replace a prefix in the names of all files that have it."""
        self._commands.append(RenameAll(encode_name(prefix), encode_name(target)))

    def delete_all(self, prefix: bytes | str) -> None:
        """Delete all files with a prefix."""
        self._commands.append(DeleteAll(encode_name(prefix)))


class Transaction(_Changes):
    """The changes of a ``with`` statement, which are made when it ends without an exception."""

    def __enter__(self) -> Transaction:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is None:
            run(self._commit())


class AsyncTransaction(_Changes):
    """The changes of an ``async with`` statement, which are made when it ends without an exception."""

    async def __aenter__(self) -> AsyncTransaction:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is None:
            await self._commit()
