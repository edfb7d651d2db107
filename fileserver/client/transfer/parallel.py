"""Handles many files at a time, so that their requests are pipelined."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from typing import Final, TypeVar

from fileserver.client.errors import BadRequestError, ClientError, LockHeldError
from fileserver.client.transfer.report import Meter, Report, reason_for
from fileserver.model.errors import Reason

SMALL_BYTES: Final = 256 << 10
"""Files up to this size are held in memory and pipelined. Larger ones are streamed."""
_SMALL_TASKS: Final = 192
"""Enough to fill the batches on all connections of a session."""
_LARGE_TASKS: Final = 4

Result = TypeVar("Result")


async def for_each(
    sizes: Mapping[bytes, int], handle: Callable[[bytes, Meter], Awaitable[None]], report: Report
) -> bool:
    """Handle files, and return whether all succeeded. Raises ClientError if the cluster fails."""
    report.expect(len(sizes), sum(sizes.values()))
    is_complete = True

    async def attempt(path: bytes) -> None:
        nonlocal is_complete
        meter = Meter(report, sizes[path])
        try:
            await handle(path, meter)
        except (OSError, ClientError) as error:
            if not _concerns_one_file(error):
                raise
            report.failed(path, reason_for(error))
            is_complete = False
        meter.finish()

    small = [path for path, size_bytes in sizes.items() if size_bytes <= SMALL_BYTES]
    large = [path for path, size_bytes in sizes.items() if size_bytes > SMALL_BYTES]
    await _run(attempt, (small, _SMALL_TASKS), (large, _LARGE_TASKS))
    return is_complete


def _concerns_one_file(error: OSError | ClientError) -> bool:
    if isinstance(error, OSError):
        return True
    if error.reason in (Reason.WRONG_TOKEN, Reason.USER_EXPIRED):
        return False  # Each remaining file would sign in again, and be refused.
    return isinstance(error, BadRequestError | LockHeldError) or error.reason is Reason.CONTENT_DAMAGED


async def gathered(ask: Callable[[bytes], Awaitable[Result]], paths: Collection[bytes]) -> dict[bytes, Result]:
    """Return the result for each path, in the order of the paths. Raises ClientError."""
    results: dict[bytes, Result] = {}

    async def note(path: bytes) -> None:
        results[path] = await ask(path)

    await _run(note, (paths, _SMALL_TASKS))
    return {path: results[path] for path in paths}


async def _run(handle: Callable[[bytes], Awaitable[None]], *groups: tuple[Collection[bytes], int]) -> None:
    """Share each group of paths among its number of tasks. The first ClientError cancels all tasks, and is raised."""
    errors: list[Exception] = []

    async def work(shared: Iterator[bytes]) -> None:
        for path in shared:
            await handle(path)

    try:
        async with asyncio.TaskGroup() as tasks:
            for paths, count in groups:
                shared = iter(paths)
                for _ in range(min(count, len(paths))):
                    tasks.create_task(work(shared))
    except* ClientError as group:
        errors.extend(group.exceptions)
    if errors:
        raise errors[0]
