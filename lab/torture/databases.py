"""Two mounts commit to the same SQLite databases, while servers and mounts are killed and paused.

Each machine also has a database of its own in WAL mode. Nobody takes its locks, so its writer has to carry on after
every fault with the same connection, unless the mount was killed.
"""

from __future__ import annotations

import random
import signal
import sqlite3
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from subprocess import Popen
from typing import Final, NamedTuple

from fileserver.host.process.programs import module_command
from fileserver.local_cluster.launcher import LocalCluster, NotReady
from fileserver.mount.lease import LEASE_SECONDS
from lab.bench.local import local_servers, wait_until
from lab.programs import start_mount, start_process
from lab.torture import database_writer

_JOURNAL_MODES: Final = ("delete", "wal")
_SERVERS: Final = 3
_FAULT_SECONDS: Final = (0.2, 2.0, LEASE_SECONDS + 4.0)
"""The longest one ends leases, and exceeds the timeout of calls."""
_OUTAGE_SECONDS: Final = LEASE_SECONDS + 3.0, 3.0 * LEASE_SECONDS
_OUTAGE_EVERY: Final = 3
"""Every third fault is an outage of the whole cluster for longer than a lease."""
_CALM_SECONDS: Final = 1.0, 8.0
_RECOVERY_SECONDS: Final = 90


class Verdict(NamedTuple):
    """What has become of one database."""

    name: str
    acknowledged: tuple[int, ...]
    """The commits of each machine that uses the database."""
    missing: int
    """Of two commits that have seen the same state, one counts as missing."""
    integrity: str

    @property
    def is_good(self) -> bool:
        """Whether nothing was lost."""
        return self.integrity == "ok" and not self.missing

    def __str__(self) -> str:
        commits = " + ".join(f"{count:,}" for count in self.acknowledged)
        return f"{self.name}: {commits} acknowledged commits, {self.missing} missing, integrity {self.integrity}"


class _Machine:
    """A mount, and a writer for each database."""

    def __init__(self, stack: ExitStack, cluster: LocalCluster, path: Path) -> None:
        self.path: Final = path
        self.own: Final = f"wal-of-{path.name}"
        self.databases: Final = {mode: mode for mode in _JOURNAL_MODES} | {self.own: "wal"}
        """The journal modes, by name."""
        servers = ",".join(map(str, cluster.addresses))
        self._command: Final = [*module_command("fileserver.cli"), "fs", "--servers", servers, "mount", str(path)]
        self._mounted: Final = stack.enter_context(ExitStack())
        self.mount = start_mount(self._mounted, self._command, path)
        self._writers: Final[dict[str, tuple[Popen[bytes], Popen[bytes]]]] = {}
        """By database: the writer, and the mount at its start."""

    def restart(self) -> None:
        """Mount again. The writers notice that by their errors."""
        self._mounted.close()
        self.mount = start_mount(self._mounted, self._command, self.path)

    def ensure_writers(self, stack: ExitStack) -> None:
        """Start the writers that aren't running. They end with the stack.

        Linux sends SIGBUS to a program whose mapped file has lost its mount. Any other end raises NotReady.
        """
        for name in self.databases:
            if name in self._writers:
                writer, mount = self._writers[name]
                if name == self.own and mount is not self.mount:  # Its open files have ended with the mount.
                    writer.kill()
                    writer.wait()
                elif (status := writer.poll()) is None:
                    continue
                elif status != -signal.SIGBUS or mount is self.mount:
                    raise NotReady(f"the writer of {self.path.name}/{name} has ended with status {status}")
            command = [*module_command(database_writer.__name__), str(self.path / name)]
            command += [database_writer.STAY] if name == self.own else []
            self._writers[name] = start_process(stack, command, self._log(name), self._log(name).exists), self.mount

    def acknowledged(self, name: str) -> list[str]:
        """Return a line for each commit to a database that has succeeded."""
        return self._log(name).read_text().splitlines()

    def _log(self, name: str) -> Path:
        return self.path.with_name(f"{self.path.name}-{name}.log")


