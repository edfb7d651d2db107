"""Clients that must not notice what happens to their servers."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from threading import Event, Thread

from fileserver.client import Client
from tests.support.clusters import ProcessCluster


@contextmanager
def steady_work(cluster: ProcessCluster, servers: int) -> Iterator[list[int]]:
    """Let clients count in files of their own, and check that no request fails. They know the first servers."""
    addresses = [f"127.0.0.1:{cluster.port(server)}" for server in range(1, servers + 1)]
    counts = [0] * servers
    errors: list[Exception] = []
    is_over = Event()

    def work(number: int) -> None:
        try:
            with Client(addresses[number:] + addresses[:number]) as client:
                version = 0
                while not is_over.is_set():
                    version = client.cas(f"counter-{number}", version, str(counts[number] + 1))
                    counts[number] += 1
                    assert client.read(f"counter-{number}").content == str(counts[number]).encode()
        except Exception as error:  # noqa: BLE001 - raised below
            errors.append(error)

    threads = [Thread(target=work, args=(number,)) for number in range(servers)]
    for thread in threads:
        thread.start()
    try:
        yield counts
    finally:
        is_over.set()
        for thread in threads:
            thread.join()
    if errors:
        raise errors[0]


async def more_than(counts: list[int], wanted: int) -> bool:
    return sum(counts) > wanted
