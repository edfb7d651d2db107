"""Damage to a server's files: a flipped bit, a bad block, a lost end or deletion. ``blob_files`` damages content."""

from __future__ import annotations

from pathlib import Path
from random import Random

from lab.simulation.cluster.simulated_disk import SimulatedDisk

NEWEST_SEGMENT_SHARE = 0.4
"""How often the newest segment is chosen on purpose: nothing in the log shows that its end is lost."""
UNREADABLE_BITS = 3
"""Flipping one of a byte's lowest bits makes its page unreadable instead, as on a file system with checksums."""


def damage_any_file(disk: SimulatedDisk, directory: Path, rng: Random) -> str:
    """Corrupt, shorten or delete a file, and return what was done."""
    names = sorted(disk.names(directory))
    segments = [name for name in names if name.endswith(".seg")]
    name = segments[-1] if segments and rng.random() < NEWEST_SEGMENT_SHARE else rng.choice(names)
    path = directory / name
    written_bytes = len(disk.content(path).rstrip(b"\0"))
    how = rng.choice(("flip", "shorten", "delete"))
    if how == "delete" or not written_bytes:
        disk.lose(path)
        return f"{name} is deleted"
    distance_from_end = int(written_bytes * rng.random() ** 2)
    offset = written_bytes - 1 - distance_from_end
    if how == "shorten":
        disk.shorten(path, offset)
        return f"{name} is cut off at {offset}"
    bit = rng.randrange(8)
    if bit < UNREADABLE_BITS:
        disk.make_unreadable(path, offset)
        return f"{name} is unreadable at {offset}"
    disk.damage(path, offset, 1 << bit)
    return f"{name} is corrupt at {offset}"
