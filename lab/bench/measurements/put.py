"""Measures ``bin/fs put`` and ``get`` of a tree against local copies, including the program's start."""

from __future__ import annotations

import random
import shutil
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import Final

from fileserver.local_cluster.launcher import NotReady
from lab.bench.local import temporary_directory
from lab.bench.measurements.rounds import MeasureOptions, fresh_cluster
from lab.bench.results import GrowthResult

FILES: Final = 5000
FILES_PER_DIRECTORY: Final = 50
SIZES_BYTES: Final = (10_000, 30_000)
COPIES_RATIO_MAX: Final = 2.5
RSYNC_RATIO_MAX: Final = 2.5
REPEAT_RATIO_MAX: Final = 1 / 3


def put(options: MeasureOptions, files: int = FILES) -> list[GrowthResult]:
    """In each round, make a local copy for each server, upload the tree twice to a fresh cluster, and download it.

    The download is compared with rsync, if that is installed.
    """
    copies, firsts, seconds, gets, rsyncs = (list[float]() for _ in range(5))
    with temporary_directory() as directory:
        tree = directory / "tree"
        _make_tree(tree, files)
        for number in range(1, options.rounds + 1):
            options.tell(f"round {number} of {options.rounds}: put and get of {files:,} files")
            _timed("sync")
            targets = [directory / f"copy-{number}-{copy}" for copy in range(options.servers)]
            copies.append(sum(_timed("cp", "-r", tree, target) for target in targets) + _timed("sync"))
            with fresh_cluster(options.servers) as cluster:
                fs = sys.executable, "-m", "fileserver.cli", "fs", "--servers", ",".join(map(str, cluster.addresses))
                firsts.append(_timed(*fs, "put", tree, "tree/"))
                seconds.append(_timed(*fs, "put", tree, "tree/"))
                if shutil.which("rsync"):
                    _timed("sync")
                    gets.append(_timed(*fs, "get", "tree/", directory / f"get-{number}"))
                    rsyncs.append(_timed("rsync", "-a", "--fsync", f"{tree}/", directory / f"rsync-{number}"))
    what = f"put of {files:,} files of about 20 KB, compared with {options.servers} times cp -r, and sync"
    results = [
        _compared(what, firsts, copies, COPIES_RATIO_MAX),
        _compared("a second put without changes, compared with the first", seconds, firsts, REPEAT_RATIO_MAX),
    ]
    if gets:
        results.append(_compared("get of these files, compared with rsync -a --fsync", gets, rsyncs, RSYNC_RATIO_MAX))
    return results


def _make_tree(root: Path, files: int) -> None:
    """Write files that can't be compressed."""
    for number in range(files):
        path = root / str(number // FILES_PER_DIRECTORY) / f"file {number}"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(random.randbytes(random.randint(*SIZES_BYTES)))


def _timed(*command: str | Path) -> float:
    """Return how many seconds a command takes. Raises NotReady if it fails."""
    started_at = time.monotonic()
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise NotReady(f"{' '.join(map(str, command))} has failed: {done.stderr.strip()}")
    return time.monotonic() - started_at


def _compared(what: str, times: list[float], baselines: list[float], ratio_max: float) -> GrowthResult:
    ratio = statistics.median(each / baseline for each, baseline in zip(times, baselines, strict=True))
    value = f"{ratio:.2f} times ({statistics.median(times):.2f} and {statistics.median(baselines):.2f} s)"
    return GrowthResult(name="put", what=what, value=value, limit=f"{ratio_max:.2g} times", is_ok=ratio <= ratio_max)
