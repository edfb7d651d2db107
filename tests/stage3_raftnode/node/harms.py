"""The ways in which a file on a simulated disk gets damaged."""

from __future__ import annotations

from pathlib import Path

from raftnode.storage.filesystem import OpenMode, opened
from tests.stage3_raftnode.node.clusters import Server

HARMS = ("flipped", "unreadable", "shortened", "deleted")
OFFSET = 140
"""Within the first frame of a segment, and within even the smallest snapshot."""


def damage(server: Server, path: Path, harm: str, offset: int = OFFSET) -> None:
    """Damage a file for good."""
    if harm == "flipped":
        server.disk.damage(path, offset, 1)
    elif harm == "unreadable":
        server.disk.make_unreadable(path, offset)
    elif harm == "deleted":
        server.disk.lose(path)
    else:
        with opened(server.disk, path, OpenMode.WRITE) as handle:
            server.disk.truncate(handle, offset)
            server.disk.flush(handle)
