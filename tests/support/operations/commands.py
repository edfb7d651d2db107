"""Runs ``bin/fs`` against a cluster of processes."""

from __future__ import annotations

from pathlib import Path

import trio

from tests.support.clusters import ProcessCluster, program_command, program_environment


async def fs(cluster: ProcessCluster, *arguments: str | Path) -> bytes:
    """Run ``bin/fs`` with all servers of a cluster and return its output."""
    servers = ",".join(f"127.0.0.1:{cluster.port(server_id)}" for server_id in cluster.ids)
    command = program_command("fs", "--servers", servers, *arguments)
    done = await trio.run_process(command, env=program_environment(), capture_stdout=True, check=False)
    assert done.returncode == 0
    return done.stdout
