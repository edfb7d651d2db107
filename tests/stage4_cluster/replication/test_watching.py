"""Programs that watch or hold a lock while servers fail."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from itertools import islice

import trio

from fileserver.client import Client, HeldLock
from tests.support.clusters import ProcessCluster


async def test_watches_and_locks_survive_dead_and_frozen_servers(five: ProcessCluster) -> None:
    leader = await five.leader()
    others = [server_id for server_id in five.ids if server_id != leader]
    await trio.to_thread.run_sync(watch_and_lock, five, [leader, *others])


def watch_and_lock(five: ProcessCluster, server_ids: list[int]) -> None:
    """Let the servers fail that a program uses first. The first one leads."""
    addresses = [f"127.0.0.1:{five.port(server_id)}" for server_id in server_ids]

    def wait_for_lock() -> int:
        with Client(addresses) as waiting, waiting.lock("watched/lock") as held:
            return held.version

    with Client(addresses) as client, client.watch("watched/a") as changes, ThreadPoolExecutor() as threads:
        with client.lock("watched/lock") as held:
            successor = threads.submit(wait_for_lock)
            written = [*write(client, 20)]
            five.kill(server_ids[0])
            written += write(client, 20)
            five.pause(server_ids[1])
            written += write(client, 20)
            assert [change.version for change in islice(changes, 60)] == written
            check_is_alone(held, client)
        assert successor.result(60) > held.version


def write(client: Client, count: int) -> list[int]:
    return [client.append("watched/a", f"{number} ") for number in range(count)]


def check_is_alone(held: HeldLock, client: Client) -> None:
    held.check()
    assert client.stat("watched/lock").version == held.version
