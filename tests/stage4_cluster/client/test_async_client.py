"""Many tasks on one `AsyncClient`, with real servers."""

import asyncio
import inspect
import io
import os
import random
import threading
import time

import anyio
import pytest

import fileserver.testing
from fileserver.client import AsyncClient, BadRequestError, Client, NoSuchFileError, UnreachableError, VersionError
from fileserver.client.access.users import AsyncUsers, Users
from fileserver.client.core import retries
from fileserver.client.drivers import asynchronous as driver
from tests.support.clients.event_loops import open_sockets, tasks_of
from tests.support.clients.event_loops import run as run  # noqa: PLC0414 - a fixture


@pytest.fixture(scope="module")
def cluster():
    with fileserver.testing.cluster(nodes=3) as running:
        yield running


@pytest.fixture
def folder(request):
    return f"{request.node.name}/"


@pytest.mark.parametrize(("blocking", "asynchronous"), [(Client, AsyncClient), (Users, AsyncUsers)])
def test_both_clients_have_the_same_methods(blocking, asynchronous):
    def parameters(method):
        text = str(inspect.signature(method).replace(return_annotation=inspect.Signature.empty))
        for held_lock in ("AsyncHeldLock", "BaseHeldLock"):
            text = text.replace(held_lock, "locking.HeldLock")
        return text.replace("Awaitable[T]", "T")

    def methods(kind):
        public = {name: each for name, each in inspect.getmembers(kind) if not name.startswith("_")}
        return {name: callable(each) and parameters(each) for name, each in public.items()}

    theirs = methods(asynchronous)
    theirs.pop("aclose", None)
    assert methods(blocking) == theirs
    assert inspect.signature(blocking) == inspect.signature(asynchronous)


@pytest.mark.slow
def test_many_tasks_share_a_few_connections_and_each_gets_its_own_reply(run, folder):
    async def main(client):
        before, most = open_sockets(), 0

        async def work(number):
            nonlocal most
            name = f"{folder}{number}"
            version = await client.write(name, name)
            with pytest.raises(VersionError) as caught:
                await client.cas(name, version + 1, "other")
            assert caught.value.version == version
            with pytest.raises(NoSuchFileError, match=f"/{number}-missing"):
                await client.read(f"{name}-missing")
            async with client.transaction() as transaction:
                transaction.check(name, version)
                transaction.append(name, "!")
            file = await client.read(name)
            assert (file.content, file.version) == (f"{name}!".encode(), transaction.version)
            if number % 100 == 0:
                most = max(most, len(open_sockets() - before))

        async with tasks_of(work, 1000):
            pass
        assert 1 <= most <= 10

    run(main, name="many")


def test_a_refused_request_does_not_affect_those_that_are_sent_with_it(run, folder):
    async def main(client):
        async def work(number):
            if number % 4:
                await client.append(f"{folder}file", "x")
                return
            with pytest.raises(BadRequestError):  # noqa: PT012
                async with client.transaction() as transaction:
                    transaction.append(f"{folder}file", "never")
                    transaction.write(f"{folder}other", "", expires_in_seconds=10**30)
                    transaction.append(f"{folder}file", "never")

        async with tasks_of(work, 40):
            pass
        assert (await client.read(f"{folder}file")).content == b"x" * 30

    run(main)


def test_cancelled_tasks_do_not_disturb_the_others(run, folder):
    async def main(client):
        cancelled = 0

        async def work(number):
            nonlocal cancelled
            chance, name = random.Random(number), f"{folder}{number}"
            content = name.encode() * chance.choice([1, 1, 5000])
            await client.write(name, content)
            for _ in range(15):
                with anyio.move_on_after(chance.choice([0, 0.0001, 0.001, 0.005])) as scope:
                    await client.write(f"{name}-maybe", content)
                    assert (await client.read(name)).content == content
                cancelled += scope.cancelled_caught
                await client.append(f"{name}-count", "x")
            assert (await client.read(f"{name}-count")).content == b"x" * 15

        async with tasks_of(work, 30):
            pass
        assert cancelled

    run(main)


@pytest.mark.parametrize("turns", range(0, 24, 2))
def test_a_lone_request_can_be_cancelled_at_any_point(run, folder, turns):
    async def main(client):
        async with anyio.create_task_group() as group:
            group.start_soon(client.write, f"{folder}cancelled", "x")
            for _ in range(turns):
                await anyio.lowlevel.checkpoint()
            group.cancel_scope.cancel()
        if turns % 4:
            with pytest.raises(NoSuchFileError):
                await client.delete(f"{folder}missing")

    run(main)


def test_asyncio_can_cancel_in_its_own_way_and_needs_no_context_manager(cluster, folder):
    async def main():
        client = AsyncClient(cluster.servers)
        tasks = [asyncio.create_task(client.write(f"{folder}{number}", "x")) for number in range(100)]
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        for task in tasks[::2]:
            task.cancel()
        versions = await asyncio.gather(*tasks[1::2])
        assert versions == [(await client.stat(f"{folder}{number}")).version for number in range(1, 100, 2)]
        await client.close()

    asyncio.run(main())


