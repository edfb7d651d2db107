"""Stores more pictures than fit into memory, and reads them back after a restart and from a refilled server."""

from __future__ import annotations

import shutil
import socket
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from io import BufferedRWPair
from random import Random
from typing import Final

from fileserver.config import Address
from fileserver.lab.bench.local import await_settled, local_servers, peak_bytes_of, restart_capped, written_bytes
from fileserver.lab.bench.scale_cases import Row, Run
from fileserver.local_cluster.launcher import LocalCluster

PICTURES: Final = 100_000
PICTURE_BYTES: Final = 55_000
CAP_BYTES: Final = 1 << 30
WRITES_PER_BYTE_MAX: Final = 3
_QUARTERS: Final = 4
_CLIENTS: Final = 6
_PIPELINED: Final = 16
_PATIENCE_SECONDS: Final = 900.0
_NOISE: Final = Random(0).randbytes(8 << 20)


def measure(run: Run) -> Iterator[Row]:
    """Store the pictures, and read them back after a restart and from a refilled server."""
    numbers = range(max(run.scaled(PICTURES), _QUARTERS))
    with local_servers(run.servers, run.directory / "data") as cluster:
        restart_capped(cluster, cluster.ids, CAP_BYTES)
        yield from _fill(run, cluster, numbers)
        peak_bytes = peak_bytes_of(cluster)

        run.tell("restarting all servers")
        what = f"read back after a restart of {restart_capped(cluster, cluster.ids, CAP_BYTES):.0f} s"
        yield _all(what, _count(_read, cluster.addresses, numbers), numbers)
        peak_bytes = max(peak_bytes, peak_bytes_of(cluster))

        if run.servers >= 3:
            run.tell("refilling an empty server")
            emptied = cluster.ids[-1]
            cluster.kill(emptied)
            shutil.rmtree(cluster.directory_of(emptied))
            cluster.directory_of(emptied).mkdir()
            seconds = restart_capped(cluster, [emptied], CAP_BYTES)
            what = f"read back from a server that was refilled in {seconds:.0f} s"
            yield _all(what, _count(_read, cluster.addresses[-1:], numbers), numbers)
        peak_bytes = max(peak_bytes, peak_bytes_of(cluster))
        yield Row("peak memory of a server", f"{peak_bytes >> 20} MiB", "under 1 GiB", peak_bytes < CAP_BYTES)


def _fill(run: Run, cluster: LocalCluster, numbers: range) -> Iterator[Row]:
    stored = 0
    ratios = []
    refusals: list[bytes] = []
    for quarter in range(_QUARTERS):
        run.tell(f"writing quarter {quarter + 1}")
        part = numbers[quarter::_QUARTERS]
        before = {pid: written_bytes(pid) for pid in cluster.pids}
        stored += _count(partial(_write, refusals), cluster.addresses, part)
        await_settled(cluster, _PATIENCE_SECONDS)
        ratios.append(max(written_bytes(pid) - before[pid] for pid in before) / (len(part) * PICTURE_BYTES))
    yield _all(f"files of 55 KB stored on {run.servers} servers capped at 1 GiB", stored, numbers)
    for reply, count in Counter(refusals).most_common(3):
        yield Row(f"refused with {reply.decode().strip()}", f"{count:,}", "0", is_met=False)
    value = ", ".join(f"{ratio:.2f}" for ratio in ratios)
    is_met = max(ratios) < WRITES_PER_BYTE_MAX
    yield Row("bytes written per byte, in each quarter", value, f"under {WRITES_PER_BYTE_MAX}", is_met)
    run.tell("reading")
    yield _all("read back", _count(_read, cluster.addresses, numbers), numbers)


def _all(what: str, count: int, numbers: range) -> Row:
    return Row(what, f"{count:,}", f"{len(numbers):,}", count == len(numbers))


def _count(client: Callable[[BufferedRWPair, range], int], addresses: tuple[Address, ...], numbers: range) -> int:
    """Divide the pictures between some connections, and return for how many the request has succeeded."""

    def run_client(place: int) -> int:
        own = numbers[place::_CLIENTS]
        address = addresses[place % len(addresses)]
        with (
            socket.create_connection((address.host, address.port), _PATIENCE_SECONDS) as link,
            link.makefile("rwb") as stream,
        ):
            return sum(client(stream, own[start : start + _PIPELINED]) for start in range(0, len(own), _PIPELINED))

    with ThreadPoolExecutor(_CLIENTS) as threads:
        return sum(threads.map(run_client, range(_CLIENTS)))


def _picture(number: int) -> bytes:
    """Return content that can't be compressed, not even together with that of the next pictures."""
    start = number * 1_000_003 % (len(_NOISE) - PICTURE_BYTES)
    return _NOISE[start : start + PICTURE_BYTES]


def _write(refusals: list[bytes], stream: BufferedRWPair, numbers: range) -> int:
    stream.write(b"".join(b"write pictures/%d %d\r\n%b\r\n" % (n, PICTURE_BYTES, _picture(n)) for n in numbers))
    stream.flush()
    errors = [reply for _ in numbers if not (reply := stream.readline()).startswith(b"OK ")]
    refusals += errors
    return len(numbers) - len(errors)


def _read(stream: BufferedRWPair, numbers: range) -> int:
    stream.write(b"".join(b"read pictures/%d\r\n" % number for number in numbers))
    stream.flush()
    return sum(
        stream.readline().startswith(b"CONTENTS ") and stream.read(PICTURE_BYTES + 2)[:-2] == _picture(number)
        for number in numbers
    )
