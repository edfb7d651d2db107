"""Runs of plain writes, which are encoded and executed by column.

Most proposals consist of one small `Write` or `Cas`, and every server executes every one of them. Without an
object for each, that takes a fraction of the time. Small puts (:mod:`fileserver.model.s3.puts`) make runs too.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import repeat
from operator import itemgetter
from typing import Final

import attrs

from fileserver.model.access.users import Author
from fileserver.model.commands import Cas, KeyedId, Proposal, RequestId, Write
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.files import FLAGS_ATTRIBUTE, SHORT_NAME_BYTES_MAX, Attributes, Exptime, Name
from fileserver.model.s3.puts import put_of, small_put_in
from fileserver.store.tables.files.attributes import FEW_ATTRIBUTES

_key_in: Final = itemgetter(0)


def run_type(proposal: Proposal) -> tuple[type | None, bool, bool]:
    """Return what the proposals of one `Writes` share: the command's type, `keeps_access`, and whether they have keys.

    The type is None if the proposal isn't plain.
    """
    if proposal.is_transaction or proposal.staged is not None or len(proposal.commands) != 1:
        return None, proposal.keeps_access, False
    command = proposal.commands[0]
    is_plain = (
        (type(command) is Write or type(command) is Cas)
        and not command.attributes
        and len(command.name) <= SHORT_NAME_BYTES_MAX
        and type(command.content) is bytes
        and len(command.content) <= PIECE_BYTES
        and (proposal.once is None or proposal.once.number != 0 or _has_short_note(proposal.once))
    )
    return type(command) if is_plain else None, proposal.keeps_access, type(proposal.once) is KeyedId


def _has_short_note(once: RequestId) -> bool:
    return type(once) is KeyedId and len(once.note) <= SHORT_NAME_BYTES_MAX


def put_keys(proposal: Proposal) -> tuple[str, ...] | None:
    """Return the attribute keys of the run of puts that a proposal can join; None if it can join no run."""
    write = small_put_in(proposal)
    if write is None or len(write.name) > SHORT_NAME_BYTES_MAX or (proposal.once and not proposal.once.number):
        return None
    keys = tuple(map(_key_in, write.attributes))
    return keys if len(keys) <= FEW_ATTRIBUTES and FLAGS_ATTRIBUTE not in keys else None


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
    if_versions: Sequence[int] = ()
    """If not empty, all commands are `Cas`."""
    attributes: Sequence[Attributes] = ()
    """If not empty, all proposals are puts."""
    keeps_access: bool = False
    notes: Sequence[bytes] = ()
    """If not empty, each write has a `KeyedId`, whose key is in ``clients``."""

    def proposals(self) -> list[Proposal]:
        """Return a proposal for each write."""
        exptimes = self.exptimes or repeat(0)
        if self.attributes:
            proposals = [*map(put_of, map(Write, self.names, self.contents, exptimes, self.attributes), repeat(None))]
        elif self.if_versions:
            proposals = [*map(Proposal, zip(map(Cas, self.names, self.contents, self.if_versions, exptimes)))]
        else:
            proposals = [*map(Proposal, zip(map(Write, self.names, self.contents, exptimes)))]
        authors = map(Author, self.authors or repeat(b""), self.credentials or repeat(0))
        ids = map(RequestId, self.clients or repeat(b""), self.numbers or repeat(0))
        for proposal, by, once in zip(proposals, authors, ids, strict=False):
            proposal.keeps_access = self.keeps_access
            proposal.once = once if once.number else None
            proposal.author = by if by.name or by.credential else None
        if self.notes:
            for proposal, key, note in zip(proposals, self.clients, self.notes, strict=True):
                proposal.once = KeyedId(key, 0, note)
        return proposals
