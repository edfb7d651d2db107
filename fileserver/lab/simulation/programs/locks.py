"""Programs that compete for one lock. An election is the same recipe, with the leader's value in the lock's file.

They use leases of different lengths. Some give up waiting, and some vanish without leaving the queue or releasing the
lock. The others wait for as long as it takes, so a run only ends if they get the lock after the faults.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Mapping
from contextlib import suppress
from typing import Final

from fileserver.client.errors import (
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
from fileserver.lab.simulation.checks.locks import LockChecker
from fileserver.lab.simulation.checks.requests import LOCK
from fileserver.lab.simulation.cluster.server import SimulatedServer
from fileserver.lab.simulation.environment import Environment
from fileserver.lab.simulation.programs.program import Program
from fileserver.model.commands import Cas, Command, Delete, Proposal, Touch
from fileserver.protocol.requests import Request

LEASE_SECONDS: Final = (1, 2, 2, 4)
WAIT_SECONDS: Final = (0.0, 2.0, math.inf, math.inf, math.inf)
GIVES_UP: Final = 0.15
"""The probability that a contender is stopped or cancelled, and again that a holder doesn't release the lock."""
_NO_OUTCOME: Final = (NotAppliedError, OutcomeUnknownError)


class _WatchedContender(Contender):
    checker: LockChecker

    def _call(self, request: Request) -> Awaitable[Reply]:
        if isinstance(request, Proposal) and not request.is_transaction and isinstance(request.commands[0], Delete):
            self.checker.gives_up(request.commands[0].name)
        return super()._call(request)


class LockingProgram(Program):
    """Waits for the lock in one task or two, holds it for a while, and releases it."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], number: int) -> None:
        """Prepare a program that uses these servers."""
        super().__init__(environment, servers, f"locker-{number}")
        self._waiters: Waiters = {}
        self._attempts = 0

    def _next_value(self) -> bytes:
        self._attempts += 1
        return f"{self.name}/{self._attempts}".encode()

    async def _round(self) -> None:
        for task in [self._driver.spawn(self._contend, "contender") for _ in range(self._rng.choice((1, 1, 2)))]:
            await task.join()

    async def _contend(self) -> None:
        rng, driver, checker, value = self._rng, self._driver, self._environment.locks, self._next_value()
        terms = Terms(LOCK, value, rng.choice(LEASE_SECONDS), rng.choice(WAIT_SECONDS))
        contender = _WatchedContender(self._session, terms, self._waiters)
        contender.checker = checker
        is_waiting = True
        if rng.random() < GIVES_UP:
            end = rng.choice((contender.stop, driver.current.cancel))
            driver.loop.after(int(5e6 ** rng.random()), lambda: end() if is_waiting else None)
        checker.arrives(value)
        with suppress(LockHeldError, LockLostError, *_NO_OUTCOME):
            if holding := await contender.acquire():
                is_waiting = False
                self._tell("lock", f"version {holding.lock_file.version}, {holding.seconds_left:.3f} s")
                await self._hold(holding, value, checker)

    async def _hold(self, holding: Holding, value: bytes, checker: LockChecker) -> None:
        driver, version, ends_at = self._driver, holding.lock_file.version, 0.0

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


class OldLockingProgram(LockingProgram):
    """Locks as version 0.2.0 does: it knows no queue, and renews with a plain touch.

    It has the longest lease. A late touch of that version could shorten the lease of the next holder.
    """

    async def _round(self) -> None:
        now, checker, value = self._driver.lease_time, self._environment.locks, self._next_value()
        seconds = max(LEASE_SECONDS)
        with suppress(VersionError, NoSuchFileError, *_NO_OUTCOME):
            ends_at = now() + seconds
            version = await self._change(Cas(LOCK, value, 0, seconds))
            for _ in range(self._rng.randint(1, 2)):
                checker.holds(value, version, lambda: max(ends_at - now(), 0))  # noqa: B023 - it sees renewals
                await self._driver.sleep(seconds / 3)
                asked_at = now()
                if asked_at >= ends_at or await self._change(Touch(LOCK, seconds)) != version:
                    return
                ends_at = asked_at + seconds
            ends_at = 0
            await self._session.call(Proposal((Delete(LOCK, version),)))

    async def _change(self, command: Command) -> int:
        return expect(int, await self._session.call(Proposal((command,))))
