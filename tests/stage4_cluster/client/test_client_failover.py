"""One program survives the death of the leader as blocking code, under Trio and under asyncio."""

import re
from concurrent.futures import ThreadPoolExecutor, as_completed
from functools import partial
from pathlib import Path

import anyio
import pytest

from fileserver import testing
from fileserver.client import AsyncClient, Client
from tests.support.effort import slow

PROGRAM = Path(__file__).with_name("portable_program.py")


@pytest.fixture(scope="module", params=["open", slow("TLS and users")])
def cluster_and_options(request):
    """Three servers, and the keyword arguments for their clients."""
    is_protected = request.param != "open"
    with testing.cluster(3, tls=is_protected) as cluster:
        options = {"tls": cluster.tls, "timeout_seconds": 60}
        if is_protected:
            with Client(cluster.servers, auth=cluster.operator, **options) as operator:
                operator.users.add("root", admin=[""])
                options["auth"] = "anna", operator.users.add("anna", read=["anna/"], write=["anna/"])
                operator.users.remove("anyone")
        yield cluster, options


def load_main(source):
    namespace = {}
    exec(compile(source, PROGRAM, "exec"), namespace)
    return namespace["main"]


def in_threads(*functions):
    threads = ThreadPoolExecutor(len(functions))
    futures = [threads.submit(function) for function in functions]
    threads.shutdown(wait=False)  # If one fails, the others may wait for it.
    for future in as_completed(futures):
        future.result()


async def in_tasks(*functions):
    async with anyio.create_task_group() as tasks:
        for function in functions:
            tasks.start_soon(function)


@pytest.mark.parametrize("kind", ["blocking", "trio", "asyncio"])
def test_the_same_program_survives_the_leader(cluster_and_options, kind):
    cluster, options = cluster_and_options
    leader, folder, source = cluster.leader(), f"anna/{kind}/", PROGRAM.read_text()
    # The client begins with the leader, so it loses its own connections, too.
    servers = sorted(cluster.servers, key=lambda server: server != cluster.servers[leader - 1])
    killed = []

    def kill_leader():
        killed.append(cluster.leader())
        cluster.kill(*killed)

    async def run_async():
        async with AsyncClient(servers, **options) as client:
            await load_main(source)(client, folder, in_tasks, partial(anyio.to_thread.run_sync, kill_leader))

    try:
        if kind == "blocking":
            with Client(servers, **options) as client:
                load_main(re.sub(r"\b(async|await) ", "", source))(client, folder, in_threads, kill_leader)
        else:
            anyio.run(run_async, backend=kind)
        assert killed
    finally:
        if killed:
            cluster.restart(*killed)
