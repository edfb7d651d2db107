"""Servers of an ordinary user, on ext4 with mkfs's defaults, whose reserved blocks a program of root has taken."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TypeAlias

import pytest

from fileserver.client import Client
from tests.support.clusters import ProcessCluster, eventually, noise, run_program
from tests.support.disks.ext4 import mounted_ext4
from tests.support.small_machines import as_user, ordinary_user

MIB = 1 << 20
DISK_BYTES = 2048 * MIB
"""Root's share of a smaller disk would fit into the spare amount that `health` asks for anyway."""
SNAPSHOTS = 50

MakeUserCluster: TypeAlias = Callable[[int], ProcessCluster]

pytestmark = pytest.mark.slow


@pytest.fixture
def make_user_cluster() -> Iterator[MakeUserCluster]:
    user = ordinary_user()
    if user is None:
        pytest.skip("needs another user, which takes root")
    with TemporaryDirectory() as name, ExitStack() as stack:  # Other users can't enter pytest's directories.
        top = Path(name)
        os.chown(top, user.pw_uid, user.pw_gid)

        def make(size: int) -> ProcessCluster:
            disks = stack.enter_context(ExitStack())
            cluster = stack.enter_context(closing(ProcessCluster(top, size)))
            cluster.prefix = as_user(user)
            cluster.variables = {"HOME": name, "XDG_STATE_HOME": name}
            for server_id in cluster.ids:
                place = cluster.place(server_id)
                place.mkdir()
                disks.enter_context(mounted_ext4(place, DISK_BYTES, top / f"{server_id}.image", options=()))
                os.chown(place, user.pw_uid, user.pw_gid)
            return cluster

        yield make


def fill_as_root(place: Path) -> None:
    with (place / "other").open("ab") as file:
        for step_bytes in (64 * MIB, MIB, 4096):
            with suppress(OSError):
                while True:
                    os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, step_bytes)


def renew(client: Client) -> None:
    with client.transaction() as batch:
        for _ in range(100):  # The checks make this renewal as large as several hundred plain ones.
            batch.check(os.urandom(500).hex(), 0)
        batch.touch("lock", 600)


async def start_and_fill(cluster: ProcessCluster) -> Client:
    await cluster.start()
    client = Client([f"127.0.0.1:{cluster.port(each)}" for each in cluster.ids], timeout_seconds=30)
    client.write("lock", "holder", expires_in_seconds=600)
    for first in range(0, 2000, 500):
        with client.transaction() as batch:
            for number in range(first, first + 500):
                batch.write(f"small/{number}", noise(number, 1000))
    client.write("upload", noise(0, MIB))

    async def have_snapshots() -> bool:
        return all(any(cluster.place(each).glob("*.snap")) for each in cluster.ids)

    await eventually("the first blob has caused a snapshot", have_snapshots)
    for server_id in cluster.ids:
        fill_as_root(cluster.place(server_id))

    async def are_all_full() -> bool:
        renew(client)
        statuses = (await cluster.statuses() or {}).values()
        return bool(statuses) and all(each["disk_full"] for each in statuses)

    await eventually("all disks are full", are_all_full, 60, poll=0.02)
    return client


async def test_snapshots_of_a_constant_size_do_not_drain_the_reserve(make_user_cluster: MakeUserCluster) -> None:
    cluster = make_user_cluster(1)
    with await start_and_fill(cluster) as client:
        seen: set[Path] = set()
        while len(seen) < SNAPSHOTS:
            renew(client)
            seen.update(cluster.place(1).glob("*.snap"))
        await cluster.stop(1)
        await cluster.start()
        renew(client)
        client.delete("upload")


@pytest.mark.parametrize(("size", "is_restarted"), [(1, False), (1, True), (3, False)])
async def test_freeing_the_advised_amount_ends_the_shortage(
    make_user_cluster: MakeUserCluster, size: int, is_restarted: bool
) -> None:
    cluster = make_user_cluster(size)
    health = ("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "health")
    with await start_and_fill(cluster) as client:
        if is_restarted:
            cluster.kill(1)
            await cluster.start()
        advice = run_program(*health).stdout
        assert "reserved for root" in advice
        for server_id in cluster.ids:
            (needed_mib,) = re.findall(rf"disk of server {server_id} is full.* once (\d+) MiB are free", advice)
            other = cluster.place(server_id) / "other"
            os.truncate(other, other.stat().st_size - int(needed_mib) * MIB)
        recovered = run_program(*health, "--wait", "20s")
        assert recovered.returncode == 0, recovered.stdout
        client.write("again", noise(1, MIB))
