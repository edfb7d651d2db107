"""Power cuts during ``backup``, ``get`` and ``restore``. What has succeeded is complete, and the rest can be redone."""

from __future__ import annotations

import copy
from collections.abc import Iterator
from typing import Final

from tests.stage5_evidence.power_cuts.clients import Clients, retry
from tests.stage5_evidence.power_cuts.cluster import ClusterOnMachines
from tests.stage5_evidence.power_cuts.failures import Violation
from tests.stage5_evidence.power_cuts.ledger import differences, summarize, write
from tests.stage5_evidence.power_cuts.machines import CLIENT, Machines
from tests.stage5_evidence.power_cuts.scenarios.sweep import sweep
from tests.stage5_evidence.power_cuts.workloads import KeptVersions, LargeFiles, Objects, Patches, SmallFiles
from tests.support.trees import contents

_FILE_COUNTS: Final = (20, 150)
"""A few files are flushed individually, and many in groups."""


class _Source:
    """A server whose files change between the rounds."""

    def __init__(self, machines: Machines) -> None:
        machines.install([CLIENT, 1])
        self.cluster: Final = ClusterOnMachines(machines, 1)
        self.files: Final = self.cluster.clients.ledger.files
        self._random: Final = machines.random
        count = self._random.choice(_FILE_COUNTS)
        self._names: Final = [f"tree/{number % 3}/{number % 7}/{number}" for number in range(count)]

    def change_most_files(self) -> None:
        random = self._random
        names = random.sample(self._names, len(self._names) * 4 // 5)
        changes = [write(name, random.randbytes(random.choice((10, 10, 9000, 300_000)))) for name in names]
        self.cluster.start()
        retry(self.cluster.ports[0], lambda connection: self.cluster.clients.ledger.commit(connection, *changes))


def backup_series(machines: Machines) -> Iterator[None]:
    """Cut the power while ``backup --into`` adds a backup and removes the previous one."""
    source = _Source(machines)
    series = machines.path(CLIENT) / "backups/quintet"
    command = *source.cluster.fs, "backup", "--into", series, "--keep", 1
    previous: dict[str, bytes] | None = None

    def check(has_succeeded: bool) -> None:
        nonlocal previous
        latest = contents(series / "latest/files")
        if latest != source.files and (has_succeeded or latest != previous):
            raise Violation("latest is neither the last backup that succeeded nor a later one")
        machines.programs.run(*(("fs", "restore", "--check", backup) for backup in series.glob("2*")))
        previous = latest

    return sweep(machines, prepare=source.change_most_files, attempt=lambda: machines.attempt(command), check=check)


def backup_file(machines: Machines) -> Iterator[None]:
    """Cut the power while ``backup`` replaces a file."""
    source = _Source(machines)
    file = machines.path(CLIENT) / "backup"
    command = *source.cluster.fs, "backup", "--overwrite", file
    previous: bytes | None = None

    def check(has_succeeded: bool) -> None:
        nonlocal previous
        machines.programs.run(("fs", "restore", "--check", file))
        current = file.read_bytes()
        if has_succeeded and current == previous:
            raise Violation("the previous backup has replaced one that succeeded")
        previous = current

    return sweep(machines, prepare=source.change_most_files, attempt=lambda: machines.attempt(command), check=check)


def get(machines: Machines) -> Iterator[None]:
    """Cut the power while ``get`` updates a directory. Each file must be the old or the new one."""
    source = _Source(machines)
    directory = machines.path(CLIENT) / "srv/site"
    command = *source.cluster.fs, "get", "", directory, "--delete"
    previous: dict[str, bytes] = {}

    def check(has_succeeded: bool) -> None:
        found = contents(directory)
        wrong = differences(found, source.files)
        if not has_succeeded:  # Then temporary files may remain, too.
            wrong = [name for name in wrong if name in source.files and found.get(name) != previous.get(name)]
        if wrong:
            raise Violation(
                f"{summarize(wrong)} are wrong after a get that {'succeeded' if has_succeeded else 'was cut'}"
            )
        source.cluster.start()
        machines.programs.run(command)
        if wrong := differences(contents(directory), source.files):
            raise Violation(f"{summarize(wrong)} are still wrong after the next get")
        previous.update(source.files)

    return sweep(machines, prepare=source.change_most_files, attempt=lambda: machines.attempt(command), check=check)


def restore(machines: Machines) -> Iterator[None]:
    """Cut the power of a new cluster while ``restore`` fills it."""
    source = ClusterOnMachines(machines, 1, Clients([SmallFiles(), Objects(), LargeFiles(), Patches(), KeptVersions()]))
    file = machines.home / "backup"
    machines.install(source.ids)
    source.start()
    source.crash_under_load(4)
    machines.programs.run((*source.fs, "backup", file))
    target = ClusterOnMachines(machines, machines.random.choice((1, 3)))
    command = *target.fs, "restore", file

    def prepare() -> None:
        machines.install(target.ids)
        target.clients = copy.deepcopy(source.clients)
        target.start()

    def check(has_succeeded: bool) -> None:
        target.check_disks()
        target.start()
        if not has_succeeded:
            machines.programs.run(command)
        target.check_servers()

    return sweep(machines, prepare=prepare, attempt=lambda: machines.attempt(command), check=check)
