"""Makes ``flock`` and ``fcntl`` hold across machines.

The mount decides among its own processes (:mod:`~fileserver.mount.holdings`), and *claims* in the cluster at least what
they hold. Unlocking first saves all edits, and locking waits until the caches have caught up with the claim. So the
next holder sees all that the last one wrote. If an outage postpones that save, the claim *lingers* until the save is
done.

A SQLite commit locks and unlocks nine times. While no other machine wants a file, the mount therefore claims all of it
as ``CACHED``, and decides alone. It shrinks the claim once the locks stop changing, or another machine has asked.

SQLite's WAL mode shares memory through a file whose name ends in ``-shm``, which can't work between machines. Opening
such a file *takes* it: that is a claim on all of it until it is closed.
"""

from __future__ import annotations

import errno
import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final

import attrs

from fileserver.client.session import Driver, Flag, Task, expect
from fileserver.model.answers import Locks as Claims
from fileserver.model.commands import Proposal, SetLocks
from fileserver.model.errors import Reason
from fileserver.model.locks.file_locks import SPANS_MAX, Claim, Coverage, Mode, Span, conflict, encode_spans
from fileserver.model.queries import ListLocks
from fileserver.mount import holdings
from fileserver.mount.coherence import Coherence
from fileserver.mount.contents import NodeContents
from fileserver.mount.exclusion import Mutex
from fileserver.mount.holdings import FLOCK_START, LocalLocks, OwnedSpan
from fileserver.mount.interface import FileLock
from fileserver.mount.lease import LeaseHolder
from fileserver.mount.nodes import Node
from fileserver.mount.remote import Remote, RequestError, failure

_CACHED: Final = (Span(0, FLOCK_START + 1, Mode.CACHED),)
_TAKEN_END: Final = FLOCK_START + 2
_POLL_SECONDS: Final = 0.05
"""How often a mount looks whether its cached claim is wanted, or whether the lock that it waits for is free."""
_FIRST_POLL_SECONDS: Final = 0.002
_IDLE_SECONDS: Final = 0.5
"""How long a cached claim outlasts the last change of the locks."""
_RECALL_SECONDS: Final = 2.0
"""How long a call that mustn't block waits for another mount to shrink its cached claim. That mount may be dead."""
_CONTENDED_SECONDS: Final = 5.0
"""How long a file isn't cached after two machines have wanted it."""
_TURN_SECONDS: Final = 0.01
"""How long a contended file stays unlocked before a call that may block gets it again, so that others get a turn."""
_TAKE_SECONDS: Final = 0.5
"""How long opening waits for a taken file. The kernel tells the other mount of a close only after it has returned."""


@attrs.define(eq=False)
class _File:
    """A file that is locked, claimed or waited for."""

    node: Node
    mutex: Mutex
    """Held while the holdings, the takers or the claim change."""
    changed: Flag
    held: LocalLocks = ()
    takers: dict[int, Mode] = attrs.Factory(dict)
    """By handle."""
    lingering: tuple[Span, ...] = ()
    """What processes have held when they unlocked with postponed edits."""
    version: int = 0
    """When the claim was made."""
    used_at: float = -math.inf
    contended_at: float = -math.inf
    users: int = 0
    """The calls in progress."""
    shrinker: Task | None = None
    cleaner: Task | None = None
    """The last task of `Locks.unlock_soon`."""

    @property
    def needed(self) -> tuple[Span, ...]:
        """The smallest claim."""
        return _needed(self.held, self.takers, self.lingering)


