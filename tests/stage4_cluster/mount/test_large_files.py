"""Content that a cluster keeps in blobs on its disks, unlike the in-memory server of stage 1."""

from __future__ import annotations

import os

from fileserver import testing
from tests.support.clusters import noise
from tests.support.mounts import MakeMount


def test_a_large_file_with_patches_outlasts_a_restart(cluster: testing.Cluster, make_mount: MakeMount) -> None:
    here, there = make_mount(), make_mount()
    expected = bytearray(noise(1, 6 << 20))
    (here.ready().path / "file").write_bytes(expected)
    with (here.path / "file").open("r+b") as file:
        for offset, size in ((5, 1), (1 << 20, 2 << 20), (len(expected) - 10, 5000)):
            expected[offset : offset + size] = patch = noise(offset, size)
            os.pwrite(file.fileno(), patch, offset)
    there.ready()
    cluster.kill()
    cluster.restart()
    assert (there.path / "file").read_bytes() == expected
