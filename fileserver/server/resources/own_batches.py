"""Executes the batches that a server proposes by itself, without a client."""

from __future__ import annotations

from collections.abc import Sequence

from fileserver.model.commands import Result
from raftnode.node.node import Node
from raftnode.runtime import Runtime
from raftnode.sessions.submissions import Submission


async def execute_batch(node: Node, runtime: Runtime, batch: bytes) -> Sequence[Result]:
    """Submit a batch, and return its results once this server has applied it, however long that takes."""
    is_applied = runtime.signal()
    outcome: list[Sequence[Result]] = []

    def applied(results: Sequence[Result]) -> None:
        outcome.append(results)
        is_applied.set()

    node.submit(Submission(batch, applied))
    await is_applied.wait()
    return outcome[0]
