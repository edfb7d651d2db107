"""Checkpoints, as ``bin/fs verify`` makes them."""

from __future__ import annotations

from tests.support.clusters import eventually
from tests.support.line_client import LineClient


async def make_checkpoint(client: LineClient, name: str) -> None:
    """Make a checkpoint, and wait until the client's server has its digest."""
    assert await client.ask(f"checkpoint {name}\r\n".encode()) == b"OK\r\n"

    async def has_digest() -> bool:
        checkpoint = (await client.status())["checkpoint"]
        return bool(checkpoint and checkpoint["name"] == name and checkpoint["digest"])

    await eventually("the server has hashed its files", has_digest)
