"""Runs workloads in threads, and checks a restarted cluster against what they were told."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from random import Random
from typing import Final

import attrs

from tests.stage5_evidence.power_cuts.connection import Connection
from tests.stage5_evidence.power_cuts.failures import Violation, wait_until
from tests.stage5_evidence.power_cuts.ledger import Ledger, write
from tests.stage5_evidence.power_cuts.workloads import Workload


@attrs.frozen
class Clients:
    """The workloads and their ledger. A deep copy belongs with a copy of the disks."""

    workloads: Sequence[Workload] = ()
    ledger: Ledger = attrs.field(factory=Ledger)

    def check(self, port: int, random: Random) -> None:
        """Raise Violation unless a restarted cluster has everything that it acknowledged, and accepts a write."""

        def compare(connection: Connection) -> None:
            self.ledger.compare(connection.dump())
            for workload in self.workloads:
                workload.check(connection)

        newest = max(self.ledger.versions, default=0)
        probe = write("probe", random.randbytes(8))

        def write_probe(connection: Connection) -> None:
            version = self.ledger.commit(connection, probe)
            if version <= newest:
                raise Violation(f"a write gets version {version}, although {newest} was acknowledged earlier")

        retry(port, compare)
        retry(port, write_probe)


def retry(port: int, action: Callable[[Connection], object]) -> None:
    """Repeat an idempotent action until the server completes it. A busy machine may cause elections at any time."""

    def succeeds() -> bool:
        with suppress(OSError), Connection(port) as connection:
            action(connection)
            return True
        return False

    wait_until(f"the server on port {port} completes a request", succeeds)


class Load:
    """Running workloads. Each stops at its first unanswered request, whose outcome only a restart settles."""

    def __init__(self, clients: Clients, ports: Sequence[int], random: Random) -> None:
        self._ledger: Final = clients.ledger
        self._steps: Final = dict.fromkeys(clients.workloads, 0)
        threads = ThreadPoolExecutor(len(clients.workloads))
        self._runs: Final[list[Future[None]]] = [
            threads.submit(self._run, workload, random.choice(ports), Random(random.getrandbits(64)))
            for workload in clients.workloads
        ]
        threads.shutdown(wait=False)

    def wait_for_steps(self, count: int, has_power: Callable[[], bool]) -> None:
        """Wait until each workload has taken more steps or has stopped, or until the power fails."""
        goals = {workload: steps + count for workload, steps in self._steps.items()}

        def is_done() -> bool:
            runs = zip(goals, self._runs, strict=True)
            return all(run.done() or self._steps[workload] >= goals[workload] for workload, run in runs)

        wait_until(f"each workload takes {count} steps", lambda: is_done() or not has_power())

    def finish(self) -> None:
        """Wait for the workloads after the servers were killed. Raises Violation if one got a wrong reply."""
        for run in self._runs:
            run.result()

    def _run(self, workload: Workload, port: int, random: Random) -> None:
        with suppress(OSError), Connection(port) as connection:
            while True:
                workload.step(connection, self._ledger, random)
                self._steps[workload] += 1
                time.sleep(workload.pause_seconds)
