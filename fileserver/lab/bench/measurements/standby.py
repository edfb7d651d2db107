"""Measures what ``copy`` costs, and how long ``copy --follow`` takes to bring a change to the other cluster."""

from __future__ import annotations

import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from fileserver.client import Client, Watch
from fileserver.client.session import run
from fileserver.lab.bench.cpu import cpu_us
from fileserver.lab.bench.local import local_servers
from fileserver.lab.bench.results import TextTable
from fileserver.model.commands import Write

_TICK_SECONDS: Final = 0.005
_PATIENCE_SECONDS: Final = 60


def measure_standby(directory: Path, servers: int, rate: int, seconds: int, size: int, files: int) -> TextTable:
    """Run the benchmark in an empty directory. Raises ClientError, NotReady and OSError."""
    with ExitStack() as stack:
        clusters = [stack.enter_context(local_servers(servers, directory / name)) for name in ("source", "standby")]
        ours, theirs = (str(each.config.server(each.leader()).client) for each in clusters)
        source, target = (stack.enter_context(Client(each)) for each in (ours, theirs))
        pids = [each.pid(server_id) for each in clusters for server_id in each.ids]
        fs = sys.executable, "-m", "fileserver.cli.fs", "--servers", ours
        copy = (*fs, "copy", "--to", theirs)
        backup = (*fs, "backup", "--into", str(directory / "backups"))
        for start in range(0, files, 1000):
            names = (b"old/%d/%d" % (start, each) for each in range(min(files - start, 1000)))
            run(source.session.call_idempotent([Write(name, bytes(size)) for name in names]))
        rows = [(f"the first copy of {files:,} files", _timed(copy, pids))]
        rows.append(("copy --delete without differences (target: twice the next)", _timed((*copy, "--delete"), pids)))
        _timed(backup, pids)
        rows.append(("backup --into without changes", _timed(backup, pids)))
        first_copy = stack.enter_context(target.watch("ready", with_content=False))
        follower = stack.enter_context(subprocess.Popen((*copy, "--follow"), stdout=subprocess.DEVNULL))
        stack.callback(follower.terminate)
        source.write("ready", b"")
        _arrivals(first_copy, 1)
        rows.append(("a touch arrives after (target: 2,000 ms)", f"{_touch_seconds(source, target) * 1000:,.0f} ms"))
        before = [cpu_us([pid]) / 1e6 for pid in (follower.pid, *pids)]
        idle_seconds = min(seconds, 10)
        time.sleep(idle_seconds)
        shares = [
            (cpu_us([pid]) / 1e6 - it) / idle_seconds for pid, it in zip((follower.pid, *pids), before, strict=True)
        ]
        rows.append(("idle: the command, then each server (target: 2% each)", ", ".join(f"{it:.1%}" for it in shares)))
        watch = target.watch("files/", with_content=False)
        arrivals = stack.enter_context(ThreadPoolExecutor()).submit(_arrivals, watch, rate * seconds)
        stack.callback(watch.close)
        started = time.monotonic()
        sent = _write(source, rate, rate * seconds, size)
        rows.append(("writes per second", f"{len(sent) / (time.monotonic() - started):,.0f}"))
        delays = sorted(arrived - sent[name] for name, arrived in arrivals.result().items())
    for what, share in (("median delay", 0.5), ("99th percentile", 0.99), ("longest delay (target: 1,000 ms)", 1)):
        rows.append((what, f"{delays[int(share * (len(delays) - 1))] * 1000:,.0f} ms"))
    title = f"a standby during {seconds} s of writes of {size:,} bytes, {servers} server{'s' * (servers > 1)} each"
    return TextTable(title, ("what", "value"), tuple(rows), left=2)


def _timed(command: tuple[str, ...], pids: list[int]) -> str:
    """Run a command, and return its time and the processor time that it and the servers have taken."""
    started = time.monotonic()
    before = sum(os.times()[2:4]) + cpu_us(pids) / 1e6
    if subprocess.run(command, stdout=subprocess.DEVNULL, check=False).returncode:
        raise OSError(f"bin/fs {' '.join(command[5:])} has failed")
    used = sum(os.times()[2:4]) + cpu_us(pids) / 1e6 - before
    return f"{time.monotonic() - started:.1f} s; {used:.1f} s of processor time"


def _touch_seconds(source: Client, target: Client) -> float:
    started = time.monotonic()
    source.touch("ready", 9000)
    while not target.stat("ready").expires_in_seconds:
        if time.monotonic() > started + _PATIENCE_SECONDS:
            raise OSError(f"a touch hasn't reached the standby for {_PATIENCE_SECONDS} s")
        time.sleep(_TICK_SECONDS)
    return time.monotonic() - started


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
