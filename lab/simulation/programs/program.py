"""What all simulated programs have in common."""

from __future__ import annotations

from collections.abc import Mapping
from typing import ClassVar, Final

from fileserver.client.session import PipeliningSession, Session
from lab.simulation.checks.requests import Violation
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment
from lab.simulation.programs.driver import SimulatedDriver

TIMEOUT_SECONDS: Final = (3.0, 20.0)
THINK_US_MAX: Final = 2_000_000


class Program:
    """A process that runs `_round` again and again until it is stopped, and must then leave nothing behind."""

    is_endless: ClassVar[bool] = False

    def __init__(
        self,
        environment: Environment,
        servers: Mapping[int, SimulatedServer],
        name: str,
        client_name: bytes = b"",
        driver: type[SimulatedDriver] = SimulatedDriver,
    ) -> None:
        """Prepare a program that uses these servers, which record its changes under ``client_name``."""
        self.stopped = False
        self._environment: Final = environment
        self.name: Final = name
        self._driver: Final = driver(environment, servers, f"{name} {environment.seed}")
        self._rng: Final = self._driver.rng
        self._session = self._new_session(client_name)

    def _new_session(self, client_name: bytes) -> Session:
        kind = self._rng.choice((Session, PipeliningSession, PipeliningSession))
        return kind(self._driver, self._driver.addresses, self._rng.choice(TIMEOUT_SECONDS), client_name)

    async def _round(self) -> None:
        raise NotImplementedError

    @property
    def is_idle(self) -> bool:
        """Whether it has ended."""
        return not self._driver.tasks

    def think(self) -> None:
        """Start the program."""
        self._driver.spawn(self._main, self.name)

    def hurry(self) -> None:
        """End the faults of the process and its connections."""
        self._driver.heal()

    def drop(self) -> None:
        """End the program because the simulation is over."""
        self.stopped = True
        self._driver.kill()

    async def _main(self) -> None:
        while self.is_endless or not self.stopped:
            await self._driver.sleep(self._rng.randrange(min(self._environment.load.think_us, THINK_US_MAX)) / 1e6)
            await self._round()
            if (count := self._session.servers.replacements) >= len(self._environment.consistency.models):
                raise Violation(f"{self.name} has seen its cluster replaced {count} times, more often than it was")
        await self._session.close()
        if len(self._driver.tasks) > 1 or self._driver.channels:
            tasks = [task.name for task in self._driver.tasks]
            raise Violation(f"{self.name} ends with the tasks {tasks} and {len(self._driver.channels)} connections")

    def _tell(self, kind: str, what: str) -> None:
        self._environment.tell(kind, self.name, what)