def test_pipelined_changes_are_made_once_while_the_leader_dies(run, cluster, folder):
    async def main(client):
        halfway = anyio.Event()

        async def work(_number):
            for step in range(20):
                await client.append(f"{folder}count", "x")
                if step == 5:
                    halfway.set()

        async with tasks_of(work, 100):
            await halfway.wait()
            cluster.kill(leader)
        assert (await client.stat(f"{folder}count")).size_bytes == 2000

    leader = cluster.leader()
    try:
        run(main, servers=[cluster.address(leader), *map(cluster.address, cluster.ids)])
    finally:
        cluster.restart(leader)


def test_all_waiting_tasks_learn_that_no_server_answers(run):
    async def main(client):
        async def work(number):
            with pytest.raises(UnreachableError):
                await client.write(str(number), os.urandom(10))

        async with tasks_of(work, 500):
            pass

    with fileserver.testing.cluster() as gone:
        gone.kill()
        run(main, servers=gone.servers)


@pytest.mark.parametrize("turns", range(1, 5))
def test_the_client_works_after_asyncio_has_cancelled_all_tasks(cluster, folder, turns):
    async def hold(client):
        async with client.lock(f"{folder}lock"):
            await asyncio.Event().wait()

    async def main():
        async with asyncio.timeout(30), AsyncClient(cluster.servers) as client:
            started = {asyncio.create_task(client.write(f"{folder}first", "x")), asyncio.create_task(hold(client))}
            for _ in range(turns):
                await asyncio.sleep(0)
            tasks = started | asyncio.all_tasks() - {asyncio.current_task()}
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            version = await client.write(f"{folder}last", "goodbye")
            assert (await client.stat(f"{folder}last")).version == version

    asyncio.run(main())


def test_a_change_that_cannot_be_encoded_does_not_affect_the_next(run, folder):
    async def main(client):
        with pytest.raises(BadRequestError):
            await client.write(f"{folder}file", "never", expires_in_seconds=10**5000)
        version = await client.write(f"{folder}file", "x")
        assert (await client.stat(f"{folder}file")).version == version

    run(main)


def test_requests_that_make_the_server_hang_up_do_not_make_others_back_off(monkeypatch):
    for name in ("PATIENCE_SECONDS", "_PAUSE_SECONDS_MIN", "_PAUSE_SECONDS_MAX"):
        monkeypatch.setattr(retries, name, 1000)  # A single pause would exceed the timeout.

    async def main(servers):
        async def work(number):
            if number % 2:
                await client.append("file", "x")
                return
            with pytest.raises(BadRequestError, match="larger than"):
                await client.write("large", bytes(1025))

        async with AsyncClient(servers) as client:
            async with tasks_of(work, 20):
                pass
            assert (await client.read("file")).content == b"x" * 10

    with fileserver.testing.cluster(max_file_bytes=1024) as small:
        anyio.run(main, small.servers)


def test_a_download_that_asyncio_has_cancelled_leaves_the_file_alone(cluster, folder, monkeypatch):
    monkeypatch.setattr(driver, "_BLOCKED_SECONDS", 60)
    has_begun = threading.Event()

    class SlowFile(io.BytesIO):
        def write(self, data):
            has_begun.set()
            time.sleep(0.1)
            return super().write(data)

    async def main():
        async with AsyncClient(cluster.servers) as client:
            await client.write(f"{folder}file", "content")
            file = SlowFile()
            task = asyncio.create_task(client.read_into(f"{folder}file", file))
            assert await asyncio.to_thread(has_begun.wait, 60)
            task.cancel()
            await asyncio.wait([task])
            assert file.getvalue() == b"content"  # The write is over, and doesn't come later.

    asyncio.run(main())


def test_an_upload_from_a_stalled_pipe_can_be_cancelled(run, folder, monkeypatch):
    monkeypatch.setattr(driver, "_BLOCKED_SECONDS", 0.01)
    has_stalled, may_go_on, has_gone_on = threading.Event(), threading.Event(), threading.Event()

    class Pipe:
        def read(self, _size):
            has_stalled.set()
            may_go_on.wait(60)
            has_gone_on.set()
            return b""

    async def main(client):
        async with anyio.create_task_group() as group:
            group.start_soon(client.write, f"{folder}file", Pipe())
            assert await anyio.to_thread.run_sync(has_stalled.wait, 60)
            group.cancel_scope.cancel()
        assert not has_gone_on.is_set()
        may_go_on.set()
        assert not await client.list(folder)

    run(main)


def test_a_negative_quota_is_called_a_quota(run):
    async def main(client):
        with pytest.raises(BadRequestError, match="the quota is not a whole number"):
            await client.users.set_quota("shop/", files_max=-1)

    run(main)
