"""What clients ask, and the exception for a wrong answer."""

from __future__ import annotations

import re
from typing import TypeAlias

import attrs

from fileserver.model.commands import (
    AbortUpload,
    BeginUpload,
    Command,
    CompleteUpload,
    Copy,
    CopyPart,
    CopyVersion,
    DeleteAll,
    DeleteVersion,
    LockRule,
    MarkDeleted,
    ProtectNew,
    Purge,
    PutPart,
    Rename,
    RenameAll,
    RequestId,
    Revert,
    RevertAll,
    SetLegalHold,
    SetLifecycle,
    SetObjectLock,
    SetRetention,
    SetRule,
    TransactionCommand,
    Unlock,
    content_in,
)
from fileserver.model.content.contents import loaded_pieces
from fileserver.model.files import FLAGS_ATTRIBUTE, Attributes
from fileserver.model.queries import Info, ListFiles, Log, Read, ReadEntry, ReadRange, Stat
from fileserver.model.values import replace

ANY_IDENTITY = RequestId(b"", 0)
"""Stands for the identity that the product's client gives a change."""

_ESCAPE = re.compile(rb"%([01][0-9A-F]|20|7F|25(?=(?:25)*(?:[01][0-9A-F]|20|7F)))")

FolderCommand: TypeAlias = Copy | Rename | RenameAll | DeleteAll
UploadCommand: TypeAlias = BeginUpload | PutPart | CopyPart | CompleteUpload | AbortUpload
KeptCommand: TypeAlias = SetRule | SetLifecycle | Revert | RevertAll | CopyVersion | MarkDeleted | Purge | DeleteVersion
ProtectingCommand: TypeAlias = LockRule | SetObjectLock | ProtectNew | SetRetention | SetLegalHold | Unlock
Operation: TypeAlias = (
    TransactionCommand | tuple[TransactionCommand, ...] | Read | ReadRange | Stat | Info | ListFiles | Log | ReadEntry
)
"""A tuple is a transaction. An edit has 0 as its limit, since the server sets that."""


class Violation(AssertionError):
    """A promise was broken."""


@attrs.define(slots=True, eq=False)
class Request:
    """A client's request, when it was sent, and what its client could know then."""

    client: int
    operation: Operation
    called_us: int
    known_index: int
    """The reply must be true at this index or later."""
    once: RequestId | None = None
    """Set for a change that is sent again until its outcome is known."""
    by: bytes = b""
    """The name under which a change is recorded."""

    @property
    def commands(self) -> tuple[TransactionCommand, ...]:
        """What it changes; empty for a query."""
        operation = self.operation
        if isinstance(operation, TransactionCommand):
            return (operation,)
        return operation if isinstance(operation, tuple) else ()

    @property
    def name(self) -> bytes:
        """Its file or prefix; empty if it has none."""
        return getattr(self.operation, "name", b"") or getattr(self.operation, "prefix", b"")

    @property
    def content(self) -> bytes:
        """The content of its commands, which is unique unless it is empty."""
        return bytes_in(*self.commands)

    @property
    def is_about_the_past(self) -> bool:
        """Whether it asks for earlier changes, or for an earlier version of a file."""
        operation = self.operation
        return isinstance(operation, (Log, ReadEntry)) or (isinstance(operation, Read) and bool(operation.version))


def bytes_in(*commands: Command) -> bytes:
    """Return the content of commands in one piece."""
    return b"".join([piece for command in commands for piece in loaded_pieces(content_in(command))])


def unescaped(name: bytes) -> bytes:
    """Return the path of a name. Simulated clients escape only ASCII."""
    return _ESCAPE.sub(lambda escape: bytes([int(escape[1], 16)]), name) if b"%" in name else name


def attributes_in(command: Command) -> Attributes:
    """Return the attributes that a command sets, without memcached's flags."""
    return tuple(pair for pair in getattr(command, "attributes", ()) if pair[0] != FLAGS_ATTRIBUTE)


def in_one_piece(command: Command) -> Command:
    """Return a command in a form that can be compared, however its content was cut."""
    return command if type(content_in(command)) is bytes else replace(command, content=bytes_in(command))
