"""A change through the client in a transaction's block, as in Django or SQL, is an error."""

import contextvars
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from io import BytesIO

import anyio
import pytest

from fileserver.client import AsyncClient, Client
from tests.support.without_raft import server_without_raft

pytestmark = [pytest.mark.full, pytest.mark.filterwarnings("error::UserWarning")]
ADVICE = r"transaction is empty.*changes\.write\(\)"
CHANGES = {
    "write": lambda client: client.write("a", b"2"),
    "write a file": lambda client: client.write("a", BytesIO(b"2")),
    "cas": lambda client: client.cas("a", client.stat("a").version, "2"),
    "append": lambda client: client.append("a", "2"),
    "increment": lambda client: client.increment("a"),
    "update": lambda client: client.update("a", lambda old: old * 2),
    "delete": lambda client: client.delete("a"),
    "rename": lambda client: client.rename("a", "b"),
}


@pytest.fixture(scope="module")
def servers():
    with server_without_raft() as server:
        yield server.servers


@pytest.fixture
def client(servers):
    with Client(servers) as client:
        client.write("a", "1")
        yield client


@pytest.mark.parametrize("change", CHANGES)
def test_the_change_is_made_and_the_block_raises(client, change):
    with pytest.raises(RuntimeError, match=ADVICE), client.transaction():
        CHANGES[change](client)
    assert not client.exists("a") or client.read("a").content != b"1"


def test_an_exception_does_not_hide_the_slip(client):
    def transfer():
        with client.lock("bank") as held, client.transaction(lock=held):
            client.write("a", "0")
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError) as caught:
        transfer()
    assert re.search(ADVICE, caught.value.__notes__[0])


def test_the_error_never_replaces_an_exit(client):
    with suppress(SystemExit), client.transaction():
        client.write("a", "2")
        raise SystemExit
    assert client.read("a").content == b"2"


def test_correct_programs_get_no_error(client, servers):
    with client.transaction() as changes:
        changes.write(f"order/{client.increment('orders')}", "apples")
    with client.transaction(), client.lock("brief"), client.transaction() as inner:
        inner.write("a", client.read("a").content * 2)
    with client.transaction(), Client(servers) as other:
        other.append("a", "2")
    with ThreadPoolExecutor(1) as thread:
        thread.submit(int).result()  # The thread is older than the block.
        with client.transaction():
            thread.submit(client.append, "a", "3").result()
    assert client.read("a").content == b"1123"


def test_a_block_ends_in_any_context_and_leaves_nothing_behind(client):
    transaction = client.transaction()
    transaction.__enter__()
    contextvars.copy_context().run(transaction.__exit__, None, None, None)
    client.write("a", "2")
    with transaction:
        assert client.read("a").content == b"2"


@pytest.mark.parametrize("backend", ["trio", "asyncio"])
def test_only_the_tasks_of_an_async_block_count(servers, backend):
    async def main():
        has_begun, has_written = anyio.Event(), anyio.Event()

        async def write_meanwhile():
            await has_begun.wait()
            await client.write("a", b"other")
            has_written.set()

        async with AsyncClient(servers) as client, anyio.create_task_group() as others:
            others.start_soon(write_meanwhile)
            async with client.transaction():
                has_begun.set()
                await has_written.wait()
            with pytest.raises(RuntimeError, match=ADVICE):
                async with client.transaction():
                    await client.write("a", b"own")
            with pytest.raises(RuntimeError, match=ADVICE):
                async with client.transaction(), anyio.create_task_group() as children:
                    children.start_soon(client.write, "a", b"child")

    anyio.run(main, backend=backend)
