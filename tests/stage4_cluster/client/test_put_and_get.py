"""``bin/fs put`` and ``get`` with clusters that fail, forget their history, or run the previous release."""

from __future__ import annotations

import json
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from signal import SIGCONT, SIGSTOP
from urllib.parse import quote
from urllib.request import ProxyHandler, build_opener

import anyio
import pytest

from fileserver import testing
from fileserver.client import AsyncClient, Client, GoneError, name_of
from tests.support.processes import Process
from tests.support.programs import awaited, invoke
from tests.support.trees import contents, described, make_files, make_real_tree


@pytest.fixture(scope="module")
def three() -> Iterator[testing.Cluster]:
    with testing.cluster(3, history_bytes=100_000) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def in_temporary_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def start(cluster: testing.Cluster, *arguments: str, **options) -> Process:
    """Start ``bin/fs`` with the leader as its first server."""
    servers = ",".join((str(cluster.address(cluster.leader())), *cluster.servers))
    command = [sys.executable, "-m", "fileserver.cli", "fs", "--servers", servers, "--timeout", "60", *arguments]
    return Process(command, **options)


@contextmanager
def following(cluster: testing.Cluster, folder: str, **options) -> Iterator[Process]:
    """Follow a folder. The command adds a line with the content of two files to ``seen``."""
    Path("seen").touch()
    with start(
        cluster, "get", folder, "out", "--follow", "--delete", "--exec", "echo $(cat out/[ab]) >> seen", **options
    ) as process:
        yield process
        process.terminate()


def change_both(client: Client, folder: str, number: int) -> None:
    with client.transaction() as transaction:
        for name in "ab":
            transaction.write(folder + name, f"{number}\n")


def await_seen(process: Process, number: int) -> list[str]:
    awaited(lambda: Path("seen").read_text().endswith(f"{number} {number}\n"), process)
    return Path("seen").read_text().splitlines()


def test_a_tree_comes_out_identical_although_the_leader_is_killed_halfway(three: testing.Cluster) -> None:
    make_real_tree(Path("in"))
    make_files(Path("in"), {f"many/{number:0100}": b"%d" % number for number in range(1000)})
    for arguments in (("put", "in", "k/"), ("get", "k/", "out")):
        leader = three.leader()
        # The list of files doesn't fit into a pipe, so the program can't finish before the kill.
        with start(three, *arguments, "--verbose", stdout=subprocess.PIPE) as process:
            for _ in range(100):
                assert process.stdout.readline()
            three.kill(leader)
            process.stdout.read()
            assert process.wait() == 0
        three.restart(leader)
    assert described(Path("out")) == described(Path("in"))


def test_every_interface_reaches_each_file(three: testing.Cluster) -> None:
    files = {f"r/{path}": content for path, content in make_real_tree(Path("in")).items()}
    server = three.servers[0]
    assert invoke("fs", "--servers", server, "put", "in", "r/").returncode == 0
    http = build_opener(ProxyHandler({}))

    async def read_all() -> dict[str, bytes]:
        async with AsyncClient(three.servers) as client:
            return {path: (await client.read(name_of(path))).content for path in files}

    assert anyio.run(read_all) == files
    with http.open(f"{three.url()}/files?prefix=r/", timeout=60) as response:
        names = {file["path"]: file["name"] for file in json.load(response)["files"]}
    assert names.keys() == {*files, "r/empty folder/inner/"}
    arguments = names | {"r/a b": "r/a b", "r/a%20b": r"r/a\x252520b"}  # Their names are the paths of other files.
    with (
        Client(three.servers) as client,
        socket.create_connection((three.address().host, three.address().port), timeout=60) as connection,
        connection.makefile("rb") as replies,
    ):
        for path, content in files.items():
            connection.sendall(f"read {names[path]}\r\n".encode())
            assert replies.readline().startswith(b"CONTENTS ")
            assert replies.read(len(content) + 2) == content + b"\r\n"
            with http.open(f"{three.url()}/files/{quote(path)}", timeout=60) as response:
                assert response.read() == content
            assert client.read(names[path].encode()).content == content
            assert invoke("fs", "--servers", server, "read", arguments[path]).stdout == content
            assert invoke("fs", "--servers", server, "get", path, "one").returncode == 0
            assert Path("one").read_bytes() == content


