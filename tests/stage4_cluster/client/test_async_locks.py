"""What is special about locks under Trio and asyncio: cancellation, and many tasks on one client."""

import asyncio
import random
import socket
from contextlib import asynccontextmanager, suppress

import anyio
import pytest

from fileserver import testing
from fileserver.client import AsyncClient, Client, LockLostError, NotAppliedError
from fileserver.config import Address
from tests.support.clients.event_loops import open_sockets, tasks_of
from tests.support.clients.event_loops import run as run  # noqa: PLC0414 - a fixture
from tests.support.clients.locks import LONG, break_lock_async
from tests.support.clients.locks import name as name  # noqa: PLC0414 - a fixture

# The tests use the imported fixtures, and the exceptions come from whole `async with` statements.
# ruff: noqa: PT012


@pytest.fixture(scope="module")
def cluster():
    with testing.cluster() as running:
        yield running


async def until_queued(client, name, count):
    with anyio.fail_after(60):
        while len(await client.list(f"{name}.waiting-")) != count:  # noqa: ASYNC110 - nothing else tells
            await anyio.sleep(0.01)


@asynccontextmanager
async def relay_to(server):
    """Yield an address that leads to a server, and an event that makes its connections go silent."""
    is_cut = anyio.Event()

    async def pump(source, target):
        with suppress(anyio.BrokenResourceError, anyio.ClosedResourceError):
            async for data in source:
                if not is_cut.is_set():
                    await target.send(data)

    async def relay(near):
        async with near, await anyio.connect_tcp(server.host, server.port) as far, anyio.create_task_group() as both:
            both.start_soon(pump, near, far)
            both.start_soon(pump, far, near)

    async with await anyio.create_tcp_listener(local_host="127.0.0.1") as listener, anyio.create_task_group() as group:
        group.start_soon(listener.serve, relay)
        yield Address("127.0.0.1", listener.extra(anyio.abc.SocketAttribute.local_port)), is_cut
        group.cancel_scope.cancel()


def test_losing_the_lock_cancels_the_body(run, name):
    async def main(client):
        with anyio.fail_after(60), pytest.raises(LockLostError, match="no such file"):
            async with client.election(name, "me", lease_seconds=4), anyio.create_task_group() as group:
                group.start_soon(anyio.sleep_forever)
                await break_lock_async(client, name)
                await anyio.sleep_forever()
        await client.write(name, "the task isn't cancelled any more")

    run(main)


def test_the_body_is_cancelled_before_the_next_holder_begins_although_the_renewal_hangs(run, cluster, name):
    async def main(client):
        order = []

        async def succeed():
            async with client.lock(name):
                order.append("next holder")

        async with (
            relay_to(cluster.address()) as (address, is_cut),
            AsyncClient(address) as remote,
            anyio.create_task_group() as group,
        ):
            with pytest.raises(LockLostError, match="couldn't be renewed in time"):
                async with remote.lock(name, lease_seconds=3):
                    is_cut.set()
                    group.start_soon(succeed)
                    try:
                        await anyio.sleep_forever()
                    finally:
                        order.append("cancelled")
        assert order == ["cancelled", "next holder"]

    run(main)


@pytest.mark.parametrize("is_lost", [False, True])
def test_the_bodys_exception_passes_unchanged(run, name, is_lost):
    async def main(client):
        error = KeyError("mine")
        with pytest.raises(KeyError) as caught:
            async with client.lock(name, lease_seconds=LONG):
                if is_lost:
                    await break_lock_async(client, name)
                raise error
        assert caught.value is error
        assert not await client.list(name)

    run(main)


def test_cancelling_at_any_point_leaves_nothing_behind(run, name):
    async def main(client):
        lock, rng, inside = client.lock(name, lease_seconds=LONG), random.Random(1), []

        async def work(number):
            for _ in range(15):
                with anyio.move_on_after(rng.random() ** 3 * 0.08):
                    async with lock:
                        inside.append(number)
                        try:
                            await anyio.sleep(rng.random() * 0.01)
                        finally:
                            assert inside == [number]
                            inside.clear()

        async with tasks_of(work, 8):
            pass
        assert not await client.list(name)

    run(main)


