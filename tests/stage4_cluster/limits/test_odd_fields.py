"""Requests with unusual fields that the fuzzer has found."""

from __future__ import annotations

from tests.support.clusters import MakeCluster
from tests.support.line_client import connected


async def test_a_digest_with_white_space_is_refused(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(1)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        for digest in (b"a\x0bb", b"a\rb", b"\x0c"):
            assert (await client.ask(b"compare now %b\r\n" % digest)).startswith(b"ERR_CMD_ERR ")
