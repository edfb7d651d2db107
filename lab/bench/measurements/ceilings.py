"""Measures one server alone: the same protocol and store, but no disk and no replication. No cluster is faster."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress

from fileserver.config import Address
from fileserver.host.process.programs import module_command
from fileserver.local_cluster.launcher import READY_SECONDS, NotReady, reserve_address
from lab.bench.cases import CASES, Case, CaseResult, Measured
from lab.bench.load import generator
from lab.bench.local import wait_until


def measure_ceilings(seconds: float, tell: Callable[[str], None], cases: Sequence[Case] = CASES) -> list[CaseResult]:
    """Measure one round of each case. ``tell`` is called with a line about each. Raises NotReady."""
    results = []
    with _in_memory_server() as (address, pid):
        for case in cases:
            tell(f"one server alone: {case.name}")
            if case.load.read_percent:
                generator.fill(case.load.at([address]))
            outcome = generator.run(case.at(address, (address,), seconds), pids=[pid])
            results.append(CaseResult(case.name, (Measured.of(outcome),)))
    return results


@contextmanager
def _in_memory_server() -> Iterator[tuple[Address, int]]:
    """Run a server without a cluster in a ``with`` block; return its address and process id. Raises NotReady."""

    def accepts() -> bool:
        if process.poll() is not None:
            raise NotReady(f"the server at {address} has ended with exit status {process.returncode}")
        with suppress(OSError), socket.create_connection((address.host, address.port)):
            return True
        return False

    with ExitStack() as stack:
        address = reserve_address(stack)
        nowhere = subprocess.DEVNULL
        options = ["--alone", "--host", address.host, "--port", str(address.port)]
        command = [*module_command("fileserver.cli.fileserver"), *options]
        process = stack.enter_context(subprocess.Popen(command, stdin=nowhere, stdout=nowhere, stderr=nowhere))
        stack.callback(process.terminate)
        wait_until(f"{address} accepts connections", accepts, READY_SECONDS)
        yield address, process.pid
