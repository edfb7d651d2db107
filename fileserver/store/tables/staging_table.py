"""Contents that are too large for one log entry, while their pieces arrive.

Theory of operation
    A server sends large content ahead, followed by the proposal that uses it. Until then the content is part of the
    replicated state (in snapshots and in the state hash), so every server can complete the proposal. Small content
    comes in `StagePiece` commands. A `StageBlob` only *promises* a blob: servers get its bytes beside the log, and need
    them once the proposal is there. Before cluster version 3, all content came in pieces, which `SealStaging` commands
    moved into blobs.

    Each staging belongs to a session and is dropped when the session ends. The session of a dead server doesn't end, so
    a staging is also dropped after `IDLE_SECONDS` without progress. If more content comes after all, the proposal finds
    that the sum is too short.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import attrs

from fileserver.model.content.blobs import BlobId, Extent
from fileserver.model.content.contents import Content, Piece, Rope, add_piece, content_of, extents_of, pieces_of
from fileserver.model.files import Name
from fileserver.store.content.blob_table import Sealer

IDLE_SECONDS: Final = 3600


@attrs.frozen
class StagedContent:
    """A staging as it was at one moment, for a snapshot."""

    session: int
    number: int
    pieces: Rope = attrs.field(repr=False)
    deadline_us: int = 0
    """0 if the cluster version has none."""
    reserved: Mapping[Name, int] = attrs.field(factory=dict)

    @property
    def size(self) -> int:
        """The length of all pieces together, in bytes."""
        return sum(map(len, self.pieces))


@attrs.define(eq=False, repr=False)
class StagingTable:
    """The unfinished stagings of all sessions."""

    _pieces: dict[tuple[int, int], list[Piece]] = attrs.field(factory=dict, init=False)
    """By session and staging number."""
    deadlines: dict[tuple[int, int], int] = attrs.field(factory=dict, init=False)
    """For reading only."""
    reservations: dict[tuple[int, int], dict[Name, int]] = attrs.field(factory=dict, init=False)
    """How much each staging with promised blobs needs for each file, in bytes. For reading only."""
    promised: set[BlobId] = attrs.field(factory=set, init=False)
    """The blobs of these stagings, which any server may still lack. For reading only."""
    _has_deadlines: bool = attrs.field(default=False, init=False)

    def use_deadlines(self, clock_us: int) -> None:
        """Give a deadline to each staging that lacks one, and to all later ones."""
        self._has_deadlines = True
        for key in self._pieces.keys() - self.deadlines.keys():
            self._renew(key, clock_us)

    def _renew(self, key: tuple[int, int], clock_us: int) -> None:
        if self._has_deadlines:
            self.deadlines[key] = clock_us + IDLE_SECONDS * 1_000_000

    def expire(self, clock_us: int) -> None:
        """Drop the stagings whose deadline has come."""
        for key in [key for key, deadline_us in self.deadlines.items() if deadline_us <= clock_us]:
            self.take(*key)

    def add(self, session: int, staging: int, content: Content, clock_us: int) -> None:
        """Add the next piece of the content. The first piece starts the staging."""
        self._renew((session, staging), clock_us)
        pieces = self._pieces.setdefault((session, staging), [])
        for piece in pieces_of(content):
            add_piece(pieces, piece)

    def add_promised(self, session: int, staging: int, extent: Extent, name: Name, size: int, clock_us: int) -> None:
        """Add a promised blob as the next piece, and note how much the staging needs for its file."""
        self.add(session, staging, (extent,), clock_us)
        self.reserve(session, staging, name, size)
        self.promised.add(extent.blob.id)

    def reserve(self, session: int, staging: int, name: Name, size: int) -> list[BlobId]:
        """Set a reservation. With the first, a staging's blobs count as promised: return them. Raises KeyError."""
        key = session, staging
        ids = []
        if key not in self.reservations:
            ids = [extent.blob.id for extent in extents_of(tuple(self._pieces[key]))]
            self.promised.update(ids)
        self.reservations.setdefault(key, {})[name] = size
        return ids

    def first_blob(self, session: int, staging: int) -> BlobId | None:
        """Return the blob that a staging begins with, if any."""
        pieces = self._pieces.get((session, staging))
        return pieces[0].blob.id if pieces and isinstance(pieces[0], Extent) else None

    def seal(self, session: int, staging: int, size: int, sealer: Sealer) -> None:
        """Turn the last ``size`` bytes of a staging into blobs, if it ends with that many loose bytes."""
        pieces = self._pieces.get((session, staging), [])
        start = len(pieces)
        extra_bytes = -size
        ending: list[bytes] = []
        while extra_bytes < 0 and start:
            piece = pieces[start - 1]
            if not isinstance(piece, bytes):
                break
            ending.append(piece)
            start -= 1
            extra_bytes += len(piece)
        if ending and extra_bytes >= 0:
            first = ending.pop()
            del pieces[start:]
            add_piece(pieces, first[:extra_bytes])
            pieces += sealer.seal_all([first[extra_bytes:], *reversed(ending)])

    def take(self, session: int, staging: int) -> Content | None:
        """Remove a staging and return its content; None if there is no such staging."""
        pieces = self._pieces.pop((session, staging), None)
        self.deadlines.pop((session, staging), None)
        if pieces is None:
            return None
        content = content_of(pieces)
        if self.reservations.pop((session, staging), None):
            self.promised.difference_update(extent.blob.id for extent in extents_of(content))
        return content

    def copy(self, session: int, staging: int, target: int, clock_us: int) -> None:
        """Begin or replace the staging ``target`` with the content of another, if that exists."""
        if (session, staging) in self._pieces:
            pieces = [*self._pieces[session, staging]]
            self.take(session, target)
            self._pieces[session, target] = pieces
            self._renew((session, target), clock_us)

    def end_session(self, session: int) -> None:
        """Drop all stagings of a session."""
        for key in [key for key in self._pieces if key[0] == session]:
            self.take(*key)

    def staged(self) -> list[StagedContent]:
        """Return all stagings, ordered by session and number."""
        return [
            StagedContent(*key, tuple(pieces), self.deadlines.get(key, 0), {**self.reservations.get(key, {})})
            for key, pieces in sorted(self._pieces.items())
        ]

    def restore(self, staged: StagedContent) -> None:
        """Add a staging from a snapshot. Raises ValueError if it is there already."""
        if (staged.session, staged.number) in self._pieces:
            raise ValueError("a staging is there twice")
        self._pieces[staged.session, staged.number] = list(staged.pieces)
        if staged.deadline_us:
            self.deadlines[staged.session, staged.number] = staged.deadline_us
