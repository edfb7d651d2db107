"""The HTTP API, and the background tasks that each gunicorn worker runs beside it."""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Annotated

import anyio
from fastapi import Body, Depends, FastAPI, HTTPException, Path, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel

from fileserver.client import AsyncClient, NoSuchFileError, NotAppliedError, OutcomeUnknownError
from wordcount import jobs, reports
from wordcount.settings import SETTINGS_FILE, Settings, current_settings

log = logging.getLogger(__name__)


class Job(BaseModel):
    """A submitted text. `words` is null until a worker has counted them."""

    id: str
    words: int | None = None


@asynccontextmanager
async def lifespan(_app: FastAPI) -> AsyncIterator[dict[str, object]]:
    """Connect to QUINTET_SERVERS, and start the background tasks. This runs in each worker, after the fork."""
    async with (
        AsyncClient(name="wordcount") as client,
        client.mirror("config/") as config,
        anyio.create_task_group() as tasks,
    ):
        tasks.start_soon(keep_running, lambda: jobs.work(client, config))
        tasks.start_soon(keep_running, lambda: reports.maintain(client))
        yield {"client": client, "config": config}  # Handlers find these in request.state.
        tasks.cancel_scope.cancel()


async def keep_running(task: Callable[[], Awaitable[None]]) -> None:
    """Restart a background task after an error, since uvicorn would keep serving without it."""
    while True:
        try:
            await task()
        except (NotAppliedError, OutcomeUnknownError) as error:
            log.warning("Waiting for the cluster: %s", error)
        except Exception:
            log.exception("Restarting a background task")
        await anyio.sleep(1)


app = FastAPI(title="Word count", lifespan=lifespan)


@app.exception_handler(NotAppliedError)
@app.exception_handler(OutcomeUnknownError)
async def report_outage(_request: Request, _error: Exception) -> JSONResponse:
    """Answer with 503 once the client has given up retrying."""
    return JSONResponse({"detail": "The cluster is unavailable; try again later"}, status_code=503)


async def limit_rate(request: Request) -> None:
    """Count the request in a one-minute window that all workers share, and reject it if it exceeds the limit."""
    limit = current_settings(request.state.config).jobs_per_minute
    address = request.client.host if request.client else "local"
    client = request.state.client
    name = f"limits/{address.encode().hex()}"
    if await client.increment(name, expires_in_seconds=60) > limit:
        with suppress(NoSuchFileError):
            counter = await client.stat(name)
            if not counter.expires_in_seconds:  # Somebody has reset it with a plain write.
                await client.touch(name, 60)
        raise HTTPException(429, f"The limit is {limit} jobs per minute; try again later")


@app.post("/jobs", status_code=202, dependencies=[Depends(limit_rate)])
async def submit_job(request: Request, text: Annotated[str, Body(embed=True, max_length=100_000)]) -> Job:
    """Queue a text for counting."""
    return Job(id=await jobs.submit(request.state.client, text))


@app.get("/jobs/{job}")
async def get_job(request: Request, job: Annotated[str, Path(pattern="^[0-9a-f]{1,32}$")]) -> Job:
    """Return a job, with its result if it has finished."""
    try:
        return Job(id=job, words=await jobs.result(request.state.client, job))
    except NoSuchFileError:
        raise HTTPException(404, f"Job {job} doesn't exist, or its result has expired") from None


@app.get("/")
async def get_report(request: Request) -> reports.Report:
    """Return the totals of all finished jobs."""
    return await reports.read(request.state.client)


@app.get("/settings")
async def get_settings(request: Request) -> Settings:
    """Return the settings that this worker is using."""
    return current_settings(request.state.config)


@app.put("/settings")
async def put_settings(request: Request, settings: Settings) -> Settings:
    """Replace the settings of all workers."""
    await request.state.client.write(SETTINGS_FILE, settings.model_dump_json())
    return settings
