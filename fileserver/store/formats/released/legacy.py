"""Readers for the formats of releases 0.1 and 0.2.0.

Theory of operation
    Batches of cluster version 1 consist of items with five values, and are encoded by column::

        the byte 1, flags (1 byte), number of items (4)
        operations (1 each) | sizes of names (1 each) | sizes of content (4 each)
        arguments (8 each)  | exptimes (8 each)       | names | content

    Numbers are little-endian. The flags tell whether there are arguments, whether there are exptimes, and whether the
    content is one LZ4 block. If an operation includes `_STAGED`, its content is a number in eight bytes: that of an
    staging or, within a transaction, the size of its share of the transaction's content.

    A proposal is ``[BY] [ONCE] command [FLAGS]`` or ``[BY] [ONCE] TOGETHER command...``:

    ============  ======  ==================  =============  =====================
    operation     name    argument            exptime        content
    ============  ======  ==================  =============  =====================
    ``BY``        author  credential
    ``ONCE``      client  request number
    ``FLAGS``     file    flags to add        flags to keep
    ``TOGETHER``          number of commands                 that of all commands
    ============  ======  ==================  =============  =====================

    `_LAYOUTS` says what the values mean for each command.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Mapping, Sequence
from io import BytesIO
from itertools import islice
from typing import Any, Final, NamedTuple, TypeAlias

from fileserver.model import commands as c
from fileserver.model.access.users import Author
from fileserver.model.commands import ANY_VERSION, Command, Proposal, RequestId, Staged
from fileserver.model.content.contents import PIECE_BYTES, as_content
from fileserver.model.files import FLAGS_MAX, with_flags
from fileserver.model.values import replace
from fileserver.store.formats.columns import numbers_column, sizes_column
from fileserver.store.formats.compression import decompress_block
from fileserver.store.formats.fields import check_proposal
from fileserver.store.formats.writes import Writes
from fileserver.store.tables.history.replaced import WRITES_MAX

BATCH_MARK: Final = b"\1"
_HEAD: Final = struct.Struct("<BI")
_NUMBER: Final = struct.Struct("<Q")

# The flags of a batch.
_ARGUMENTS: Final = 1
_EXPTIMES: Final = 2
_COMPRESSED: Final = 4

# Operations.
_WRITE: Final = 1
_ONCE: Final = 8
_BY: Final = 12
_TOGETHER: Final = 14
_FLAGS: Final = 15
_STAGED: Final = 0x80

_Item: TypeAlias = tuple[int, bytes, int, int, bytes | int]


class _Layout(NamedTuple):
    """A command's operation, and which of its fields the other values are."""

    operation: int
    name: str = "name"
    argument: str = ""
    exptime: str = ""
    content: str = ""


_LAYOUTS: Final[Mapping[type, _Layout]] = {
    c.Write: _Layout(_WRITE, "name", "", "exptime", "content"),
    c.Cas: _Layout(2, "name", "if_version", "exptime", "content"),
    c.Delete: _Layout(3, "name", "if_version"),
    c.Append: _Layout(4, "name", "size_max", "exptime", "content"),
    c.Touch: _Layout(5, "name", "", "exptime"),
    c.StagePiece: _Layout(6, "", "staging", "", "content"),
    c.DropStaging: _Layout(7, "", "staging"),
    c.BeginImport: _Layout(9, "name", "last_version"),
    c.ImportFile: _Layout(10, "name", "version", "exptime", "content"),
    c.EndImport: _Layout(11, "name", "", "", "content"),
    c.Check: _Layout(13, "name", "if_version"),
    c.Extend: _Layout(32, "name", "if_version", "size_max", "content"),
    c.Prepend: _Layout(33, "name", "if_version", "size_max", "content"),
    c.Increment: _Layout(34, "name", "if_version", "exptime", "amount"),
    c.Fetch: _Layout(35, "name", "if_version", "exptime"),
    c.Flush: _Layout(36, "", "last_version"),
    c.SetUser: _Layout(37, "name", "exists", "", "content"),
    c.RemoveUser: _Layout(38),
    c.SetQuota: _Layout(39, "name", "bytes_max", "files_max"),
    c.Checkpoint: _Layout(40),
}
_COMMANDS: Final = {layout.operation: cls for cls, layout in _LAYOUTS.items()}


# Batches


