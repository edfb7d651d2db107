"""The dates of files, as servers report them."""

from __future__ import annotations

import json
from datetime import datetime

from tests.support.clusters import ProcessCluster, eventually
from tests.support.line_client import connected


async def date_of_upgrade(cluster: ProcessCluster, names: list[str]) -> float:
    """Return the date that these files have on every server, as soon as its cluster version has risen."""
    dates = set()
    for server_id in cluster.running:
        async with connected(cluster.port(server_id)) as client:

            async def has_risen(client=client) -> bool:
                return (await client.status())["cluster_version"] > 1

            await eventually("the cluster version rises", has_risen)
            for name in names:
                reply = await client.ask(f"info {name}\r\n".encode())
                dates.add(json.loads(reply.partition(b"\r\n")[2])["modified"])
    (date,) = dates
    return datetime.fromisoformat(date).timestamp()
