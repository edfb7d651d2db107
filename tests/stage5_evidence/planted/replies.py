"""Bugs in what clients are answered, and in how a server reads its clock."""

from __future__ import annotations

import re
from collections.abc import Callable

from lab.simulation.cluster.runtime import SimulatedRuntime
from tests.stage5_evidence.planted.buggy_server import BuggyServer

_CUT_OFF = "faults=partition fault-pause-us=1000000 request-timeout-us=1000000 patience-us=20000000 think-us=100000"
"""Many requests end without a known outcome."""


class SuccessForUnknownOutcome(BuggyServer):
    """A client is told that its change was made, and it never was."""

    conditions = _CUT_OFF

    def reply(self, client: Callable[[bytes], None], data: bytes) -> None:
        """Answer with some version."""
        super().reply(client, re.sub(rb"ERR_INTERNAL outcome unknown[^\r]*", b"OK 7", data))


class RefusalForUnknownOutcome(BuggyServer):
    """A client is told that its change was refused, makes it again, and has made it twice."""

    known_from = "openraft#2096"
    conditions = "faults=slow-disk fault-pause-us=500000 request-timeout-us=100000 patience-us=20000000 think-us=50000"

    def reply(self, client: Callable[[bytes], None], data: bytes) -> None:
        """Claim that nothing was changed."""
        super().reply(client, data.replace(b"ERR_INTERNAL outcome unknown", b"ERR_INTERNAL not applied"))


class ReplySentTwice(BuggyServer):
    """A client takes the second copy of a reply for the answer to its next request."""

    conditions = "faults=none"

    def reply(self, client: Callable[[bytes], None], data: bytes) -> None:
        """Send it twice."""
        super().reply(client, data * 2)


class ReplyToAnotherClient(BuggyServer):
    """A client is shown a file that another one asked for."""

    conditions = "faults=none"
    _last_client: Callable[[bytes], None] | None = None

    def reply(self, client: Callable[[bytes], None], data: bytes) -> None:
        """Send it to the client that was answered before."""
        last_client, self._last_client = self._last_client, client
        super().reply(last_client or client, data)


class ReplyLost(BuggyServer):
    """Now and then a client waits for ever."""

    conditions = "faults=none"
    _replies = 0

    def reply(self, client: Callable[[bytes], None], data: bytes) -> None:
        """Send all replies but every second."""
        self._replies += 1
        if self._replies % 2:
            super().reply(client, data)


class ClockRunsTwiceAsFast(BuggyServer):
    """Files expire long before their time."""

    known_from = "LogCabin, before its cluster clock"
    conditions = "faults=none expires=0.5"

    def make_runtime(self) -> SimulatedRuntime:
        """Double every reading."""
        runtime = super().make_runtime()
        runtime.now_us = lambda: 2 * self.clock.now_us()
        return runtime


class ClockGoesBack(BuggyServer):
    """After a correction of the system time, the cluster stands still for minutes."""

    known_from = "LogCabin, before its cluster clock"
    conditions = "faults=none"

    def make_runtime(self) -> SimulatedRuntime:
        """Lose fifteen seconds just before the faults end."""
        runtime = super().make_runtime()
        begun_us = self.clock.now_us()

        def now_us() -> int:
            now_us = self.clock.now_us()
            return now_us if now_us < begun_us + 19_000_000 else now_us - 15_000_000

        runtime.now_us = now_us
        return runtime
