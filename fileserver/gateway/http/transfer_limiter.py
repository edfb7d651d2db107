"""Limits how many uploads and downloads run at once. The others wait, with their content in the kernel or the client.

Each direction has its own slots, because a client that copies feeds its uploads from its downloads. So has each size,
so that thumbnails don't wait behind videos.
"""

from __future__ import annotations

import resource
from collections import OrderedDict
from collections.abc import Callable
from typing import Final, NamedTuple, Self, TypeAlias

from fileserver.host.process import memory_shares
from fileserver.host.process.free_memory import usable_bytes

Grant: TypeAlias = Callable[[], object]
"""Identifies a waiting transfer, and tells it that it has a slot now."""

_SLOTS_MIN: Final = 16


class TransferLimiter:
    """A number of slots, of which a user may hold half. Users take turns, and each one's transfers keep their order."""

    def __init__(self, kind: str, slots: int, waiting_max: int) -> None:
        self.kind: Final = kind
        self.waiting_count = 0
        self._waiting_max: Final = waiting_max
        self._free = slots
        self._per_user: Final = slots // 2
        self._held: Final[dict[str, int]] = {}
        self._queues: Final[dict[str, OrderedDict[Grant, None]]] = {}  # The user whose turn is next comes first.

    def try_take(self, user: str) -> bool:
        """Take a slot if there is one now. That overtakes nobody, since `give_back` passes slots on directly."""
        held = self._held.get(user, 0)
        if not self._free or held >= self._per_user:
            return False
        self._free -= 1
        self._held[user] = held + 1
        return True

    def give_back(self, user: str) -> None:
        """Free a slot, and pass it on if somebody can use it."""
        self._free += 1
        self._held[user] -= 1
        if not self._held[user]:
            del self._held[user]
        for other in self._queues:
            if self.try_take(other):
                self._grant_to(other)
                return

    def try_queue(self, user: str, grant: Grant) -> bool:
        """Join the queue, unless the user has more than a fair share of it."""
        own_count = len(self._queues.get(user, ()))
        if own_count >= self._waiting_max - self.waiting_count:
            return False
        self._queues.setdefault(user, OrderedDict())[grant] = None
        self.waiting_count += 1
        return True

    def leave_queue(self, user: str, grant: Grant) -> None:
        """Stop waiting for a slot that hasn't been granted."""
        queue = self._queues[user]
        del queue[grant]
        self.waiting_count -= 1
        if not queue:
            del self._queues[user]

    def has_waiters_of(self, user: str) -> bool:
        """Return whether any transfer of a user waits."""
        return user in self._queues

    def has_waiters_besides(self, user: str) -> bool:
        """Return whether another user waits who could use a slot of this one."""
        others = (other for other in self._queues if other != user)
        return any(self._held.get(other, 0) < self._per_user for other in others)

    def _grant_to(self, user: str) -> None:
        queue = self._queues.pop(user)
        grant, _ = queue.popitem(last=False)
        self.waiting_count -= 1
        if queue:
            self._queues[user] = queue  # The user's next turn comes after those of all others.
        grant()


class TransferLimiters(NamedTuple):
    """The slots of a process."""

    large_uploads: TransferLimiter
    medium_uploads: TransferLimiter
    large_downloads: TransferLimiter
    medium_downloads: TransferLimiter

    @classmethod
    def for_memory(cls, memory_bytes: int = 0) -> Self:
        """Return the limiters for a machine of this size; by default, for this one."""
        memory_bytes = memory_bytes or usable_bytes()
        files_max, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        waiting_max = memory_shares.GATEWAY_QUEUED_TRANSFERS.of(memory_bytes)

        def limiter(kind: str, share: memory_shares.Share) -> TransferLimiter:
            slots = min(share.of(memory_bytes), files_max // 2)
            return TransferLimiter(kind, max(slots, _SLOTS_MIN), waiting_max)

        medium = memory_shares.GATEWAY_MEDIUM_TRANSFERS
        large = memory_shares.GATEWAY_LARGE_TRANSFERS
        is_large_machine = memory_bytes >= memory_shares.LARGE_MACHINE_BYTES
        large_upload = large if is_large_machine else memory_shares.GATEWAY_LARGE_UPLOADS_IF_SMALL
        return cls(
            large_uploads=limiter("large_upload", large_upload),
            medium_uploads=limiter("medium_upload", medium),
            large_downloads=limiter("large_download", large),
            medium_downloads=limiter("medium_download", medium),
        )
