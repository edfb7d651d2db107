"""A server knows how many more files fit on its disk."""

from __future__ import annotations

import os

import trio

from fileserver.server.resources.disk_usage import DiskUsage


async def test_new_blobs_count_before_the_next_look(tmp_path, nursery, monkeypatch) -> None:
    disk = os.statvfs_result((4096, 4096, 1000, 500, 500, 2000, 80, 80, 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _path: disk)
    usage, blobs = DiskUsage(), ["old"]
    assert usage.free_inodes is None
    nursery.start_soon(usage.watch, tmp_path, blobs)
    while usage.free_inodes is None:  # noqa: ASYNC110 - there is no event for this
        await trio.sleep(0.001)
    blobs.append("new")
    assert usage.free_inodes == 79
    blobs.clear()
    assert usage.free_inodes == 80
