"""Data directories of earlier releases, made by make_released_data.py."""

from __future__ import annotations

import tarfile
from pathlib import Path

ARCHIVES = sorted(Path(__file__).parent.glob("data-*.tar.xz"))


def unpack(archive: Path, directory: Path) -> None:
    """Write the files of three servers to a directory."""
    with tarfile.open(archive) as tar:
        for member in tar:
            content = tar.extractfile(member)
            assert content is not None
            path = directory / member.name
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(content.read())
