"""A user's program with type annotations; ``test_installation.py`` checks and runs it against the installed wheel.

``mypy --strict`` also rejects a ``type: ignore`` that isn't needed, so those below prove that mistakes are found.
"""

import asyncio
import io
from typing import TYPE_CHECKING, assert_type

import pytest
import trio

import fileserver.testing
from fileserver.client import AsyncClient, Change, Client, File, Leader, ListedFile, VersionError


def use_blocking(cluster: fileserver.testing.Cluster) -> None:
    with Client(cluster.servers, tls=cluster.tls, auth=cluster.operator) as client, client.watch("a") as changes:
        version = assert_type(client.write("a", io.BytesIO(b"1"), expires_in_seconds=600), int)
        assert assert_type(client.read("a"), File).content == b"1"
        assert assert_type(next(changes), Change).version == version
        assert_type(changes.wait(0), Change | None)
        assert_type(client.read_into("a", io.BytesIO()), File)
        assert_type([*client.scan()], list[ListedFile])
        assert_type(client.update("a", lambda content: content + b"2"), int)
        with pytest.raises(VersionError), client.transaction() as transaction:
            transaction.cas("a", version, "3")
        with client.lock("lock") as lock:
            assert_type(lock.version, int)
        with client.election("election", "me"), client.mirror("a") as mirror:
            assert assert_type(client.leader("election"), Leader | None)
            assert assert_type(mirror["a"], bytes) == b"12"
            assert_type(mirror.age_seconds, float)
        assert not client.users.list()
        if TYPE_CHECKING:
            client.write("a", 1)  # type: ignore[arg-type]
            client.read("a", verison=1)  # type: ignore[call-arg]


async def use_async(cluster: fileserver.testing.Cluster) -> None:
    async with AsyncClient(cluster.servers) as client, client.watch("a") as changes:
        version = assert_type(await client.write("a", "1"), int)
        assert assert_type(await client.read("a"), File).content == b"1"
        async for change in changes:
            assert assert_type(change, Change).version == version
            break
        assert_type([file async for file in client.scan()], list[ListedFile])
        async with client.transaction() as transaction:
            transaction.cas("a", version, "3")
        async with client.lock("lock") as lock, client.election("election", "me"), client.mirror("a") as mirror:
            assert_type(lock.version, int)
            assert assert_type(await client.leader("election"), Leader | None)
            assert assert_type(mirror.get("a"), bytes | None) == b"3"
        assert not await client.users.list()
        if TYPE_CHECKING:
            client.delete("a")  # type: ignore[unused-coroutine]


@pytest.mark.quintet(max_file_bytes=1024)
def test_with_the_fixture(quintet_cluster: fileserver.testing.Cluster) -> None:
    use_blocking(quintet_cluster)


def test_with_the_context_manager() -> None:
    with fileserver.testing.cluster(nodes=1) as cluster:
        trio.run(use_async, cluster)
        cluster.restart(assert_type(cluster.leader(), int))
        asyncio.run(use_async(cluster))
