"""What the service needs from whatever orders the changes: a cluster, or a server that runs alone."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Protocol, TypeAlias

from fileserver.model.admin import ChangeMembers, Compare, MoveLeader
from fileserver.model.commands import Proposal
from fileserver.model.content.blobs import BlobId, BlobIds, Extent
from fileserver.model.errors import Error
from fileserver.server.service.accounting.answer_times import AnswerTimes
from fileserver.server.service.batches import ChangeBatch, QueryBatch
from fileserver.server.service.write_pacer import WritePacer
from fileserver.store.store import Store

ClockCallback: TypeAlias = Callable[[Error | None], None]
Load: TypeAlias = Callable[[Extent, Callable[[list[bytes] | None], None]], None]
"""Gets the bytes of an extent that isn't in memory, and calls back later: with its pieces, or None if it can't."""


class Backend(Protocol):
    """Executes batches. All methods return at once.

    A backend completes batches in its own turns, or wakes the event loop afterwards, so that the replies are sent.
    """

    @property
    def store(self) -> Store:
        """The store, for reading only. It stays the same object."""

    @property
    def answer_times(self) -> AnswerTimes:
        """How long requests have taken."""

    @property
    def pacer(self) -> WritePacer:
        """Delays writes of small files while sealing is behind."""

    @property
    def session(self) -> int:
        """The session that stagings belong to. When it ends, the store drops their pieces."""

    def submit(self, batch: ChangeBatch) -> None:
        """Execute the proposals, then complete the batch."""

    def submit_bulk(self, batch: ChangeBatch) -> None:
        """Execute a step of a staging, after all earlier steps. Other batches may overtake it."""

    def send_ahead(self, staging: int, blocks: Sequence[bytes]) -> None:
        """Begin to replicate the blob that a staging's first step is about to promise, if that saves time."""

    def keep(self, blob_id: BlobId, blocks: Sequence[bytes], *, caches: bool = True) -> None:
        """Take the bytes of a blob that a step has just promised. If it ``caches``, they stay in memory once saved."""

    def replicate(self, ids: BlobIds, done: Callable[[Error | None], None]) -> None:
        """Call back, now or later, when a proposal may use these blobs, or with the reason why it can't."""

    def submit_slow(self, batch: ChangeBatch) -> None:
        """Execute proposals that may take long to apply, apart from any others. Other batches may overtake them."""

    def has_room(self, size_bytes: int) -> bool:
        """Return False if large content of this size is known not to fit."""

    def synchronize(self, batch: QueryBatch) -> None:
        """Complete the batch when its barrier has passed."""

    def load(self, extent: Extent, done: Callable[[list[bytes] | None], None]) -> None:
        """See `Load`."""

    def set_watching(self, is_watching: bool) -> None:
        """Note whether any client watches, so that the store has to get each change without delay."""

    def is_busy(self) -> bool:
        """Return whether any request is in flight, through this server or, as far as it can tell, through another."""

    def clock_us(self) -> int:
        """Return the cluster clock as this server extrapolates it; never less than the store's own."""

    def latest_date_us(self) -> int:
        """Return the present date, or the later one if it is in doubt."""

    def wait_for_clock(self, deadline_us: int, callback: ClockCallback) -> None:
        """Call back later, once the store's clock has reached the deadline, or with an error."""

    def refusal(self) -> Error | None:
        """Return why no change can be accepted now, if so: for example overload, or a full disk."""

    def has_memory_for_recovery(self) -> bool:
        """Return whether all servers can take reverts and restores, even if they refuse other changes for memory."""

    def refuses_kept_deletes(self) -> bool:
        """Return whether a server has too little memory for more kept versions of files on disk."""

    def allowance_left_bytes(self) -> int:
        """Return how much the store may grow by changes that add no content, if disks are full or nearly so."""

    def upgrade_needed(self, proposal: Proposal, /) -> Error | None:
        """Return an error if a proposal needs a higher cluster version than the one in use."""

    def administer(self, request: ChangeMembers | MoveLeader | Compare) -> Error | None:
        """Begin what an admin asks for, or return why that isn't possible."""

    def status(self) -> Mapping[str, object]:
        """Return the server's status, ready for JSON."""

    def directory_status(self) -> Mapping[str, object]:
        """Return the further fields that describe the server's directory, if it has one."""
