"""Inspects a cluster that stores its content in blob files."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from tests.support.clusters import QUICK_ELECTIONS, ProcessCluster, eventually, run_program
from tests.support.line_client import connected

MIB = 1 << 20
ON_DISK: dict[str, Any] = {"content_memory_bytes": 0, "snapshot_log_bytes": MIB, "history_bytes": 0, **QUICK_ELECTIONS}


def blobs_of(cluster: ProcessCluster, server_id: int) -> list[Path]:
    return sorted((cluster.place(server_id) / "content").glob("*.blob"))


def fs(cluster: ProcessCluster, *arguments: str | int) -> tuple[int, str]:
    done = run_program("fs", "--servers", f"127.0.0.1:{cluster.port(1)}", *arguments)
    return done.returncode, done.stdout + done.stderr


async def until_content(cluster: ProcessCluster, **wanted: int) -> None:
    """Wait until the status of every running server has these numbers."""

    async def look() -> bool:
        statuses = await cluster.statuses()
        return statuses is not None and all(wanted.items() <= each["content"].items() for each in statuses.values())

    await eventually(f"all servers have {wanted}", look)


async def check_files(cluster: ProcessCluster, server_id: int, files: dict[str, bytes]) -> None:
    async with connected(cluster.port(server_id)) as client:
        for name, content in files.items():
            assert (await client.read(name)).content == content, name
