"""Programs that compete for one lock. An election is the same recipe, with the leader's value in the lock's file.

They use leases of different lengths. Some give up waiting, and some vanish without leaving the queue or releasing the
lock. The others wait for as long as it takes, so a run only ends if they get the lock after the faults. If another
client has put a file there that never expires, they delete it, as their operator would.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Final

from fileserver.client.errors import (
    BadRequestError,
    LockHeldError,
    LockLostError,
    NoSuchFileError,
    NotAppliedError,
    OutcomeUnknownError,
    VersionError,
)
from fileserver.client.locks.contender import Contender, Terms, Waiters
from fileserver.client.locks.holding import Holding
from fileserver.client.session import Reply, expect
from fileserver.model.commands import Cas, Command, Delete, Proposal, Touch, Write
from fileserver.model.errors import Reason
from fileserver.protocol.requests import Request
from lab.simulation.checks.locks import LockChecker
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment
from lab.simulation.programs.program import Program

LEASE_SECONDS: Final = (1, 2, 2, 4)
WAIT_SECONDS: Final = (0.0, 2.0, math.inf, math.inf, math.inf)
GIVES_UP: Final = 0.15
"""The probability that a contender is stopped or cancelled, and again that a holder doesn't release the lock."""
_NO_OUTCOME: Final = (NotAppliedError, OutcomeUnknownError)
_OVER_QUOTA: Final = (Reason.OVER_QUOTA, Reason.OVER_QUOTA_KEPT)
NO_LOCK: Final = "isn't a lock but a file that never expires"


@contextmanager
def _unless_over_quota() -> Iterator[None]:
    try:
        yield
    except BadRequestError as error:
        if error.reason not in _OVER_QUOTA:
            raise


class _WatchedContender(Contender):
    checker: LockChecker

    async def _call(self, request: Request) -> Reply:
        command = request.commands[0] if isinstance(request, Proposal) and not request.is_transaction else None
        if isinstance(command, Delete):
            self.checker.gives_up(command.name)
        try:
            return await super()._call(request)
        except BadRequestError as error:
            if isinstance(command, Write) and error.reason in _OVER_QUOTA:
                self.checker.is_refused_a_place(self.terms.content or b"")
            raise


class LockingProgram(Program):
    """Waits for the lock in one task or two, holds it for a while, and releases it."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], number: int) -> None:
        """Prepare a program that uses these servers."""
        name = f"locker-{number}"
        super().__init__(environment, servers, name, name.encode() if environment.load.shared else b"")
        environment.consistency.lockers.add(name.encode())
        self._lock: Final = environment.load.names.lock
        self._waiters: Waiters = {}
        self._attempts = 0

    def _next_value(self) -> bytes:
        self._attempts += 1
        return f"{self.name}/{self._attempts}".encode()

    async def _round(self) -> None:
        for task in [self._driver.spawn(self._contend, "contender") for _ in range(self._rng.choice((1, 1, 2)))]:
            await task.join()

    async def _contend(self) -> None:
        rng = self._rng
        driver = self._driver
        checker = self._environment.locks
        value = self._next_value()
        terms = Terms(self._lock, value, rng.choice(LEASE_SECONDS), rng.choice(WAIT_SECONDS))
        contender = _WatchedContender(self._session, terms, self._waiters)
        contender.checker = checker
        is_waiting = True
        if rng.random() < GIVES_UP:
            end = rng.choice((contender.stop, driver.current.cancel))
            driver.loop.after(int(5e6 ** rng.random()), lambda: end() if is_waiting else None)
        checker.arrives(value)
        known_index = self._environment.consistency.known_index
        with suppress(LockHeldError, LockLostError, *_NO_OUTCOME):
            try:
                holding = await contender.acquire()
            except BadRequestError as error:
                await self._handle_refusal(error, checker, known_index)
                return
            if holding:
                is_waiting = False
                self._tell("lock", f"version {holding.lock_file.version}, {holding.seconds_left:.3f} s")
                await self._hold(holding, value, checker)

    async def _handle_refusal(self, error: BadRequestError, checker: LockChecker, known_index: int) -> None:
        if NO_LOCK in str(error):
            checker.finds_no_lock(known_index)
            file = self._environment.consistency.model.past[self._lock][-1]
            if file.version and not file.deadline_us:
                with suppress(VersionError, NoSuchFileError, BadRequestError):
                    await self._session.call(Proposal((Delete(self._lock, file.version),)))
        elif error.reason not in _OVER_QUOTA:
            raise error

    async def _hold(self, holding: Holding, value: bytes, checker: LockChecker) -> None:
        driver = self._driver
        version = holding.lock_file.version
        ends_at = 0.0

        def check() -> None:
            nonlocal ends_at
            if holding.seconds_left:
                ends_at = driver.lease_time() + holding.seconds_left
                checker.holds(value, version, lambda: holding.seconds_left)
            else:
                checker.loses(version, ends_at - driver.lease_time() - 1e-6)

        check()
        held_us = 0 if self.stopped else int(self._rng.random() * holding.lock_file.seconds * 1e6)
        driver.loop.after(held_us, holding.stop)
        await holding.keep(check)
        if self._rng.random() >= GIVES_UP:
            await holding.release()


class PlainLockingProgram(LockingProgram):
    """Locks as a user of nc might: it knows no queue, and renews with a plain touch.

    It has the longest lease. Its late touch is refused if it meets the next holder's lock, but before cluster version
    11 it could shorten that lease.
    """

    async def _round(self) -> None:
        now = self._driver.lease_time
        checker = self._environment.locks
        value = self._next_value()
        seconds = max(LEASE_SECONDS)
        with suppress(VersionError, NoSuchFileError, LockHeldError, *_NO_OUTCOME), _unless_over_quota():
            ends_at = now() + seconds
            version = await self._change(Cas(self._lock, value, 0, seconds))
            for _ in range(self._rng.randint(1, 2)):
                checker.holds(value, version, lambda: max(ends_at - now(), 0))  # noqa: B023 - it sees renewals
                await self._driver.sleep(seconds / 3)
                asked_at = now()
                if asked_at >= ends_at or await self._change(Touch(self._lock, seconds)) != version:
                    return
                ends_at = asked_at + seconds
            ends_at = 0
            await self._session.call(Proposal((Delete(self._lock, version),)))

    async def _change(self, command: Command) -> int:
        return expect(int, await self._session.call(Proposal((command,))))
