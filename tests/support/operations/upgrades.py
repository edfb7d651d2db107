"""Imitates a later release, and reads the cluster versions of servers."""

from __future__ import annotations

import sys

from fileserver.model.versions import SUPPORTED_VERSION
from tests.support.clusters import ProcessCluster, eventually
from tests.support.previous_version import DISABLE_LATER_VERSIONS

NEW_REQUEST = b"touch new 0\r\n"
"""Needs the newest cluster version on servers that run `WITH_A_NEW_COMMAND`."""


async def versions(cluster: ProcessCluster, server_id: int) -> tuple[int, int]:
    status = await eventually("a status", lambda: cluster.status(server_id))
    return status["cluster_version"], status["supported_version"]


async def has_risen(cluster: ProcessCluster) -> bool:
    return all([await versions(cluster, each) == (SUPPORTED_VERSION,) * 2 for each in cluster.running])


async def uses_version(cluster: ProcessCluster, server_id: int, cluster_version: int) -> bool:
    return (await versions(cluster, server_id))[0] == cluster_version


def release_with(code: str) -> tuple[str, ...]:
    """Return a prefix for the servers' command that runs some code before the program is imported."""
    program = (
        "import sys\nfrom fileserver.cli.fileserver import main\nmain(sys.argv[sys.argv.index('fileserver') + 1 :])"
    )
    return sys.executable, "-P", "-c", f"{code}\n{program}"


AT_PREVIOUS_VERSION = release_with(DISABLE_LATER_VERSIONS)
WITH_A_NEW_COMMAND = release_with(
    "from fileserver.model.commands import DECLARATIONS, Touch\n"
    f"DECLARATIONS[Touch] = DECLARATIONS[Touch]._replace(since={SUPPORTED_VERSION})"
)
