"""The manual's sizing table: how much memory a server needs for each kind of S3 object.

Filling whole machines would take hours, so this measures what one more object adds.
"""

from __future__ import annotations

import hashlib
import socket
from base64 import b64encode
from collections.abc import Iterator
from typing import Final, NamedTuple
from zlib import crc32

from fileserver.client import Client
from fileserver.config import Address
from fileserver.local_cluster.launcher import LocalCluster, NotReady
from lab.bench.local import local_servers, wait_until
from lab.bench.published import Figure, Run

_PIPELINED: Final = 200
_PATIENCE_SECONDS: Final = 900.0
_HISTORY_BYTES: Final = 1 << 20
"""The default history would still be filling up, although its memory doesn't depend on the number of objects."""


class _Kind(NamedTuple):
    what: str
    size_bytes: int
    objects: int
    """Enough that the server's buffers don't distort the result. The first third only fills those."""
    is_versioned: bool = False
    is_on_disk: bool = False
    """Whether the server is told that its memory is short."""
    is_headline: bool = False


_KINDS: Final = (
    _Kind("16 bytes", 16, 450_000, is_headline=True),
    _Kind("16 bytes, with versioning", 16, 300_000, is_versioned=True, is_headline=True),
    _Kind("4 KiB, while memory is plentiful", 4096, 60_000),
    _Kind("4 KiB, on disk", 4096, 75_000, is_on_disk=True, is_headline=True),
)


def measure_sizing(run: Run) -> Iterator[Figure]:
    """Upload each kind of object to a new server, and yield the memory that one object adds."""
    for number, kind in enumerate(_KINDS):
        total = run.scaled(kind.objects)
        first = total // 3
        settings = {"history_bytes": _HISTORY_BYTES, "content_memory_bytes": 0 if kind.is_on_disk else None}
        with local_servers(1, run.directory / f"data-{number}", **settings) as cluster:
            address = cluster.leader_address()
            with Client([address]) as client:
                if kind.is_versioned:
                    client.keep("")
                client.write("photos/", b"")
            run.tell(f"storing {total:,} objects of {kind.what}")
            _upload(address, range(first), kind.size_bytes)
            before_bytes = _memory_bytes(cluster, kind, first)
            _upload(address, range(first, total), kind.size_bytes)
            after_bytes = _memory_bytes(cluster, kind, total)
        each_bytes = round((after_bytes - before_bytes) / (total - first), -1)
        yield Figure(kind.what, f"{each_bytes:,.0f} bytes", f"{first:,} to {total:,} objects", kind.is_headline)


def _memory_bytes(cluster: LocalCluster, kind: _Kind, objects: int) -> int:
    """Return the server's memory. Only a restart returns all memory of content that has moved to disk."""
    leader = cluster.leader()
    if kind.is_on_disk:
        with Client([cluster.leader_address()]) as client:

            def is_sealed() -> bool:
                client.append("other", b"x")  # Growth makes the server look for cold files at once.
                disk_bytes: int = cluster.status(leader)["content"]["disk_bytes"]
                return disk_bytes >= objects * (kind.size_bytes - 1)  # Leading digits stay in memory.

            wait_until("all objects are on disk", is_sealed, _PATIENCE_SECONDS)
            index = cluster.status(leader)["last_index"]
            client.delete("other")
            client.purge("other")  # This replaces the log with a snapshot.
            wait_until("the log is gone", lambda: cluster.status(leader)["first_index"] > index, _PATIENCE_SECONDS)
        cluster.terminate(leader)
        cluster.launch(leader)
        cluster.await_ready()
    return cluster.memory_bytes(leader)


def _upload(address: Address, numbers: range, size_bytes: int) -> None:
    """Store the objects with these numbers. Raises NotReady if the server refuses one."""
    with (
        socket.create_connection((address.host, address.port), _PATIENCE_SECONDS) as link,
        link.makefile("rwb") as stream,
    ):
        for start in range(0, len(numbers), _PIPELINED):
            batch = numbers[start : start + _PIPELINED]
            stream.writelines(_put_request(number, size_bytes) for number in batch)
            stream.flush()
            for number in batch:
                reply = stream.readline()
                if not reply.startswith(b"OK"):
                    raise NotReady(f"object {number:,} wasn't stored: {reply!r}")


def _put_request(number: int, size_bytes: int) -> bytes:
    """Return what the gateway sends for an upload from boto3. The names arrive in no order, in 1,000 folders."""
    noise = hashlib.shake_128(b"%d" % number).digest(16 + size_bytes)
    name = f"photos/library/user-{number % 1000:04}/2026/thumbnails/{noise[:16].hex()}.jpg"
    content = noise[16:]
    etag = hashlib.md5(content, usedforsecurity=False).hexdigest()
    crc = b64encode(crc32(content).to_bytes(4)).decode()
    attributes = f'{{"checksum-crc32":"{crc}","checksum-etag":"{etag}","content-type":"image/jpeg"}}'
    head = f"attributes {len(attributes)}\r\n{attributes}\r\nput-object {name} {len(content)}\r\n"
    return head.encode() + content + b"\r\n"
