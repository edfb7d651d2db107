"""Contents that are too large for one log entry, while their pieces arrive.

Theory of operation
    A server sends large content ahead in `StagePiece` commands, followed by the proposal that uses it. Until then the
    pieces are part of the replicated state (in snapshots and in the state hash), so every server can complete the
    proposal. `SealUpload` commands in between move them into blobs. Each upload belongs to a session and is dropped
    when the session ends.
"""

from __future__ import annotations

import attrs

from fileserver.model.contents import Content, Piece, Rope, add_piece, content_of, pieces_of
from fileserver.store.blob_table import Sealer


@attrs.frozen
class StagedUpload:
    """An upload as it was at one moment, for a snapshot."""

    session: int
    upload: int
    pieces: Rope = attrs.field(repr=False)

    @property
    def size(self) -> int:
        """The length of all pieces together, in bytes."""
        return sum(map(len, self.pieces))


@attrs.define(eq=False, repr=False)
class Uploads:
    """The unfinished uploads of all sessions."""

    _pieces: dict[tuple[int, int], list[Piece]] = attrs.field(factory=dict, init=False)
    """By session and upload number."""

    def add(self, session: int, upload: int, content: Content) -> None:
        """Add the next part of the content. The first part starts the upload."""
        pieces = self._pieces.setdefault((session, upload), [])
        for piece in pieces_of(content):
            add_piece(pieces, piece)

    def seal(self, session: int, upload: int, size: int, sealer: Sealer) -> None:
        """Turn the last ``size`` bytes of an upload into blobs, if it ends with that many loose bytes."""
        pieces = self._pieces.get((session, upload), [])
        start, extra_bytes = len(pieces), -size
        ending: list[bytes] = []
        while extra_bytes < 0 and start and isinstance(piece := pieces[start - 1], bytes):
            ending.append(piece)
            start -= 1
            extra_bytes += len(piece)
        if ending and extra_bytes >= 0:
            first = ending.pop()
            del pieces[start:]
            add_piece(pieces, first[:extra_bytes])
            pieces += sealer.seal_all([first[extra_bytes:], *reversed(ending)])

    def take(self, session: int, upload: int) -> Content | None:
        """Remove an upload and return its content; None if there is no such upload."""
        pieces = self._pieces.pop((session, upload), None)
        return None if pieces is None else content_of(pieces)

    def copy(self, session: int, upload: int, target: int) -> None:
        """Begin or replace the upload ``target`` with the content of another, if that exists."""
        if (session, upload) in self._pieces:
            self._pieces[session, target] = [*self._pieces[session, upload]]

    def end_session(self, session: int) -> None:
        """Drop all uploads of a session."""
        for key in [key for key in self._pieces if key[0] == session]:
            del self._pieces[key]

    def staged(self) -> list[StagedUpload]:
        """Return all uploads, ordered by session and number."""
        return [StagedUpload(*key, tuple(pieces)) for key, pieces in sorted(self._pieces.items())]

    def restore(self, staged: StagedUpload) -> None:
        """Add an upload from a snapshot. Raises ValueError if it is there already."""
        if (staged.session, staged.upload) in self._pieces:
            raise ValueError("an upload is there twice")
        self._pieces[staged.session, staged.upload] = list(staged.pieces)
