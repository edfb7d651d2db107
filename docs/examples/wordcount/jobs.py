"""The work queue: each job runs at least once, and its result is recorded exactly once."""

import random
import secrets
import time
from contextlib import suppress
from pathlib import PurePosixPath

import anyio

from fileserver.client import AsyncClient, AsyncMirror, LockHeldError, LockLostError, NoSuchFileError, VersionError
from wordcount.settings import current_settings

LEASE_SECONDS = 3
RESULT_TTL_SECONDS = 3600
CANDIDATES = 16


async def submit(client: AsyncClient, text: str) -> str:
    """Queue a text, and return the job's ID. IDs sort by age."""
    job = f"{time.time_ns():x}{secrets.token_hex(4)}"
    await client.write(f"queue/jobs/{job}", text)
    return job


async def result(client: AsyncClient, job: str) -> int | None:
    """Return a job's word count, or None while it is pending. Raise NoSuchFileError if it is unknown."""
    # In the opposite order, we would miss a job that finishes between the two requests.
    if await client.exists(PurePosixPath(f"queue/jobs/{job}")):
        return None
    file = await client.read(PurePosixPath(f"results/{job}"))
    return int(file.content)


async def work(client: AsyncClient, config: AsyncMirror) -> None:
    """Process jobs forever, and block while there are none."""
    while True:
        # The watch starts before the search, so no new job or expired claim can slip between them.
        async with client.watch("queue/", with_content=False) as changes:
            while job := await pick(client):
                # Another worker may have claimed the job, taken it over or finished it. Or it was edited.
                with suppress(LockHeldError, LockLostError, NoSuchFileError, VersionError):
                    await process(client, config, job)
            await changes.wait()


async def pick(client: AsyncClient) -> str | None:
    """Choose one of the oldest unclaimed jobs at random, so that workers rarely collide."""
    claims = await client.list("queue/claims/")
    oldest = await client.list("queue/jobs/", limit=len(claims) + CANDIDATES)
    unclaimed = {file.path.removeprefix("queue/jobs/") for file in oldest}
    unclaimed -= {file.path.removeprefix("queue/claims/") for file in claims}
    unclaimed.discard("")  # The folder's own marker isn't a job.
    if not unclaimed:
        return None
    return random.choice(list(unclaimed))


async def process(client: AsyncClient, config: AsyncMirror, job: str) -> None:
    """Claim a job, count its words, and record the result if the claim is still ours."""
    delay_seconds = current_settings(config).delay_seconds
    async with client.lock(PurePosixPath(f"queue/claims/{job}"), lease_seconds=LEASE_SECONDS, wait_seconds=0) as claim:
        file = await client.read(PurePosixPath(f"queue/jobs/{job}"))
        words = len(file.text.split())
        await anyio.sleep(delay_seconds)
        async with client.transaction(lock=claim) as commit:
            commit.delete(PurePosixPath(f"queue/jobs/{job}"), file.version)
            commit.write(PurePosixPath(f"results/{job}"), str(words), expires_in_seconds=RESULT_TTL_SECONDS)
            commit.write(PurePosixPath(f"unreported/{job}"), str(words))
