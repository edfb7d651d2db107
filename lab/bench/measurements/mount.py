"""Measures programs that use a mount, beside the mount of SeaweedFS. Each mount has one server on this machine."""

from __future__ import annotations

import os
import random
import shutil
import socket
import sqlite3
import statistics
import sys
import tarfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from functools import partial
from io import BytesIO
from pathlib import Path
from typing import Final, NamedTuple

from fileserver.local_cluster.launcher import reserve_address
from lab.bench.cpu import cpu_us
from lab.bench.local import local_servers, temporary_directory
from lab.bench.results import TextTable
from lab.programs import start_mount, start_process
from lab.system_tools import run_tool

WEED: Final = "weed"
_FILES_PER_DIRECTORY: Final = 20
_FILE_BYTES: Final = 4096
_ROW_BYTES: Final = 200
_GIT_RUNS: Final = 10

Work = Callable[[], int]
"""Runs one round, and returns the number of operations."""


class _Mount(NamedTuple):
    path: Path
    pids: Sequence[int]
    """The processes of the mount and its server."""


class _Round(NamedTuple):
    per_second: float
    cpu_us: float
    """For one operation."""


# The cases. Each prepares an empty directory for `count` operations, which isn't measured.


@contextmanager
def _create(directory: Path, count: int) -> Iterator[Work]:
    def work() -> int:
        for number in range(count):
            (directory / str(number)).write_bytes(random.randbytes(_FILE_BYTES))
        return count

    yield work


@contextmanager
def _untar(directory: Path, count: int) -> Iterator[Work]:
    with temporary_directory() as place:
        with tarfile.open(place / "tree.tar", "w") as archive:
            for number in range(count):
                member = tarfile.TarInfo(f"{number // _FILES_PER_DIRECTORY}/{number}")
                member.size = _FILE_BYTES
                member.mtime = 1_700_000_000
                member.uid = os.getuid()
                member.gid = os.getgid()
                archive.addfile(member, BytesIO(random.randbytes(_FILE_BYTES)))

        def work() -> int:
            run_tool("tar", "-x", "-f", str(place / "tree.tar"), "-C", str(directory))
            return count

        yield work


@contextmanager
def _append(directory: Path, count: int) -> Iterator[Work]:
    with (directory / "log").open("ab", buffering=0) as log:

        def work() -> int:
            for _ in range(count):
                log.write(random.randbytes(_ROW_BYTES))
                os.fsync(log.fileno())
            return count

        yield work


@contextmanager
def _commit(journal_mode: str, directory: Path, count: int) -> Iterator[Work]:
    with closing(sqlite3.connect(directory / "database", isolation_level=None)) as database:
        database.executescript(f"PRAGMA journal_mode={journal_mode}; PRAGMA synchronous=FULL; CREATE TABLE t(value)")

        def work() -> int:
            for _ in range(count):
                database.execute("INSERT INTO t VALUES (?)", (random.randbytes(_ROW_BYTES),))
            return count

        yield work


@contextmanager
def _git_status(directory: Path, count: int) -> Iterator[Work]:
    git = partial(run_tool, "git", "-C", str(directory), "-c", "user.name=bench", "-c", "user.email=bench")
    with _untar(directory, count) as extract:
        extract()
    git("init", "--quiet", "--template=")
    git("add", ".")
    git("-c", "commit.gpgsign=false", "-c", "maintenance.auto=false", "commit", "--quiet", "--message", "all")
    git("status")

    def work() -> int:
        for _ in range(_GIT_RUNS):
            git("status")
        return _GIT_RUNS

    yield work


CASES: Final[dict[str, tuple[str, Callable[[Path, int], AbstractContextManager[Work]]]]] = {
    "create": ("create a file of 4 KiB", _create),
    "tar": ("tar x, for each file of 4 KiB", _untar),
    "append": ("append and fsync", _append),
    "wal": ("SQLite commit, WAL", partial(_commit, "WAL")),
    "journal": ("SQLite commit, rollback journal", partial(_commit, "DELETE")),
    "git": ("git status", _git_status),
}


