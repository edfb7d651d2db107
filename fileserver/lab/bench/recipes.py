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
    HeldLock,
    LockHeldError,
    LockLostError,
    NoSuchFileError,
    NotAppliedError,
    OutcomeUnknownError,
    VersionError,
    name_of,
)

OUTAGE: Final = (NotAppliedError, OutcomeUnknownError)


def is_allowed(client: Client, user: str, limit: int = 100, window_seconds: int = 60) -> bool:
    """Count a request, and return whether it is within the limit."""
    name = "limits/" + sha256(user.encode()).hexdigest()
    try:
        count = client.increment(name, expires_in_seconds=window_seconds)
        if count <= 1 or count > limit:
            with suppress(NoSuchFileError):
                if not client.stat(name).expires_in_seconds:
                    client.touch(name, window_seconds)
    except OUTAGE:
        return False
    return count <= limit


def pick_job(client: Client) -> str | None:
    """Return the ID of an unclaimed job near the head of the queue, if there is one."""
    claimed = {file.name.removeprefix(b"queue/claims/") for file in client.list("queue/claims/")}
    first = {file.name.removeprefix(b"queue/jobs/") for file in client.list("queue/jobs/", limit=len(claimed) + 16)}
    unclaimed = list(first - claimed - {b""})  # The folder's own marker isn't a job.
    if not unclaimed:
        return None
    return random.choice(unclaimed).decode()


def work(client: Client, handle: Callable[[bytes], bytes], lease_seconds: int = 10) -> None:
    """Claim jobs and record their results until ``handle`` raises an exception."""
    while True:
        with suppress(*OUTAGE), client.watch("queue/", with_content=False) as changes:
            while job := pick_job(client):
                claim = client.lock(f"queue/claims/{job}", lease_seconds=lease_seconds, wait_seconds=0)
                with suppress(LockHeldError, LockLostError), claim as held:
                    run_job(client, job, handle, held)
            changes.wait()


def run_job(client: Client, job: str, handle: Callable[[bytes], bytes], held: HeldLock) -> None:
    """Record the result of a claimed job, unless the job is deleted or edited meanwhile."""
    try:
        file = client.read(f"queue/jobs/{job}")
    except NoSuchFileError:  # Another worker has just finished it.
        return
    result = handle(file.content)
    with suppress(NoSuchFileError, VersionError), client.transaction(lock=held) as commit:
        commit.write(f"results/{job}", result)
        commit.delete(f"queue/jobs/{job}", file.version)


def submit(client: Client, job: str, content: bytes) -> None:
    """Queue a job, unless it is already queued or done."""
    with suppress(VersionError), client.transaction() as changes:
        changes.check(name_of(f"results/{job}"), 0)
        changes.cas(name_of(f"queue/jobs/{job}"), 0, content)