def torture_databases(
    directory: Path, seconds: float, dice: random.Random, tell: Callable[[str], None]
) -> list[Verdict]:
    """Make faults for a while, and check the databases. Raises NotReady, also if commits don't resume."""
    with ExitStack() as stack:
        cluster = stack.enter_context(local_servers(_SERVERS, directory / "cluster"))
        machines = [_Machine(stack, cluster, directory / name) for name in ("a", "b")]
        databases = machines[0].databases | machines[1].databases
        for name, mode in databases.items():
            with closing(sqlite3.connect(machines[0].path / name, isolation_level=None)) as database:
                database.executescript(f"PRAGMA journal_mode = {mode}; {database_writer.SCHEMA}")
        with ExitStack() as writers:
            _await_commits(machines, writers)
            end = time.monotonic() + seconds
            faults = 0
            while time.monotonic() < end:
                time.sleep(dice.uniform(*_CALM_SECONDS))
                faults += 1
                _make_fault(cluster, dice.choice(machines), dice, tell, is_outage=faults % _OUTAGE_EVERY == 0)
                # Killing a mount later would restart a writer that is stuck, and hide that.
                _await_commits(machines, writers, only_own=True)
            _await_commits(machines, writers)
        machines[0].restart()  # A new mount has cached nothing.
        return [_judge(machines, name) for name in databases]


def _make_fault(
    cluster: LocalCluster, machine: _Machine, dice: random.Random, tell: Callable[[str], None], *, is_outage: bool
) -> None:
    seconds = dice.choice(_FAULT_SECONDS)
    kills = dice.random() < 1 / 2
    verb = "killing" if kills else "pausing"
    leader = cluster.leader()
    servers = dice.choice([(), (), (), (leader,), (dice.choice(cluster.ids),), cluster.ids])
    if is_outage:
        servers = cluster.ids
        seconds = dice.choice(_OUTAGE_SECONDS)
    if not servers:
        tell(f"{verb} mount {machine.path.name} for {seconds:g} s")
        machine.mount.send_signal(signal.SIGKILL if kills else signal.SIGSTOP)
        try:
            time.sleep(seconds)
        finally:
            machine.mount.send_signal(signal.SIGCONT)
        if kills:
            machine.restart()
        return
    tell(f"{verb} servers {', '.join(map(str, servers))} for {seconds:g} s; {leader} leads")
    for server in servers:
        (cluster.kill if kills else cluster.pause)(server)
    try:
        time.sleep(seconds)
    finally:
        for server in servers:
            (cluster.launch if kills else cluster.resume)(server)


def _await_commits(machines: list[_Machine], writers: ExitStack, *, only_own: bool = False) -> None:
    """Wait until each machine has made another commit to each of its databases."""

    def count(machine: _Machine, name: str) -> int:
        for each in machines:
            each.ensure_writers(writers)
        return len(machine.acknowledged(name))

    def wait(machine: _Machine, name: str, before: int) -> None:
        wait_until(f"{machine.path.name} commits to {name}", lambda: count(machine, name) > before, _RECOVERY_SECONDS)

    awaited = [(each, name) for each in machines for name in ([each.own] if only_own else each.databases)]
    for machine, name, before in [(*pair, count(*pair)) for pair in awaited]:
        wait(machine, name, before)


def _judge(machines: list[_Machine], name: str) -> Verdict:
    acknowledged = [machine.acknowledged(name) for machine in machines if name in machine.databases]
    found: set[str] = set()
    try:
        with closing(database_writer.connect(machines[0].path / name)) as database:
            integrity = database.execute("PRAGMA integrity_check").fetchone()[0]
            found = {f"{number} {key}" for number, key in database.execute("SELECT number, key FROM commits")}
    except sqlite3.Error as error:
        integrity = str(error)
    missing = sum(line not in found for lines in acknowledged for line in lines)
    return Verdict(name, tuple(map(len, acknowledged)), missing, integrity)
