"""Fenced transactions, announcements and campaigns."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import anyio
import pytest
import trio

from fileserver.client import (
    AsyncClient,
    Client,
    ClientError,
    DeniedError,
    LockLostError,
    NoSuchFileError,
    NotAppliedError,
    OutcomeUnknownError,
    VersionError,
)
from fileserver.server.alone import serve_alone
from tests.support.clients.locks import break_lock, break_lock_async
from tests.support.mounts import until
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full
both_loops = pytest.mark.parametrize("backend", ["trio", "asyncio"])


@pytest.fixture(scope="module")
def servers():
    with server_without_raft() as server:
        yield server.servers


@pytest.fixture
def client(servers):
    with Client(servers) as ours:
        for file in ours.list():
            with suppress(NoSuchFileError):
                ours.delete(file.name, file.version)
        yield ours


def write_fenced(client, held, content):
    with client.transaction(lock=held) as changes:
        changes.write("data", content)


def test_a_fence_belongs_to_one_acquisition(client, servers):
    lock = client.lock("x")
    with pytest.raises(TypeError, match="as held"):
        client.transaction(lock=lock)
    with lock as first:
        write_fenced(client, first, "first")
    with lock as second, Client(servers) as other:
        write_fenced(other, second, "second")
        with pytest.raises(LockLostError, match="released"):
            write_fenced(client, first, "stale")
    assert client.read("data").content == b"second"


@pytest.mark.parametrize("name", ["x", "grüne tür", "%41%"])
@pytest.mark.parametrize("has_successor", [False, True])
@pytest.mark.parametrize("is_empty", [False, True])
def test_the_commit_notices_a_loss_before_the_holder_does(client, name, has_successor, is_empty):
    with suppress(LockLostError), client.lock(name, lease_seconds=600) as held:
        break_lock(client, name)
        if has_successor:
            client.write(name, "successor", expires_in_seconds=600)
        with pytest.raises(LockLostError), client.transaction(lock=held) as changes:  # noqa: PT012 - the exit raises
            if not is_empty:
                changes.write("data", "stale")
        assert not held.is_held
    assert not client.exists("data")


def test_a_failed_condition_is_no_lost_lock(client):
    with client.lock("x") as held:
        with pytest.raises(NoSuchFileError), client.transaction(lock=held) as changes:
            changes.delete("missing")
        with pytest.raises(VersionError), client.transaction(lock=held) as changes:
            changes.check("x", 0)
        with client.transaction(lock=held) as changes:
            pass
        assert changes.version == 0


def test_an_announcement_replaces_its_predecessor_and_is_an_ordinary_file(client):
    client.write("web/a", "crashed", expires_in_seconds=600)
    with client.watch("web/") as watch:
        with client.announce("web/a", "here"), client.mirror("web/") as mirror:
            assert [file.name for file in client.list()] == [b"web/a"]
            assert len(mirror) == 1
            assert next(watch).content == b"here"
        assert next(watch).what == "delete"


def test_an_announcement_is_restored(client, servers):
    with client.announce("a", "here", lease_seconds=1):
        client.delete("a")
        until(lambda: client.exists("a"))
        with Client(servers) as other:
            other.append("a", " and there")
        until(lambda: client.read("a").content == b"here")
    assert not client.exists("a")


def test_an_announcer_spares_a_successor_with_the_same_content(client, caplog):
    with ExitStack() as first:
        first.enter_context(client.announce("a", "here", lease_seconds=1))
        with client.announce("a", "here"):
            version = client.stat("a").version
            until(lambda: "another writer" in caplog.text)
            first.close()
            assert client.stat("a").version == version


FORKING = """
import os, sys
from fileserver.client import Client
with Client(sys.argv[1]) as client, client.announce("a", "here", lease_seconds=2):
    version = client.stat("a").version
    if not os.fork():
        sys.exit()
    assert os.wait()[1] == 0
    assert client.stat("a").version == version
    os._exit(0)
