"""Measures one server alone: the same protocol and store, but no disk and no replication. No cluster is faster."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

from fileserver.config import Address
from fileserver.host.programs import module_command
from fileserver.lab.bench.cases import CASES, Case, CaseResult, Measured
from fileserver.lab.bench.load import generator
from fileserver.lab.bench.load.clients import connect_all
from fileserver.lab.bench.local import free_cluster, wait_until
from fileserver.local_cluster.processes import NotReady

START_SECONDS: Final = 20.0


def measure_ceilings(seconds: float, tell: Callable[[str], None], cases: Sequence[Case] = CASES) -> list[CaseResult]:
    """Measure one round of each case. ``tell`` is called with a line about each. Raises NotReady."""
    results = []
    with server_alone() as (address, pid):
        for case in cases:
            tell(f"one server alone: {case.name}")
            if case.load.read_percent:
                generator.fill(case.load.at([address]))
            outcome = generator.run(case.at(address, (address,), seconds), pids=[pid])
            results.append(CaseResult(case.name, (Measured.of(outcome),)))
    return results


@contextmanager
def server_alone() -> Iterator[tuple[Address, int]]:
    """Run a server without a cluster in a ``with`` block; return its address and process id. Raises NotReady."""
    address = free_cluster(1).servers[0].client
    command = [*module_command("fileserver.cli.fileserver"), "--alone", "--host", address.host]
    with subprocess.Popen(
        [*command, "--port", str(address.port)],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
    ) as process:
        try:
            wait_until(f"{address} accepts connections", lambda: _accepts(address, process), START_SECONDS)
            yield address, process.pid
        finally:
            process.terminate()


def _accepts(address: Address, process: subprocess.Popen[bytes]) -> bool:
    if process.poll() is not None:
        raise NotReady(f"the server at {address} has ended with exit status {process.returncode}")
    try:
        (client,) = connect_all([address], 1)
    except OSError:
        return False
    client.socket.close()
    return True
