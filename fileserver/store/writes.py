"""Runs of plain writes, which are encoded and executed by column.

Most proposals consist of one small `Write`, and every server executes every one of them. Without an object for each,
that takes a fraction of the time.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import repeat

import attrs

from fileserver.model.commands import Proposal, RequestId, Write
from fileserver.model.contents import PART_BYTES
from fileserver.model.files import Exptime, Name
from fileserver.model.users import Author


def is_plain_write(proposal: Proposal) -> bool:
    """Return whether a proposal can be part of `Writes`."""
    if proposal.is_transaction or proposal.upload is not None or len(proposal.commands) != 1:
        return False
    command = proposal.commands[0]
    return (
        type(command) is Write
        and not command.attributes
        and type(command.content) is bytes
        and len(command.content) <= PART_BYTES
        and (proposal.once is None or proposal.once.number != 0)
    )


@attrs.define(weakref_slot=False)
class Writes:
    """One or more consecutive plain writes. The columns with a default are empty if no write has such a value."""

    names: tuple[Name, ...]
    contents: tuple[bytes, ...]
    sizes: tuple[int, ...]
    exptimes: Sequence[Exptime] = ()
    authors: tuple[bytes, ...] = ()
    credentials: Sequence[int] = ()
    """Empty whenever ``authors`` is."""
    clients: Sequence[bytes] = ()
    numbers: Sequence[int] = ()
    """With ``clients``, the request ids; 0 for a write that has none."""

    def proposals(self) -> list[Proposal]:
        """Return a proposal for each write."""
        commands = map(Write, self.names, self.contents, self.exptimes or repeat(0))
        authors = map(Author, self.authors or repeat(b""), self.credentials or repeat(0))
        ids = map(RequestId, self.clients or repeat(b""), self.numbers or repeat(0))
        return [
            Proposal((command,), once if once.number else None, author=by if by.name or by.credential else None)
            for command, by, once in zip(commands, authors, ids, strict=False)
        ]
