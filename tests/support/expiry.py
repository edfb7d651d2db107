"""Check that files expire on time, in a way that a slow machine can't fail.

Only the beginning of a request that sees a file counts, and only the end of one that doesn't. Delays make the former
earlier and the latter later than necessary, so they can't turn a correct expiry into a late or early one.
"""

from __future__ import annotations

import math
from typing import Final

import attrs
import trio

from tests.support.clusters import eventually
from tests.support.line_client import LineClient

LATE_SECONDS_MAX: Final = 1.0


@attrs.frozen
class Expiry:
    """The times between which a file has expired."""

    last_seen_at: float
    gone_at: float


async def await_expiry(client: LineClient, name: str) -> Expiry:
    """Wait until a file has expired."""
    last_seen_at = -math.inf

    async def has_gone() -> bool:
        nonlocal last_seen_at
        asked_at = trio.current_time()
        if await client.read(name) is None:
            return True
        last_seen_at = asked_at
        return False

    await eventually(f"{name} expires", has_gone)
    return Expiry(last_seen_at, trio.current_time())


@attrs.frozen
class ExpiringFile:
    """A file, and the times between which it was written."""

    name: str
    seconds: int
    asked_at: float
    answered_at: float

    @classmethod
    async def write(cls, client: LineClient, name: str, seconds: int) -> ExpiringFile:
        """Write a file that expires."""
        asked_at = trio.current_time()
        await client.write(name, b"soon gone", seconds)
        return cls(name, seconds, asked_at, trio.current_time())

    async def check_expiry(self, client: LineClient) -> None:
        """Wait until the file has expired, and check that this was on time."""
        expiry = await await_expiry(client, self.name)
        assert expiry.gone_at >= self.asked_at + self.seconds, "no file expires early"
        assert expiry.last_seen_at <= self.answered_at + self.seconds + LATE_SECONDS_MAX, "nor late"
