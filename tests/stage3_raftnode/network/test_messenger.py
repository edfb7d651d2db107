"""The library for messages between servers."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from random import Random
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from raftnode.messenger import INBOX_COUNT_MAX, Address, Messenger, MessengerConfig, OsNetwork, TransportLimits
from tests.stage3_raftnode.network.memory_network import MemoryNetwork
from tests.support.clusters import ROOT
from tests.support.processes import Process

PATIENCE_SECONDS = 240


def config_text(server_id: int, addresses: dict[int, str]) -> str:
    servers = [{"id": other, "address": address} for other, address in addresses.items()]
    return json.dumps({"id": server_id, "servers": servers})


def memory_messengers(count: int, **options: Any) -> tuple[MemoryNetwork, dict[int, Messenger]]:
    network = MemoryNetwork(Random(0))
    addresses = {server_id: f"host{server_id}:9000" for server_id in range(1, count + 1)}
    return network, {
        server_id: Messenger(
            MessengerConfig.parse(config_text(server_id, addresses)), network.host(f"host{server_id}"), **options
        )
        for server_id in addresses
    }


async def free_addresses(count: int) -> dict[int, str]:
    """Addresses for servers, on ports that were free a moment ago."""
    listeners = [await OsNetwork().listen(Address("127.0.0.1", 0)) for _ in range(count)]
    for listener in listeners:
        listener.close()
    return {server_id: str(listener.address) for server_id, listener in enumerate(listeners, start=1)}


async def os_messengers(count: int) -> dict[int, Messenger]:
    addresses = await free_addresses(count)
    return {
        server_id: Messenger(
            MessengerConfig.parse(config_text(server_id, addresses)), limits=TransportLimits(retry_max_us=50_000)
        )
        for server_id in addresses
    }


async def start(nursery: trio.Nursery, messengers: dict[int, Messenger]) -> None:
    for messenger in messengers.values():
        await nursery.start(messenger.run)
    for messenger in messengers.values():
        await messenger.wait_connected()


@pytest.mark.full
async def test_five_servers_exchange_26_000_messages_without_loss() -> None:
    """Each of five sends 1,300 messages to each other one, on real sockets."""
    count_each = 1_300
    wrong: list[str] = []

    async def send_all(messenger: Messenger) -> None:
        for number in range(count_each):
            await messenger.broadcast(b"%d" % number)

    async def receive_all(messenger: Messenger, inboxes: Counter[int]) -> None:
        expected: Counter[int] = Counter()
        for _ in range(4 * count_each):
            sender, message = await messenger.inbox.receive()
            if int(message) != expected[sender]:
                wrong.append(f"{message!r} of {sender} instead of {expected[sender]}")
            expected[sender] += 1
            inboxes[messenger.config.server_id] += 1

    inboxes: Counter[int] = Counter()
    with trio.fail_after(PATIENCE_SECONDS):
        messengers = await os_messengers(5)
        async with trio.open_nursery() as running:
            await start(running, messengers)
            async with trio.open_nursery() as nursery:
                for messenger in messengers.values():
                    nursery.start_soon(send_all, messenger)
                    nursery.start_soon(receive_all, messenger, inboxes)
            running.cancel_scope.cancel()
    assert not wrong
    assert inboxes.total() == 26_000


async def test_the_example_of_the_manual_works(tmp_path: Path) -> None:
    section = (ROOT / "docs/raft.md").read_text().partition("## Messages without Raft")[2]
    program, config, output = re.findall(r"(?s)```\w+\n(.*?)```", section)
    (tmp_path / "greet.py").write_text(program)
    for server_id, address in (await free_addresses(2)).items():
        config = config.replace(f"127.0.0.1:900{server_id}", address)
    with ExitStack() as stack:
        servers = []
        for server_id in (1, 2):
            config_file = tmp_path / f"server-{server_id}.json"
            config_file.write_text(json.dumps(json.loads(config) | {"id": server_id}))
            command = [sys.executable, "greet.py", config_file.name]
            server = stack.enter_context(Process(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True))
            stack.callback(server.terminate)
            servers.append(server)
        assert servers[0].stdout.readline() + servers[0].stdout.readline() == output


async def test_messages_of_a_megabyte() -> None:
    with trio.fail_after(PATIENCE_SECONDS):
        messengers = await os_messengers(2)
        async with trio.open_nursery() as nursery:
            await start(nursery, messengers)
            for number in range(20):
                assert await messengers[1].send(2, bytes([number]) * 1_000_000)
            for number in range(20):
                assert await messengers[2].inbox.receive() == (1, bytes([number]) * 1_000_000)
            nursery.cancel_scope.cancel()


async def test_a_server_that_starts_late_gets_earlier_messages(autojump_clock: MockClock) -> None:
    _, messengers = memory_messengers(3)
    async with trio.open_nursery() as nursery:
        await nursery.start(messengers[1].run)
        await nursery.start(messengers[2].run)
        for number in range(100):
            await messengers[1].broadcast(b"%d" % number)
        assert await messengers[2].inbox.receive() == (1, b"0")
        await trio.sleep(100)
        assert messengers[1].connected == {2}
        await nursery.start(messengers[3].run)
        assert [await messengers[3].inbox.receive() for _ in range(100)] == [(1, b"%d" % n) for n in range(100)]
        nursery.cancel_scope.cancel()


async def test_a_full_inbox_slows_senders_down(autojump_clock: MockClock) -> None:
    """And once the messages are read, none is missing."""
    _, messengers = memory_messengers(2, limits=TransportLimits(outbox_bytes_max=100_000))
    sent_count = 0

    async def send_many() -> None:
        nonlocal sent_count
        for _ in range(3 * INBOX_COUNT_MAX):
            assert await messengers[1].send(2, b"x" * 10_000)
            sent_count += 1

    async with trio.open_nursery() as nursery:
        await start(nursery, messengers)
        nursery.start_soon(send_many)
        await trio.sleep(100)
        assert INBOX_COUNT_MAX <= sent_count < 2 * INBOX_COUNT_MAX
        for _ in range(3 * INBOX_COUNT_MAX):
            assert await messengers[2].inbox.receive() == (1, b"x" * 10_000)
        nursery.cancel_scope.cancel()


async def test_the_inbox_ends_with_run(autojump_clock: MockClock) -> None:
    _, messengers = memory_messengers(2)
    async with trio.open_nursery() as nursery:
        await start(nursery, messengers)
        await messengers[1].send(2, b"before the end")
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    assert [received async for received in messengers[2].inbox] == [(1, b"before the end")]


@pytest.mark.parametrize("count", [1, 3000])
async def test_a_closed_inbox_does_not_affect_other_servers(count: int, autojump_clock: MockClock) -> None:
    _, messengers = memory_messengers(3)
    async with trio.open_nursery() as nursery:
        await start(nursery, messengers)
        for _ in range(count):
            await messengers[1].send(2, b"nobody wants it")
        messengers[2].inbox.close()
        await messengers[1].send(2, b"nobody wants it")
        await trio.testing.wait_all_tasks_blocked()
        await messengers[2].send(3, b"still here")
        assert await messengers[3].inbox.receive() == (2, b"still here")
        nursery.cancel_scope.cancel()


async def test_sending_to_an_unknown_server_is_an_error(autojump_clock: MockClock) -> None:
    _, messengers = memory_messengers(2)
    for nobody in (1, 3):
        with pytest.raises(KeyError):
            await messengers[1].send(nobody, b"hello?")


def test_a_configuration_may_name_its_cluster() -> None:
    text = '{"id": 1, "cluster": "demo", "servers": [{"id": 1, "address": "127.0.0.1:9001"}]}'
    config = MessengerConfig.parse(text)
    assert config == MessengerConfig(1, {1: Address("127.0.0.1", 9001)}, "demo")


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("{", "Expecting property name"),
        ("[]", "no JSON object"),
        ("{}", "servers: missing, or no list"),
        ('{"id": 1, "servers": [], "port": 80}', "port: no such key"),
        ('{"id": 1, "servers": []}', "id: server 1 isn't among the servers"),
        ('{"id": "1", "servers": []}', "id: missing, or no int"),
        ('{"id": 1, "servers": [7]}', r"servers\[0\]: not an object"),
        ('{"id": 1, "servers": [{"id": 1}]}', r"servers\[0\]: not an object"),
        ('{"id": 1, "servers": [{"id": 1, "address": "here"}]}', r"servers\[0\].address: 'here' is not host:port"),
        (
            '{"id": 1, "servers": [{"id": 1, "address": 9001}]}',
            r"servers\[0\].address: address: missing, or no str",
        ),
        (
            '{"id": 1, "servers": [{"id": 1, "address": "h:1"}, {"id": 1, "address": "h:2"}]}',
            "server 1 is there twice",
        ),
        ('{"id": 1, "cluster": 7, "servers": [{"id": 1, "address": "h:1"}]}', "cluster: missing, or no str"),
    ],
)
def test_an_invalid_configuration_is_refused_with_the_key(text: str, why: str) -> None:
    with pytest.raises(ValueError, match=why):
        MessengerConfig.parse(text)
