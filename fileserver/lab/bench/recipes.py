"""The recipes that ``bin/bench recipes`` measures.

An installed package lacks docs/recipes.md, so this is a copy with annotations. A test keeps the two equal.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from contextlib import suppress
from hashlib import sha256
from typing import Final

from fileserver.client import (
    Client,
    LockHeldError,
    LockLostError,
    NoSuchFileError,
    NotAppliedError,
    OutcomeUnknownError,
    VersionError,
)

OUTAGE: Final = (NotAppliedError, OutcomeUnknownError)


def is_allowed(client: Client, user: str, limit: int = 100, window_seconds: int = 60) -> bool:
    """Count a request, and return whether it is within the limit."""
    name = "limits/" + sha256(user.encode()).hexdigest()
    try:
        return client.increment(name, expires_in_seconds=window_seconds) <= limit
    except OUTAGE:
        return False


def pick_job(client: Client) -> str | None:
    """Return the ID of an unclaimed job near the head of the queue, if there is one."""
    claimed = {file.name.removeprefix(b"queue/claims/") for file in client.list("queue/claims/")}
    first = {file.name.removeprefix(b"queue/jobs/") for file in client.list("queue/jobs/", limit=len(claimed) + 16)}
    unclaimed = list(first - claimed)
    if not unclaimed:
        return None
    return random.choice(unclaimed).decode()


def work(client: Client, handle: Callable[[bytes], bytes], lease_seconds: int = 10) -> None:
    """Claim jobs and record their results until ``handle`` raises an exception."""
    while True:
        with suppress(*OUTAGE), client.watch("queue/", with_content=False) as changes:
            while job := pick_job(client):
                claim = client.lock(f"queue/claims/{job}", lease_seconds=lease_seconds, wait_seconds=0)
                with suppress(LockHeldError, LockLostError), claim as held, client.transaction(lock=held) as commit:
                    try:
                        content = client.read(f"queue/jobs/{job}").content
                    except NoSuchFileError:  # Another worker has just finished it.
                        continue
                    commit.write(f"results/{job}", handle(content))
                    commit.delete(f"queue/jobs/{job}")
            changes.wait()


def submit(client: Client, job: str, content: bytes) -> None:
    """Queue a job, unless it is already queued or done."""
    with suppress(VersionError), client.transaction() as changes:
        changes.check(f"results/{job}", 0)
        changes.cas(f"queue/jobs/{job}", 0, content)
