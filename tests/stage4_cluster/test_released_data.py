"""Data directories of earlier releases can still be opened: archives from make_released_data.py, and new ones."""

from __future__ import annotations

import hashlib
import json
import time
from pathlib import Path

import pytest
import trio

from tests.released_data import ARCHIVES, unpack
from tests.stage4_cluster.accounts import set_user, signed_in
from tests.stage4_cluster.conftest import MakeCluster
from tests.stage4_cluster.dates import date_of_upgrade
from tests.stage4_cluster.harness import ROOT, Cluster, noise, program_command, program_environment, run_program
from tests.stage4_cluster.line_client import change, connected

TEST_SECONDS_MAX = 120
CLOCK_SAVED_EVERY_SECONDS = 1


@pytest.mark.parametrize("archive", ARCHIVES, ids=lambda path: path.name.partition(".")[0])
async def test_released_data_opens(make_cluster: MakeCluster, archive: Path) -> None:
    cluster = make_cluster(nodes=3)
    configuration = cluster.config_file.read_text()
    unpack(archive, cluster.directory)
    cluster.config_file.write_text(configuration)
    expected = json.loads((cluster.directory / "expected.json").read_text())
    files = expected["files"]
    started = int(time.time())
    await cluster.start()
    upgraded = await date_of_upgrade(cluster, [*files])
    assert started <= upgraded <= time.time()
    for server_id in cluster.ids:
        async with connected(cluster.port(server_id)) as client:
            assert list(await client.list()) == list(files)
            for name, (version, size_bytes, digest, seconds_left) in files.items():
                file = await client.read(name)
                assert file is not None
                assert (file.version, file.size_bytes) == (version, size_bytes), name
                assert hashlib.sha256(file.content).hexdigest() == digest, name
                if seconds_left:
                    # The cluster's clock doesn't advance while all servers are down.
                    latest = seconds_left + CLOCK_SAVED_EVERY_SECONDS
                    assert seconds_left - TEST_SECONDS_MAX < file.seconds_left <= latest, name
                else:
                    assert file.seconds_left == 0, name
            assert (await client.status())["version"] == expected["version"]
    async with connected(cluster.port(1)) as client:
        assert await client.write("new", b"") == expected["version"] + 1
    await cluster.stop(*cluster.ids)
    await cluster.start()
    assert await date_of_upgrade(cluster, [*files]) == upgraded
    await cluster.same_everywhere()


async def use_every_feature(cluster: Cluster, when: str) -> None:
    """Make changes of each kind that release 0.2.0 has."""
    async with signed_in(cluster, "operator") as client:
        await client.write(f"{when}/edited", b"first")
        await client.write(f"{when}/edited", noise(1, 200_000))
        await client.append(f"{when}/log", b"line")
        await client.send(b"flags 42 " + change("write", f"{when}/flagged", b"7"))
        await client.send(b"begin\r\n%bcommit\r\n" % change("write", f"{when}/together", b"1"))
        await client.send(f"once {when} 1 ".encode() + change("append", f"{when}/log", b"once"))
        await client.send(set_user("add-user", when, "admin") + f"set-quota 0 9 {when}/\r\n".encode())
        assert {reply.split()[0] for reply in await client.replies(7)} == {b"OK", b"QUEUED"}


async def everything_in(cluster: Cluster, *, with_past: bool) -> list[bytes]:
    """Return what clients can see, without the parts that depend on the time or on the last version."""
    async with signed_in(cluster, "before") as client:
        seen = [await client.ask(request) for request in (b"list\r\n", b"users\r\n", b"quotas\r\n")]
        seen += [await client.ask(f"read {name}\r\n".encode()) for name in await client.list()]
        if with_past:
            last = (await client.status())["version"]
            seen += [await client.ask(b"entry %d\r\n" % version) for version in range(1, last + 1)]
    if with_past:
        async with signed_in(cluster, "operator") as client:
            seen += [await client.ask(f"once {when} 1 delete x\r\n".encode()) for when in ("before", "after")]
    async with connected(cluster.port(1) + 200) as memcached:
        await memcached.send(b"get before/flagged after/flagged\r\n")
        return [*seen, *await memcached.replies(5)]


async def test_a_cluster_and_a_backup_of_the_previous_release_open(
    make_cluster: MakeCluster, previous: Path, tmp_path: Path
) -> None:
    cluster = make_cluster(1, snapshot_log_bytes=300_000)
    cluster.checkout = previous
    await cluster.start()
    await use_every_feature(cluster, "before")
    async with connected(cluster.port(1)) as client:
        while "snapshot made" not in cluster.log(1):
            await client.write("filler", noise(2, 50_000))
    await use_every_feature(cluster, "after")
    whole, present = await everything_in(cluster, with_past=True), await everything_in(cluster, with_past=False)
    assert b"VALUE before/flagged 42 1\r\n" in present
    await trio.run_process(
        program_command("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", "backup", tmp_path / "backup"),
        env=program_environment(previous) | {"QUINTET_USER": "before", "QUINTET_TOKEN": "token-of-before"},
        capture_stdout=True,
    )
    cluster.checkout = ROOT
    for _ in range(2):  # The second start finds the raised cluster version.
        await cluster.stop(1)
        await cluster.start(1)
        assert await everything_in(cluster, with_past=True) == whole

    restored = make_cluster(1)
    await restored.start()
    done = run_program("fs", "--servers", f"127.0.0.1:{restored.port(1)}", "restore", tmp_path / "backup")
    assert done.returncode == 0, done.stderr
    assert await everything_in(restored, with_past=False) == present
