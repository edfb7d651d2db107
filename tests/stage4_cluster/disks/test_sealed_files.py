"""Files of up to 128 KiB that have left memory behave as they did before, for every client and program."""

from __future__ import annotations

import json
import shutil
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest

from tests.stage4_cluster.memcached.text_client import get_reply, memcached_port, text_client
from tests.support.clusters import MakeCluster, ProcessCluster, noise, run_program
from tests.support.disks.blobs import ON_DISK, blobs_of, check_files, fs, until_content
from tests.support.line_client import change, connected

FILES = {f"shop/{size}": b"x" + noise(size, size - 1) for size in (131_072, 4097, 55_000)}
HTTP, S3 = 100, 300


async def write_and_seal(cluster: ProcessCluster, files: dict[str, bytes]) -> None:
    async with connected(cluster.port(1)) as client:
        await client.send(b"".join(change("write", name, content) for name, content in files.items()))
        assert [reply for reply in await client.replies(len(files)) if not reply.startswith(b"OK ")] == []
    await until_content(cluster, disk_bytes=sum(map(len, files.values())), cached_bytes=0)


def request(
    cluster: ProcessCluster, api: int, path: str, headers: dict[str, str] | None = None, method: str = "GET"
) -> bytes:
    with closing(HTTPConnection("127.0.0.1", cluster.port(1) + api, timeout=30)) as connection:
        connection.request(method, path, headers=headers or {})
        response = connection.getresponse()
        assert response.status < 300, response.read()
        return response.read()


async def test_every_protocol_reads_them(make_cluster: MakeCluster, tmp_path: Path) -> None:
    cluster = make_cluster(1, content_memory_bytes=0)
    config = json.loads(cluster.config_file.read_text())
    config["servers"][0]["s3"] = f"127.0.0.1:{cluster.port(1) + S3}"
    cluster.config_file.write_text(json.dumps(config))
    await cluster.start()
    await write_and_seal(cluster, FILES)
    await check_files(cluster, 1, FILES)
    assert fs(cluster, "get", "shop/", f"{tmp_path}/got")[0] == 0
    assert {f"shop/{path.name}": path.read_bytes() for path in (tmp_path / "got").iterdir()} == FILES

    async with connected(cluster.port(1)) as client, connected(cluster.port(1)) as watcher:
        assert (await watcher.ask(b"watch 0\r\n")).startswith(b"WATCH")
        for version, (name, content) in enumerate(FILES.items(), 1):
            key = name.encode()
            assert (await watcher.reply()).endswith(content + b"\r\n")
            assert (await client.ask(b"entry %d\r\n" % version)).endswith(content + b"\r\n")
            assert request(cluster, HTTP, f"/log/{version}") == request(cluster, HTTP, f"/get?key={name}") == content
            for api, path in (HTTP, f"/files/{name}"), (S3, f"/{name}"):
                assert request(cluster, api, path) == content
                assert request(cluster, api, path, {"Range": "bytes=7-4000"}) == content[7:4001]
            request(cluster, S3, "/shop/copy", {"x-amz-copy-source": name}, "PUT")
            assert request(cluster, S3, "/shop/copy") == content
            with text_client(memcached_port(cluster)) as memcached:
                for words in b"get", b"gat 0":
                    assert memcached.ask(b"%b %b\r\n" % (words, key)) == get_reply(key, content)
                assert memcached.ask(b"mg %b v T0\r\n" % key) == b"VA %d\r\n%b\r\n" % (len(content), content)

            await client.send(b"begin\r\n%brename %b moved\r\ncommit\r\n" % (change("append", name, b"end"), key))
            assert (await client.replies(4))[-1].startswith(b"OK ")
            assert (await client.read("moved")).content == content + b"end"
            assert (await client.ask(b"read %b %d\r\n" % (key, version))).endswith(content + b"\r\n")


@pytest.mark.slow
async def test_they_are_repaired_refilled_checked_and_recovered(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, **ON_DISK | {"snapshot_log_bytes": 200_000})
    files = {f"f/{number}": b"x" + noise(number, 5000) for number in range(300)}
    await cluster.start()
    await write_and_seal(cluster, files)
    for server_id, lost in (2, cluster.place(2) / "content"), (3, cluster.place(3)):
        cluster.kill(server_id)
        shutil.rmtree(lost)
        await cluster.start(server_id)
        await until_content(cluster, disk_bytes=5001 * len(files), damaged_files=0)
        await cluster.same_everywhere()
    assert fs(cluster, "verify")[0] == 0

    cluster.kill(*cluster.ids)
    blobs_of(cluster, 2)[0].write_bytes(b"damaged")
    assert "part of f/0\n" in run_program("fileserver", "check", cluster.place(2)).stdout
    assert run_program("fileserver", "recover", "--yes", cluster.place(3)).returncode == 0
    await cluster.start(3)
    await check_files(cluster, 3, files)


@pytest.mark.parametrize("into", ["shop/", "old/"])
async def test_a_lost_file_comes_back_from_a_backup(make_cluster: MakeCluster, tmp_path: Path, into: str) -> None:
    cluster, files = make_cluster(1, content_memory_bytes=0), {"shop/a": FILES["shop/55000"]}
    await cluster.start()
    assert fs(cluster, "keep", "shop/")[0] == 0
    await write_and_seal(cluster, files)
    assert fs(cluster, "backup", f"{tmp_path}/backup")[0] == 0
    blobs_of(cluster, 1)[0].write_bytes(b"damaged")
    assert fs(cluster, "verify")[0] != 0

    assert fs(cluster, "restore", f"{tmp_path}/backup", "--only", "shop/", "--into", into, "--overwrite")[0] == 0
    await until_content(cluster, disk_bytes=55_000, cached_bytes=0)
    if into == "old/":
        assert fs(cluster, "cp", "old/a", "shop/a")[0] == 0
    await check_files(cluster, 1, files)
