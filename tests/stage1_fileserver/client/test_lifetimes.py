"""The last table of docs/reference/client.md: each object meets a fork, a second caller, a signal and close."""

import asyncio
import contextvars
import multiprocessing
import os
import signal
import sys
import threading
import time
import uuid
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from contextlib import ExitStack, contextmanager
from functools import partial
from io import BytesIO

import anyio
import pytest

from fileserver.client import AsyncClient, Client, ClientError, LockHeldError, LockLostError, NotAppliedError
from fileserver.client.drivers.blocking import BlockingDriver
from fileserver.client.session import run
from fileserver.client.watches import watch
from fileserver.model.commands import Write
from fileserver.model.queries import Read
from tests.support.without_raft import server_without_raft

pytestmark = [pytest.mark.full, pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")]
LONG = 30
LARGE = bytes(3 << 20)


@pytest.fixture(scope="module")
def servers():
    with server_without_raft() as server:
        yield server.servers


@pytest.fixture
def client(servers):
    with Client(servers) as client:
        yield client


@pytest.fixture
def name():
    return uuid.uuid4().hex


@pytest.fixture
def threads():
    with ThreadPoolExecutor(2) as pool:
        yield pool


@pytest.fixture(params=["lock", "election"])
def lock_of(request, name):
    if request.param == "lock":
        return lambda client, **options: client.lock(name, lease_seconds=LONG, **options)
    return lambda client, **options: client.election(name, "me", lease_seconds=LONG, **options)


@pytest.fixture(params=["trio", "asyncio"])
def run_async(request, servers):
    async def main(function):
        with anyio.fail_after(LONG):
            async with AsyncClient(servers) as client:
                await function(client)

    return partial(anyio.run, main, backend=request.param)


def in_child(function):
    child = multiprocessing.get_context("fork").Process(target=function)
    child.start()
    child.join(LONG)
    child.kill()
    assert child.exitcode == 0


def refused_after_fork():
    return pytest.raises(RuntimeError, match="fork")


def await_waiter(client, name):
    deadline = time.monotonic() + LONG
    while not client.list(f"{name}.waiting-"):
        assert time.monotonic() < deadline


@contextmanager
def on_next_receive(action):
    """Run an action when this thread next has taken bytes from a socket, before the client sees them."""

    def profile(_frame, event, function):
        if event == "c_return" and function.__name__ == "recv":
            sys.setprofile(None)
            action()

    sys.setprofile(profile)
    try:
        yield
    finally:
        sys.setprofile(None)


@contextmanager
def interrupted():
    with pytest.raises(SystemExit), on_next_receive(sys.exit):
        yield


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_only_an_announcement_without_a_block_is_reported(kind, client, servers, name, caplog):
    with client.announce(name, "here"):
        pass
    assert "announcement" not in caplog.text
    kind(servers).announce(name, "here")
    assert "an announcement was created but never started" in caplog.text


# Forks


def test_a_child_leaves_the_term_and_announcement_to_its_parent(client, name):
    def child(term):
        with pytest.raises(LockLostError, match="fork"), client.transaction(lock=term) as transaction:
            transaction.write(f"{name}result", "child")
        with refused_after_fork():
            announcement.__enter__()
        announcement.__exit__(None, None, None)
        assert client.campaign(f"{name}other", "child", lambda own: own.is_held)
        client.close()

    def lead(term):
        in_child(partial(child, term))
        with client.transaction(lock=term) as transaction:
            transaction.cas(f"{name}result", 0, "parent")

    announcement = client.announce(f"{name}service", "here")
    with announcement:
        client.campaign(name, "parent", lead)
        client.close()
        assert client.exists(f"{name}service")


def test_an_async_child_leaves_the_term_and_announcement_to_its_parent(run_async, name):
    async def main(client):
        async def child(term):
            with pytest.raises(LockLostError, match="fork"):
                async with client.transaction(lock=term) as transaction:
                    transaction.write(f"{name}result", "child")
            await announcement.__aexit__(None, None, None)
            await client.close()

        async def lead(term):
            await anyio.to_thread.run_sync(in_child, lambda: asyncio.run(child(term)))
            async with client.transaction(lock=term) as transaction:
                transaction.cas(f"{name}result", 0, "parent")

        announcement = client.announce(f"{name}service", "here")
        async with announcement:
            await client.campaign(name, "parent", lead)
            assert await client.exists(f"{name}service")

    run_async(main)


@pytest.mark.parametrize("read", [lambda m, k: m[k], lambda m, k: m.get(k), lambda m, k: dict(m.items())[k]])
def test_a_mirror_is_current_in_children_and_grandchildren(client, name, read):
    def descend(generations):
        client.write(name, str(os.getpid()))
        assert int(read(mirror, name)) == os.getpid()
        assert mirror.wait(0)
        assert mirror.wait_for_version(client.write(name, "later"), LONG)
        assert mirror.get(f"{name}same") == b"x"
        if generations:
            in_child(partial(descend, generations - 1))
        mirror.close()

    client.write(name, "0")
    client.write(f"{name}same", "x")
    with client.mirror(name) as mirror:
        in_child(partial(descend, 1))
        assert mirror.wait_for_version(client.write(name, "parent"), LONG)


def test_a_child_never_touches_a_flag_of_its_parent(client, name, monkeypatch):
    """Each flag contains a mutex, which another thread may have held at the fork."""
    flags = []
    new_flag = BlockingDriver.event

    def recorded(driver):
        flags.append(flag := new_flag(driver))
        return flag

    def child():
        for flag in flags:
            flag.set = flag.wait = lambda *_: os._exit(1)
        assert name in mirror
        stack.close()
        client.close()

    monkeypatch.setattr(BlockingDriver, "event", recorded)
    with ExitStack() as stack:
        stack.enter_context(client.lock(name))
        stack.enter_context(client.watch_leader(name))
        stack.enter_context(client.mirror(name))
        mirror = stack.enter_context(client.mirror(name))
        in_child(child)


def test_a_child_that_cannot_reload_a_mirror_does_not_serve_old_content():
    def child():
        with pytest.raises(NotAppliedError, match="fork"):
            mirror.get("a")

    with server_without_raft() as server, Client(server.servers, retry=False) as client:
        client.write("a", "old")
        mirror = client.mirror()
    with mirror:
        in_child(child)


def test_iterators_continue_in_both_processes(client, name):
    def finish():
        assert next(changes).version == version
        assert next(leaders).version == version
        assert [each.text_name for each in files] == [name]
        client.close()

    changes = client.watch(name)
    leaders = client.watch_leader(name)
    files = client.scan(name)
    assert next(leaders) is None
    version = client.write(name, "x", expires_in_seconds=LONG)
    in_child(finish)
    finish()


def test_only_the_parent_commits_a_transaction(client, name):
    def child():
        with refused_after_fork():
            transaction.append(name, "y")
        with refused_after_fork():
            transaction.__exit__(None, None, None)

    with client.transaction() as transaction:
        transaction.append(name, "x")
        in_child(child)
    assert client.read(name).content == b"x"


def test_a_child_has_neither_the_lock_nor_the_place_of_its_parent(client, name, lock_of, threads):
    def child():
        assert not held.is_held
        with pytest.raises(LockLostError, match="fork"):
            held.check()
        held.release()
        client.close()

    with lock_of(client) as held:
        waiter = threads.submit(lock_of(client).__enter__)
        await_waiter(client, name)
        before = [each.version for each in client.list(name)]
        in_child(child)
        assert [each.version for each in client.list(name)] == before
    waiter.result(LONG).release()


def test_streams_stay_with_the_parent(client, name):
    def child():
        for step in dump.read, dump.__next__, lambda: run(download.read()), lambda: run(upload.send(b"c")):
            with refused_after_fork():
                step()
        stack.close()

    client.write(name, LARGE)
    with ExitStack() as stack:
        dump = stack.enter_context(client.dump(name))
        download = stack.enter_context(run(client.session.download(Read(name.encode()))))
        upload = stack.enter_context(run(client.session.upload([Write(name.encode(), b"")], 1)))
        next(dump)
        in_child(child)
        client.close()
        assert dump.read() == LARGE
        assert b"".join(iter(lambda: run(download.read()), b"")) == LARGE
        run(upload.send(b"p"))
        run(upload.commit())
    assert client.read(name).content == b"p"


def test_async_objects_in_a_child(run_async, name, lock_of):
    async def main(client):
        async def child():
            assert not held.is_held
            await held.release()
            with refused_after_fork():
                mirror.get(name)
            with refused_after_fork():
                await anext(dump)
            assert (await anext(changes)).version == held.version
            await mirror.close()
            await client.close()

        async with (
            client.watch(name) as changes,
            lock_of(client) as held,
            client.mirror(name) as mirror,
            client.dump(name) as dump,
        ):
            await anyio.to_thread.run_sync(in_child, lambda: asyncio.run(child()))
            assert (await anext(changes)).version == held.version
            assert (await anext(dump)).version == held.version

    run_async(main)


# Threads and tasks


def test_each_thread_learns_of_a_change_but_a_later_thread_does_not(client, name):
    with client.mirror(name) as mirror, ThreadPoolExecutor(1) as busy, ThreadPoolExecutor(1) as later:
        busy.submit(mirror.get, name).result()
        client.write(name, "x")
        assert mirror.wait(LONG)
        assert busy.submit(mirror.wait, 0).result()
        assert not busy.submit(mirror.wait, 0).result()
        assert not later.submit(mirror.wait, 0).result()


def test_each_task_learns_of_a_change(run_async, name):
    async def main(client):
        async def busy():
            await is_consumed.wait()
            assert await mirror.wait(0)
            assert not await mirror.wait(0)

        is_consumed = anyio.Event()
        async with client.mirror(name) as mirror, anyio.create_task_group() as tasks:
            tasks.start_soon(busy)
            await client.write(name, "x")
            assert await mirror.wait()
            is_consumed.set()

    run_async(main)


@pytest.mark.parametrize("method", ["watch", "watch_leader"])
def test_a_busy_watch_refuses_threads_and_children_and_stops_on_close(client, name, threads, method):
    def child():
        with refused_after_fork():
            next(iterator)

    with getattr(client, method)(name) as iterator:
        client.write(name, "x", expires_in_seconds=LONG)
        next(filter(None, iterator))
        steps = [threads.submit(next, iterator, "stopped") for _ in range(2)]
        (refused,), (waiting,) = wait(steps, LONG, FIRST_COMPLETED)
        assert "another thread" in str(refused.exception())
        in_child(child)
        client.close()
        assert waiting.result(LONG) == "stopped"


def test_a_busy_scan_or_dump_refuses_a_second_thread(client, name, threads):
    errors = []
    client.write(name, LARGE)
    files = client.scan(name)
    with on_next_receive(lambda: errors.append(threads.submit(next, files).exception())):
        assert len([*files]) == 1
    with client.dump(name) as dump, on_next_receive(lambda: errors.append(threads.submit(dump.read).exception())):
        assert [dump.read() for _ in dump] == [LARGE]
    assert ["another thread" in str(each) for each in errors] == [True, True]


def test_a_thread_cannot_reenter_its_lock(client, lock_of):
    with lock_of(client) as held:
        with pytest.raises(RuntimeError, match="reentrant"):
            lock_of(client).__enter__()
        with pytest.raises(LockHeldError):
            lock_of(client, wait_seconds=0).__enter__()
        held.release()
        with lock_of(client) as again:
            assert again.is_held


def test_a_task_cannot_reenter_its_lock_but_its_subtask_can_wait(run_async, lock_of):
    async def main(client):
        async def take():
            async with lock_of(client):
                pass

        async with anyio.create_task_group() as tasks, lock_of(client):
            with pytest.raises(RuntimeError, match="reentrant"):
                await take()
            tasks.start_soon(take)
            await anyio.wait_all_tasks_blocked()

    run_async(main)


def test_requests_on_one_pooled_thread_wait_for_each_other(client, name):
    with ThreadPoolExecutor(1) as pool:
        first, second = (pool.submit(contextvars.Context().run, client.lock(name).__enter__) for _ in range(2))
        await_waiter(client, name)
        first.result().release()
        second.result(LONG).release()


def test_jobs_of_an_executor_wait_for_each_other(client, name):
    with ThreadPoolExecutor(1) as pool:
        first, second = (pool.submit(client.lock(name).__enter__) for _ in range(2))
        while not client.list(f"{name}.waiting-"):
            assert not second.done(), second.exception()
        first.result().release()
        second.result(LONG).release()


def test_one_job_of_an_executor_cannot_reenter_its_lock(client, name, threads):
    def job():
        with client.lock(name), pytest.raises(RuntimeError, match="reentrant"):
            client.lock(name).__enter__()

    with client:  # Closing it ends a deadlock.
        threads.submit(job).result(LONG)


# Signals and cancellation


def test_a_lock_is_released_if_entering_is_interrupted(client, name, lock_of, monkeypatch):
    start = threading.Thread.start

    def start_and_interrupt(thread):
        start(thread)
        if name in thread.name:
            raise KeyboardInterrupt

    monkeypatch.setattr(threading.Thread, "start", start_and_interrupt)
    with pytest.raises(KeyboardInterrupt):
        lock_of(client).__enter__()
    assert not client.list(name)


def test_an_alarm_that_raises_timeout_error_interrupts_waits(client, name, lock_of):
    def expire(*_):
        raise TimeoutError("time limit")

    def child():
        signal.signal(signal.SIGALRM, expire)
        for block in client.watch(f"{name}quiet").wait, client.mirror(f"{name}quiet").wait, lock_of(client).__enter__:
            with pytest.raises(TimeoutError, match="time limit"):  # noqa: PT012
                signal.setitimer(signal.ITIMER_REAL, 0.15)
                block()

    with lock_of(client):
        in_child(child)


@pytest.mark.parametrize("method", ["watch", "watch_leader", "scan"])
def test_an_interrupted_iterator_loses_nothing(client, name, method):
    iterator = filter(None, getattr(client, method)(name))
    version = client.write(name, "x", expires_in_seconds=LONG)
    with interrupted():
        next(iterator)
    assert next(iterator).version == version


def test_an_interrupted_dump_raises(client, name):
    client.write(name, LARGE)
    with client.dump(name) as dump:
        next(dump)
        with interrupted():
            dump.read()
        with pytest.raises(RuntimeError, match="interrupted"):
            dump.read()


def test_a_cancelled_dump_can_only_skip_to_the_next_file(run_async, name):
    async def main(client):
        await client.write(f"{name}1", LARGE)
        await client.write(f"{name}2", "x")
        async with client.dump(name) as dump:
            await anext(dump)
            with anyio.CancelScope() as scope:
                scope.cancel()
                await dump.read()
            with pytest.raises(RuntimeError, match="interrupted"):
                await dump.read()
            assert [await dump.read() async for _ in dump] == [b"x"]

    run_async(main)


def test_a_client_survives_interrupted_streams_and_transactions(client, name):
    client.write(name, LARGE)
    with interrupted():
        client.read_into(name, BytesIO())
    with interrupted():
        client.append(name, BytesIO(LARGE))
    with interrupted(), client.transaction() as transaction:
        transaction.delete(name)
        client.stat(name)
    assert client.read(name).content == LARGE


# Closing


def test_close_interrupts_waiters_but_not_the_holder(client, name, lock_of, threads):
    with lock_of(client):
        waiter = threads.submit(lock_of(client).__enter__)
        await_waiter(client, name)
        client.close()
        with pytest.raises(ClientError, match="client was closed"):
            waiter.result(LONG)
        assert [each.text_name for each in client.list(name)] == [name]


def test_close_leaves_transactions_mirrors_and_scans_working(client, name, threads):
    files = client.scan(name)
    with client.mirror(name) as mirror:
        with client.transaction() as transaction:
            threads.submit(transaction.write, name, "x").result()
            client.close()
        assert mirror.wait(LONG)
    assert next(files).version == transaction.version


# Resuming a watch


def test_a_watch_resumes_with_the_first_unfinished_transaction(servers, make_client, client, name):
    with make_client(servers) as watching, watching.watch(name) as changes:
        for number in range(3):
            with client.transaction() as transaction:
                transaction.write(f"{name}a", str(number))
                transaction.write(f"{name}b", str(number))
        for taken in range(6):
            with client.watch(name, after=changes.version) as resumed:
                assert [int(each.content) for each in resumed.wait_for_transaction(LONG)] == [taken // 2] * 2
            changes.wait(LONG)
        assert changes.version >= transaction.version


def test_the_version_advances_while_the_prefix_is_quiet(client, name, monkeypatch):
    monkeypatch.setattr(watch, "SILENCE_SECONDS", 0.01)
    deadline = time.monotonic() + LONG
    with client.watch(name) as changes:
        version = client.write("elsewhere", "x")
        while changes.version < version:
            assert changes.wait(0.01) is None
            assert time.monotonic() < deadline


def test_the_version_passes_a_reset_only_with_its_last_file(client, name):
    client.write(name, "x")
    latest = client.write("elsewhere", "x")
    future = latest + 1000
    with client.watch(name, after=future) as changes:
        assert next(changes).what == "reset"
        assert changes.version == future
        next(changes)
        assert latest <= changes.version < future
