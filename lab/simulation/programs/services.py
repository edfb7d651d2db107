"""A program that announces itself, campaigns, and writes fenced results with the product's client.

It waits for its announcement to come back and for its campaign to return, so a run only ends if both recover from the
faults. The ``with`` statement of an election needs threads or anyio, so `ServiceProgram._serve_term` stands in for it.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Final

from fileserver.client.errors import ClientError, LockLostError, NotAppliedError, OutcomeUnknownError
from fileserver.client.locks.announcement import AsyncAnnouncement
from fileserver.client.locks.campaign import Campaign
from fileserver.client.locks.contender import Terms
from fileserver.client.locks.fence import Fence
from fileserver.client.locks.lock import BaseHeldLock
from fileserver.client.transactions import AsyncTransaction
from fileserver.model.commands import Delete, Proposal
from lab.simulation.checks.requests import Violation
from lab.simulation.checks.services import (
    ADDRESSES,
    ELECTION,
    RESULT,
    check_announcements,
    check_fencing,
    signature,
)
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment
from lab.simulation.programs.program import Program

LEASE_SECONDS: Final = (2, 2, 4)
TERM_LEASE_SECONDS: Final = (4, 6)
"""Long enough for the slowest simulated servers, since a campaign ends only once a term has lasted."""
DEPOSED: Final = 0.3
"""The probability that a leader's file is deleted just before it writes its result."""
_POLL_SECONDS: Final = 0.2


class ServiceProgram(Program):
    """Runs one announcement or one campaign at a time."""

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], number: int) -> None:
        """Prepare a program that uses these servers."""
        name = f"service-{number}"
        super().__init__(environment, servers, name, name.encode())
        environment.consistency.services.add(name.encode())
        self._campaigns = 0
        self._refused: Final[set[bytes]] = set()

    async def _round(self) -> None:
        activity = self._rng.choice((self._announce, self._campaign))
        await activity()
        model = self._environment.consistency.model
        check_fencing(model, self._refused)
        check_announcements(model, self._session.name)

    async def _announce(self) -> None:
        terms = Terms(self._rng.choice(ADDRESSES), self._session.name, self._rng.choice(LEASE_SECONDS))
        with suppress(NotAppliedError, OutcomeUnknownError):
            async with AsyncAnnouncement(self._session, terms):
                self._tell("announce", terms.name.decode())
                await self._driver.sleep(self._rng.random() * terms.lease_seconds)
                while not self._exists(terms.name):
                    await self._driver.sleep(_POLL_SECONDS)

    def _exists(self, name: bytes) -> bool:
        states = self._environment.consistency.model.past.get(name)
        return bool(states and states[-1].version)

    async def _campaign(self) -> None:
        self._campaigns += 1
        value = f"{self.name}/{self._campaigns}".encode()
        campaign = Campaign(self._session, Terms(ELECTION, value, self._rng.choice(TERM_LEASE_SECONDS)), {})
        try:
            version = await campaign.repeat(partial(self._serve_term, campaign, value))
        except ClientError as error:
            raise Violation(f"the campaign of {value!r} gives up: {error!r}") from error
        self._tell("campaign", f"result with version {version}")

    async def _serve_term(self, campaign: Campaign, value: bytes) -> int:
        holding = await campaign.new_contender().acquire()
        assert holding is not None, "nobody closes the campaign"
        renewals = self._driver.spawn(holding.keep, "term")
        try:
            return await self._write_result(BaseHeldLock(holding), value)
        finally:
            holding.stop()
            await renewals.join()
            await holding.release()

    async def _write_result(self, term: BaseHeldLock, value: bytes) -> int:
        if not self.stopped and self._rng.random() < DEPOSED:
            with suppress(ClientError):
                await self._session.call(Proposal((Delete(ELECTION, term.version),)))
            await self._driver.sleep(self._rng.random() * _POLL_SECONDS)
        result = signature(value, term.version)
        try:
            async with AsyncTransaction(self._session, Fence(self._session, term)) as changes:
                changes.write(RESULT, result)
        except LockLostError:
            self._refused.add(result)
            raise
        return changes.version
