"""Clients whose requests overlap, so that several rounds of replication and read barriers are in flight at once.

Other clients pause for much longer than a round trip, and a whole run at this pace would cost too much CPU time. So
racers send short bursts, all at the same time: just before the next fault, which then strikes amid their requests.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from fileserver.model.queries import Read
from lab.simulation.checks.requests import Request
from lab.simulation.clients.line_client import SimulatedClient
from lab.simulation.cluster.server import SimulatedServer
from lab.simulation.environment import Environment

FIRST_NUMBER: Final = 4_000
FILE: Final = b"raced"
BURST_REQUESTS: Final = 5
HEAD_START_ROUND_TRIPS: Final = 4
"""How long before a fault a burst begins: about half of its duration."""
PERIOD_US: Final = 3_000_000
"""The time between bursts if no fault is ahead."""


class RacingClient(SimulatedClient):
    """Reads and writes the file that all racers share. They spread over the servers, so most use a follower."""

    _may_dawdle = False

    def __init__(self, environment: Environment, servers: Mapping[int, SimulatedServer], number: int) -> None:
        """Prepare a racer; their numbers start at 0."""
        super().__init__(environment, servers, FIRST_NUMBER + number)
        self._requests_left = 0

    def _choose(self, up: list[SimulatedServer]) -> SimulatedServer:
        return up[self._number % len(up)]

    def _pause_us(self) -> int:
        pause_us = self._rng.randrange(self._environment.network.round_trip_us) + 1
        if not self._requests_left:
            self._requests_left = BURST_REQUESTS
            pause_us += self._until_next_burst_us()
        self._requests_left -= 1
        return pause_us

    def _until_next_burst_us(self) -> int:
        environment = self._environment
        now_us = environment.loop.now_us
        start_us = environment.next_fault_us - HEAD_START_ROUND_TRIPS * environment.network.round_trip_us
        if start_us > now_us:
            return start_us - now_us
        return PERIOD_US - now_us % PERIOD_US

    def _next_requests(self) -> list[Request]:
        if self._rng.random() < 0.6:
            return [self._source.request(Read, FILE)]
        return [self._source.small_write(FILE)]
