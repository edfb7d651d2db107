"""A server that has accepted a connection gets the client's whole timeout for the TLS handshake."""

import os
import signal
from contextlib import contextmanager
from threading import Timer

import pytest

from fileserver.client import AsyncClient, Client, UnreachableError
from fileserver.testing import cluster

STALL_SECONDS = 3
"""Longer than a client keeps trying if nobody accepts its connections."""


@pytest.fixture(scope="module")
def servers():
    with cluster(tls=True) as running:
        yield running


@contextmanager
def stalled(servers, seconds):
    pid = int((servers.directory / "server-1" / "pid").read_text())
    os.kill(pid, signal.SIGSTOP)
    timer = Timer(seconds, os.kill, (pid, signal.SIGCONT))
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        os.kill(pid, signal.SIGCONT)


def test_a_client_outlasts_a_stall(servers):
    with stalled(servers, STALL_SECONDS), Client(servers.servers, tls=servers.tls) as client:
        client.write("a", "late")
        assert client.read("a").content == b"late"


async def test_an_asynchronous_client_outlasts_a_stall(servers):
    with stalled(servers, STALL_SECONDS):
        async with AsyncClient(servers.servers, tls=servers.tls) as client:
            await client.write("b", "late")
            assert (await client.read("b")).content == b"late"


def test_the_timeout_still_ends_the_wait(servers):
    client = Client(servers.servers, tls=servers.tls, timeout_seconds=0.3)
    with stalled(servers, 3600), client, pytest.raises(UnreachableError, match="timed out"):
        client.write("c", "never")
