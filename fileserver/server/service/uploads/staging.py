"""Proposals with large content, which goes ahead of them while it arrives.

A large file in one log entry would hold up heartbeats and everyone else's changes. So its content is cut into blobs.
A small `StageBlob` command promises each (:mod:`fileserver.store.tables.staging_table`), and the backend then brings
its bytes to a majority. Small content that comes with it goes through the log, in `StagePiece` commands. The client is
charged for each piece, and has to wait while several are queued. The proposal itself follows when all of that is done,
and names the blobs. If anything fails, a `DropStaging` frees them, and the rest of the content is discarded.

Content is also discarded if it lacks the permission for its file or exceeds a quota. The refusal still comes from the
log, since the request may repeat one that has succeeded, and a delayed copy of it must not succeed later.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import Enum, auto
from functools import partial
from itertools import count
from typing import Final

import attrs

from fileserver.model.commands import (
    DECLARATIONS,
    Command,
    CopyStaging,
    DropStaging,
    Proposal,
    RefuseOverQuota,
    Result,
    StageBlob,
    Staged,
)
from fileserver.model.content.blobs import BLOB_BYTES_MAX, BlobId, BlobIds
from fileserver.model.content.contents import PIECE_BYTES
from fileserver.model.errors import MEMORY_SHORTAGES, STAGING_LOST, Busy, Error, NotApplied, OutcomeUnknown, Reason
from fileserver.server.service.backend import Backend
from fileserver.server.service.batches import ChangeBatch
from fileserver.server.service.caller import Caller, guarded
from fileserver.server.service.scheduler import BLOB_BYTES_PER_COST, BUDGET_MIN, REPLICATED_BYTES_PER_COST, Scheduler
from fileserver.server.service.uploads.early_refusal import competing_bytes, exceeds_quota, is_denied
from fileserver.server.service.uploads.piece_queue import PiecePipeline, QueuedPiece, Step, without_content
from fileserver.server.service.uploads.staging_memory import StagingMemory
from fileserver.store.tables.staging_table import IDLE_SECONDS

PIECES_IN_FLIGHT_MAX: Final = 16
"""For all stagings together, except that each may always have one."""
PIECES_QUEUED_MAX: Final = 8
"""For each staging. Its client has to wait then."""
TRAVELLING_BYTES_MAX: Final = 32 << 20
"""For all stagings together: enough to keep distant servers busy, and too little to throttle the log."""
RECHECKED_BLOBS: Final = 8
"""A blob is replicated with the last few, so that one majority has them all. Longer stagings ask again at the end."""
UNSEALED_US_MAX: Final = IDLE_SECONDS * 1_000_000 // 4
"""The pieces of a slow client become a smaller blob after this long, so that the store sees progress."""
UNCHECKED_BYTES_MAX: Final = BLOB_BYTES_MAX
"""Stagings up to this size are staged even if they are likely to be refused, unless many share a quota."""

NO_ROOM: Final = NotApplied(Reason.DISK_FULL)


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
    travelling_bytes: int = attrs.field(default=0, init=False)
    waiting: dict[Staging, int] = attrs.field(factory=dict, init=False)
    """The stagings with a blob that may not travel yet, in order, and the blob's size."""
    unfinished: dict[Staging, None] = attrs.field(factory=dict, init=False)
    """The unfinished ones, in the order in which they began."""
    numbers: count[int] = attrs.field(factory=lambda: count(1), init=False)

    def open(
        self, caller: Caller, *, is_transaction: bool = False, is_reusable: bool = False, is_relayed: bool = False
    ) -> Staging:
        """Begin a staging. If it ``is_reusable``, several proposals can use it in turn."""
        pieces = PiecePipeline(next(self.numbers), self.memory)
        staging = Staging(self, caller, pieces, is_transaction, is_relayed, is_reusable)
        self.unfinished[staging] = None
        return staging

    @property
    def share_bytes(self) -> int:
        """How much each staging may leave unsealed now, and how much it may queue."""
        return max(self.memory.share_bytes(len(self.unfinished) or 1), PIECE_BYTES)

    @property
    def queued_pieces_max(self) -> int:
        """How many pieces each staging may queue now."""
        return min(PIECES_QUEUED_MAX, self.share_bytes // PIECE_BYTES)

    @property
    def may_go_on_restoring(self) -> bool:
        """Whether a restore is running, which excludes all other uploads, and there is memory left for it."""
        return self.backend.store.unfinished_import is not None and self.backend.has_memory_for_recovery()

    def end_travel(self, size_bytes: int) -> None:
        """Stop counting a blob, and let as many others go as there is room for."""
        self.travelling_bytes -= size_bytes
        room_bytes = TRAVELLING_BYTES_MAX - self.travelling_bytes
        while self.waiting and room_bytes > 0:
            staging = next(iter(self.waiting))
            room_bytes -= self.waiting.pop(staging)
            staging.schedule()

    def tick(self) -> None:
        """Let stagings seal their pieces if their share has shrunk while they wait for their clients."""
        for staging in self.unfinished:
            staging.schedule()


class _Phase(Enum):
    """Where the proposal of a staging is. A staging that is kept goes through the phases once for each proposal."""

    RECEIVING = auto()
    """The proposal hasn't arrived yet."""
    PACED = auto()
    """The proposal has small files, and waits until others have left the memory."""
    DRAINING = auto()
    """The proposal waits until all pieces have been applied, and all blobs replicated."""
    RECHECKING = auto()
    """The proposal waits until one majority has all blobs. Servers may have come and gone since the first."""
    READY = auto()
    """The proposal waits for its turn."""
    SUBMITTED = auto()
    """The proposal is in flight and no piece is, so the next outcome is the proposal's."""


@attrs.define(eq=False)
class Staging:
    """One staging. Its client calls `add_commands` and `add` as content arrives, and then `propose` or `close`.

    It is the recipient of its pieces' results, and then of the proposal's. Its content can be discarded in any phase,
    but the client learns why only as the outcome of its proposal, since it is still sending.
    """

    _stagings: Stagings
    _caller: Caller
    _pieces: PiecePipeline
    _is_transaction: bool
    _is_relayed: bool
    """Whether the content comes through the gateway."""
    is_reusable: bool
    """Whether it outlasts a proposal, until `close`."""
    is_full: bool = attrs.field(default=False, init=False)
    """Whether the client has to wait before it adds more. Its `note_back_pressure` is called when this changes."""
    _phase: _Phase = attrs.field(default=_Phase.RECEIVING, init=False)
    _proposal: Proposal | None = attrs.field(default=None, init=False)
    """Set while the client waits for its result."""
    _since_us: int = attrs.field(default=0, init=False)
    """When the proposal arrived or, before that, the first unsealed piece."""
    _session: int = attrs.field(default=0, init=False)
    _error: Error | None = attrs.field(default=None, init=False)
    """Why no proposal can be submitted."""
    _over_quota: RefuseOverQuota | None = attrs.field(default=None, init=False)
    """Takes the place of the proposal in the log."""
    _blobs: list[BlobId] = attrs.field(factory=list, init=False)
    _first_target: bytes = attrs.field(default=b"", init=False)
    """The name of the file that the first blob belongs to."""
    _reserved: tuple[bytes, int] | None = attrs.field(default=None, init=False)
    """The name and size that were last checked against the reservations of other stagings."""

    # For the client

    @property
    def room_bytes(self) -> int:
        """How much to `add` next: as much as leaves the staging short of full, but at least one piece."""
        return max(self._stagings.queued_pieces_max - len(self._pieces.queue.pieces) - 1, 1) * PIECE_BYTES

    @property
    def held_bytes(self) -> int:
        """How much of the content is never sealed."""
        return self._pieces.held_bytes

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
        if not self._pieces.is_discarded:
            self._pieces.queue.add_commands(commands, announced_bytes)
            self._update()

    def add(self, data: bytes) -> None:
        """Add to the content of the last command."""
        if not self._pieces.is_discarded:
            self._pieces.queue.add(data)
            self._update()

    def propose(self, proposal: Proposal) -> None:
        """Execute a proposal with the content. The client gets the outcome as from `Service.propose`."""
        stagings = self._stagings
        self.add_commands(proposal.commands)
        self._pieces.queue.end_content()
        commands = tuple(map(without_content, proposal.commands))
        self._proposal = attrs.evolve(proposal, commands=commands, author=self._caller.author)
        if self._caller.keeps_access:
            self._proposal.keeps_access = True
        if commands and DECLARATIONS[type(commands[0])].event:
            self._proposal.address = self._caller.address
        self._phase = _Phase.DRAINING
        self._since_us = stagings.scheduler.now_us()
        self._error = stagings.backend.upgrade_needed(proposal) or self._error
        if self._error is not None:
            self.give_up(self._error)
            return
        if stagings.backend.pacer.delays(self._pieces.queue.sizes, self._end_pacing):
            self._phase = _Phase.PACED
        self._update()

    def _end_pacing(self) -> None:
        if self._phase is _Phase.PACED and self._proposal is not None:
            self._phase = _Phase.DRAINING
            self.schedule()

    def close(self) -> None:
        """Drop the staging. A proposal that is waiting for its result is still executed."""
        if self._proposal is None:
            self._end()
        self.is_reusable = False

    def give_up(self, error: Error) -> None:
        """Drop the staging, and make this error the outcome of its proposal."""
        self._error = self._error or error
        self._end()
        if self._take_proposal() is not None:
            self._caller.failed(self._error)

    # Turns

    def _update(self) -> None:
        """Account for a change of the queue."""
        self._pieces.count_memory()
        is_full = len(self._pieces.queue.pieces) >= self._stagings.queued_pieces_max
        if is_full != self.is_full:
            self.is_full = is_full
            self._caller.note_back_pressure()
        self.schedule()

    def schedule(self) -> None:
        """Ask for a turn if anything can be submitted."""
        if self._can_stage or self._can_propose:
            self._stagings.scheduler.schedule(self._caller.account, self._take_turn)

    @property
    def _blob_bytes(self) -> int:
        is_slow = self._stagings.scheduler.now_us() - self._since_us >= UNSEALED_US_MAX
        return 1 if is_slow else min(self._stagings.blob_bytes, self._stagings.share_bytes)

    @property
    def _can_stage(self) -> bool:
        stagings = self._stagings
        pieces = self._pieces
        if pieces.in_flight and stagings.pieces_in_flight >= PIECES_IN_FLIGHT_MAX:
            return False
        if not pieces.has_blob(self._blob_bytes):
            return bool(pieces.queue.pieces) and pieces.unsealed_bytes + pieces.travelling_bytes < stagings.share_bytes
        if stagings.travelling_bytes >= TRAVELLING_BYTES_MAX:
            stagings.waiting.setdefault(self, pieces.unsealed_bytes)
            return False
        return True

    @property
    def _can_propose(self) -> bool:
        pieces = self._pieces
        if self._phase not in (_Phase.DRAINING, _Phase.READY) or pieces.in_flight:
            return False
        return pieces.is_discarded or not (pieces.queue.pieces or pieces.unsealed or pieces.travelling_bytes)

    def _take_turn(self) -> None:
        guarded(self, self._advance)

    def _advance(self) -> None:
        if not (self._can_stage or self._can_propose):
            return
        stagings = self._stagings
        scheduler = stagings.scheduler
        account = self._caller.account
        refusal = stagings.backend.refusal()
        if isinstance(refusal, Busy):  # Stagings are throttled anyway.
            refusal = NotApplied(refusal.reason) if refusal.reason is Reason.DISK_FULL else None
        elif isinstance(refusal, NotApplied) and refusal.reason in MEMORY_SHORTAGES and stagings.may_go_on_restoring:
            refusal = None
        if refusal is not None:  # If this server was suspended, the file may be old.
            self.give_up(refusal)
        elif self._proposal is not None and self._can_propose:
            self._propose(self._proposal)
        else:
            budget = scheduler.budget(account)
            while account.cost < budget and self._can_stage:
                account.cost += self._stage(budget - account.cost)
            scheduler.end_turn(account)
            self._update()

    def _stage(self, budget: int) -> int:
        """Take the next step, and return its cost."""
        stagings = self._stagings
        pieces = self._pieces
        if pieces.has_blob(self._blob_bytes):
            stagings.waiting.pop(self, None)
            stagings.travelling_bytes += pieces.unsealed_bytes
            stagings.pieces_in_flight += 1
            if not pieces.are_in_store:
                stagings.backend.send_ahead(pieces.number, [piece.data for piece in pieces.unsealed])
            # An upload that is going to be refused anyway mustn't use up somebody's quota meanwhile.
            self._submit([pieces.promise(reserves=not self._is_hopeless(pieces.unsealed[-1]))])
            return BUDGET_MIN
        if self._phase is _Phase.RECEIVING and not pieces.unsealed:
            self._since_us = stagings.scheduler.now_us()
        unsealed_bytes_max = min(self._blob_bytes, stagings.share_bytes - pieces.travelling_bytes)
        if size_bytes := pieces.gather(min(unsealed_bytes_max - pieces.unsealed_bytes, budget * BLOB_BYTES_PER_COST)):
            return size_bytes // BLOB_BYTES_PER_COST
        proposal, size_bytes = pieces.log_piece()
        stagings.pieces_in_flight += 1
        self._submit([proposal], content_bytes=size_bytes)
        return max(size_bytes // REPLICATED_BYTES_PER_COST, BUDGET_MIN)

    def _propose(self, proposal: Proposal) -> None:
        blobs = () if self._pieces.is_discarded else tuple(self._blobs)
        if self._phase is _Phase.DRAINING and len(blobs) > RECHECKED_BLOBS:
            self._phase = _Phase.RECHECKING
            self._stagings.backend.replicate(blobs, partial(guarded, self, self._rechecked))
        else:
            self._phase = _Phase.SUBMITTED
            self._submit(self._final_proposals(proposal), commands=len(proposal.commands), blobs=blobs)

    def _final_proposals(self, proposal: Proposal) -> list[Proposal]:
        if self._over_quota is not None:
            return [Proposal((self._over_quota,), proposal.once, author=proposal.author)]
        if self._pieces.is_discarded:  # The store denies it, or finds that this staging doesn't exist.
            return [attrs.evolve(proposal, staged=Staged(next(self._stagings.numbers), (0,) * len(proposal.commands)))]
        sizes = tuple(self._pieces.queue.sizes)
        if self.is_reusable:
            copy = CopyStaging(self._pieces.number, next(self._stagings.numbers))
            return [Proposal((copy,)), attrs.evolve(proposal, staged=Staged(copy.target, sizes))]
        return [attrs.evolve(proposal, staged=Staged(self._pieces.number, sizes))]

    def _submit(
        self, proposals: Sequence[Proposal], *, commands: int = 0, content_bytes: int = 0, blobs: BlobIds = ()
    ) -> None:
        batch = self._stagings.new_batch()
        batch.add(self, proposals, commands, content_bytes)
        batch.blobs = blobs
        self._stagings.backend.submit_bulk(batch)

    # Outcomes

    @property
    def address(self) -> str:
        """The IP address of the client."""
        return self._caller.address

    def applied(self, proposals: Sequence[Proposal], results: Sequence[Result]) -> None:
        """Continue after a piece, or pass the result of the proposal on."""
        if self._phase is _Phase.SUBMITTED:
            staged = proposals[-1].staged
            if staged is not None and staged.number == self._pieces.number:
                self._pieces.are_in_store = False
            if not self.is_reusable:
                self._end()
            if (proposal := self._take_proposal()) is not None:
                self._caller.applied((proposal,), (results[-1],))
            return
        step = self._complete_step()
        session = self._stagings.backend.session
        self._session = self._session or session
        if not self._pieces.is_discarded and self._session != session:
            self.give_up(STAGING_LOST)
        if not self._pieces.is_discarded:
            self._refuse_early(step.piece)
        command = proposals[0].commands[0]
        if isinstance(command, StageBlob):
            self._send_blob(command, results[0], step)
        self._update()

    def _send_blob(self, command: StageBlob, number: Result, step: Step) -> None:
        backend = self._stagings.backend
        if self._pieces.is_discarded:
            self._end_travel(command.size)
            return
        assert isinstance(number, int), "the blob is valid"
        self._blobs.append(BlobId(number, command.size, command.checksum))
        # The gateway reads large files from the disk by itself, so caching them would only take fresh memory.
        is_read_directly = self._is_relayed and step.piece.size > BLOB_BYTES_MAX
        # Nothing suggests that a restore, or the many large files of one transaction, will be read soon.
        self._first_target = self._first_target or command.target
        is_bulk = backend.store.unfinished_import is not None or command.target != self._first_target
        backend.keep(self._blobs[-1], step.blocks, caches=not (is_read_directly or is_bulk))
        backend.replicate(tuple(self._blobs[-RECHECKED_BLOBS:]), partial(guarded, self, self._replicated, command.size))

    def _replicated(self, size_bytes: int, error: Error | None) -> None:
        self._end_travel(size_bytes)
        if error is not None and not self._pieces.is_discarded:
            self.give_up(error)
        self._update()

    def _end_travel(self, size_bytes: int) -> None:
        self._pieces.end_travel(size_bytes)
        self._stagings.end_travel(size_bytes)

    def _rechecked(self, error: Error | None) -> None:
        if self._phase is _Phase.RECHECKING and error is not None:
            self.give_up(error)
        elif self._phase is _Phase.RECHECKING:
            self._phase = _Phase.READY
            self.schedule()

    def _is_hopeless(self, piece: QueuedPiece) -> bool:
        store = self._stagings.backend.store
        command = piece.command
        assert command is not None, "it belongs to a blob"
        is_too_large = exceeds_quota(store, command, piece.size, is_in_transaction=self._is_transaction)
        return is_too_large or is_denied(store, self._caller.author, command)

    def _refuse_early(self, piece: QueuedPiece) -> None:
        """Check a piece that has just been applied: the store has all changes from before its request began."""
        store = self._stagings.backend.store
        command = piece.command
        if command is None:
            return
        # Other uploads count only when this one reserves more, or two could refuse each other.
        has_grown = self._reserved != (command.name, piece.size)
        own = (self._session, self._pieces.number) if has_grown else None
        self._reserved = (command.name, piece.size)
        # Only transactions can stay open with little content, and many of them add up.
        competing = competing_bytes(store, command.name, own) if own and self._is_transaction else 0
        if max(piece.size, self._pieces.queue.sealable_bytes, competing) <= UNCHECKED_BYTES_MAX:
            return
        if is_denied(store, self._caller.author, command):
            self._end()
        elif exceeds_quota(store, command, piece.size, is_in_transaction=self._is_transaction, staging=own):
            self._over_quota = RefuseOverQuota(command.name)
            self._end()

    def failed(self, error: Error) -> None:
        """Give up. Whatever became of a piece, the proposal wasn't applied if it was never submitted."""
        if self._phase is not _Phase.SUBMITTED:
            self._end_travel(sum(map(len, self._complete_step().blocks)))
            if isinstance(error, OutcomeUnknown):
                error = NotApplied(error.reason, error.details, error.waited_seconds)
        self.give_up(error)

    def crashed(self, error: Exception) -> None:
        """Give up, and close the client's connection."""
        self._proposal = None
        if self._phase is not _Phase.SUBMITTED:  # Otherwise the outcome that is due still has to be recognized.
            self._phase = _Phase.RECEIVING
        self._end()
        self._caller.crashed(error)

    def _complete_step(self) -> Step:
        self._stagings.pieces_in_flight -= 1
        return self._pieces.in_flight.popleft()

    def _take_proposal(self) -> Proposal | None:
        """Return the proposal that the client is waiting for, if any, now that it has an outcome."""
        proposal = self._proposal
        self._proposal = None
        self._phase = _Phase.RECEIVING
        if proposal is not None:
            self._stagings.backend.answer_times.big_changes.add(1, self._stagings.scheduler.now_us() - self._since_us)
        return proposal

    def _end(self) -> None:
        """Discard the content, here and in the store."""
        stagings = self._stagings
        pieces = self._pieces
        pieces.discard()
        stagings.unfinished.pop(self, None)
        stagings.waiting.pop(self, None)
        self._update()
        if pieces.are_in_store:
            pieces.are_in_store = False
            batch = stagings.new_batch()
            batch.proposals.append(Proposal((DropStaging(self._pieces.number),)))
            stagings.backend.submit_bulk(batch)
