"""Locks and elections for blocking programs: a thread renews the lock."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Final, Generic, NamedTuple, TypeVar

from fileserver.client.callers import current_job
from fileserver.client.core.driver import run
from fileserver.client.errors import ClientError, LockLostError
from fileserver.client.guesses.unused_locks import NeedsBlock
from fileserver.client.locks.contender import Contender
from fileserver.client.locks.election import Observer
from fileserver.client.locks.holding import Holding
from fileserver.client.locks.reentry import record_owner, refuse_reentry
from fileserver.client.results import Leader
from fileserver.client.streaming.single_reader import SingleReader
from fileserver.client.watches.following import Following

HeldT = TypeVar("HeldT", bound="BaseHeldLock")


class BaseHeldLock:
    """What the holder of a lock can find out without waiting, for both clients."""

    def __init__(self, holding: Holding) -> None:
        self.version = holding.lock_file.version
        """A fencing token: higher than that of everybody who has held the lock before."""
        self._holding = holding

    @property
    def seconds_left(self) -> float:
        """For how long the lock is held even if it can't be renewed; 0 if it was lost."""
        return self._holding.seconds_left

    @property
    def is_held(self) -> bool:
        """Whether the lock is still held."""
        return self.seconds_left > 0

    def check(self) -> None:
        """Raise LockLostError if the lock was lost."""
        self._holding.check()


class HeldLock(BaseHeldLock):
    """A lock that this process holds until it is released or lost."""

    def __init__(self, holding: Holding) -> None:
        """Begin to renew the lock."""
        super().__init__(holding)
        self._is_released = False
        self._renewals = holding.driver.spawn(holding.keep, f"lock {holding.lock_file.name.decode()}")

    def release(self) -> None:
        """Let others have the lock. Raises LockLostError if it was lost before."""
        if self._holding.origin.is_inherited or self._is_released:
            return
        if sys.is_finalizing():  # Python is closing a generator. Threads no longer run, and imports fail.
            with suppress(Exception):
                run(self._holding.give_up())
            return
        self._holding.stop()
        run(self._renewals.join())
        run(self._holding.release())
        self._is_released = True


class _OpenBlock(NamedTuple, Generic[HeldT]):
    owner: int
    held: HeldT


class OpenBlocks(Generic[HeldT]):
    """The ``with`` statements of one lock object that haven't ended, by the thread or task that began them."""

    def __init__(self) -> None:
        self._blocks: Final[list[_OpenBlock[HeldT]]] = []

    def add(self, owner: int, held: HeldT) -> None:
        """Note that a block has begun. One that has released the lock early can contain another."""
        self._blocks.append(_OpenBlock(owner, held))

    def end(self, owner: int) -> tuple[HeldT, bool]:
        """Return the lock of the block that is ending, and whether the same owner began it.

        Generators and exit stacks can end a block elsewhere. If it is then unclear which one, take one that no longer
        holds the lock, so that a block that still runs never loses it.
        """
        block = self._ending_block(owner)
        self._blocks.remove(block)
        return block.held, block.owner == owner

    def ending(self, owner: int) -> HeldT:
        """Return the lock that `end` would, but leave its block open."""
        return self._ending_block(owner).held

    def discard(self, held: HeldT) -> None:
        """Forget the block of a lock."""
        for block in self._blocks.copy():
            if block.held is held:
                self._blocks.remove(block)

    def _ending_block(self, owner: int) -> _OpenBlock[HeldT]:
        newest_first = self._blocks[::-1]
        if not newest_first:
            raise RuntimeError("this lock's block has already ended")
        for block in newest_first:
            if block.owner == owner:
                return block
        for block in newest_first:
            if not block.held.is_held:
                return block
        return newest_first[0]


class Lock(NeedsBlock):
    """A lock or a candidacy to use in ``with`` statements, also of several threads."""

    def __init__(self, new_contender: Callable[[], Contender]) -> None:
        self._new_contender = new_contender
        self._blocks = OpenBlocks[HeldLock]()

    def __enter__(self) -> HeldLock:
        self._was_used = True
        contender = self._new_contender()
        owner = current_job()
        refuse_reentry(owner, contender)
        holding = None
        try:
            holding = run(contender.acquire())
            if holding is None or contender.is_stopped:
                raise ClientError("the client was closed during the wait for the lock")
            record_owner(owner, holding)
            held = HeldLock(holding)
            self._blocks.add(threading.get_ident(), held)
        except BaseException:  # The block won't begin, so nothing else would stop the renewals.
            if holding is not None:
                _abandon(holding)
            raise
        return held

    def __exit__(self, _kind: object, error: BaseException | None, _trace: object) -> None:
        held = None
        try:
            held = self._blocks.ending(threading.get_ident())
            self._blocks.discard(held)
            held.release()
        except LockLostError:
            if error is None:
                raise
        except BaseException:  # A signal may have come before the renewals were stopped.
            if held is None:
                held = self._blocks.ending(threading.get_ident())
            self._blocks.discard(held)
            _abandon(held._holding)  # noqa: SLF001 - the class is in this module
            raise


def _abandon(holding: Holding) -> None:
    """Stop renewing a lock, and try to release it. If that fails, it expires."""
    holding.stop()
    with suppress(ClientError):
        run(holding.release())


class LeaderWatch(Following, Iterator[Leader | None]):
    """An iterator over the leaders of an election. It ends when it is closed, which another thread may do."""

    def __init__(self, observer: Observer) -> None:
        """Begin to watch. Raises NotAppliedError if no server can be reached, and BadRequestError."""
        super().__init__(observer.close)
        self._core = observer
        self._reader = SingleReader(observer.driver, "watch")
        run(observer.start())

    def __next__(self) -> Leader | None:
        with self._reader:
            if not run(self._core.advance()):
                raise StopIteration
            return self._core.leader
