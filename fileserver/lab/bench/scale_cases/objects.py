"""Stores five million tiny S3 objects in 2 GiB, and then restarts, backs up, and refills an erased server."""

from __future__ import annotations

import hashlib
import shutil
import socket
import subprocess
import sys
from base64 import b64encode
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from io import BufferedRWPair
from random import Random
from typing import Final
from zlib import crc32

from fileserver.config import Address
from fileserver.lab.bench.cpu import cpu_us
from fileserver.lab.bench.local import local_servers, peak_bytes_of, restart_capped
from fileserver.lab.bench.scale_cases import Row, Run
from fileserver.local_cluster.launcher import LocalCluster, NotReady

OBJECTS: Final = 5_000_000
SAMPLED: Final = 100_000
CAP_BYTES: Final = 2 << 30
_TINY_BYTES: Final = 16
_PIPELINED: Final = 200
_PATIENCE_SECONDS: Final = 900.0

_Send = Callable[[BufferedRWPair, Sequence[int]], None]


def measure(run: Run) -> Iterator[Row]:
    """Use three servers whatever ``--servers`` says. The third one is erased at once, and refilled at the end."""
    count = run.scaled(OBJECTS)
    sample = Random(0).sample(range(count), run.scaled(SAMPLED))
    with local_servers(3, run.directory / "data") as cluster:
        *serving, erased = cluster.ids
        cluster.kill(erased)
        shutil.rmtree(cluster.directory_of(erased))
        cluster.directory_of(erased).mkdir()
        restart_capped(cluster, serving, CAP_BYTES)

        run.tell(f"storing {count:,} objects")
        _fs(cluster, "write", "photos/", "")
        yield _cost(f"each of {count:,} objects stored", cluster, cluster.leader(), _put, range(count))
        peak_bytes = peak_bytes_of(cluster)

        run.tell("restarting")
        restart_capped(cluster, serving, CAP_BYTES)
        start_seconds = cpu_us([cluster.pid(cluster.leader())]) / 1e6
        yield Row("CPU time of a restart after a crash", f"{start_seconds:.1f} s", "", is_met=True)
        yield _cost("a random read", cluster, cluster.leader(), _read, sample)
        yield _cost("a random write", cluster, cluster.leader(), _put, Random(1).sample(range(count), len(sample)))

        run.tell("backing up")
        backup = run.directory / "backup"
        _fs(cluster, "backup", str(backup))
        yield Row("size of a backup", f"{backup.stat().st_size >> 20} MiB", "", is_met=True)

        run.tell("refilling the erased server")
        seconds = restart_capped(cluster, [erased], CAP_BYTES)
        yield _cost(f"a read from a server that was refilled in {seconds:.0f} s", cluster, erased, _read, sample)
        peak_bytes = max(peak_bytes, peak_bytes_of(cluster))
        yield Row("peak memory of a server", f"{peak_bytes >> 20} MiB", "under 2 GiB", peak_bytes < CAP_BYTES)
        yield _slow_turns(run, cluster)


def memory_per_object(
    cluster: LocalCluster, first: int, total: int, tell: Callable[[str], None], *, size_bytes: int
) -> float:
    """Return the bytes of memory that each object adds to the leader, once the first ones have filled its buffers."""
    leader = cluster.leader()
    _fs(cluster, "write", "photos/", "")

    def memory_after(numbers: range) -> int:
        tell(f"storing objects {numbers.start + 1:,} to {numbers.stop:,}")
        _send_all(cluster.leader_address(), partial(_put, size_bytes=size_bytes), numbers)
        return cluster.memory_bytes(leader)

    before_bytes = memory_after(range(first))
    after_bytes = memory_after(range(first, total))
    return (after_bytes - before_bytes) / (total - first)


def _fs(cluster: LocalCluster, *arguments: str) -> None:
    command = [sys.executable, "-m", "fileserver.cli", "fs", "--servers", str(cluster.leader_address()), *arguments]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise NotReady(f"fs {arguments[0]} failed: {done.stderr}")


def _slow_turns(run: Run, cluster: LocalCluster) -> Row:
    count = 0
    for server_id in cluster.ids:
        for line in cluster.log_file(server_id).read_text().splitlines():
            if "slow turn" in line:
                run.tell(f"server {server_id}: {line}")
                count += 1
    return Row("turns of more than 100 ms of CPU time", str(count), "0", count == 0)


def _cost(
    what: str,
    cluster: LocalCluster,
    server_id: int,
    send: _Send,
    numbers: Sequence[int],
) -> Row:
    """Send one server a request for each object, and report its CPU time per request."""
    address = cluster.addresses[cluster.ids.index(server_id)]
    pids = [cluster.pid(server_id)]
    before_us = cpu_us(pids)
    _send_all(address, send, numbers)
    each_us = (cpu_us(pids) - before_us) / len(numbers)
    return Row(f"CPU time for {what}", f"{each_us:.0f} µs", "", is_met=True)


def _send_all(address: Address, send: _Send, numbers: Sequence[int]) -> None:
    with (
        socket.create_connection((address.host, address.port), _PATIENCE_SECONDS) as link,
        link.makefile("rwb") as stream,
    ):
        for start in range(0, len(numbers), _PIPELINED):
            send(stream, numbers[start : start + _PIPELINED])


def _object(number: int, size_bytes: int = _TINY_BYTES) -> tuple[bytes, bytes]:
    """Return a name and random content. The names arrive in no order, in 1,000 folders."""
    noise = hashlib.shake_128(b"%d" % number).digest(16 + size_bytes)
    name = f"photos/library/user-{number % 1000:04}/2026/thumbnails/{noise[:16].hex()}.jpg"
    return name.encode(), noise[16:]


def _put(stream: BufferedRWPair, numbers: Sequence[int], size_bytes: int = _TINY_BYTES) -> None:
    """Store objects with attributes like those of boto3, as the gateway does."""
    for number in numbers:
        name, content = _object(number, size_bytes)
        etag = hashlib.md5(content, usedforsecurity=False).hexdigest()
        crc = b64encode(crc32(content).to_bytes(4)).decode()
        attributes = f'{{"checksum-crc32":"{crc}","checksum-etag":"{etag}","content-type":"image/jpeg"}}'
        stream.write(f"attributes {len(attributes)}\r\n{attributes}\r\n".encode())
        stream.write(b"put-object %b %d\r\n%b\r\n" % (name, len(content), content))
    stream.flush()
    for number in numbers:
        if not (reply := stream.readline()).startswith(b"OK"):
            raise NotReady(f"object {number:,} wasn't stored: {reply!r}")


def _read(stream: BufferedRWPair, numbers: Sequence[int]) -> None:
    objects = [*map(_object, numbers)]
    stream.write(b"".join([b"read %b\r\n" % name for name, _ in objects]))
    stream.flush()
    for name, content in objects:
        reply = stream.readline()
        if not reply.startswith(b"CONTENTS") or stream.read(len(content) + 2) != content + b"\r\n":
            raise NotReady(f"{name.decode()} wasn't read back: {reply!r}")
