"""Runs the async client under Trio and asyncio. The test module provides the fixture ``cluster``."""

import os
import stat
from contextlib import asynccontextmanager, suppress

import anyio
import pytest

from fileserver.client import AsyncClient


@pytest.fixture(params=["trio", "asyncio"])
def run(request, cluster):
    """Run a function with a client, and check that no socket or task is left afterwards."""

    async def main(function, options):
        sockets, tasks = open_sockets(), len(anyio.get_running_tasks())
        async with AsyncClient(options.pop("servers", cluster.servers), **options) as client:
            await function(client)
        await anyio.wait_all_tasks_blocked()
        assert not open_sockets() - sockets
        assert len(anyio.get_running_tasks()) == tasks

    return lambda function, **options: anyio.run(main, function, options, backend=request.param)


def open_sockets():
    found = set()
    for descriptor in map(int, os.listdir("/dev/fd")):
        with suppress(OSError):
            status = os.fstat(descriptor)
            if stat.S_ISSOCK(status.st_mode):
                found.add((descriptor, status.st_ino))
    return found


@asynccontextmanager
async def tasks_of(function, count):
    async with anyio.create_task_group() as group:
        for number in range(count):
            group.start_soon(function, number)
        yield
