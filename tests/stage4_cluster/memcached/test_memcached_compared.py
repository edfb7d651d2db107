"""The same requests go to Quintet and to the memcached that is installed."""

from __future__ import annotations

import getpass
import os
import re
import shutil
import socket
import subprocess
from base64 import b64decode
from collections.abc import Iterator
from random import Random
from tempfile import TemporaryDirectory

import pytest
import trio

from tests.stage4_cluster.memcached.generated_requests import CAS, Generated, generate
from tests.stage4_cluster.memcached.text_client import TextClient, memcached_port, started, text_client
from tests.support.clusters import MakeCluster, eventually
from tests.support.effort import effort
from tests.support.line_client import ANSWER_SECONDS

REQUESTS = int(os.environ.get("MEMCACHED_REQUESTS", effort(500, thorough=3000)))
MAX_FILE_BYTES = 1 << 20
"""memcached's default."""


@pytest.fixture
def quintet(make_cluster: MakeCluster) -> Iterator[TextClient]:
    with text_client(memcached_port(started(make_cluster, allow_flush=True, max_file_bytes=MAX_FILE_BYTES))) as client:
        yield client


@pytest.fixture
def memcached(quintet: TextClient) -> Iterator[TextClient]:
    if shutil.which("memcached") is None:
        pytest.skip("memcached isn't installed")
    version = subprocess.check_output(["memcached", "-V"]).split()[1]
    if quintet.ask(b"version\r\n").split()[1] != version:
        pytest.skip(f"memcached {version.decode()} isn't the version that Quintet follows")
    with (
        TemporaryDirectory() as folder,  # On macOS, tmp_path is too long for a socket's address.
        subprocess.Popen(["memcached", "-u", getpass.getuser(), "-s", f"{folder}/socket"]) as process,
        socket.socket(socket.AF_UNIX) as connection,
    ):

        async def connects() -> bool:
            return connection.connect_ex(f"{folder}/socket") == 0

        try:
            trio.run(eventually, "memcached listens", connects)
            connection.settimeout(ANSWER_SECONDS)
            client = TextClient(connection)
            with client.replies:
                yield client
        finally:
            process.kill()


def comparable(reply: bytes) -> bytes:
    """Hide cas values, the text of errors, the encoding of keys, and the seconds that have passed."""

    def rounded(match: re.Match[bytes]) -> bytes:
        seconds = int(match[1])
        return b" t%d" % (round(seconds, -3) if seconds < 2**31 else 0)  # memcached's negative times wrap around.

    reply = re.sub(rb"(?m)^(VALUE \S+ \d+ \d+) \d+", rb"\1 <cas>", reply)
    reply = re.sub(rb"(?m)^((?:HD|VA) (?:[^\r]* )?c)\d+", rb"\1<cas>", reply)
    reply = re.sub(rb" k(\S+) b\b", lambda match: b" k" + b64decode(match[1]), reply)
    return re.sub(rb" t(\d+)", rounded, re.sub(rb"CLIENT_ERROR [^\r]*", b"CLIENT_ERROR", reply))


def reply_to(client: TextClient, cas_values: dict[bytes, bytes], generated: Generated) -> bytes:
    key, request, remembered = generated
    if remembered and (found := client.ask(b"gets %b\r\n" % key)).startswith(b"VALUE"):
        cas_values[key] = found.split()[4]
    return comparable(client.ask(request.replace(CAS, cas_values.get(key, b"9" * 15))))


def test_generated_requests_get_the_same_replies(quintet: TextClient, memcached: TextClient) -> None:
    random = Random(0)
    ours: dict[bytes, bytes] = {}
    theirs: dict[bytes, bytes] = {}
    history: list[Generated] = []
    for _ in range(REQUESTS):
        history.append(generated := generate(random))
        assert reply_to(quintet, ours, generated) == reply_to(memcached, theirs, generated), "\n".join(
            f"{each.request!r:.300}" for each in history[-60:] if each.key == generated.key
        )


def test_a_value_is_refused_before_it_arrives(quintet: TextClient) -> None:
    quintet.socket.sendall(b"set a 0 0 2000000\r\n")
    assert quintet.replies.readline() == b"SERVER_ERROR object too large for cache\r\n"
    assert quintet.ask(bytes(2_000_000) + b"\r\nget a\r\n") == b"END\r\n"


DIFFERENCES = [
    (b"set a 0 0 1\nx\nset a 0 0 2000000 noreply\n%b\nmg a\n" % bytes(2_000_000), b"STORED\nHD\n", b"STORED\nEN\n"),
    (b"set b x 0 7\nversion\n", b"CLIENT_ERROR\n", b"CLIENT_ERROR\nVERSION 1.6.18\n"),
    (b"set c 4294967296 0 0\n\n", b"CLIENT_ERROR\n", b"STORED\n"),
    (b"set d 0 4000000000 0\n\nmg d\n", b"STORED\nHD\n", b"STORED\nEN\n"),
    (b"ms e 2\n10\ndecr e 1\nmg e s\n", b"HD\n9\nHD s1\n", b"HD\n9\nHD s2\n"),
    (b"ms f 3\n5 x\nincr f 1\n", b"HD\nCLIENT_ERROR\n", b"HD\n6\n"),
    (b"ms g 1\n1\nma g C0\n", b"HD\nEX\n", b"HD\nHD\n"),
    (b"ms h 1 MA N0\nx\n", b"HD\n", b"NS\n"),
    (b"ma i N0 q\n", b"", b"HD\n"),
    (b"ms j 0\n\nmg j h\n", b"HD\nHD h1\n", b"HD\nHD h0\n"),
    (b"ms k 1\n9\nmd k I\nincr k 1000000\nmg k\n", b"HD\nHD\n1000009\nHD X W\n", b"HD\nHD\n1000009\nHD\n"),
    (b"ms l 1\n9\nma l T1000\nmg l t\n", b"HD\nHD\nHD t1000\n", b"HD\nHD\nHD t-1\n"),
    (b"me none\n", b"ERROR\n", b"EN\n"),
    (b"flush_all 1000\n", b"CLIENT_ERROR\n", b"OK\n"),
]
"""Requests, Quintet's replies and memcached's, for the differences that docs/reference/memcached.md lists."""


def test_intended_differences(quintet: TextClient, memcached: TextClient) -> None:
    for said, *expected in DIFFERENCES:
        replies = [comparable(client.ask(said.replace(b"\n", b"\r\n"))) for client in (quintet, memcached)]
        assert [reply.replace(b"\r\n", b"\n") for reply in replies] == expected, said[:80]
