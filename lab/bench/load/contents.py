"""The contents that the load generator writes: random bytes, or pieces of sample files.

Servers compress contents (:mod:`fileserver.store.formats.compression`), so random bytes are the worst case. Samples
show what files like them cost.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from itertools import repeat
from pathlib import Path
from typing import Final

SPREAD_BYTES: Final = 16 << 20
"""Contents begin at random places within this many bytes, so that those of one batch rarely overlap."""


class EmptySample(ValueError):
    """The sample has no bytes."""


def contents(size_bytes: int, seed: int, sample: Path | None) -> Iterator[bytes]:
    """Return endless contents, which are the same in each run.

    Args:
        size_bytes: the size of each.
        seed: decides which contents.
        sample: a file, or a directory with files, to take pieces from; None for random bytes.

    Raises:
        EmptySample: the sample has no bytes.
        OSError: the sample can't be read.
    """
    source = random.Random(seed)
    if sample is None:
        pool = source.randbytes(size_bytes + SPREAD_BYTES)
    else:
        pool = read_sample(sample)
        pool *= -(-(size_bytes + 1) // len(pool))
    last = len(pool) - size_bytes
    return (pool[start : start + size_bytes] for start in map(source.randrange, repeat(last + 1)))


def read_sample(path: Path) -> bytes:
    """Return the first `SPREAD_BYTES` of a file, or of the files in a directory. Raises EmptySample, OSError."""
    parts: list[bytes] = []
    for file in sorted(path.iterdir()) if path.is_dir() else [path]:
        size_bytes = sum(map(len, parts))
        if file.is_file() and size_bytes < SPREAD_BYTES:
            with file.open("rb") as stream:
                parts.append(stream.read(SPREAD_BYTES - size_bytes))
    sample = b"".join(parts)
    if not sample:
        raise EmptySample(f"{path} has no contents")
    return sample
