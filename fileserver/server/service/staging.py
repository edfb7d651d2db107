"""Proposals with large content, which travels through the log in pieces while it arrives.

A large file in one log entry would hold up heartbeats and everyone else's changes. So its content goes ahead in
`StagePiece` commands, which the store keeps aside (:mod:`fileserver.store.staging_table`), and other changes pass
between them. The client is charged for each piece, and has to wait while several are queued. Every few MiB, a
`SealStaging` lets all servers move the pieces out of memory. The proposal itself follows when all pieces have been
applied; if anything fails, a `DropStaging` removes them, and the rest of the content is discarded.

So is content that lacks a permission or exceeds a quota. The refusal still comes from the log, since the request may
repeat one that has succeeded, and a delayed copy of it must not succeed later.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from itertools import count
from typing import Final

import attrs

from fileserver.model.blobs import BLOB_BYTES_MAX
from fileserver.model.commands import (
    Command,
    CopyStaging,
    DropStaging,
    Proposal,
    RefuseOverQuota,
    Result,
    SealStaging,
    Staged,
    StagePiece,
)
from fileserver.model.contents import PIECE_BYTES
from fileserver.model.errors import STAGING_LOST, Busy, Error, NotApplied, OutcomeUnknown, Reason
from fileserver.model.versions import BLOBS_SINCE
from fileserver.server.service.backend import Backend
from fileserver.server.service.batches import ChangeBatch
from fileserver.server.service.caller import Caller, guarded
from fileserver.server.service.early_refusal import exceeds_quota, is_denied
from fileserver.server.service.piece_queue import PieceQueue, QueuedPiece, without_content
from fileserver.server.service.scheduler import BUDGET_MIN, REPLICATED_BYTES_PER_COST, Scheduler
from fileserver.server.service.staging_memory import StagingMemory

PIECES_IN_FLIGHT_MAX: Final = 16
"""For all stagings together, except that each may always have one."""
PIECES_QUEUED_MAX: Final = 8
"""For each staging. Its client has to wait then."""
UNCHECKED_BYTES_MAX: Final = BLOB_BYTES_MAX
"""Stagings up to this size are staged even if they are likely to be refused."""

NO_ROOM: Final = NotApplied(Reason.DISK_FULL)
_NO_PIECE: Final = QueuedPiece(b"", is_last=True)


@attrs.define(eq=False)
class Stagings:
    """The stagings of one server's clients."""

    backend: Backend
    scheduler: Scheduler
    memory: StagingMemory
    new_batch: Callable[[], ChangeBatch]
    blob_bytes: int
    """How much to seal at once while memory isn't short. It is rounded up to whole pieces."""
    pieces_in_flight: int = attrs.field(default=0, init=False)
    unfinished: dict[Staging, None] = attrs.field(factory=dict, init=False)
    """The unfinished ones, in the order in which they began."""
    numbers: count[int] = attrs.field(factory=lambda: count(1), init=False)

    def open(self, caller: Caller, *, is_transaction: bool = False, is_kept: bool = False) -> Staging:
        """Begin a staging. If it ``is_kept``, several proposals can use it in turn, which needs `has_blobs`."""
        staging = Staging(self, caller, next(self.numbers), is_transaction, is_kept)
        self.unfinished[staging] = None
        return staging

    @property
    def has_blobs(self) -> bool:
        """Whether the cluster version has blobs, and the commands that came with them."""
        return self.backend.store.cluster_version >= BLOBS_SINCE

    @property
    def share_bytes(self) -> int:
        """How much each staging may leave unsealed now, and how much it may queue."""
        return max(self.memory.share_bytes(len(self.unfinished) or 1), PIECE_BYTES)

    def tick(self) -> None:
        """Let stagings seal their pieces if their share has shrunk while they wait for their clients."""
        for staging in self.unfinished:
            staging.schedule()


