"""Trouble on the aged cluster, for the tests of ``bin/fs`` and of the page."""

from __future__ import annotations

import fcntl
import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import trio

from tests.support.aged_cluster import RESTARTED, UPGRADED, AgedCluster
from tests.support.clusters import Mount, noise, program_environment
from tests.support.mounts import Mounted, python, require_mounts
from tests.support.s3_clients import flooding, s3_client

_LOCK = f"""
import fcntl, sys
with open(sys.argv[1], "w") as file:
    fcntl.flock(file, {fcntl.LOCK_EX})
    print("locked", flush=True)
    sys.stdin.read()
"""


@contextmanager
def flood_over_s3(aged: AgedCluster, server: int) -> Iterator[None]:
    """Let the user ``crawler`` read ``shop/prices.json`` in a loop."""
    with aged.client(UPGRADED) as root:
        root.users.add("crawler", read=["shop/"])
        key = root.users.new_key("crawler")
    with (
        s3_client(aged.port(server) + 300, "crawler", key, aged.certificates / "ca.pem") as s3,
        flooding(s3, "shop", "prices.json"),
    ):
        yield


@contextmanager
def mount_with_lock(aged: AgedCluster, server: int, path: Path) -> Iterator[Mounted]:
    """Let a program lock ``shop/orders.db`` in a mount of the user ``till``, and never unlock it."""
    require_mounts()
    with aged.client(UPGRADED) as root:
        token = root.users.add("till", write=["shop/"])
    options = ("--user", "till", "--ca", aged.certificates / "ca.pem")
    environment = program_environment() | {"QUINTET_TOKEN": token}
    with (
        Mounted([aged.address(server)], path, "shop/", options=options, env=environment).ready() as mount,
        python(_LOCK, path / "orders.db") as holder,
    ):
        try:
            assert holder.stdout.readline().strip() == "locked"
            yield mount
        finally:
            mount.process.send_signal(signal.SIGCONT)  # The holder can't end while its mount is stopped.


async def restart(aged: AgedCluster, server: int, variables: dict[str, str] | None = None) -> None:
    """Restart a server as the manual says, on its own machine."""
    aged.fs(server, f"health --without {server} --wait 50s")
    await aged.stop(server)
    usual, aged.variables = aged.variables, aged.variables | (variables or {})
    aged.launch(server)
    aged.variables = usual
    aged.fs(server, "health --wait 50s")


async def fill_disk_with_kept_versions(aged: AgedCluster, mount: Mount, small: Path) -> None:
    """Move one server to a small disk, and overwrite ``shop/catalogue`` until that disk is full."""
    place = aged.place(RESTARTED)
    await trio.Path(small).mkdir()
    mount(small, 96 << 20)
    await aged.stop(RESTARTED)
    place.symlink_to(shutil.move(place, small))
    await aged.start(RESTARTED)
    aged.fs(UPGRADED, f"leader --to {UPGRADED}")
    with aged.client(UPGRADED) as client:
        for number in range(30):
            client.write("shop/catalogue", noise(number, 4 << 20))


async def leave_small_disk(aged: AgedCluster) -> None:
    place = aged.place(RESTARTED)
    await aged.stop(RESTARTED)
    moved = place.readlink()
    place.unlink()
    shutil.move(moved, place)
    await aged.start(RESTARTED)
