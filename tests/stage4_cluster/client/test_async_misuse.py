"""Unusual uses of an `AsyncClient` work or raise at once. They never hang, and leave nothing held."""

import asyncio
import pickle
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, suppress

import anyio
import pytest
import trio
from anyio.from_thread import start_blocking_portal

from fileserver import testing
from fileserver.client import AsyncClient, Client, ClientError, LockLostError
from tests.support.clients.event_loops import run as run  # noqa: PLC0414 - a fixture
from tests.support.clients.event_loops import tasks_of
from tests.support.clients.locks import LONG
from tests.support.clients.locks import name as name  # noqa: PLC0414 - a fixture

# The tests use the imported fixtures.


@pytest.fixture(scope="module")
def cluster():
    with testing.cluster() as running:
        yield running


@pytest.fixture
def plain(cluster):
    with Client(cluster.servers) as client:
        yield client


@pytest.fixture
def shared(cluster):
    """A client that was made outside of any event loop."""
    client = AsyncClient(cluster.servers)
    yield client
    asyncio.run(client.close())


@pytest.fixture(params=["trio", "asyncio"])
def other_loop(request):
    with start_blocking_portal(request.param) as portal:
        yield portal


def test_event_loops_in_several_threads_share_a_client_and_a_lock(shared, plain, name):
    lock, inside = shared.lock(f"{name}lock", lease_seconds=LONG), threading.Lock()

    async def work(_number):
        for _ in range(5):
            await shared.append(name, "x")
        async with lock:
            assert inside.acquire(blocking=False)
            await shared.append(name, "x")
            inside.release()

    async def main():
        with anyio.fail_after(60):
            async with tasks_of(work, 5):
                pass

    with ThreadPoolExecutor(4) as threads:
        [*threads.map(lambda backend: anyio.run(main, backend=backend), ["trio", "asyncio"] * 2)]
    assert plain.stat(name).size_bytes == 4 * 5 * 6


def test_a_loop_that_stopped_in_the_middle_of_a_request_does_not_block_the_next(shared, name):
    stopped = asyncio.new_event_loop()
    unfinished = stopped.create_task(shared.write(name, "first"))
    stopped.call_soon(stopped.stop)
    stopped.run_forever()
    try:
        version = asyncio.run(asyncio.wait_for(shared.write(name, "second"), 60))
    finally:
        later = stopped.run_until_complete(unfinished)
        stopped.close()
    assert version < later


def test_a_closed_or_pickled_client_connects_again(shared, name):
    async def write(client):
        async with client:
            return await client.write(name, "x")

    versions = [asyncio.run(write(each)) for each in (shared, shared, pickle.loads(pickle.dumps(shared)))]
    assert versions == sorted(set(versions))


FORKING = """
import asyncio, os, sys
from fileserver.client import AsyncClient

async def child(client, held, mirror):
    await asyncio.wait_for(client.write(sys.argv[2] + "child", "x"), 60)
    await held.release()
    try:
        await mirror.wait(60)
    except RuntimeError:
        os._exit(0)

async def main():
    async with AsyncClient(sys.argv[1]) as client, client.lock(sys.argv[2]) as held, client.mirror("none/") as mirror:
        unfinished = asyncio.create_task(client.write(sys.argv[2] + "parent", "x"))
        await asyncio.sleep(0)
        if not (pid := os.fork()):
            try:
                asyncio.run(child(client, held, mirror))
            finally:
                os._exit(1)
        assert await asyncio.to_thread(os.waitpid, pid, 0) == (pid, 0)
        await unfinished

asyncio.run(main())
"""


def test_a_forked_child_has_its_own_requests_but_not_the_parents_lock_or_mirror(cluster, plain, name):
    subprocess.run([sys.executable, "-c", FORKING, cluster.servers[0], name], check=True, timeout=100)
    assert [each.text_name for each in plain.list(name)] == [f"{name}child", f"{name}parent"]


def test_a_lock_is_released_if_its_block_ends_in_another_task(shared, name):
    """pytest-asyncio runs the two halves of a fixture like this."""

    async def main():
        stack = AsyncExitStack()
        await asyncio.create_task(stack.enter_async_context(shared.lock(name, lease_seconds=LONG)))
        assert await shared.list(name)
        await asyncio.create_task(stack.aclose())
        assert not await shared.list(name)

    asyncio.run(main())


def test_trio_rejects_an_abandoned_generator_and_its_lock_is_released(shared, plain, name):
    async def jobs():
        async with shared.lock(name, lease_seconds=LONG):
            yield

    async def main():
        generator = jobs()
        with pytest.raises(RuntimeError, match="Cancel scope stack corrupted"), trio.CancelScope():
            await anext(generator)
        with suppress(RuntimeError):
            await generator.aclose()

    trio.run(main)
    assert not plain.list(name)


def test_a_lock_in_an_abandoned_generator_is_released(cluster, name):
    async def jobs(client):
        async with client.lock(name, lease_seconds=LONG):
            yield

    async def main():
        async with AsyncClient(cluster.servers) as client:
            async for _ in jobs(client):
                break
            async with client.lock(name, wait_seconds=60) as held:
                assert held.is_held

    asyncio.run(main())


def test_a_lock_can_be_released_in_another_loop(shared, plain, other_loop, name):
    with other_loop.wrap_async_context_manager(shared.lock(name, lease_seconds=LONG)) as held:
        asyncio.run(held.release())
        assert not plain.list(name)


def test_a_lock_is_released_if_its_block_ends_in_another_loop(shared, plain, name):
    stack = AsyncExitStack()
    with asyncio.Runner() as first:
        first.run(stack.enter_async_context(shared.lock(name, lease_seconds=LONG)))
        asyncio.run(stack.aclose())
        assert not plain.list(name)