@attrs.define(eq=False)
class Staging:
    """One staging. Its client calls `add_commands` and `add` as content arrives, and then `propose` or `close`.

    It is the recipient of its pieces' results, and then of the proposal's.
    """

    _stagings: Stagings
    _caller: Caller
    _number: int
    _is_transaction: bool
    is_kept: bool
    """Whether it outlasts a proposal, until `close`."""
    is_full: bool = attrs.field(default=False, init=False)
    """Whether the client has to wait before it adds more. Its `note_back_pressure` is called when this changes."""
    held_bytes: int = attrs.field(default=0, init=False)
    """How much of the content is never sealed."""
    _queue: PieceQueue = attrs.field(factory=PieceQueue, init=False)
    _in_flight: deque[tuple[QueuedPiece, int]] = attrs.field(factory=deque, init=False)
    """Each piece without its data, and how much memory it frees by being applied."""
    _unsealed_bytes: int = attrs.field(default=0, init=False)
    _streamed_bytes: int = attrs.field(default=0, init=False)
    _freed_bytes: int = attrs.field(default=0, init=False)
    _session: int = attrs.field(default=0, init=False)
    _is_staged: bool = attrs.field(default=False, init=False)
    """Whether the store may have pieces."""
    _is_over: bool = attrs.field(default=False, init=False)
    """Whether content is discarded."""
    _error: Error | None = attrs.field(default=None, init=False)
    """Why no proposal can be submitted."""
    _over_quota: RefuseOverQuota | None = attrs.field(default=None, init=False)
    _proposal: Proposal | None = attrs.field(default=None, init=False)
    """Set while the client waits for its result."""
    _is_proposed: bool = attrs.field(default=False, init=False)
    _since_us: int = attrs.field(default=0, init=False)

    # For the client

    @property
    def missing_bytes(self) -> int:
        """How much to `add` next so that it needn't be copied."""
        return self._queue.missing_bytes

    @property
    def lacks_room(self) -> bool:
        """Whether the proposal will be refused because the content doesn't fit on the disks."""
        return self._error == NO_ROOM

    def add_commands(self, commands: Sequence[Command], announced_bytes: int = 0) -> None:
        """Take the proposal's commands so far, with the content of the new ones.

        The last command is about to get ``announced_bytes`` more.
        """
        if announced_bytes > UNCHECKED_BYTES_MAX and not self._stagings.backend.has_room(announced_bytes):
            self.give_up(NO_ROOM)  # Trying would fill the disk, and stop everybody else's changes.
        if not self._is_over:
            self._queue.add_commands(commands, announced_bytes)
            self._update()

    def add(self, data: bytes) -> None:
        """Add to the content of the last command."""
        if not self._is_over:
            self._queue.add(data)
            self._update()

    def propose(self, proposal: Proposal) -> None:
        """Execute a proposal with the content. The client gets the outcome as from `Service.propose`."""
        stagings = self._stagings
        self.add_commands(proposal.commands)
        self._queue.end_content()
        commands = tuple(map(without_content, proposal.commands))
        self._proposal = attrs.evolve(proposal, commands=commands, author=self._caller.author)
        self._since_us = stagings.scheduler.now_us()
        if proposal.needed_version > stagings.backend.store.cluster_version:
            self._error = stagings.backend.upgrade_needed(proposal.needed_version)
        if self._error is not None:
            self.give_up(self._error)
        else:
            self._update()

    def close(self) -> None:
        """Drop the staging. A proposal that is waiting for its result is still executed."""
        if self._proposal is None:
            self._end()
        self.is_kept = False

    def give_up(self, error: Error) -> None:
        """Drop the staging, and make this error the outcome of its proposal."""
        self._error = self._error or error
        self._end()
        if self._take_proposal() is not None:
            self._caller.failed(self._error)

    # Turns

    def _update(self) -> None:
        """Account for a change of the queue."""
        stagings, queue = self._stagings, self._queue
        streamed_bytes = 0 if self._is_over else queue.sealable_bytes - self._freed_bytes
        held_bytes = 0 if self._is_over else queue.loose_bytes
        stagings.memory.streamed_bytes += streamed_bytes - self._streamed_bytes
        stagings.memory.take(held_bytes - self.held_bytes)
        self._streamed_bytes, self.held_bytes = streamed_bytes, held_bytes
        is_full = len(queue.pieces) >= min(PIECES_QUEUED_MAX, stagings.share_bytes // PIECE_BYTES)
        if is_full != self.is_full:
            self.is_full = is_full
            self._caller.note_back_pressure()
        self.schedule()

    def schedule(self) -> None:
        """Ask for a turn if anything can be submitted."""
        if self._can_stage or self._can_propose:
            self._stagings.scheduler.schedule(self._caller.account, self._take_turn)

    @property
    def _can_stage(self) -> bool:
        if self._in_flight and self._stagings.pieces_in_flight >= PIECES_IN_FLIGHT_MAX:
            return False
        return bool(self._queue.pieces) or self._unsealed_bytes >= self._stagings.share_bytes

    @property
    def _can_propose(self) -> bool:
        return self._proposal is not None and not (self._is_proposed or self._in_flight or self._queue.pieces)

    def _take_turn(self) -> None:
        guarded(self, self._advance)

    def _advance(self) -> None:
        if not (self._can_stage or self._can_propose):
            return
        scheduler, account, pieces = self._stagings.scheduler, self._caller.account, self._queue.pieces
        refusal = self._stagings.backend.refusal()
        if isinstance(refusal, Busy):  # Stagings are throttled anyway.
            refusal = NotApplied(refusal.reason) if refusal.reason is Reason.DISK_FULL else None
        if refusal is not None:  # If this server was suspended, the file may be old.
            self.give_up(refusal)
        elif self._proposal is not None and self._can_propose:
            self._is_proposed = True
            self._submit(self._final_proposals(self._proposal), commands=len(self._proposal.commands))
        else:
            budget = scheduler.budget(account)
            while self._can_stage and account.cost < budget:
                piece = pieces.popleft() if pieces else _NO_PIECE
                account.cost += max(len(piece.data) // REPLICATED_BYTES_PER_COST, BUDGET_MIN)
                self._stage(piece)
            scheduler.end_turn(account)
            self._update()

    def _stage(self, piece: QueuedPiece) -> None:
        stagings = self._stagings
        proposals = [Proposal((StagePiece(self._number, piece.data),))] if piece.data else []
        freed_bytes = 0 if piece.command is None else len(piece.data)  # Without blobs, they are the store's concern.
        if stagings.has_blobs:
            self._unsealed_bytes += freed_bytes
            freed_bytes = 0
            if piece.is_last or self._unsealed_bytes >= min(stagings.blob_bytes, stagings.share_bytes):
                freed_bytes, self._unsealed_bytes = self._unsealed_bytes, 0
                proposals.append(Proposal((SealStaging(self._number, freed_bytes),)))
        self._is_staged = True
        self._in_flight.append((piece._replace(data=b""), freed_bytes))
        stagings.pieces_in_flight += 1
        self._submit(proposals, content_bytes=len(piece.data))

    def _final_proposals(self, proposal: Proposal) -> list[Proposal]:
        if self._over_quota is not None:
            return [Proposal((self._over_quota,), proposal.once, author=proposal.author)]
        if self._is_over:  # The store denies it, or finds that this staging doesn't exist.
            return [attrs.evolve(proposal, staged=Staged(next(self._stagings.numbers), (0,) * len(proposal.commands)))]
        sizes = tuple(self._queue.sizes)
        if self.is_kept:
            copy = CopyStaging(self._number, next(self._stagings.numbers))
            return [Proposal((copy,)), attrs.evolve(proposal, staged=Staged(copy.target, sizes))]
        return [attrs.evolve(proposal, staged=Staged(self._number, sizes))]

    def _submit(self, proposals: Sequence[Proposal], *, commands: int = 0, content_bytes: int = 0) -> None:
        batch = self._stagings.new_batch()
        batch.add(self, proposals, commands, content_bytes)
        self._stagings.backend.submit_bulk(batch)

    # Outcomes

    @property
    def address(self) -> str:
        """The IP address of the client."""
        return self._caller.address

    def applied(self, proposals: Sequence[Proposal], results: Sequence[Result]) -> None:
        """Continue after a piece, or pass the result of the proposal on."""
        if self._is_proposed:
            staged = proposals[-1].staged
            if staged is not None and staged.number == self._number:
                self._is_staged = False
            if not self.is_kept:
                self._end()
            if (proposal := self._take_proposal()) is not None:
                self._caller.applied((proposal,), (results[-1],))
            return
        piece = self._complete_piece()
        session = self._stagings.backend.session
        self._session = self._session or session
        if self._is_over:
            self.schedule()
        elif self._session != session:  # Below cluster version 2, the store couldn't tell that pieces are missing.
            self.give_up(STAGING_LOST)
        else:
            self._end_if_hopeless(piece)
            self._update()

    def _end_if_hopeless(self, piece: QueuedPiece) -> None:
        """Check a piece that has just been applied: the store has all changes from before its request began."""
        store, command = self._stagings.backend.store, piece.command
        if command is None or max(piece.size, self._queue.sealable_bytes) <= UNCHECKED_BYTES_MAX:
            return
        if is_denied(store, self._caller.author, command):
            self._end()
        elif self._stagings.has_blobs and exceeds_quota(
            store, command, piece.size, is_in_transaction=self._is_transaction
        ):
            self._over_quota = RefuseOverQuota(command.name)
            self._end()

    def failed(self, error: Error) -> None:
        """Give up. Whatever became of a piece, the proposal wasn't applied if it was never submitted."""
        if not self._is_proposed:
            self._complete_piece()
            if isinstance(error, OutcomeUnknown):
                error = NotApplied(error.reason, error.details, error.waited_seconds)
        self.give_up(error)

    def crashed(self, error: Exception) -> None:
        """Give up, and close the client's connection."""
        self._proposal = None
        self._end()
        self._caller.crashed(error)

    def _complete_piece(self) -> QueuedPiece:
        piece, freed_bytes = self._in_flight.popleft()
        self._freed_bytes += freed_bytes
        self._stagings.pieces_in_flight -= 1
        return piece

    def _take_proposal(self) -> Proposal | None:
        """Return the proposal that the client is waiting for, if any, now that it has an outcome."""
        proposal, self._proposal, self._is_proposed = self._proposal, None, False
        if proposal is not None:
            self._stagings.backend.answer_times.big_changes.add(1, self._stagings.scheduler.now_us() - self._since_us)
        return proposal

    def _end(self) -> None:
        """Discard the content, here and in the store."""
        stagings = self._stagings
        self._is_over = True
        self._queue.clear()
        self._unsealed_bytes = 0
        stagings.unfinished.pop(self, None)
        self._update()
        if self._is_staged:
            self._is_staged = False
            batch = stagings.new_batch()
            batch.proposals.append(Proposal((DropStaging(self._number),)))
            stagings.backend.submit_bulk(batch)
