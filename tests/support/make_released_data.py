"""Make the data directories that test_released_data.py opens, with the code of a release.

Run it in a checkout of that release::

    PYTHONPATH=. python /path/to/make_released_data.py data-2aa1b7c.tar.xz

The archive contains the directory of a stopped cluster of three servers, and ``expected.json`` with the files that a
client read from it. The data includes a snapshot followed by log entries, compressed and uncompressed batches, a file
sent in pieces, and appended, expiring and deleted files.
"""

import hashlib
import json
import lzma
import sys
import tarfile
import tempfile
from pathlib import Path

import trio

from tests.support.clusters import ProcessCluster, eventually, noise
from tests.support.line_client import LineClient, connected

LEFT_OUT = {"lock", "pid", "output", "server.log"}
TEXT = b"".join(b"line %d of a text that compresses well\n" % number for number in range(20_000))


async def change_files(client: LineClient) -> None:
    """Make changes of each kind."""
    for number in range(40):
        await client.write(f"plain/{number}", noise(number, 40))
    await client.write("compressed", TEXT[:20_000])
    await client.write("not-compressible", noise(1, 9_000))
    await client.write("in-pieces", TEXT)
    await client.write("empty", b"")
    await client.write("\N{LATIN SMALL LETTER E WITH ACUTE}t\N{LATIN SMALL LETTER E WITH ACUTE}", b"\r\n\x00\xff")
    await client.write("appended", b"first ")
    await client.append("appended", b"second")
    await client.write("expires/in-ten-minutes", b"soon", 600)
    await client.write("expires/in-a-year", b"late", 365 * 24 * 3600)
    await client.write("expired", b"gone", 1)
    await client.write("deleted", b"gone")
    await client.delete("deleted")


async def change_files_after_the_snapshot(client: LineClient) -> None:
    """Make changes that are only in the log."""
    await client.write("plain/0", b"written again")
    await client.append("appended", b" third")
    await client.append("in-pieces", TEXT[:10_000])
    await client.write("after/compressed", TEXT[10_000:30_000])
    await client.write("after/in-pieces", TEXT[::-1])
    await client.write("after/expires", b"in an hour", 3600)
    await client.delete("plain/1")


async def make(directory: Path) -> None:
    """Start a cluster, change its files, and stop it."""
    cluster = ProcessCluster(directory, nodes=3, snapshot_log_bytes=400_000)
    try:
        leader = await cluster.start()
        async with connected(cluster.port(leader)) as client:
            await change_files(client)

            async def all_have_a_snapshot() -> bool:
                await client.write("filler", TEXT[:200_000])
                return all(any(cluster.place(server).glob("snapshot-*.snap")) for server in cluster.ids)

            await eventually("there are snapshots", all_have_a_snapshot)
            await change_files_after_the_snapshot(client)

            async def has_expired() -> bool:
                return await client.stat("expired") is None

            await eventually("a file expires", has_expired)
            status = await cluster.same_everywhere()
            expected = {}
            for name in await client.list():
                file = await client.read(name)
                assert file is not None
                digest = hashlib.sha256(file.content).hexdigest()
                expected[name] = [file.version, file.size_bytes, digest, file.seconds_left]
        await cluster.stop(*cluster.ids)
    finally:
        cluster.close()
    document = {"version": status["version"], "files": expected}
    (directory / "expected.json").write_text(json.dumps(document, indent=1))


def pack(directory: Path, archive: Path) -> None:
    """Pack the files that the servers need to start. A large window finds what the three servers have in common."""
    filters = [{"id": lzma.FILTER_LZMA2, "preset": 9 | lzma.PRESET_EXTREME, "dict_size": 64 << 20}]
    with lzma.open(archive, "wb", filters=filters) as file, tarfile.open(fileobj=file, mode="w") as tar:
        for path in sorted(directory.rglob("*")):
            if path.is_file() and path.name not in LEFT_OUT:
                tar.add(path, path.relative_to(directory))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        trio.run(make, Path(name))
        pack(Path(name), Path(sys.argv[1]))