def measure_mounts(
    cases: Sequence[str], count: int, rounds: int, tell: Callable[[str], None], *, is_cached: bool = False
) -> TextTable:
    """Return the medians of some rounds, in which the mounts take turns. SeaweedFS is left out if it isn't installed.

    Raises:
        NotReady: a server or mount doesn't start.
        OSError, sqlite3.Error: an operation has failed.
    """
    header: tuple[str, ...] = ("case", "per second", "CPU us each")
    rows = []
    with ExitStack() as stack:
        directory = stack.enter_context(temporary_directory())
        mounts = [_start_ours(stack, directory, ["--cached"] if is_cached else [])]
        if shutil.which(WEED):
            mounts.append(_start_seaweedfs(stack, directory))
            header += ("SeaweedFS per second", "SeaweedFS CPU us each", "speed ratio")
        tell("warming up")
        for mount in mounts:  # SeaweedFS takes some seconds until it has volumes.
            _measure(mount, "create", _FILES_PER_DIRECTORY, 0)
        for case in cases:
            title = CASES[case][0]
            tell(title)
            measured = [[_measure(mount, case, count, turn + 1) for mount in mounts] for turn in range(rounds)]
            medians = [_Round(*map(statistics.median, zip(*each, strict=True))) for each in zip(*measured, strict=True)]
            ratios = [f"{medians[0].per_second / other.per_second:.2f}" for other in medians[1:]]
            rows.append((title, *(f"{figure:,.0f}" for median in medians for figure in median), *ratios))
    return TextTable("A mount with one server", header, tuple(rows))


def measure_rate(case: str, count: int, rounds: int) -> float:
    """Return the median operations per second of one case on Quintet's mount. Raises like `measure_mounts`."""
    with temporary_directory() as directory, ExitStack() as stack:
        mount = _start_ours(stack, directory, [])
        return statistics.median(_measure(mount, case, count, turn).per_second for turn in range(rounds))


def _measure(mount: _Mount, case: str, count: int, number: int) -> _Round:
    (directory := mount.path / f"{case}-{number}").mkdir()
    with CASES[case][1](directory, count) as work:
        cpu_before = cpu_us(mount.pids)
        started_at = time.perf_counter()
        operations = work()
        return _Round(operations / (time.perf_counter() - started_at), (cpu_us(mount.pids) - cpu_before) / operations)


def _start_ours(stack: ExitStack, directory: Path, options: Sequence[str]) -> _Mount:
    cluster = stack.enter_context(local_servers(1, directory / "cluster"))
    path = directory / "ours"
    fs = [sys.executable, "-m", "fileserver.cli", "fs", "--servers", str(cluster.addresses[0])]
    return _Mount(path, [cluster.process(1).pid, start_mount(stack, [*fs, "mount", *options, str(path)], path).pid])


def _start_seaweedfs(stack: ExitStack, directory: Path) -> _Mount:
    (data := directory / "seaweedfs-data").mkdir()
    ports = {
        f"{part}.{kind}": reserve_address(stack).port
        for part in ("master", "volume", "filer")
        for kind in ("port", "port.grpc")
    }
    options = [f"-dir={data}", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-filer"]
    options += ["-master.volumeSizeLimitMB=256", "-volume.max=20", f"-filer.localSocket={data}/filer.sock"]
    options += [f"-{name}={port}" for name, port in ports.items()]

    def has_filer() -> bool:
        with suppress(OSError), socket.create_connection(("127.0.0.1", ports["filer.port.grpc"])):
            return True
        return False

    for part in ("master", "volume", "filer"):  # No option moves these sockets.
        leftover = Path(f"/tmp/seaweedfs-{part}-grpc-{ports[f'{part}.port.grpc']}.sock")
        stack.callback(leftover.unlink, missing_ok=True)
    server = start_process(stack, [WEED, "server", *options], data / "server.log", has_filer)
    stack.callback(server.kill)  # It would wait 10 s for its clients.
    path = directory / "seaweedfs"
    options = [f"-filer=127.0.0.1:{ports['filer.port']}.{ports['filer.port.grpc']}", f"-dir={path}"]
    options += [f"-cacheDir={data}", f"-localSocket={data}/mount.sock", "-allowOthers=false"]
    mount = start_mount(stack, [WEED, "mount", *options], path)
    return _Mount(path, [server.pid, mount.pid])
