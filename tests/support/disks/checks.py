"""Checks what ``check``, ``verify`` and clients see after a disk was damaged."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio

from tests.support.clusters import ProcessCluster, eventually, run_program
from tests.support.line_client import connected


def check(directory: Path) -> tuple[bool, str]:
    """Return whether ``check`` says that changes are lost, and all that it says."""
    done = run_program("fileserver", "check", directory)
    is_lost = f"{directory}: DAMAGED" in done.stdout
    assert done.returncode == int("DAMAGED" in done.stdout), done.stdout + done.stderr
    assert "away" not in done.stdout
    return is_lost, done.stdout


async def expect_balance(cluster: ProcessCluster, server_id: int, version: int) -> None:
    async with connected(cluster.port(server_id)) as client:
        file = await client.read("balance")
    assert file is not None
    assert (file.version, file.content) == (version, b"latest")


async def expect_no_leader(cluster: ProcessCluster) -> None:
    await eventually("all servers answer", cluster.statuses)
    with trio.move_on_after(1.5):
        pytest.fail(f"server {await cluster.leader()} became the leader")


def verify(cluster: ProcessCluster, server: int) -> tuple[int, str]:
    """Return the exit status and what the program says."""
    done = run_program("fs", "--servers", f"127.0.0.1:{cluster.port(server)}", "--timeout", 5, "verify")
    return done.returncode, done.stdout + done.stderr
