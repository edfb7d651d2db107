"""An application's tests of the client. test_windows_client.py runs them with Windows Python, against a TLS cluster."""

import asyncio
import os
import random
import signal
import socket
import subprocess
import sys
import threading
import time
import zoneinfo
from concurrent.futures import ThreadPoolExecutor

import pytest

from fileserver import testing
from fileserver.client import AsyncClient, Client, NotAppliedError, TlsFiles
from fileserver.client.history.dates import parse_date

LARGE = random.Random(1).randbytes(5 << 20)
FS = [sys.executable, "-m", "fileserver", "fs"]


@pytest.fixture
def client():
    with Client() as connected:
        yield connected


@pytest.fixture
def closed_port():
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


def test_a_client_skips_a_server_that_is_down(closed_port):
    tls = TlsFiles(*(os.environ[f"QUINTET_{each}"] for each in ("CERT", "KEY", "CA")))
    with Client([closed_port, os.environ["QUINTET_SERVERS"]], tls=tls) as client:
        client.write("large", LARGE)
        assert client.read("large").content == LARGE


def test_threads_share_a_client(client):
    client.write("counter", "0")
    with ThreadPoolExecutor(4) as threads:
        list(threads.map(lambda _: client.update("counter", lambda old: str(int(old) + 1)), range(12)))
    assert client.read("counter").content == b"12"


def test_locks_watches_and_mirrors(client):
    with client.lock("lock"), client.watch("watched/") as changes:
        client.write("watched/a", "x")
        assert next(iter(changes)).name == b"watched/a"
    with client.mirror("watched/") as mirror:
        assert list(mirror.values()) == [b"x"]


@pytest.mark.parametrize("loop", ["ProactorEventLoop", "SelectorEventLoop"])
def test_the_async_client(loop, closed_port):
    async def use():
        async with AsyncClient() as client, client.lock("lock"):
            await client.write(loop, LARGE)
            assert (await client.read(loop)).content == LARGE
        async with AsyncClient([closed_port], retry=False) as client:
            with pytest.raises(NotAppliedError, match="refused"):
                await client.read("a")

    with asyncio.Runner(loop_factory=getattr(asyncio, loop)) as runner:
        runner.run(use())


def test_content_from_a_pipe_arrives_whole(client):
    code = f"import random, sys; sys.stdout.buffer.write(random.Random(1).randbytes({len(LARGE)}))"
    with subprocess.Popen([sys.executable, "-c", code], stdout=subprocess.PIPE) as producer:
        client.write("piped", producer.stdout)
    assert client.read("piped").content == LARGE


def test_ctrl_c_interrupts_a_watch(client):
    with client.watch("silent/") as changes:
        started = time.monotonic()
        threading.Timer(0.3, signal.raise_signal, [signal.SIGINT]).start()
        with pytest.raises(KeyboardInterrupt):
            next(iter(changes))
        assert time.monotonic() - started < 3


def test_an_interrupted_program_does_not_report_a_version_conflict():
    code = "from fileserver.cli.common import interruptible\nwith interruptible(): raise KeyboardInterrupt"
    assert subprocess.call([sys.executable, "-c", code]) == 0xC000013A


def test_the_reader_of_a_pipe_may_exit(client):
    client.write("unread", LARGE)
    with subprocess.Popen([*FS, "read", "unread"], stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        process.stdout.read(1)
        process.stdout.close()
        assert process.stderr.read() == b""
    assert process.returncode == 0


def test_nul_is_not_a_terminal(client):
    client.write("binary", b"\0\xff")
    assert subprocess.call([*FS, "read", "binary"], stdout=subprocess.DEVNULL) == 0


def test_a_temporary_cluster_is_refused(request):
    with pytest.raises(testing.ClusterError, match="WSL"):
        request.getfixturevalue("quintet_cluster")


def test_time_zones_have_names():
    zoneinfo.reset_tzpath([])  # Conda's Python comes with a database, but that of python.org doesn't.
    assert parse_date("2026-07-01 12:00 Europe/Berlin") == parse_date("2026-07-01 10:00Z")
