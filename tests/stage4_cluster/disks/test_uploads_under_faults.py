"""Large files go on arriving while servers are replaced or upgraded."""

from __future__ import annotations

import shutil
from functools import partial
from itertools import count
from pathlib import Path

import pytest
import trio

from fileserver.client import AsyncClient
from fileserver.model.versions import PREVIOUS_VERSION, SUPPORTED_VERSION
from tests.support.clusters import QUICK_ELECTIONS, ROOT, MakeCluster, ProcessCluster, eventually, noise
from tests.support.line_client import change, connected

MIB = 1 << 20
SIZES = (200_000, 4 * MIB + 1, 600_000)


def content_of(number: int) -> bytes:
    return noise(number, SIZES[number % len(SIZES)])


@pytest.mark.slow
async def test_erasing_one_disk_after_the_other_loses_nothing(make_cluster: MakeCluster) -> None:
    """The next disk is erased as soon as the last server is ready, and the log alone would be copied in a moment."""
    cluster = make_cluster(3, history_bytes=0, content_memory_bytes=0, **QUICK_ELECTIONS)
    await cluster.start()
    written: list[int] = []

    async def upload() -> None:
        async with AsyncClient(
            [f"127.0.0.1:{cluster.port(each)}" for each in cluster.ids], timeout_seconds=60
        ) as client:
            for number in count():
                await client.write(f"f/{number}", content_of(number))
                written.append(number)

    async def has_written(files: int) -> bool:
        return len(written) >= files

    async def is_ready(server: int) -> bool:
        async with connected(cluster.port(server)) as client:
            return (await client.ask(b"stat f/0\r\n")).startswith(b"STAT ")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(upload)
        for server in cluster.ids:
            await eventually("uploads go on", lambda files=len(written) + 3: has_written(files))  # noqa: B008
            cluster.kill(server)
            shutil.rmtree(cluster.place(server))
            cluster.launch(server)
            await eventually("it listens", lambda server=server: cluster.status(server))
            await eventually("it has caught up", lambda server=server: is_ready(server))
        nursery.cancel_scope.cancel()
    await cluster.same_everywhere()
    for server in cluster.ids:
        async with connected(cluster.port(server)) as client:
            for number in written:
                assert (await client.read(f"f/{number}")).content == content_of(number)
        assert "content is damaged" not in cluster.log(server)


async def has_version(cluster: ProcessCluster, server: int, version: int) -> bool:
    status = await cluster.status(server)
    return status is not None and status["cluster_version"] == version


@pytest.mark.slow
async def test_an_upload_outlasts_the_upgrade_of_other_servers(
    make_cluster: MakeCluster, previous_release: Path
) -> None:
    cluster = make_cluster(3, **QUICK_ELECTIONS)
    cluster.checkout = previous_release
    await cluster.start()
    await eventually("the previous version is in use", lambda: has_version(cluster, 1, PREVIOUS_VERSION))
    cluster.checkout = ROOT
    await cluster.stop(1)
    await cluster.start(1)
    content = noise(0, 15 * MIB)
    request = change("write", "across", content)
    async with connected(cluster.port(1)) as client:
        for server in (2, 3):
            await client.send(request[: 5 * MIB])
            request = request[5 * MIB :]
            await cluster.stop(server)
            await cluster.start(server)
        await eventually("the version rises", lambda: has_version(cluster, 1, SUPPORTED_VERSION))
        assert await client.ask(request) == b"OK 1\r\n"
        await client.write("after", content[::-1])
    cluster.kill(*cluster.ids)
    await cluster.start()
    for server in cluster.ids:
        async with connected(cluster.port(server)) as client:
            assert [(await client.read(name)).content for name in ("across", "after")] == [content, content[::-1]]


@pytest.mark.slow
@pytest.mark.in_every_sample
async def test_uploads_continue_through_a_rolling_upgrade(make_cluster: MakeCluster, previous_release: Path) -> None:
    sizes = (100_000, 200_000, 200_000, 600_000, 4 * MIB + 1)
    cluster = make_cluster(3)
    cluster.checkout = previous_release
    cluster.variables = {"QUINTET_UNRELEASED": "0"}
    await cluster.start()
    cluster.checkout = ROOT
    written: list[tuple[int, int]] = []
    numbers = count()

    async def upload_each_size(*servers: int) -> None:
        async with AsyncClient([f"127.0.0.1:{cluster.port(each)}" for each in servers], timeout_seconds=120) as client:
            for size in sizes:
                number = next(numbers)
                await client.write(f"f/{number}", noise(number, size))
                written.append((number, size))

    async def upload_until(is_done: trio.Event) -> None:
        while not is_done.is_set():
            await upload_each_size(*cluster.ids)

    async def has_written(files: int) -> bool:
        return len(written) >= files

    for server in cluster.ids:
        is_upgraded = trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(upload_until, is_upgraded)
            await eventually("uploads are running", partial(has_written, len(written) + 2))
            await cluster.stop(server)
            assert "unreadable message" not in cluster.log(server)
            await cluster.start(server)
            is_upgraded.set()
            for origin in cluster.ids:
                nursery.start_soon(upload_each_size, origin)
    await cluster.same_everywhere()
    for server in cluster.ids:
        async with connected(cluster.port(server)) as client:
            for number, size in written:
                assert (await client.read(f"f/{number}")).content == noise(number, size)
        assert "content is damaged" not in cluster.log(server)
