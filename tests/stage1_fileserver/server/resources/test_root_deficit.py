"""A server knows how much freed space would go to the blocks that ext4 reserves for root."""

from __future__ import annotations

import os

import pytest
import trio

from fileserver.server.resources.disk_usage import DiskUsage

MIB = 1 << 20


@pytest.mark.parametrize(
    ("user", "looks", "deficit_mib"),
    [
        pytest.param(1000, [(500, 384)], 0, id="space is available"),
        pytest.param(1000, [(500, 384), (116, 0)], 0, id="a user has filled it"),
        pytest.param(1000, [(500, 384), (16, 0)], 100, id="root has filled it"),
        pytest.param(1000, [(500, 384), (500, 484), (16, 0)], 0, id="the reservation was removed"),
        pytest.param(1000, [(16, 0)], 120, id="the server started on the full disk"),
        pytest.param(1000, [(0, 0)], 0, id="nothing is reserved"),
        pytest.param(0, [(500, 384), (16, 0)], 0, id="the server runs as root"),
    ],
)
async def test_the_deficit(tmp_path, monkeypatch, user: int, looks: list[tuple[int, int]], deficit_mib: int) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: user)
    usage = DiskUsage()
    for number, (free_mib, available_mib) in enumerate(looks, 1):
        disk = os.statvfs_result((MIB, MIB, 2000, free_mib, available_mib, number, 0, 0, 0, 255))
        monkeypatch.setattr(os, "statvfs", lambda _path, disk=disk: disk)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(usage.watch, tmp_path)
            while usage.inodes != number:  # noqa: ASYNC110 - there is no event for this
                await trio.sleep(0.001)
            nursery.cancel_scope.cancel()
    assert usage.root_deficit_bytes == deficit_mib * MIB