def test_follow_shows_whole_transactions_through_a_failover_and_a_reset(three: testing.Cluster) -> None:
    with Client(three.servers, timeout_seconds=60) as client:
        change_both(client, "f/", 0)
        client.write("f/old/file", b"")
        with following(three, "f/") as process:
            assert await_seen(process, 0) == ["0 0"]
            with Path("out/a").open() as opened:
                client.write("f2", b"another folder")
                change_both(client, "f/", 1)
                assert await_seen(process, 1) == ["0 0", "1 1"]
                assert opened.read() == "0\n"
            leader = three.leader()
            for number in range(2, 40):
                change_both(client, "f/", number)
                if number == 20:
                    three.kill(leader)
            await_seen(process, 39)
            process.send_signal(SIGSTOP)
            try:
                three.stop()  # The watch has to begin again, at a version that has been forgotten.
                three.restart()
                client.delete("f/old/file")
                change_both(client, "f/", 40)
                missed = client.stat("f/a").version
                for _ in range(3):
                    with client.transaction() as transaction:
                        for _ in range(800):
                            transaction.write("filler", bytes(200))
                with pytest.raises(GoneError):
                    client.log(since=missed)
            finally:
                process.send_signal(SIGCONT)
            await_seen(process, 40)
            change_both(client, "f/", 41)
            seen = await_seen(process, 41)
    assert all(first == second for first, second in map(str.split, seen))
    assert len(seen) == len({*seen})
    assert sorted(path.name for path in Path("out").iterdir()) == ["a", "b"]


def test_follow_polls_a_cluster_without_a_history() -> None:
    with (
        testing.cluster(history_bytes=0) as cluster,
        Client(cluster.servers) as client,
        following(cluster, "f/") as process,
    ):
        for number in range(2):
            change_both(client, "f/", number)
            seen = await_seen(process, number)
    assert seen == ["0 0", "1 1"]


@pytest.mark.parametrize("has_bucket", [False, True])
def test_follow_stops_at_a_new_cluster_that_waits_for_its_restore(has_bucket: bool) -> None:
    with testing.cluster() as cluster, Client(cluster.servers) as client:
        change_both(client, "f/", 0)
        with following(cluster, "f/", stderr=subprocess.PIPE) as process:
            await_seen(process, 0)
            process.send_signal(SIGSTOP)
            try:
                cluster.stop()
                shutil.rmtree(cluster.directory / "server-1")
                (cluster.directory / "server-1").mkdir()
                cluster.restart()
                if has_bucket:
                    client.write("f/", b"")
            finally:
                process.send_signal(SIGCONT)
            assert any(b"lead to another cluster" in line for line in process.stderr)
            assert process.wait() == 2
            assert contents(Path("out")) == {"a": b"0\n", "b": b"0\n"}


def test_put_repairs_content_that_the_cluster_has_lost() -> None:
    files = {"lost": os.urandom(600_000), "small": b"x"}
    make_files(Path("in"), files)
    with testing.cluster(snapshot_log_bytes=1 << 20) as cluster, Client(cluster.servers) as client:

        def fs(*arguments: str) -> subprocess.CompletedProcess[bytes]:
            return invoke("fs", "--servers", cluster.servers[0], *arguments)

        fs("put", "in", "p/")
        while client.status()["first_index"] < 30:  # Otherwise the log would repair the content.
            client.write("filler", os.urandom(100_000))
        cluster.stop()
        for blob in cluster.directory.glob("server-1/content/*.blob"):
            blob.write_bytes(blob.read_bytes()[::-1])
        cluster.restart()
        assert fs("get", "p/", "out").returncode == 5
        assert fs("put", "in", "p/", "-v").stdout.startswith(b"put p/lost\n1 transferred")
        assert fs("get", "p/", "out").returncode == 0
    assert contents(Path("out")) == files
