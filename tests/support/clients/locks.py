"""Queues clients for a lock in a known order."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

LONG = 600
"""A lease that is never renewed during a test, and that a test can't sit out."""


@pytest.fixture
def name(request):
    return f"{request.node.name}!"


def until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.01)


def queue(client, name):
    return client.list(f"{name}.waiting-")


@contextmanager
def lined_up(observer, name, functions):
    """Run each function in a thread, once the previous one has joined the queue. Yield their futures."""
    threads, futures = ThreadPoolExecutor(len(functions)), []
    before = len(queue(observer, name))
    for function in functions:
        futures.append(threads.submit(function))
        until(lambda: len(queue(observer, name)) == before + len(futures))
    yield futures
    threads.shutdown(wait=False)


def taker(client, name, **options):
    def take():
        with client.lock(name, **{"lease_seconds": LONG, **options}) as held:
            return held.version

    return take


def break_lock(client, name):
    """Delete a lock behind its holder's back."""
    client.delete(name, client.stat(name).version)


async def break_lock_async(client, name):
    await client.delete(name, (await client.stat(name)).version)
