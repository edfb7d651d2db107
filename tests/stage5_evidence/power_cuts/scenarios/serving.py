"""Power cuts while servers are under load."""

from __future__ import annotations

import copy
import io
import shutil
import subprocess
import tarfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from fileserver.mount.fuse.wire import Opcode
from tests.stage5_evidence.power_cuts.clients import Clients, retry
from tests.stage5_evidence.power_cuts.cluster import ClusterOnMachines
from tests.stage5_evidence.power_cuts.connection import Connection
from tests.stage5_evidence.power_cuts.disk.daemon import Trigger
from tests.stage5_evidence.power_cuts.failures import wait_until
from tests.stage5_evidence.power_cuts.ledger import Change, Ledger, write
from tests.stage5_evidence.power_cuts.machines import Machines
from tests.stage5_evidence.power_cuts.workloads import (
    KeptVersions,
    NumberedAppends,
    Objects,
    SmallFiles,
    TinyFiles,
    mixed_workloads,
)
from tests.support.clusters import PREVIOUS_RELEASE, ROOT

OLD_RELEASE: Final = PREVIOUS_RELEASE
"""The newest released commit whose upgrade raises the cluster version."""
_RARE_CHANGES: Final = (
    Trigger(2, Opcode.CREATE, b"snapshot-"),
    Trigger(2, Opcode.RENAME, b"snapshot-"),
    Trigger(2, Opcode.RENAME, b"log-"),
    Trigger(40, Opcode.RENAME, b".blob"),
    Trigger(40, Opcode.UNLINK, b".blob"),
)
"""A cut at a random instant would seldom come near these. Each count is the highest one to choose."""
_BLOBS_BEFORE_FOLDERS: Final = 8100
"""Nearly as many blobs as a server puts at the top of ``content/``."""
_FIRST_FOLDER: Final = "01"
_BATCH_SIZE: Final = 200


def one_server(machines: Machines) -> Iterator[None]:
    """Cut the power of a single server under all workloads."""
    yield from _cut_under_load(machines, _start_cluster(machines, 1, Clients(mixed_workloads())))


def three_servers(machines: Machines) -> Iterator[None]:
    """Cut the power of a whole cluster under all workloads."""
    yield from _cut_under_load(machines, _start_cluster(machines, 3, Clients(mixed_workloads())))


def packed_files(machines: Machines) -> Iterator[None]:
    """Cut the power of a server that has enough files to pack them."""
    clients = Clients([TinyFiles(), Objects(), KeptVersions(), SmallFiles()])
    cluster = _start_cluster(machines, 1, clients)
    _fill(cluster, clients.ledger, [write(f"tiny/{n}", machines.random.randbytes(16)) for n in range(30_000)])
    yield from _cut_under_load(machines, cluster)


def blob_folders(machines: Machines) -> Iterator[None]:
    """Cut the power when a server creates its first folder for blobs."""
    machines.install([1])
    cluster = ClusterOnMachines(machines, 1)
    shutil.copytree(_use_up_blob_numbers(machines, cluster), cluster.directory(1))
    machines.save_disks()
    folder = cluster.directory(1) / "server-1/content" / _FIRST_FOLDER
    while True:
        cluster.clients = Clients([Objects(), NumberedAppends()])
        cluster.start()
        if machines.is_strict:
            soon_after = Trigger(machines.random.randint(1, machines.random.choice((8, 400))))
            machines.arm(Trigger(1, Opcode.MKDIR, _FIRST_FOLDER.encode(), then=soon_after))
        load = cluster.start_load()
        wait_until("there is a folder", lambda: not machines.has_power() if machines.is_strict else folder.exists())
        machines.power_cycle()
        load.finish()
        cluster.recover()
        yield
        machines.load_disks()


