"""A full disk with btrfs, which usually takes new space to overwrite data."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from raftnode.storage.filesystem import OsFileSystem
from statemachine.interface.events import HardState
from tests.stage3_raftnode.storage.storage_tools import opened, recover

pytestmark = pytest.mark.full

SIZE_BYTES = 120 << 20


@pytest.fixture
def btrfs(tmp_path: Path) -> Iterator[Path]:
    """The directory of a small file system."""
    image, place = tmp_path / "image", tmp_path / "btrfs"
    image.touch()
    os.truncate(image, SIZE_BYTES)
    place.mkdir()
    for command in (["mkfs.btrfs", "-q", str(image)], ["mount", "-o", "loop", str(image), str(place)]):
        try:
            subprocess.run(command, capture_output=True, text=True, check=True)
        except (OSError, subprocess.CalledProcessError) as error:
            pytest.skip(f"needs btrfs-progs and the right to mount: {getattr(error, 'stderr', error)}")
    yield place
    subprocess.run(["umount", "--lazy", str(place)], check=True)


def fill(directory: Path) -> None:
    """Use up all space."""
    for size_bytes in (1 << 20, 4096):
        with suppress(OSError), (directory / f"{size_bytes}").open("ab", buffering=0) as file:
            while file.write(os.urandom(size_bytes)):
                pass


def test_a_full_btrfs_takes_votes(btrfs: Path) -> None:
    system, directory = OsFileSystem(), btrfs / "server"
    with opened(system, directory) as (storage, _):
        fill(btrfs)
        for term in range(1, 100):
            storage.save(HardState(term, 1), [])
        assert not storage.shortage(), "there was room in the prepared segment"
    fill(btrfs)
    with opened(system, directory) as (storage, recovered):
        assert recovered.hard_state == HardState(99, 1)
        for term in range(100, 200):
            storage.save(HardState(term, 1), [])
    assert recover(system, directory).hard_state == HardState(199, 1)