def test_a_blocking_lock_is_released_if_its_block_ends_in_another_thread(plain, name):
    with ExitStack() as stack, ThreadPoolExecutor(1) as thread:
        thread.submit(stack.enter_context, plain.lock(name, lease_seconds=LONG)).result()
    assert not plain.list(name)


def test_a_mirror_can_be_read_and_closed_but_not_awaited_in_another_loop(shared, plain, other_loop, name):
    plain.write(name, "x")
    with other_loop.wrap_async_context_manager(shared.mirror(name)) as mirror:
        assert mirror[name] == b"x"
        with pytest.raises(RuntimeError, match="another event loop"):
            asyncio.run(mirror.wait(60))
        waiter = other_loop.start_task_soon(mirror.wait)
        asyncio.run(mirror.close())
        assert waiter.result(60) is False


def test_a_watch_is_not_closed_under_the_task_of_another_loop(shared, plain, other_loop, name):
    with other_loop.wrap_async_context_manager(shared.watch(name)) as changes:
        waiter = other_loop.start_task_soon(changes.wait)
        other_loop.call(anyio.wait_all_tasks_blocked)
        with pytest.raises(RuntimeError, match="another event loop"):
            asyncio.run(changes.close())
        assert plain.write(name, "x") == waiter.result(60).version


@pytest.mark.parametrize("method", ["watch", "watch_leader", "scan"])
def test_two_tasks_cannot_wait_for_one_iterator(run, name, method):
    async def main(client):
        iterator = aiter(getattr(client, method)(name))
        await client.write(name, "x", expires_in_seconds=LONG)
        refusals = []

        async def step(_number):
            try:
                await anext(iterator)
            except RuntimeError as error:
                refusals.append(str(error))
                scope.cancel()

        with anyio.move_on_after(60) as scope:
            async with tasks_of(step, 2):
                pass
        assert [each.startswith("another task is waiting") for each in refusals] == [True]
        if method != "scan":
            await iterator.close()

    run(main)


def test_a_watch_needs_async_with_unless_it_is_only_looped_over(run, name):
    async def main(client):
        with pytest.raises(RuntimeError, match="async with"):
            await client.watch(name).wait(60)
        version = await client.write(name, "x")
        async for change in client.watch(name, after=version - 1):
            assert change.version == version
            break

    run(main)


def test_changes_outside_of_a_transactions_block_are_refused(cluster, make_client, name):
    with make_client(cluster.servers) as client:
        transaction = client.transaction()
        for _ in range(2):
            with pytest.raises(RuntimeError, match="would never be made"):
                transaction.append(name, "lost")
            with transaction:
                transaction.append(name, "x")
        assert client.read(name).content == b"xx"


def test_closing_the_client_releases_the_lock_of_the_closing_task(run, name):
    async def main(client):
        stack = AsyncExitStack()
        held = await stack.enter_async_context(client.lock(name, lease_seconds=LONG))
        await client.close()
        assert (held.is_held, await client.leader(name)) == (False, None)
        with pytest.raises(LockLostError, match="client was closed"):
            await stack.aclose()
        async with client.lock(name, wait_seconds=0):
            assert await client.leader(name)

    run(main)


def test_closing_the_client_cancels_blocks_before_it_releases_their_locks(run, plain, name):
    async def main(client):
        is_held, leaders = anyio.Event(), []

        async def hold():
            with pytest.raises(LockLostError, match="client was closed"):  # noqa: PT012
                async with client.lock(name, lease_seconds=LONG):
                    try:
                        is_held.set()
                        await anyio.sleep_forever()
                    finally:
                        leaders.append(plain.leader(name))

        async def wait():
            with pytest.raises(ClientError, match="client was closed"):
                await client.lock(name, lease_seconds=LONG).__aenter__()

        async with anyio.create_task_group() as tasks:
            tasks.start_soon(hold)
            await is_held.wait()
            async with client.watch() as changes:
                tasks.start_soon(wait)
                await changes.wait()  # The waiter has joined the queue.
            await client.close()
            assert [each for each in plain.list() if name in each.path] == []
        assert leaders[0] is not None

    plain.status()  # Otherwise its new connection would look like a leak.
    run(main)


def test_closing_the_client_releases_an_abandoned_lock(shared, plain, name):
    async def main():
        await asyncio.create_task(shared.lock(name, lease_seconds=LONG).__aenter__())
        await shared.close()
        assert plain.leader(name) is None

    asyncio.run(main())


def test_closing_the_client_leaves_other_loops_alone(shared, plain, name, other_loop):
    with (
        other_loop.wrap_async_context_manager(shared.lock(name, lease_seconds=LONG)),
        other_loop.wrap_async_context_manager(shared.watch(f"{name}file")) as changes,
    ):
        asyncio.run(shared.close())
        assert plain.write(f"{name}file", "") == other_loop.call(changes.wait).version
        assert plain.leader(name)


@pytest.mark.parametrize("method", ["watch", "watch_leader"])
def test_a_watch_ends_with_its_client_and_cannot_be_entered_again(run, plain, name, method):
    async def main(client):
        async def close():
            await anyio.wait_all_tasks_blocked()
            await client.close()

        with anyio.fail_after(60):
            async with getattr(client, method)(name) as watch, anyio.create_task_group() as tasks:
                tasks.start_soon(close)
                assert not any([each async for each in watch])
        with pytest.raises(RuntimeError, match="new one"):
            await watch.__aenter__()

    run(main)
    with getattr(plain, method)(name) as blocking:
        plain.close()
        plain.write(name, "", expires_in_seconds=LONG)
        assert next(blocking, "ended") == "ended"
    with pytest.raises(RuntimeError, match="new one"):
        blocking.__enter__()
