"""Measures one client's large S3 puts: their speed against the disk's, and their processor time against MinIO's.

The disk, the cluster and MinIO take turns, and each ratio is the median of the rounds.
"""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from statistics import median
from typing import Final, NamedTuple

from fileserver.config import Address
from fileserver.lab.bench.cpu import CpuMeter, cpu_us
from fileserver.lab.bench.local import await_settled, children_of, local_servers, wait_until
from fileserver.lab.bench.measurements.disk import measure_copies
from fileserver.lab.bench.results import TextTable
from fileserver.lab.bench.s3 import presigned
from fileserver.local_cluster.launcher import READY_SECONDS, NotReady, reserve_address

_MIB: Final = 1 << 20
_USER: Final = "bench"
_SECRET: Final = "only-for-the-bench"
_MINIO_SETTINGS: Final = {
    "MINIO_ROOT_USER": _USER,
    "MINIO_ROOT_PASSWORD": _SECRET,
    "MINIO_CI_CD": "1",  # Allows drives on the system's disk.
    "MINIO_BROWSER": "off",
    "MINIO_UPDATE": "off",
    "MINIO_CALLHOME_ENABLE": "off",
}


class _Round(NamedTuple):
    bytes_per_second: float
    cpu_ms: float
    """For each put."""
    busiest_thread_ms: float


class _Target(NamedTuple):
    """An S3 port, and the processes behind it."""

    address: Address
    pids: Callable[[], Sequence[int]]
    settle: Callable[[], None] = lambda: None
    """Waits for the work that follows the last reply."""


def measure_s3_puts(
    directory: Path,
    servers: int,
    size_bytes: int,
    *,
    rounds: int,
    seconds: float,
    minio: Path | None,
    tell: Callable[[str], None],
) -> TextTable:
    """Run the benchmark in an empty directory. ``minio`` is that program, if any. Raises NotReady, OSError."""
    content = os.urandom(size_bytes)
    limits = list[float]()
    ours = list[_Round]()
    theirs = list[_Round]()
    with ExitStack() as stack:
        targets = [(stack.enter_context(_cluster(directory / "data", servers)), ours)]
        if minio is not None:
            targets.append((stack.enter_context(_minio(minio, directory / "minio")), theirs))
        for target, _ in targets:
            _create_bucket(target.address)
            _measure(target, content, seconds)  # To warm up.
        for number in range(1, rounds + 1):
            tell(f"round {number} of {rounds}")
            limits.append(measure_copies(directory, servers, seconds))
            for target, results in targets:
                results.append(_measure(target, content, seconds))
    share = median(each.bytes_per_second / limit for each, limit in zip(ours, limits, strict=True))
    rows = [
        ("the disk's limit, with one flushed copy for each server", f"{median(limits) / _MIB:,.0f} MiB/s"),
        ("puts", f"{median(each.bytes_per_second for each in ours) / _MIB:,.0f} MiB/s, {share:.2f} of the limit"),
        ("processor time of a put, on all servers", f"{median(each.cpu_ms for each in ours):,.0f} ms"),
    ]
    if theirs:
        ratio = median(own.cpu_ms / other.cpu_ms for own, other in zip(ours, theirs, strict=True))
        rows.append(("against MinIO's", f"{ratio:.2f} times {median(each.cpu_ms for each in theirs):,.0f} ms"))
    rows.append(("our busiest thread, per put", f"{median(each.busiest_thread_ms for each in ours):,.0f} ms"))
    title = f"one client puts {size_bytes // _MIB} MiB through the leader of {servers} servers"
    return TextTable(title, ("what", "value"), tuple(rows), left=2)


@contextmanager
def _cluster(directory: Path, servers: int) -> Iterator[_Target]:
    with local_servers(servers, directory) as cluster:
        yield _Target(
            cluster.config.server(cluster.leader()).addresses["s3"],
            lambda: [each for pid in cluster.pids for each in (pid, *children_of(pid))],
            lambda: await_settled(cluster, READY_SECONDS),
        )


@contextmanager
def _minio(program: Path, directory: Path) -> Iterator[_Target]:
    """Run one process with five drives."""
    directory.mkdir()
    with ExitStack() as stack:
        address = reserve_address(stack)
        nowhere = subprocess.DEVNULL
        command = [str(program.resolve()), "server", "--address", str(address), f"{directory}/{{1...5}}"]
        variables = {"HOME": str(directory), "PATH": os.defpath, **_MINIO_SETTINGS}
        process = subprocess.Popen(command, env=variables, stdin=nowhere, stdout=nowhere, stderr=nowhere)
        stack.enter_context(process)
        stack.callback(process.terminate)
        yield _Target(address, lambda: [process.pid])


def _create_bucket(address: Address) -> None:
    def is_created() -> bool:
        with suppress(OSError), closing(_connect(address)) as connection:
            return _put(connection, "/bench", b"") == HTTPStatus.OK
        return False

    wait_until(f"{address} serves S3", is_created, READY_SECONDS)


def _measure(target: _Target, content: bytes, seconds: float) -> _Round:
    pids = target.pids()
    count = 0
    used_us = cpu_us(pids)
    meter = CpuMeter(pids)
    begun_at = time.monotonic()
    with closing(_connect(target.address)) as connection:
        while not count or time.monotonic() < begun_at + seconds:
            if (status := _put(connection, "/bench/object", content)) != HTTPStatus.OK:
                raise NotReady(f"{target.address} has answered a put with status {status}")
            count += 1
    target.settle()
    return _Round(
        bytes_per_second=count * len(content) / (time.monotonic() - begun_at),
        cpu_ms=(cpu_us(pids) - used_us) / count / 1000,
        busiest_thread_ms=(meter.busiest_thread_us() or 0) / count / 1000,
    )


def _connect(address: Address) -> HTTPConnection:
    return HTTPConnection(address.host, address.port, timeout=READY_SECONDS)


def _put(connection: HTTPConnection, path: str, content: bytes) -> int:
    """Send a put to a presigned URL, and return the status."""
    address = Address(connection.host, connection.port)
    connection.request("PUT", presigned("PUT", path, address, _USER, _SECRET), content)
    with connection.getresponse() as response:
        response.read()
        return response.status
