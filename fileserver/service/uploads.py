"""Proposals with large content, which travels through the log in pieces.

A large file in one log entry would hold up heartbeats and everyone else's changes. So its content goes ahead in
`StagePiece` commands, which the store keeps aside (:mod:`fileserver.store.uploads`), and other changes pass between
them. The client is charged for each piece. The proposal itself follows when all pieces have been applied; if anything
fails, a `DropUpload` removes them.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import count
from typing import Final

import attrs

from fileserver.model.commands import DropUpload, Proposal, Result, StagePiece, Upload, content_in
from fileserver.model.contents import Piece, add_piece, loaded_pieces, pieces_of, size_of
from fileserver.model.errors import UPLOAD_LOST, Busy, Error, NotApplied, OutcomeUnknown
from fileserver.model.values import replace
from fileserver.service.backend import Backend
from fileserver.service.batches import ChangeBatch
from fileserver.service.caller import Caller, guarded
from fileserver.service.scheduler import BUDGET_MIN, REPLICATED_BYTES_PER_COST, Scheduler
from fileserver.service.upload_memory import UploadMemory

PIECES_IN_FLIGHT_MAX: Final = 16
"""For all uploads together, except that each may always have one."""


@attrs.define(eq=False)
class Uploads:
    """The uploads of one server's clients."""

    backend: Backend
    scheduler: Scheduler
    memory: UploadMemory
    new_batch: Callable[[], ChangeBatch]
    pieces_in_flight: int = attrs.field(default=0, init=False)
    _numbers: count[int] = attrs.field(factory=lambda: count(1), init=False)

    def add(self, caller: Caller, proposal: Proposal) -> None:
        """Begin to replicate a proposal with large content."""
        contents = [*map(content_in, proposal.commands)]
        pieces: list[Piece] = []
        for content in contents:
            for piece in pieces_of(content):
                add_piece(pieces, piece)
        upload = Upload(next(self._numbers), tuple(map(size_of, contents)))
        self.memory.take(sum(upload.sizes))
        transfer = _Transfer(self, caller, proposal, upload, [*loaded_pieces(tuple(pieces))], self.scheduler.now_us())
        self.scheduler.schedule(caller.account, transfer.take_turn)


@attrs.define(eq=False)
class _Transfer:
    """One upload in flight. It is the recipient of its pieces' results, and then of the proposal's."""

    _uploads: Uploads
    _caller: Caller
    _proposal: Proposal
    _upload: Upload
    _pieces: list[bytes]
    _since_us: int
    _session: int = 0
    _submitted: int = 0
    _in_flight: int = 0
    _is_proposed: bool = False
    _is_over: bool = False

    @property
    def address(self) -> str:
        """The IP address of the client."""
        return self._caller.address

    def take_turn(self) -> None:
        """Submit what can be submitted now."""
        guarded(self, self._advance)

    def _advance(self) -> None:
        if self._is_over or self._is_proposed:
            return
        backend, scheduler, account = self._uploads.backend, self._uploads.scheduler, self._caller.account
        refusal = backend.refusal()
        if refusal is not None and not isinstance(refusal, Busy):  # If this server was suspended, the file may be old.
            self._give_up(refusal)
            return
        if self._submitted == len(self._pieces) and not self._in_flight:
            self._is_proposed = True
            commands = tuple(
                replace(each, content=b"") if content_in(each) else each for each in self._proposal.commands
            )
            self._submit(attrs.evolve(self._proposal, commands=commands, upload=self._upload))
            return
        budget = scheduler.budget(account)
        while self._has_room and account.cost < budget:
            piece = self._pieces[self._submitted]
            self._submitted += 1
            self._in_flight += 1
            self._uploads.pieces_in_flight += 1
            account.cost += max(len(piece) // REPLICATED_BYTES_PER_COST, BUDGET_MIN)
            self._submit(Proposal((StagePiece(self._upload.number, piece),)))
        scheduler.end_turn(account)
        if self._has_room:
            scheduler.schedule(account, self.take_turn)

    @property
    def _has_room(self) -> bool:
        is_window_open = not self._in_flight or self._uploads.pieces_in_flight < PIECES_IN_FLIGHT_MAX
        return is_window_open and self._submitted < len(self._pieces)

    def _submit(self, proposal: Proposal) -> None:
        batch = self._uploads.new_batch()
        batch.add(self, (proposal,), len(proposal.commands) if self._is_proposed else 0, proposal.content_bytes)
        self._uploads.backend.submit_bulk(batch)

    def applied(self, _proposals: Sequence[Proposal], results: Sequence[Result]) -> None:
        """Continue after a piece, or pass the result of the proposal on."""
        if self._is_proposed:
            self._end()
            self._caller.applied((self._proposal,), results)
        else:
            self._complete_piece()
            self._session = self._session or self._uploads.backend.session
            if self._session == self._uploads.backend.session:
                self._uploads.scheduler.schedule(self._caller.account, self.take_turn)
            else:  # Below cluster version 2, the store couldn't tell that the earlier pieces are missing.
                self._give_up(UPLOAD_LOST)

    def failed(self, error: Error) -> None:
        """Give up. Whatever became of a piece, the proposal wasn't applied if it was never submitted."""
        if not self._is_proposed:
            self._complete_piece()
            if isinstance(error, OutcomeUnknown):
                error = NotApplied(error.reason, error.details, error.waited_seconds)
        self._give_up(error)

    def crashed(self, error: Exception) -> None:
        """Give up, and close the client's connection."""
        self._drop()
        self._caller.crashed(error)

    def _complete_piece(self) -> None:
        self._in_flight -= 1
        self._uploads.pieces_in_flight -= 1

    def _give_up(self, error: Error) -> None:
        if not self._is_over:
            self._drop()
            self._caller.failed(error)

    def _drop(self) -> None:
        if not self._is_over:
            self._end()
            batch = self._uploads.new_batch()
            batch.proposals.append(Proposal((DropUpload(self._upload.number),)))
            self._uploads.backend.submit_bulk(batch)

    def _end(self) -> None:
        uploads = self._uploads
        self._is_over = True
        self._pieces = []
        uploads.memory.release(sum(self._upload.sizes))
        uploads.backend.answer_times.big_changes.add(1, uploads.scheduler.now_us() - self._since_us)
