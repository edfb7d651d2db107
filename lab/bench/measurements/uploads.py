"""Measures S3 uploads: the CPU time of concurrent ones, how they delay a lock, and the round trips of a lone one.

If the servers have fewer cores than busy threads, a renewal mostly waits for a core. So its wait is also given in
*loop time*: the CPU time that the busiest server's event loop used in the meantime. More cores wouldn't shorten that.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from statistics import mean
from typing import Final, NamedTuple

from fileserver.client import Client
from fileserver.config import Address
from fileserver.local_cluster.launcher import LocalCluster
from lab.bench.cpu import CpuMeter, thread_cpu_us
from lab.bench.load.figures import nearest_rank
from lab.bench.local import await_settled, children_of
from lab.bench.measurements.distance import RequestsFailed, distant_servers
from lab.bench.results import TextTable
from lab.bench.s3 import presigned
from lab.bench.secure_cluster import PATIENCE_SECONDS, USER, SecureCluster, secure_cluster

_SERVERS: Final = 3
_UPLOADERS: Final = 16
_BUCKET: Final = "/bench"
_LOCK: Final = "bench-lock"
_LEASE_SECONDS: Final = 3600
_RENEWAL_PAUSE_SECONDS: Final = 0.02
_ROUND_TRIP_US: Final = 100_000
"""Long enough to dwarf CPU time and flushes, and short enough for the default timers."""
_LONE_UPLOADS: Final = 5
_RENEWAL_HEADER: Final = ("renewal p50", "renewal p99", "renewal in loop time")
_CPU_HEADER: Final = ("CPU/object", "busiest thread", "which is")

Put = Callable[[str, bytes], None]


class _Renewal(NamedTuple):
    wait_us: int
    loop_us: int


def measure_concurrent_uploads(
    directory: Path, sizes_kib: Sequence[int], seconds: float, tell: Callable[[str], None]
) -> TextTable:
    """Upload through a follower while renewing a lock at the leader. Raises RequestsFailed, NotReady and OSError."""
    with secure_cluster(_SERVERS, directory) as cluster, cluster.client() as client:
        roles = _roles(cluster.servers)
        address = cluster.servers.config.server(roles["follower"]).addresses["s3"]
        with _uploader(address, cluster) as put:
            put(_BUCKET, b"")
        loops = _event_loops(cluster.servers, roles)
        with client.lock(_LOCK, lease_seconds=_LEASE_SECONDS) as lock:
            renew = partial(_time_renewals, client, lock.version, cluster.servers.pids, seconds)
            rows = [("none", "", *_renewal_cells(renew()), "", "", "")]
            for kib in sizes_kib:
                tell(f"uploading objects of {kib:,} KiB")
                rows.append(_measure_size(cluster, address, kib, renew, loops))
                _check_roles(cluster.servers, roles)
    title = f"{_UPLOADERS} uploads through a follower of {_SERVERS} servers with TLS; times in ms"
    return TextTable(title, ("objects", "MiB/s", *_RENEWAL_HEADER, *_CPU_HEADER), tuple(rows))


def _measure_size(
    cluster: SecureCluster, address: Address, kib: int, renew: Callable[[], list[_Renewal]], loops: dict[int, str]
) -> tuple[str, ...]:
    """Upload objects for as long as ``renew`` runs, and return a row of the table."""
    # Identical objects in one batch would compress.
    contents = [os.urandom(kib << 10) for _ in range(_UPLOADERS)]
    done = threading.Event()

    def upload(uploader: int) -> int:
        count = 0
        with _uploader(address, cluster) as put:
            while not count or not done.is_set():
                put(f"{_BUCKET}/{kib}/{uploader}-{count}", contents[uploader])
                count += 1
        return count

    meter = CpuMeter(loops)
    begun_at = time.monotonic()
    with ThreadPoolExecutor(_UPLOADERS) as pool:
        try:
            counts = pool.map(upload, range(_UPLOADERS))
            renewals = renew()
        finally:
            done.set()
        objects = sum(counts)
    await_settled(cluster.servers, PATIENCE_SECONDS)
    mib_per_second = objects * kib / 1024 / (time.monotonic() - begun_at)
    [(busiest, busiest_us)] = meter.threads_us().most_common(1)
    total_us = meter.servers_us()
    if total_us is None:
        raise RequestsFailed("a server or a gateway has crashed")
    cpu_cells = (_as_ms(total_us / objects), _as_ms(busiest_us / objects), loops.get(busiest, "a worker thread"))
    return (f"{kib:,} KiB", f"{mib_per_second:,.1f}", *_renewal_cells(renewals), *cpu_cells)


def _time_renewals(client: Client, lock_version: int, pids: Sequence[int], seconds: float) -> list[_Renewal]:
    """Repeat the transaction with which a holder renews its lock."""
    renewals = list[_Renewal]()
    ends_at = time.monotonic() + seconds
    while not renewals or time.monotonic() < ends_at:
        time.sleep(_RENEWAL_PAUSE_SECONDS)
        before_us = {pid: thread_cpu_us(pid, pid) for pid in pids}
        begun_ns = time.monotonic_ns()
        with client.transaction() as renewal:
            renewal.check(_LOCK, lock_version)
            renewal.touch(_LOCK, _LEASE_SECONDS)
        wait_us = (time.monotonic_ns() - begun_ns) // 1000
        loop_us = max(thread_cpu_us(pid, pid) - before_us[pid] for pid in pids)
        renewals.append(_Renewal(wait_us, loop_us))
    return renewals


def _renewal_cells(renewals: Sequence[_Renewal]) -> tuple[str, ...]:
    waits_us = sorted(each.wait_us for each in renewals)
    loop_us = mean(each.loop_us for each in renewals)
    return _as_ms(nearest_rank(waits_us, 50)), _as_ms(nearest_rank(waits_us, 99)), _as_ms(loop_us)


def _as_ms(time_us: float) -> str:
    return f"{time_us / 1000:,.2f}"


def _event_loops(servers: LocalCluster, roles: dict[str, int]) -> dict[int, str]:
    """Name the main threads of the servers and gateways by their ids, which are also those of the processes."""
    loops = {}
    for role, server_id in roles.items():
        pid = servers.pid(server_id)
        loops[pid] = f"the {role}'s loop"
        loops |= dict.fromkeys(children_of(pid), "the gateway's loop")
    return loops


def measure_round_trips(directory: Path, sizes_kib: Sequence[int], tell: Callable[[str], None]) -> TextTable:
    """Count round trips by how much a delay slows a lone upload. Raises RequestsFailed, NotReady and OSError."""
    cells = {kib: [f"{kib:,} KiB"] for kib in sizes_kib}
    with distant_servers(_SERVERS, directory) as (servers, set_round_trip_us):
        roles = _roles(servers)
        for role in ("leader", "follower"):
            tell(f"counting round trips at the {role}")
            with _uploader(servers.config.server(roles[role]).addresses["s3"]) as put:
                put(f"/{role}", b"")
                for kib, row in cells.items():
                    set_round_trip_us(0)
                    near_us = _fastest_upload_us(put, f"/{role}/near", kib)
                    set_round_trip_us(_ROUND_TRIP_US)
                    far_us = _fastest_upload_us(put, f"/{role}/far", kib)
                    row.append(f"{(far_us - near_us) / _ROUND_TRIP_US:.1f}")
            _check_roles(servers, roles)
    header = ("object", "at the leader", "at a follower")
    return TextTable("round trips of a lone upload", header, tuple(map(tuple, cells.values())))


def _fastest_upload_us(put: Put, folder: str, kib: int) -> int:
    """Return the shortest time of several uploads, since other work on the machine can only add to it."""
    content = os.urandom(kib << 10)
    times_ns = []
    for number in range(_LONE_UPLOADS):
        begun_ns = time.monotonic_ns()
        put(f"{folder}/{kib}-{number}", content)
        times_ns.append(time.monotonic_ns() - begun_ns)
    return min(times_ns) // 1000


def _roles(servers: LocalCluster) -> dict[str, int]:
    leader = servers.leader()
    follower, third = (each for each in servers.ids if each != leader)
    return {"leader": leader, "follower": follower, "third server": third}


def _check_roles(servers: LocalCluster, roles: dict[str, int]) -> None:
    if _roles(servers) != roles:
        raise RequestsFailed("the leader changed during the measurement; repeat it")


@contextmanager
def _uploader(address: Address, secure: SecureCluster | None = None) -> Iterator[Put]:
    """Yield a function that sends PUT requests on one connection, with the TLS and the user of ``secure``, if any."""
    if secure is None:
        connection = HTTPConnection(address.host, address.port, timeout=PATIENCE_SECONDS)
    else:
        connection = HTTPSConnection(address.host, address.port, timeout=PATIENCE_SECONDS, context=secure.tls)

    def put(path: str, content: bytes) -> None:
        target = path if secure is None else presigned("PUT", path, address, USER, secure.key)
        connection.request("PUT", target, content)
        with connection.getresponse() as response:
            response.read()
            if response.status != HTTPStatus.OK:
                raise RequestsFailed(f"{address} has answered PUT {path} with status {response.status}")

    with closing(connection):
        yield put
