"""Executes the batches that a server proposes by itself, without a client."""

from __future__ import annotations

from raftnode.node.node import Node
from raftnode.runtime import Runtime
from raftnode.sessions.submissions import Submission


async def execute_batch(node: Node, runtime: Runtime, batch: bytes) -> None:
    """Submit a batch, and wait until this server has applied it, however long that takes."""
    is_applied = runtime.signal()
    node.submit(Submission(batch, lambda _results: is_applied.set()))
    await is_applied.wait()