@attrs.define(eq=False)
class Locks:
    """The locks of one mount. The methods raise OSError."""

    _driver: Driver
    _remote: Remote
    _coherence: Coherence
    _lease: LeaseHolder
    _contents: NodeContents
    _is_open: Callable[[int], bool]
    """Says whether the release of a handle is yet to begin."""
    _files: dict[int, _File] = attrs.field(factory=dict, init=False)
    """By identity."""
    _contended: dict[int, tuple[float, float]] = attrs.field(factory=dict, init=False)
    """When files that aren't in use were last contended and last used, by identity and oldest first."""

    @property
    def needs_lease(self) -> bool:
        """Whether anything is locked, claimed or waited for."""
        return bool(self._files)

    async def close(self) -> None:
        """Stop the background tasks. Releasing the lease frees the claims."""
        tasks = [task for file in self._files.values() for task in (file.shrinker, file.cleaner) if task is not None]
        for task in tasks:
            task.cancel()
        for task in tasks:
            await task.join()

    # Locking

    async def lock(
        self, node: Node, handle: int, lock: FileLock, *, waits: bool, is_interrupted: Callable[[], bool]
    ) -> None:
        """Take a lock. Raises EAGAIN if it is held and the caller doesn't wait, and EINTR."""
        new = OwnedSpan(lock.owner, holdings.span_of(lock), handle, lock.pid)
        with self._using(node) as file:
            if file.cleaner is not None:
                await file.cleaner.join()
            former = holdings.modes_within(file.held, new.owner, new.span)
            if lock.is_flock and lock.is_exclusive and former == {Mode.SHARED}:
                await self.unlock(node, lock)  # As on Linux. Two processes that upgrade would wait for each other.
                former = set()
            elif Mode.EXCLUSIVE in former and not lock.is_exclusive:
                await self._save_or_linger(file)
            if waits and not file.held and self._is_contended(file):
                await self._driver.sleep(max(file.used_at + _TURN_SECONDS - self._driver.now(), 0))
            await self._acquire(file, new, waits, is_interrupted)
            try:
                await self._coherence.catch_up(max(file.version, self._lease.resumed_version))
            except OSError:
                if not former:
                    self.unlock_soon(node, lock)
                raise

    async def _acquire(self, file: _File, new: OwnedSpan, waits: bool, is_interrupted: Callable[[], bool]) -> None:
        until = None if waits else self._driver.now() + _RECALL_SECONDS
        while not is_interrupted():
            async with file.mutex:
                local = holdings.obstacle(file.held, new.owner, new.span)
                if local is None and await self._grant(file, holdings.with_lock(file.held, new), file.takers):
                    return
            if local is None:
                remote = await self._wait_for_others(file, new.span, until, is_interrupted)
                if remote is not None:
                    raise failure(errno.EAGAIN)
            elif waits or not self._is_open(local.handle):
                # A close returns before the kernel releases the handle, and the program expects its lock to be free.
                # So even a non-blocking call waits for a release that is in progress.
                await file.changed.wait(_POLL_SECONDS)
            else:
                raise failure(errno.EAGAIN)
        raise failure(errno.EINTR)

    async def _wait_for_others(
        self, file: _File, span: Span, until: float | None, is_interrupted: Callable[[], bool]
    ) -> Span | None:
        """Wait until it is worth claiming a span again. Return the obstacle if the caller can't wait for it.

        A caller with a deadline waits only for cached claims.
        """
        pause = _FIRST_POLL_SECONDS
        while not is_interrupted():
            obstacles = [
                (each, claim.is_wanted)
                for claim in await self._claims_of_others(file)
                for each in claim.spans
                if conflict(each, span)
            ]
            if obstacles and until is not None:
                first, _ = obstacles[0]
                if first.mode is not Mode.CACHED or self._driver.now() >= until:
                    return first
            # The holder of a cached claim learns that it is wanted only when our claim is refused. So claim again
            # if the span is free, or if no holder has been asked yet.
            if all(each.mode is Mode.CACHED and not is_wanted for each, is_wanted in obstacles):
                break
            await self._driver.sleep(pause)
            pause = min(2 * pause, _POLL_SECONDS)
        return None

    async def test(self, node: Node, lock: FileLock) -> FileLock | None:
        """Return a lock that is in the way of another."""
        span = holdings.span_of(lock)
        until = self._driver.now() + _RECALL_SECONDS
        with self._using(node) as file:
            while True:
                local = holdings.obstacle(self._still_open(file), lock.owner, span)
                if local is not None:
                    return holdings.lock_of(local.span, local.pid)
                if self._remote.at is not None:
                    return None
                word = await self._lease.ensure()
                if Coverage(self._claim_on(file)).includes(span):
                    return None
                others = [each for claim in await self._claims_of_others(file) for each in claim.spans]
                first = next((each for each in others if conflict(each, span)), None)
                if first is None:
                    return None
                if first.mode is not Mode.CACHED or self._driver.now() >= until:
                    return holdings.lock_of(first)
                async with file.mutex:  # Only a refused claim tells the other mount to show what it really holds.
                    await self._claim(file, (*self._claim_on(file), span._replace(mode=Mode.SHARED)), word)
                await self._driver.sleep(_POLL_SECONDS)

    def _still_open(self, file: _File) -> LocalLocks:
        return tuple(each for each in file.held if self._is_open(each.handle))

    async def take(self, node: Node, handle: int, *, is_writable: bool) -> None:
        """Keep other machines from opening a file until a handle is released. Raises EBUSY."""
        until = self._driver.now() + _TAKE_SECONDS
        with self._using(node) as file:
            while True:
                async with file.mutex:
                    takers = file.takers | {handle: Mode.EXCLUSIVE if is_writable else Mode.SHARED}
                    if await self._grant(file, file.held, takers):
                        return
                if self._driver.now() >= until:
                    raise failure(errno.EBUSY)
                await self._driver.sleep(_POLL_SECONDS)

    async def _grant(self, file: _File, held: LocalLocks, takers: dict[int, Mode]) -> bool:
        """Claim what processes are about to hold, and let them hold it. Return False if other machines prevent that."""
        needed = _needed(held, takers, file.lingering)
        if len(needed) > SPANS_MAX:
            raise failure(errno.ENOLCK)
        # The lease can be suspended while a claim is in flight, so even a successful claim is checked once more.
        while self._remote.at is None:  # The past needs no protection.
            word = await self._lease.ensure()
            if all(map(Coverage(self._claim_on(file)).includes, needed)):
                break
            may_cache = not (takers or self._lease.is_read_only or self._is_contended(file))
            if may_cache and await self._cache(file, word):
                continue
            if not await self._claim(file, needed, word):
                return False
        await self._hold(file, held, takers)
        return True

    async def _cache(self, file: _File, word: bytes) -> bool:
        try:
            return await self._claim(file, _CACHED, word)
        except RequestError as error:
            if error.errno != errno.EACCES:
                raise
            file.contended_at = self._driver.now()  # The user may only read the file, which allows shared locks.
            return False

    # Unlocking

    async def unlock(self, node: Node, lock: FileLock) -> None:
        """Release what an owner has locked of a range."""
        await self._release(node, lambda held: holdings.without(held, lock.owner, holdings.span_of(lock)))

    def unlock_soon(self, node: Node, lock: FileLock) -> None:
        """Unlock in the background, for a call that has timed out and mustn't wait for another timeout."""
        file = self._files.get(node.identity)
        if file is None or not holdings.modes_within(file.held, lock.owner, holdings.span_of(lock)):
            return
        earlier = file.cleaner

        async def clean() -> None:
            if earlier is not None:
                await earlier.join()
            await self.unlock(node, lock)

        file.cleaner = self._driver.spawn(clean, "unlock")

    async def prepare_release(self, node: Node, handle: int) -> None:
        """Save all edits if a handle has locks. A close waits for this, but not for `release`."""
        file = self._files.get(node.identity)
        if file is not None and any(each.handle == handle for each in file.held):
            await self._contents.save_all()

    async def release(self, node: Node, handle: int) -> None:
        """Release all that was locked or taken through a handle."""
        await self._release(node, lambda held: tuple(each for each in held if each.handle != handle), handle)

    async def _release(self, node: Node, rest_of: Callable[[LocalLocks], LocalLocks], taker: int | None = None) -> None:
        known = self._files.get(node.identity)
        if known is None:
            return
        if rest_of(known.held) == known.held and taker not in known.takers:
            return
        with self._using(node) as file:
            await self._save_or_linger(file)
            async with file.mutex:
                takers = {handle: mode for handle, mode in file.takers.items() if handle != taker}
                await self._hold(file, rest_of(file.held), takers)

    async def _save_or_linger(self, file: _File) -> None:
        await self._contents.save_all()
        if self._must_linger(file):
            file.lingering = file.needed

    def _must_linger(self, file: _File) -> bool:
        return self._contents.has_postponed(is_lock_lost=file.node.identity in self._lease.lost)

    async def _hold(self, file: _File, held: LocalLocks, takers: dict[int, Mode]) -> None:
        """Change what processes hold. The claim must cover that already."""
        file.held = held
        file.takers = takers
        file.node.is_taken = Mode.EXCLUSIVE in takers.values()
        self._lease.hold(file.node.identity, file.node.name, file.needed)
        file.used_at = self._driver.now()
        file.changed.set()
        file.changed = self._driver.event()
        if self._claim_on(file) != _CACHED:
            await self._shrink(file)

    # Claims

    def _claim_on(self, file: _File) -> tuple[Span, ...]:
        return self._lease.claims.get(file.node.identity, ())

    def _has_surplus(self, file: _File) -> bool:
        claimed = self._claim_on(file)
        return bool(claimed) and claimed != file.needed

    def _may_need_shrinking(self, file: _File) -> bool:
        return self._lease.is_suspended or bool(file.lingering) or self._has_surplus(file)

    def _is_contended(self, file: _File) -> bool:
        return self._driver.now() < file.contended_at + _CONTENDED_SECONDS

    async def _claim(self, file: _File, spans: tuple[Span, ...], word: bytes) -> bool:
        """Replace the claim on a file. Return False if another one is in the way, or the lease has ended."""
        self._lease.claims.setdefault(file.node.identity, ())
        command = SetLocks(file.node.name, file.node.identity, word, encode_spans(spans))
        try:
            reply = await self._lease.use(word, partial(self._remote.session.call, Proposal((command,))))
        except RequestError as error:
            if error.reason is Reason.LEASE_LOST:
                return False
            if error.errno != errno.EAGAIN and not error.is_unexplained:  # A renewal will find a lost lease.
                raise
            file.contended_at = self._driver.now()
            return False
        if not all(map(Coverage(self._claim_on(file)).includes, spans)):
            file.version = expect(int, reply)
        if word == self._lease.word:  # Otherwise resuming finds out what has become of the claim.
            self._lease.claims[file.node.identity] = spans
        return True

    async def _claims_of_others(self, file: _File) -> list[Claim]:
        while True:
            word = await self._lease.ensure()
            try:
                return [claim for claim in await self._claims(file, word) if claim.lease != word]
            except RequestError as error:
                if error.reason is not Reason.LEASE_LOST:
                    raise

    async def _claims(self, file: _File, word: bytes) -> list[Claim]:
        query = ListLocks(word, file.node.identity)
        reply = await self._lease.use(word, partial(self._remote.session.call, query))
        return [*expect(Claims, reply).claims]

    async def _shrink(self, file: _File) -> None:
        if self._lease.word and self._has_surplus(file):
            with suppress(OSError):  # The shrinker tries again.
                await self._claim(file, file.needed, self._lease.word)

    async def _shrink_later(self, identity: int, file: _File) -> None:
        while self._may_need_shrinking(file):
            await self._driver.sleep(_POLL_SECONDS)
            if file.lingering and not self._must_linger(file):
                file.lingering = ()
                self._lease.hold(identity, file.node.name, file.needed)
            if not self._lease.word:
                continue
            if self._claim_on(file) == _CACHED and self._driver.now() < file.used_at + _IDLE_SECONDS:
                with suppress(OSError):
                    if not any(each.is_wanted for each in await self._claims(file, self._lease.word)):
                        continue
                file.contended_at = self._driver.now()
            async with file.mutex:
                await self._shrink(file)
        file.shrinker = None
        self._tidy(identity, file)

    @contextmanager
    def _using(self, node: Node) -> Iterator[_File]:
        identity = node.identity
        file = self._files.get(identity)
        if file is None:
            file = _File(node, Mutex(self._driver), self._driver.event())
            self._files[identity] = file
            if identity in self._contended:
                file.contended_at, file.used_at = self._contended.pop(identity)
        file.node = node
        file.users += 1
        try:
            yield file
        finally:
            file.users -= 1
            self._tidy(identity, file)

    def _tidy(self, identity: int, file: _File) -> None:
        """Arrange for a surplus to be given up, or forget a file that isn't in use."""
        if file.shrinker is None and self._may_need_shrinking(file):
            file.shrinker = self._driver.spawn(partial(self._shrink_later, identity, file), "shrink a claim")
        if not (file.users or file.held or file.takers or file.shrinker):
            del self._files[identity]
            self._lease.claims.pop(identity, None)
            if self._is_contended(file):
                self._contended[identity] = file.contended_at, file.used_at
                if len(self._contended) > SPANS_MAX:
                    del self._contended[next(iter(self._contended))]


def _needed(held: LocalLocks, takers: dict[int, Mode], lingering: tuple[Span, ...]) -> tuple[Span, ...]:
    """Return the smallest claim for what processes hold."""
    if Mode.EXCLUSIVE in takers.values():
        return (Span(0, _TAKEN_END, Mode.EXCLUSIVE),)
    taken = [Span(0, _TAKEN_END, Mode.SHARED)] if takers else []
    return tuple(dict.fromkeys((*taken, *(each.span for each in held), *lingering)))
