"""Small ext4 file systems on loop devices."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest


@contextmanager
def mounted_ext4(place: Path, size_bytes: int, image: Path, options: Sequence[str] = ("-m0",)) -> Iterator[None]:
    image.touch()
    os.truncate(image, size_bytes)
    for command in (["mkfs.ext4", "-q", *options, image], ["mount", "-o", "loop", image, place]):
        try:
            subprocess.run(command, capture_output=True, text=True, check=True)
        except (OSError, subprocess.CalledProcessError) as error:
            pytest.skip(f"needs mkfs.ext4 and a loop device: {getattr(error, 'stderr', error)}")
    try:
        (place / "lost+found").rmdir()
        yield
    finally:
        subprocess.run(["umount", "--lazy", place], check=True)
        image.unlink()
