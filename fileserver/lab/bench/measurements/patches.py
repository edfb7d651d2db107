"""Patches one large file at random, and measures what that costs each server in time, disk space and memory."""

from __future__ import annotations

import socket
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Final

from fileserver.client import Client
from fileserver.lab.bench.load.noise import WrongContent
from fileserver.lab.bench.local import local_servers, process_figure, written_bytes
from fileserver.lab.bench.results import TextTable
from fileserver.server.blobs.directory import DIRECTORY_NAME

MIB: Final = 1 << 20
PATCH_BYTES: Final = 4096
_IN_FLIGHT: Final = 20
_PATCHES_PER_SAMPLE: Final = 1000


def measure_patches(
    directory: Path, servers: int, size: int, count: int, *, keeps: bool, tell: Callable[[str], None]
) -> TextTable:
    """Run the benchmark in an empty directory. Raises WrongContent, ClientError, NotReady and OSError."""
    chance = Random(1)
    expected = bytearray(chance.randbytes(size))
    with local_servers(servers, directory / "data") as cluster:
        leader = cluster.leader()
        address = cluster.config.server(leader).client
        place = cluster.directory_of(leader)
        with Client([address]) as client:
            other = client.write("other", b"earlier")
            client.write("other", b"later")
            if keeps:
                client.keep("file")
            client.write("file", expected)
            tell(f"sending {count:,} patches")
            content_peak = all_peak = 0
            started = time.monotonic()
            with (
                socket.create_connection((address.host, address.port)) as connection,
                connection.makefile("rb") as replies,
            ):
                for done in range(0, count, _IN_FLIGHT):
                    requests = [_next_patch(chance, expected) for _ in range(min(_IN_FLIGHT, count - done))]
                    connection.sendall(b"".join(requests))
                    if refusals := [line for _ in requests if not (line := replies.readline()).startswith(b"OK")]:
                        raise WrongContent(f"a patch got the reply {refusals[0]!r}")
                    if done % _PATCHES_PER_SAMPLE == 0:
                        content_peak = max(content_peak, _bytes_in(place / DIRECTORY_NAME))
                        all_peak = max(all_peak, _bytes_in(place))
            seconds = time.monotonic() - started
            if client.read("file").content != expected or client.read("other", version=other).content != b"earlier":
                raise WrongContent("the patched file, or the earlier version of another, is wrong")
        peak_bytes = max(process_figure(pid, "status", "VmHWM") for pid in cluster.pids) * 1024
        rows = [
            ("time for each patch", f"{seconds / count * 1000:.2f} ms"),
            ("written to disk for each patch", f"{max(map(written_bytes, cluster.pids)) / count / 1024:,.0f} KiB"),
            ("most content on disk", f"{content_peak / size:.2f} times the file"),
            ("the same with the log and snapshots", f"{all_peak / size:.2f} times the file"),
            ("peak memory", f"{peak_bytes / MIB:,.0f} MiB"),
        ]
    title = f"{count:,} random patches of 4 KiB to {size / MIB:,.0f} MiB, {servers} server{'s' * (servers > 1)}"
    return TextTable(title, ("what", "value"), tuple(rows), left=2)


def _next_patch(chance: Random, expected: bytearray) -> bytes:
    offset = chance.randrange(len(expected) // PATCH_BYTES) * PATCH_BYTES
    content = chance.randbytes(PATCH_BYTES)
    expected[offset : offset + PATCH_BYTES] = content
    return b"patch file %d %d\r\n%b\r\n" % (offset, PATCH_BYTES, content)


def _bytes_in(directory: Path) -> int:
    total = 0
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError):  # The server removes files meanwhile.
            total += path.stat().st_blocks * 512
    return total
