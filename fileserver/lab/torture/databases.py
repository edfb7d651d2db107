"""Two mounts commit to the same SQLite databases, while servers and mounts are killed and paused."""

from __future__ import annotations

import random
import signal
import sqlite3
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from operator import gt
from pathlib import Path
from subprocess import Popen
from typing import Final, NamedTuple

from fileserver.host.programs import module_command
from fileserver.lab.bench.local import local_servers, wait_until
from fileserver.lab.programs import start_mount, start_process
from fileserver.lab.torture import database_writer
from fileserver.local_cluster.launcher import LocalCluster, NotReady
from fileserver.mount.lease import LEASE_SECONDS

_JOURNAL_MODES: Final = ("delete", "wal")
_SERVERS: Final = 3
_FAULT_SECONDS: Final = (0.2, 2.0, LEASE_SECONDS + 4.0)
"""The longest one ends leases, and exceeds the timeout of calls."""
_CALM_SECONDS: Final = 1.0, 8.0
_RECOVERY_SECONDS: Final = 90


class Verdict(NamedTuple):
    """What has become of one database."""

    journal_mode: str
    acknowledged: tuple[int, ...]
    """The commits of each machine."""
    missing: int
    """Of two commits that have seen the same state, one counts as missing."""
    integrity: str

    @property
    def is_good(self) -> bool:
        """Whether nothing was lost."""
        return self.integrity == "ok" and not self.missing

    def __str__(self) -> str:
        commits = " + ".join(f"{count:,}" for count in self.acknowledged)
        return (
            f"{self.journal_mode}: {commits} acknowledged commits, {self.missing} missing, integrity {self.integrity}"
        )


class _Machine:
    """A mount, and a writer for each database."""

    def __init__(self, stack: ExitStack, cluster: LocalCluster, path: Path) -> None:
        self.path: Final = path
        servers = ",".join(map(str, cluster.addresses))
        self._command: Final = [*module_command("fileserver.cli"), "fs", "--servers", servers, "mount", str(path)]
        self._mounted: Final = stack.enter_context(ExitStack())
        self.mount = start_mount(self._mounted, self._command, path)
        self._writers: Final[dict[str, tuple[Popen[bytes], Popen[bytes]]]] = {}
        """By journal mode: the writer, and the mount at its start."""

    def restart(self) -> None:
        """Mount again. The writers notice that by their errors."""
        self._mounted.close()
        self.mount = start_mount(self._mounted, self._command, self.path)

    def ensure_writers(self, stack: ExitStack) -> None:
        """Start the writers that aren't running. They end with the stack.

        Linux sends SIGBUS to a program whose mapped file has lost its mount. Any other end raises NotReady.
        """
        for mode in _JOURNAL_MODES:
            if mode in self._writers:
                writer, mount = self._writers[mode]
                if (status := writer.poll()) is None:
                    continue
                if status != -signal.SIGBUS or mount is self.mount:
                    raise NotReady(f"the writer of {self.path.name}/{mode} has ended with status {status}")
            command = [*module_command(database_writer.__name__), str(self.path / mode)]
            self._writers[mode] = start_process(stack, command, self._log(mode), self._log(mode).exists), self.mount

    def acknowledged(self, mode: str) -> list[str]:
        """Return a line for each commit that has succeeded."""
        return self._log(mode).read_text().splitlines()

    def _log(self, mode: str) -> Path:
        return self.path.with_name(f"{self.path.name}-{mode}.log")


def torture_databases(
    directory: Path, seconds: float, dice: random.Random, tell: Callable[[str], None]
) -> list[Verdict]:
    """Make faults for a while, and check the databases. Raises NotReady, also if commits don't resume."""
    with ExitStack() as stack:
        cluster = stack.enter_context(local_servers(_SERVERS, directory / "cluster"))
        machines = [_Machine(stack, cluster, directory / name) for name in ("a", "b")]
        for mode in _JOURNAL_MODES:
            with closing(sqlite3.connect(machines[0].path / mode, isolation_level=None)) as database:
                database.executescript(f"PRAGMA journal_mode = {mode}; {database_writer.SCHEMA}")
        with ExitStack() as writers:
            _await_commits(machines, writers)
            end = time.monotonic() + seconds
            while time.monotonic() < end:
                for machine in machines:
                    machine.ensure_writers(writers)
                time.sleep(dice.uniform(*_CALM_SECONDS))
                _make_fault(cluster, dice.choice(machines), dice, tell)
            _await_commits(machines, writers)
        return [_judge(machines, mode) for mode in _JOURNAL_MODES]


def _make_fault(cluster: LocalCluster, machine: _Machine, dice: random.Random, tell: Callable[[str], None]) -> None:
    seconds, kills = dice.choice(_FAULT_SECONDS), dice.random() < 1 / 2
    verb, leader = "killing" if kills else "pausing", cluster.leader()
    servers = dice.choice([(), (), (), (leader,), (dice.choice(cluster.ids),), cluster.ids])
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


def _await_commits(machines: list[_Machine], writers: ExitStack) -> None:
    """Wait until each machine has made another commit to each database."""

    def count() -> list[int]:
        for machine in machines:
            machine.ensure_writers(writers)
        return [len(machine.acknowledged(mode)) for machine in machines for mode in _JOURNAL_MODES]

    before = count()
    wait_until("both machines commit to both databases", lambda: all(map(gt, count(), before)), _RECOVERY_SECONDS)


def _judge(machines: list[_Machine], mode: str) -> Verdict:
    acknowledged = [machine.acknowledged(mode) for machine in machines]
    found: set[str] = set()
    machines[0].restart()  # A new mount has cached nothing.
    try:
        with closing(database_writer.connect(machines[0].path / mode)) as database:
            integrity = database.execute("PRAGMA integrity_check").fetchone()[0]
            found = {f"{number} {key}" for number, key in database.execute("SELECT number, key FROM commits")}
    except sqlite3.Error as error:
        integrity = str(error)
    missing = sum(line not in found for lines in acknowledged for line in lines)
    return Verdict(mode, tuple(map(len, acknowledged)), missing, integrity)