"""


def test_an_announcement_outlives_a_fork_but_not_its_process(client, servers):
    subprocess.run([sys.executable, "-c", FORKING, *servers], check=True)
    until(lambda: not client.exists("a"))


@both_loops
def test_a_cancelled_task_withdraws_its_announcement(client, servers, backend):
    async def main():
        async with AsyncClient(servers) as ours:
            with anyio.CancelScope() as scope:
                async with ours.announce("a", "here"):
                    assert await ours.exists("a")
                    scope.cancel()
                    await anyio.sleep_forever()

    anyio.run(main, backend=backend)
    assert not client.exists("a")


async def test_announcements_and_campaigns_outlast_an_outage(nursery, caplog):
    async def restart():
        while "campaigning" not in caplog.text or "can't renew" not in caplog.text:  # noqa: ASYNC110 - logs have no event
            await trio.sleep(0.02)
        await serve_alone("127.0.0.1", port)

    async def discover(_term):
        while not await client.exists("a"):  # noqa: ASYNC110 - it is in the server
            await trio.sleep(0.02)
        return await client.read("a")

    async def serve(task_status):
        with first_server:
            await serve_alone("127.0.0.1", 0, task_status=task_status)

    first_server = trio.CancelScope()
    port = await nursery.start(serve)
    client = AsyncClient(f"127.0.0.1:{port}", timeout_seconds=1)
    async with client, client.announce("a", "here", lease_seconds=1):
        first_server.cancel()
        nursery.start_soon(restart)
        file = await client.campaign("x", "me", discover)
    assert file.content == b"here"


def test_a_campaign_repeats_after_temporary_errors(client):
    errors = [LockLostError(), OutcomeUnknownError(), ExceptionGroup("tasks", [NotAppliedError()])]

    def lead(_term):
        if errors:
            raise errors.pop()
        return client.leader("x").value

    assert client.campaign("x", "me", lead) == b"me"
    assert not client.list()


@pytest.mark.parametrize("error", [KeyError(), DeniedError(), ExceptionGroup("", [LockLostError(), KeyError()])])
def test_other_errors_end_a_campaign(client, error):
    def lead(_term):
        raise error

    with pytest.raises(type(error)):
        client.campaign("x", "me", lead)
    assert not client.list()


def test_the_result_of_a_lost_term_is_discarded_but_not_that_of_a_resigned_one(client):
    endings = [lambda term: term.release(), lambda _term: break_lock(client, "x")]

    def lead(term):
        endings.pop()(term)
        return len(endings)

    assert client.campaign("x", "me", lead) == 0


@pytest.mark.parametrize("function", [None, anyio.sleep])
def test_a_campaign_refuses_what_it_cannot_call(client, function):
    with pytest.raises(TypeError, match="function"):
        client.campaign("x", "me", function)


def test_closing_the_client_ends_a_waiting_campaign(client, servers):
    with ThreadPoolExecutor() as pool, client.lock("x"), Client(servers) as other:
        outcome = pool.submit(other.campaign, "x", "me", print)
        until(lambda: client.list("x.waiting-"))
        other.close()
        with pytest.raises(ClientError, match="closed"):
            outcome.result(30)
        assert not client.list("x.waiting-")


@both_loops
def test_a_lost_term_cancels_an_async_function(client, servers, backend):
    ours = AsyncClient(servers)

    async def lead(term):
        async with ours.transaction(lock=term) as changes:
            changes.append("terms", "+")
        terms = await ours.read("terms")
        if terms.content == b"+":
            await break_lock_async(ours, "x")
            await anyio.sleep_forever()
        return terms.content

    async def main():
        async with ours:
            return await ours.campaign("x", "me", lead, lease_seconds=2)

    assert anyio.run(main, backend=backend) == b"++"
    assert not client.exists("x")


@both_loops
def test_closing_an_async_client_ends_its_leader_and_its_candidate(client, servers, backend):
    ours = AsyncClient(servers)

    async def campaign():
        with pytest.raises(ClientError, match="closed"):
            await ours.campaign("x", "me", lambda _term: anyio.sleep_forever())

    async def main():
        async with anyio.create_task_group() as tasks, ours, ours.watch("x.waiting-") as queue:
            tasks.start_soon(campaign)
            tasks.start_soon(campaign)
            await anext(queue)

    anyio.run(main, backend=backend)
    assert not client.list()


async def survive_a_failed_task_group():
    """Before Python 3.13, this leaves `Task.cancelling` raised."""

    async def fail():
        await asyncio.sleep(0)
        raise ValueError

    with suppress(ExceptionGroup):
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(fail())


def test_a_campaign_survives_a_lost_term_after_a_task_group_has_failed(client, servers):
    ours = AsyncClient(servers)

    async def lead(_term):
        if await ours.increment("terms") == 1:
            await survive_a_failed_task_group()
            await break_lock_async(ours, "x")
            await anyio.sleep_forever()
        return "second term"

    async def main():
        async with ours:
            return await ours.campaign("x", "me", lead, lease_seconds=2)

    assert asyncio.run(main()) == "second term"


@pytest.mark.parametrize("is_lost_first", [False, True])
@pytest.mark.parametrize("message", [None, "shutting down"])
def test_a_lost_lock_does_not_hide_the_cancellation_of_its_task(client, servers, is_lost_first, message):
    async def hold(ours):
        async with ours.lock("x", lease_seconds=2):
            await survive_a_failed_task_group()
            await break_lock_async(ours, "x")
            if is_lost_first:
                try:
                    await anyio.sleep_forever()
                finally:
                    asyncio.current_task().cancel(message)
            try:
                asyncio.current_task().cancel(message)
                await anyio.sleep_forever()
            finally:
                await anyio.sleep_forever()

    async def main():
        async with AsyncClient(servers) as ours:
            task = asyncio.create_task(hold(ours))
            await asyncio.wait([task])
            assert task.cancelled()

    asyncio.run(main())


def test_an_announcement_is_withdrawn_although_its_task_is_cancelled_again_and_again(client, servers):
    """A lost lock does that to the tasks that its block awaits."""

    async def serve(ours, has_begun):
        async with ours.announce("a", "here", lease_seconds=600):
            has_begun.set()
            await anyio.sleep_forever()

    async def main():
        has_begun = asyncio.Event()
        async with AsyncClient(servers) as ours, ours.mirror("a") as mirror:
            task = asyncio.create_task(serve(ours, has_begun))
            await has_begun.wait()
            version = (await ours.stat("a")).version
            while task.cancel():  # noqa: ASYNC110 - each turn of the loop cancels it again
                await asyncio.sleep(0)
            assert await mirror.wait_for_version(version + 1, 20)
            assert "a" not in mirror
            assert not ours.session.held_locks

    asyncio.run(main())
