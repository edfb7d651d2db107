"""What the reserve costs on ext4 of 1 GiB. With ``-s``, these tests print their measurements.

A million objects take ten minutes or so::

    RESERVE_OBJECTS=1000000 pytest -s -o faulthandler_timeout=0 --timeout 0 THIS_FILE -k small_objects
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import socket
import zlib
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from itertools import count
from pathlib import Path
from random import Random

import pytest

from fileserver.client import Client
from tests.support.clusters import MakeCluster, ProcessCluster, eventually
from tests.support.disks.ext4 import mounted_ext4

MIB = 1 << 20
DISK_BYTES = 1024 * MIB
ALLOWANCE_BYTES = DISK_BYTES // 32

pytestmark = pytest.mark.evidence


@pytest.fixture
def start_server(make_cluster: MakeCluster, tmp_path: Path) -> Iterator:
    numbers = count()
    with ExitStack() as disks:

        async def start(checkout: Path | None = None) -> ProcessCluster:
            cluster = make_cluster(1)
            cluster.variables = {"QUINTET_UNRELEASED": "0"}
            cluster.checkout = checkout or cluster.checkout
            cluster.place(1).mkdir()
            disks.enter_context(mounted_ext4(cluster.place(1), DISK_BYTES, tmp_path / f"image-{next(numbers)}"))
            await cluster.start()
            return cluster

        yield start


def upload_request(rng: Random, size_bytes: int) -> bytes:
    """Return the requests for an object with the attributes of an upload by boto3."""
    content = rng.randbytes(size_bytes // 2).hex().encode()
    attributes = {
        "checksum-crc32": base64.b64encode(zlib.crc32(content).to_bytes(4, "big")).decode(),
        "checksum-etag": hashlib.md5(content, usedforsecurity=False).hexdigest(),
        "content-type": "application/json",
    }
    text = json.dumps(attributes).encode()
    name = rng.randbytes(18).hex().encode()
    return b"attributes %d\r\n%b\r\nwrite app/%b %d\r\n%b\r\n" % (len(text), text, name, size_bytes, content)


def reserve_bytes(cluster: ProcessCluster) -> int:
    total_bytes = 0
    for path in cluster.place(1).glob("reserve*"):
        with suppress(FileNotFoundError):
            total_bytes += path.stat().st_blocks * 512
    return total_bytes


def upload(cluster: ProcessCluster, objects: int, size_bytes: int) -> int:
    """Upload objects, none of which may be refused. Return the largest size of the reserve meanwhile."""
    rng = Random(0)
    at_once = 250 if size_bytes < 10_000 else 10
    peak_bytes = 0
    with (
        socket.create_connection(("127.0.0.1", cluster.port(1)), 60) as connection,
        connection.makefile("rb") as replies,
    ):
        for stored in range(0, objects, at_once):
            uploads = b"".join(upload_request(rng, size_bytes) for _ in range(at_once))
            connection.sendall(b"begin\r\n%bcommit\r\n" % uploads)
            *_, reply = (replies.readline() for _ in range(at_once + 2))
            assert reply.startswith(b"OK"), f"after {stored} objects"
            peak_bytes = max(peak_bytes, reserve_bytes(cluster))
    print(f"\n{objects} objects of {size_bytes} bytes, {cluster.checkout}: up to {peak_bytes // MIB} MiB of reserve")  # noqa: T201
    return peak_bytes


async def test_small_objects_fit_and_hold_about_a_kib_each(start_server) -> None:
    objects = int(os.environ.get("RESERVE_OBJECTS", "100000"))
    cluster = await start_server()
    assert upload(cluster, objects, 100) <= 100 * MIB * objects // 100_000
    assert "the disk is full" not in cluster.log(1)


@pytest.mark.parametrize(
    ("objects", "size_bytes", "is_versioned"),
    [(40_000, 2048, False), (20_000, 2048, True), (2000, 100 << 10, False), (40_000, 100, True)],
)
async def test_the_reserve_exceeds_that_of_0_10_by_at_most_the_allowance(
    start_server, release_0_10: Path, objects: int, size_bytes: int, is_versioned: bool
) -> None:
    peaks_bytes = []
    for checkout in (release_0_10, None):
        cluster = await start_server(checkout)
        if is_versioned:
            with Client(f"127.0.0.1:{cluster.port(1)}") as client:
                client.keep("app/")
        peaks_bytes.append(upload(cluster, objects, size_bytes))
        await cluster.stop(1)
    old_bytes, new_bytes = peaks_bytes
    assert new_bytes <= old_bytes + ALLOWANCE_BYTES


async def test_an_upgrade_frees_the_larger_reserve_of_0_10(start_server, make_cluster, release_0_10: Path) -> None:
    cluster = await start_server(release_0_10)
    assert upload(cluster, 50_000, 100) > 150 * MIB
    await cluster.stop(1)
    cluster.checkout = make_cluster(1).checkout
    await cluster.start()

    async def has_shrunk() -> bool:
        return reserve_bytes(cluster) < 70 * MIB

    await eventually("the reserve shrinks", has_shrunk)