def decode_batch(payload: BytesIO) -> list[Proposal | Writes]:
    """Decode a batch whose mark has been read. Raises ValueError or struct.error."""
    read = payload.read
    flags, count = _HEAD.unpack(read(_HEAD.size))
    operations = read(count)
    name_sizes = read(count)
    sizes = sizes_column(count).unpack(read(4 * count))
    arguments = numbers_column(count).unpack(read(8 * count)) if flags & _ARGUMENTS else (0,) * count
    exptimes = numbers_column(count).unpack(read(8 * count)) if flags & _EXPTIMES else (0,) * count
    names = tuple(map(read, name_sizes))
    if flags & _COMPRESSED:
        read = BytesIO(decompress_block(read(), sum(sizes))).read
    contents = tuple(map(read, sizes))
    if sum(map(len, names + contents)) != sum(name_sizes) + sum(sizes) or read(1):
        raise ValueError("the batch is longer or shorter than its sizes say")
    # Exactly these batches become a single slot in the history of servers of version 1.
    if count and not flags & _EXPTIMES and sum(sizes) <= PIECE_BYTES:
        if operations.count(_WRITE) == count <= WRITES_MAX:
            return [Writes(names, contents, sizes)]
        if operations == bytes((_ONCE, _WRITE)) * min(count // 2, WRITES_MAX) and all(arguments[::2]):
            return [Writes(names[1::2], contents[1::2], sizes[1::2], clients=names[::2], numbers=arguments[::2])]
    items = (
        (operation & ~_STAGED, name, argument, exptime, _NUMBER.unpack(content)[0] if operation & _STAGED else content)
        for operation, name, argument, exptime, content in zip(
            operations, names, arguments, exptimes, contents, strict=True
        )
    )
    return [*_proposals_of(items)]


def _proposals_of(items: Iterator[_Item]) -> list[Proposal]:
    proposals: list[Proposal] = []
    author = once = None
    for item in items:
        operation, name, argument, exptime, content = item
        if operation == _BY:
            author = Author(name, argument)
        elif operation == _ONCE:
            once = RequestId(name, argument)
        elif operation == _FLAGS:
            if not proposals or proposals[-1].is_transaction:
                raise ValueError("flags don't follow a single command")
            proposals[-1].commands = (_with_flags_item(proposals[-1].commands[0], argument, exptime),)
        else:
            if operation == _TOGETHER:
                proposal = _transaction_of([*islice(items, argument)], argument, content)
            elif isinstance(content, int):
                proposal = Proposal((_command_of(item, b""),), staged=Staged(content, ()))
            else:
                proposal = Proposal((_command_of(item, content),))
            proposal.author = author
            proposal.once = once
            proposals.append(proposal)
            author = once = None
    for proposal in proposals:
        check_proposal(proposal, 1)
    return proposals


def _transaction_of(items: Sequence[_Item], count: int, content: bytes | int) -> Proposal:
    sizes = tuple(size if isinstance(size, int) else 0 for *_, size in items)
    if len(items) != count or (isinstance(content, bytes) and len(content) != sum(sizes)):
        raise ValueError("a transaction is incomplete")
    if isinstance(content, int):
        staged = Staged(content, sizes)
        whole = b""
    else:
        staged = None
        whole = content
    read = BytesIO(whole).read
    commands = tuple(_command_of(item, read(min(size, len(whole)))) for item, size in zip(items, sizes, strict=True))
    return Proposal(commands, is_transaction=True, staged=staged)


def _command_of(item: _Item, content: bytes) -> Command:
    operation, name, argument, exptime, _ = item
    cls = _COMMANDS.get(operation)
    if cls is None:
        raise ValueError(f"the batch has the unknown operation {operation}")
    values = zip(_LAYOUTS[cls][1:], (name, argument, exptime, content), strict=True)
    fields: dict[Any, Any] = {field: value for field, value in values if field}
    if "content" in fields:
        fields["content"] = as_content(content)
    if "exists" in fields:
        fields["exists"] = fields["exists"] == ANY_VERSION
    command: Command = cls(**fields)
    return command


def _with_flags_item(command: Command, add: int, keep: int) -> Command:
    changed: dict[str, Any]
    if type(command) in (c.Write, c.Cas, c.ImportFile):
        changed = {"attributes": with_flags(add & FLAGS_MAX)}
    elif type(command) is c.Extend:
        changed = {"keep_flags": keep, "add_flags": add}
    elif type(command) is c.Prepend and not add:
        changed = {"keep_flags": keep}
    elif type(command) is c.Fetch and keep == FLAGS_MAX:
        changed = {"add_flags": add}
    else:
        raise ValueError(f"{type(command).__name__} can't change flags in this way")
    return replace(command, **changed)


# Snapshots

_FORMAT_WITHOUT_CLIENTS: Final = 3


def upgrade_header(fields: list[Any]) -> list[Any]:
    """Convert a snapshot's header from format 3 to format 4. Format 3 has only stagings and files."""
    return [4, *fields[1:], 0] if fields[:1] == [_FORMAT_WITHOUT_CLIENTS] else fields


def content_in_result(content: Any) -> Any:
    """Return the content of a file in a packed result. Release 0.2.0 kept all pieces of a long one."""
    return tuple(content) if isinstance(content, list) else content
