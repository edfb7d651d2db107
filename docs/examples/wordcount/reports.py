"""The singleton job: one worker at a time adds finished jobs to the report."""

import os
from functools import partial

import anyio
from pydantic import BaseModel

from fileserver.client import AsyncClient, AsyncHeldLock, NoSuchFileError

LEASE_SECONDS = 3
BATCH_SIZE = 200


class Report(BaseModel):
    """The totals of all finished jobs, and the worker that last updated them."""

    jobs: int = 0
    words: int = 0
    reporter_pid: int | None = None


async def read(client: AsyncClient) -> Report:
    """Return the latest report."""
    try:
        file = await client.read("report.json")
    except NoSuchFileError:
        return Report()
    return Report.model_validate_json(file.content)


async def maintain(client: AsyncClient) -> None:
    """Stand for election forever, and update the report whenever this worker leads."""
    await client.campaign("leaders/reporter", str(os.getpid()), partial(lead, client), lease_seconds=LEASE_SECONDS)


async def lead(client: AsyncClient, term: AsyncHeldLock) -> None:
    """Update the report every second. Losing the term cancels this function."""
    while True:
        report = await read(client)
        report.reporter_pid = os.getpid()
        # The cluster rejects this transaction if we were deposed, so we can't overwrite a successor's report.
        async with client.transaction(lock=term) as commit:
            for finished in await client.list("unreported/", after="unreported/", limit=BATCH_SIZE):
                file = await client.read(finished.path)
                report.jobs += 1
                report.words += int(file.content)
                commit.delete(finished.path)
            commit.write("report.json", report.model_dump_json())
        await anyio.sleep(1)
