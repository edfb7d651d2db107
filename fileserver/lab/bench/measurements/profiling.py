"""Samples the servers of a cluster under load with py-spy, from outside.

Each case has a short first run, which shows the follower that works most. The second run is sampled, at the leader and
at that follower. The servers are idle before and after it, so the samples are of the load.

py-spy may only look into other processes if the system allows it, as it does for root.
"""

from __future__ import annotations

import shutil
import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, Final

import attrs

import fileserver
from fileserver.lab.bench.cases import Case
from fileserver.lab.bench.cpu import cpu_us
from fileserver.lab.bench.load import generator
from fileserver.lab.bench.load.outcome import Outcome
from fileserver.lab.bench.local import temporary_directory, wait_until
from fileserver.lab.bench.measurements import stacks
from fileserver.lab.bench.measurements.rounds import MeasureOptions, fill_for, fresh_cluster
from fileserver.local_cluster.launcher import LocalCluster

PROGRAM: Final = "py-spy"
START_SECONDS: Final = 30.0
STOP_SECONDS: Final = 30.0
WARM_SECONDS: Final = 1.0
MISSING: Final = f"py-spy is missing; install it with `{sys.executable} -m pip install py-spy`"
NOT_PERMITTED: Final = (
    "py-spy may not look into other processes here: run this as root, or allow it with "
    "`sysctl kernel.yama.ptrace_scope=0`; a container needs the capability SYS_PTRACE"
)
_OWN_LINES: Final = f"{PROGRAM}> "
_SAMPLES: Final = f"{_OWN_LINES}Sampling process"
_ROOT: Final = str(Path(fileserver.__file__).parent.parent)


class CannotSample(Exception):
    """The servers can't be sampled. The text says why and what to do."""


@attrs.frozen(slots=True, kw_only=True)
class ServerProfile:
    """Where the time of one server went."""

    role: str
    server_id: int
    on_processor: float
    """The server's CPU time divided by the time that passed."""
    stacks: Counter[stacks.Stack]

    def to_json(self) -> dict[str, Any]:
        """Return a JSON object. Its stacks have the form that flame graph tools read."""
        return {
            "role": self.role,
            "server_id": self.server_id,
            "on_processor": round(self.on_processor, 4),
            "ran": self.stacks.total(),
            "stacks": {";".join(stack): count for stack, count in self.stacks.items()},
        }


@attrs.frozen(slots=True, kw_only=True)
class CaseProfile:
    """Where the time went under one load."""

    name: str
    per_second: float
    errors: int
    servers: tuple[ServerProfile, ...]

    def to_json(self) -> dict[str, Any]:
        """Return a JSON object."""
        return {
            "name": self.name,
            "per_second": round(self.per_second, 1),
            "errors": self.errors,
            "servers": [server.to_json() for server in self.servers],
        }


def find_sampler() -> str:
    """Return the path of py-spy, from the environment of this Python or from PATH. Raises CannotSample."""
    found = shutil.which(PROGRAM, path=str(Path(sys.executable).parent)) or shutil.which(PROGRAM)
    if found is None:
        raise CannotSample(MISSING)
    return found


def profile_cases(cases: tuple[Case, ...], options: MeasureOptions, rate_hz: int) -> list[CaseProfile]:
    """Profile each case on a fresh cluster. Raises CannotSample, NotReady, ProcessGone, OSError."""
    program = find_sampler()
    profiles = []
    options.tell(f"starting {options.servers} servers")
    with fresh_cluster(options.servers) as cluster:
        fill_for(cluster, cases, options)
        for case in cases:
            options.tell(case.name)
            profiles.append(_profile(cluster, case, options.seconds, [program, "record", "--rate", str(rate_hz)]))
    return profiles


def _profile(cluster: LocalCluster, case: Case, seconds: float, command: list[str]) -> CaseProfile:
    used_us, _ = _run(cluster, case, WARM_SECONDS)
    leader = cluster.leader()
    followers = [server for server in used_us if server != leader]
    roles = {leader: "leader"}
    if followers:
        roles[max(followers, key=lambda server: used_us[server])] = "follower"
    with temporary_directory() as directory:
        files = {server: directory / f"{server}.folded" for server in roles}
        with ExitStack() as sampling:
            for server, file in files.items():
                sampling.enter_context(sample(command, cluster.pid(server), file))
            used_us, outcome = _run(cluster, case, seconds)
        servers = tuple(
            ServerProfile(
                role=role,
                server_id=server,
                on_processor=used_us[server] / (outcome.seconds * 1e6),
                stacks=stacks.parse(files[server].read_text(encoding="utf-8"), _ROOT),
            )
            for server, role in roles.items()
        )
    figures = outcome.figures()
    return CaseProfile(name=case.name, per_second=figures.per_second, errors=outcome.errors.total(), servers=servers)


def _run(cluster: LocalCluster, case: Case, seconds: float) -> tuple[dict[int, int], Outcome]:
    """Put the load on the cluster; return each server's CPU time in microseconds, and the outcome."""
    load = attrs.evolve(case.at(cluster.leader_address(), cluster.addresses, seconds), warm_seconds=0.0)
    before = {server: cpu_us([cluster.pid(server)]) for server in cluster.ids}
    outcome = generator.run(load)
    return {server: cpu_us([cluster.pid(server)]) - before[server] for server in cluster.ids}, outcome


@contextmanager
def sample(command: list[str], pid: int, file: Path) -> Iterator[None]:
    """Run py-spy on a process in a ``with`` block; afterwards, the file has the stacks. Raises CannotSample."""
    log = file.with_suffix(".log")
    arguments = ["--pid", str(pid), "--format", "raw", "--full-filenames", "--threads", "--output", str(file)]
    with log.open("wb") as output:
        process = subprocess.Popen([*command, *arguments], stdin=subprocess.DEVNULL, stdout=output, stderr=output)

    def has_begun() -> bool:
        return process.poll() is not None or _SAMPLES in log.read_text(errors="replace")

    try:
        wait_until("py-spy has begun", has_begun, START_SECONDS)
        if process.poll() is None:
            yield
            process.send_signal(signal.SIGINT)  # This ends the recording.
        if process.wait(STOP_SECONDS):
            raise CannotSample(explain(log.read_text(errors="replace")))
    finally:
        process.kill()
        process.wait()


def explain(output: str) -> str:
    """Say in one line why py-spy has failed, given its output."""
    if "Permission Denied" in output or "Operation not permitted" in output:
        return NOT_PERMITTED
    lines = [line for line in output.splitlines() if line.strip() and not line.startswith(_OWN_LINES)]
    return f"py-spy has failed: {lines[0] if lines else 'it gives no reason'}"
