"""Measures the time from a write in one cluster until ``copy --follow`` has brought it to another."""

from __future__ import annotations

import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from fileserver.client import Client, Watch
from fileserver.client.session import run
from fileserver.lab.bench.local import local_servers
from fileserver.lab.bench.results import TextTable
from fileserver.model.commands import Write

_TICK_SECONDS: Final = 0.005
_PATIENCE_SECONDS: Final = 60


def measure_standby(directory: Path, servers: int, rate: int, seconds: int, size: int) -> TextTable:
    """Run the benchmark in an empty directory. Raises ClientError, NotReady and OSError."""
    with ExitStack() as stack:
        clusters = [stack.enter_context(local_servers(servers, directory / name)) for name in ("source", "standby")]
        ours, theirs = (str(each.config.server(each.leader()).client) for each in clusters)
        source, target = (stack.enter_context(Client(each)) for each in (ours, theirs))
        watch = target.watch(with_content=False)
        command = sys.executable, "-m", "fileserver.cli.fs", "--servers", ours, "copy", "--to", theirs, "--follow"
        stack.callback(stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL)).terminate)
        source.write("ready", b"")
        _arrivals(watch, 1)
        arrivals = stack.enter_context(ThreadPoolExecutor()).submit(_arrivals, watch, rate * seconds)
        stack.callback(watch.close)
        started = time.monotonic()
        sent = _write(source, rate, rate * seconds, size)
        rows = [("writes per second", f"{len(sent) / (time.monotonic() - started):,.0f}")]
        delays = sorted(arrived - sent[name] for name, arrived in arrivals.result().items())
    for what, share in (("median delay", 0.5), ("99th percentile", 0.99), ("longest delay (target: 1,000 ms)", 1)):
        rows.append((what, f"{delays[int(share * (len(delays) - 1))] * 1000:,.0f} ms"))
    title = f"a standby during {seconds} s of writes of {size:,} bytes, {servers} server{'s' * (servers > 1)} each"
    return TextTable(title, ("what", "value"), tuple(rows), left=2)


def _write(client: Client, rate: int, count: int, size: int) -> dict[bytes, float]:
    """Write new files at a steady rate, and return when each was sent."""
    sent: dict[bytes, float] = {}
    started = time.monotonic()
    while len(sent) < count:
        time.sleep(_TICK_SECONDS)
        now = time.monotonic()
        if names := [b"files/%d" % each for each in range(len(sent), min(int((now - started) * rate), count))]:
            sent |= dict.fromkeys(names, now)
            run(client.session.call_idempotent([Write(name, bytes(size)) for name in names]))
    return sent


def _arrivals(watch: Watch, count: int) -> dict[bytes, float]:
    arrived: dict[bytes, float] = {}
    while len(arrived) < count:
        if (change := watch.wait(_PATIENCE_SECONDS)) is None:
            raise OSError(f"nothing has reached the standby for {_PATIENCE_SECONDS} s")
        arrived.setdefault(change.name, time.monotonic())
    return arrived
