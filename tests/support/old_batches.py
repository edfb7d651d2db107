"""Writes batches as release 0.2.0 did, to test the reader and the replay of old logs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fileserver.model import commands as c
from fileserver.model.commands import ANY_VERSION, Command, Proposal, content_in
from fileserver.model.content.contents import bytes_of, loaded_pieces, size_of
from fileserver.model.files import FLAGS_MAX, MAX_EXPTIME_SECONDS, flags_of, with_flags
from fileserver.model.formats.released.origins import unfold_origin
from fileserver.store.formats import batches
from fileserver.store.formats.columns import numbers_column, sizes_column
from fileserver.store.formats.compression import CONTENT_BYTES_MIN, compress_block
from fileserver.store.formats.fields import check_proposal
from fileserver.store.formats.released.legacy import (
    _ARGUMENTS,
    _BY,
    _COMPRESSED,
    _EXPTIMES,
    _FLAGS,
    _HEAD,
    _LAYOUTS,
    _NUMBER,
    _ONCE,
    _STAGED,
    _TOGETHER,
    BATCH_MARK,
    _Item,
)


def needed_version(proposal: Proposal) -> int:
    """Return the lowest cluster version whose logs can have a proposal."""
    needed = 1
    for each in proposal.commands:
        attributes = getattr(each, "attributes", ())
        is_new = attributes and (proposal.is_transaction or proposal.once is not None or with_flags(0, attributes))
        is_long = len(c.name_in(each)) > 250 and type(each) is not c.SetQuota
        if is_new or is_long or getattr(each, "modified_us", 0):
            needed = max(needed, 2)
        if isinstance(each, c.ImportFile | c.ImportVersion) and unfold_origin(attributes)[1]:
            needed = max(needed, 4)
        needed = max(needed, c.DECLARATIONS[type(each)].since)
    return needed


def encode_batch(
    proposals: Sequence[Proposal], cluster_version: int, *, compress: bool = True, date_us: int = 0
) -> bytes:
    """Encode a batch for any cluster version. Raises ValueError if its servers couldn't execute the batch."""
    if cluster_version > 1:
        return batches.encode_batch(proposals, cluster_version, compress=compress, date_us=date_us)
    items: list[_Item] = []
    for proposal in proposals:
        check_proposal(proposal, cluster_version)
        if any(type(each) not in _LAYOUTS for each in proposal.commands):
            raise ValueError("cluster version 1 lacks a command")
        items += _items_of(proposal)
    operations = bytes([item[0] | _STAGED if isinstance(item[4], int) else item[0] for item in items])
    names, arguments, exptimes = [item[1] for item in items], [item[2] for item in items], [item[3] for item in items]
    contents = [_NUMBER.pack(item[4]) if isinstance(item[4], int) else item[4] for item in items]
    if max(exptimes, default=0) > MAX_EXPTIME_SECONDS:
        raise ValueError(f"cluster version 1 has no limits or flags over {MAX_EXPTIME_SECONDS}")
    count, flags = len(items), 0
    buffers = [operations, bytes(map(len, names)), sizes_column(count).pack(*map(len, contents))]
    for flag, numbers in ((_ARGUMENTS, arguments), (_EXPTIMES, exptimes)):
        if any(numbers):
            flags |= flag
            buffers.append(numbers_column(count).pack(*numbers))
    if compress and sum(map(len, contents)) >= CONTENT_BYTES_MIN and (packed := compress_block(b"".join(contents))):
        flags |= _COMPRESSED
        contents = [packed]
    return b"".join([BATCH_MARK, _HEAD.pack(flags, count), *buffers, *names, *contents])


def _items_of(proposal: Proposal) -> Iterator[_Item]:
    commands, staged = proposal.commands, proposal.staged
    if proposal.author is not None:
        yield _BY, proposal.author.name, proposal.author.credential, 0, b""
    if proposal.once is not None:
        yield _ONCE, proposal.once.client, proposal.once.number, 0, b""
    flags = [item for item in map(_flags_item, commands) if item is not None]
    if flags and (proposal.is_transaction or proposal.once is not None):
        # A repeated request would set the flags again, on whatever the file is by then.
        raise ValueError("cluster version 1 can't set flags in a transaction or with a request id")
    if proposal.is_transaction:
        whole = b"".join([piece for command in commands for piece in loaded_pieces(content_in(command))])
        yield _TOGETHER, b"", len(commands), 0, whole if staged is None else staged.number
        sizes = [size_of(content_in(command)) for command in commands] if staged is None else staged.sizes
        for command, size in zip(commands, sizes, strict=True):
            yield _item_of(command, size or b"")
    elif isinstance(commands[0], c.Check):
        raise ValueError("cluster version 1 has checks only in transactions")
    else:
        content = getattr(commands[0], _LAYOUTS[type(commands[0])].content, b"")
        yield _item_of(commands[0], bytes_of(content) if staged is None else staged.number)
        yield from flags


def _item_of(command: Command, content: bytes | int) -> _Item:
    if getattr(command, "modified_us", 0):
        raise ValueError("cluster version 1 has no dates")
    layout = _LAYOUTS[type(command)]
    argument = getattr(command, layout.argument, 0)
    if isinstance(command, c.SetUser):
        argument = ANY_VERSION if command.exists else 0
    return layout.operation, getattr(command, layout.name, b""), argument, getattr(command, layout.exptime, 0), content


def _flags_item(command: Command) -> _Item | None:
    """Return the item that changes the flags after a command; None if it needs none."""
    if isinstance(command, c.Write | c.Cas | c.ImportFile) and command.attributes:
        flags = flags_of(command.attributes)
        if command.attributes != with_flags(flags):
            raise ValueError("cluster version 1 has no attributes other than memcached's flags")
        return _FLAGS, command.name, flags, 0, b""
    add, keep = getattr(command, "add_flags", 0), getattr(command, "keep_flags", FLAGS_MAX)
    return None if (add, keep) == (0, FLAGS_MAX) else (_FLAGS, c.name_in(command), add, keep, b"")