def upgrade(machines: Machines) -> Iterator[None]:
    """Cut the power while the last old server restarts with this release, which raises the cluster version."""
    old_release = _check_out_old_release(machines.home / "old-release")
    cluster = ClusterOnMachines(machines, 3, Clients(mixed_workloads()))
    machines.install(cluster.ids)
    cluster.start(old_release)
    cluster.crash_under_load(2, old_release)
    machines.save_disks()
    saved_clients = cluster.clients
    while True:
        cluster.clients = copy.deepcopy(saved_clients)
        cluster.launch(1, old_release)
        cluster.start()
        cluster.stop(1)
        machines.arm(Trigger(machines.random.randint(1, 200)))
        cluster.start()
        load = cluster.start_load()
        load.wait_for_steps(3, machines.has_power)
        machines.power_cycle()
        load.finish()
        cluster.recover()
        yield
        machines.load_disks()


def _start_cluster(machines: Machines, size: int, clients: Clients) -> ClusterOnMachines:
    cluster = ClusterOnMachines(machines, size, clients)
    machines.install(cluster.ids)
    cluster.start()
    return cluster


def _cut_under_load(machines: Machines, cluster: ClusterOnMachines) -> Iterator[None]:
    random = machines.random
    while True:
        if random.random() < 0.2:
            # After a crash, servers read what they have never flushed. Once they have served it, it must survive.
            cluster.crash_under_load(random.randint(1, 3))
            machines.power_cycle()
        else:
            load = cluster.start_load()
            load.wait_for_steps(random.randint(1, 3), machines.has_power)
            machines.arm(_choose_trigger(machines))
            load.wait_for_steps(random.randint(2, 8), machines.has_power)
            machines.power_cycle()
            load.finish()
        if random.random() < 0.25:  # The power fails again during the recovery.
            machines.arm(Trigger(random.randint(1, 25 * len(cluster.ids))))
            cluster.start()
            machines.power_cycle()
        cluster.recover()
        yield


def _choose_trigger(machines: Machines) -> Trigger:
    random = machines.random
    if machines.is_strict and random.random() < 0.7:  # Under a real file system, the disk sees no names.
        rare = random.choice(_RARE_CHANGES)
        return Trigger(random.randint(1, rare.count), rare.opcode, rare.name_part, then=Trigger(random.randint(1, 12)))
    return Trigger(random.randint(1, 500), Opcode.FSYNC)


def _fill(cluster: ClusterOnMachines, ledger: Ledger, changes: list[Change]) -> None:
    def commit(batch: list[Change], connection: Connection) -> None:
        ledger.commit(connection, *batch)

    for start in range(0, len(changes), _BATCH_SIZE):
        retry(cluster.ports[0], partial(commit, changes[start : start + _BATCH_SIZE]))


def _use_up_blob_numbers(machines: Machines, cluster: ClusterOnMachines) -> Path:
    """Return the directory of a server that has written and removed many blobs, on a faster disk."""
    directory = machines.home / "aged"

    def blob_count() -> int:
        return len(list(directory.glob("*/content/*.blob")))

    def delete_all(connection: Connection) -> None:
        for digit in range(10):  # One request deletes at most 5,000 files.
            connection.execute(f"delete-all early/{digit}")

    cluster.launch(1, directory=directory)
    cluster.start()
    retry(cluster.ports[0], lambda connection: connection.execute("set-net 0"))  # The net would keep deleted blobs.
    changes = [write(f"early/{n}", machines.random.randbytes(4200)) for n in range(_BLOBS_BEFORE_FOLDERS)]
    _fill(cluster, Ledger(), changes)
    wait_until("the blobs are written", lambda: blob_count() > _BLOBS_BEFORE_FOLDERS - 300)
    retry(cluster.ports[0], delete_all)
    wait_until("the blobs are removed", lambda: blob_count() < 1000)
    cluster.stop(1)
    return directory


def _check_out_old_release(directory: Path) -> Path:
    command = ["git", "-C", str(ROOT), "archive", OLD_RELEASE, "fileserver", "raftnode", "statemachine"]
    with tarfile.open(fileobj=io.BytesIO(subprocess.check_output(command))) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # Python 3.11.0 has no filters.
        archive.extractall(directory)
    return directory