def test_a_lock_that_is_granted_after_the_cancellation_is_forgotten(run, name):
    async def main(client):
        for number in range(60):
            with anyio.move_on_after(number**2 * 0.00001):
                async with client.lock(f"{name}/{number}", lease_seconds=LONG):
                    pass
        assert not client.session.held_locks

    run(main)


def test_cancelling_an_announcement_at_any_point_leaves_nothing_behind(run, name):
    async def main(client):
        for number in range(60):
            with anyio.move_on_after(number**2 * 0.00001):
                async with client.announce(f"{name}/{number}", "here", lease_seconds=LONG):
                    await anyio.sleep_forever()
        assert not await client.list(f"{name}/")
        assert not client.session.held_locks

    run(main)


def test_the_cancellations_of_asyncio(cluster, name):
    async def main():
        async with AsyncClient(cluster.servers) as client:
            has_begun = asyncio.Event()

            async def hold():
                async with client.lock(name, lease_seconds=LONG):
                    has_begun.set()
                    await asyncio.Event().wait()

            holder = asyncio.create_task(hold())
            await has_begun.wait()
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.1):
                    await hold()
            waiter = asyncio.create_task(hold())
            await until_queued(client, name, 1)
            for task, files in (waiter, 1), (holder, 0):
                task.cancel()
                await asyncio.wait([task])
                assert task.cancelled()
                assert len(await client.list(name)) == files

            with pytest.raises(LockLostError):
                async with asyncio.timeout(60), client.lock(name, lease_seconds=3):
                    await break_lock_async(client, name)
                    await asyncio.Event().wait()
            assert not asyncio.current_task().cancelling()
        await anyio.wait_all_tasks_blocked()
        assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(main())


def test_an_asyncio_program_that_ends_releases_the_locks_of_its_tasks(cluster, name):
    async def main():
        client, has_begun = AsyncClient(cluster.servers), asyncio.Event()

        async def hold():
            async with client, client.lock(name, lease_seconds=LONG):
                has_begun.set()
                await asyncio.Event().wait()

        tasks = [asyncio.create_task(hold()) for _ in range(3)]
        await has_begun.wait()
        await until_queued(client, name, 2)
        return tasks

    assert all(task.cancelled() for task in asyncio.run(main()))
    with Client(cluster.servers) as client:
        assert not client.list(name)


def test_hundreds_of_waiters_share_a_few_connections(run, name):
    async def main(client):
        before, lock, versions = open_sockets(), client.lock(name, lease_seconds=LONG), []

        async def work(_):
            async with lock as held:
                versions.append(held.version)

        async with lock as held, tasks_of(work, 200):
            await until_queued(client, name, 200)
            assert len(open_sockets() - before) < 20
            changes = (await client.status())["changes"]["count"]
            await held.release()
        assert len(versions) == 200
        assert versions == sorted(versions)
        assert (await client.status())["changes"]["count"] - changes < 3 * 200

    run(main)


def test_the_limit_on_waiting_holds_for_many_tasks_if_no_server_replies(run, name):
    async def main(client):
        async def work(number):
            await anyio.sleep(number / 100)
            with pytest.raises(NotAppliedError):
                async with client.lock(name, wait_seconds=0):
                    pass

        async def wait_long():
            async with client.lock(name):
                pass

        with anyio.fail_after(60):
            async with anyio.create_task_group() as group:
                for _ in range(4):
                    group.start_soon(wait_long)
                    await anyio.sleep(0.01)
                async with tasks_of(work, 5):
                    pass
                group.cancel_scope.cancel()

    with socket.create_server(("127.0.0.1", 0)) as silent:
        run(main, servers=Address(*silent.getsockname()), timeout_seconds=LONG)
