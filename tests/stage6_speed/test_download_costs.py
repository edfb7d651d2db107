"""A large download passes through the gateway alone, and takes a thread only to open each blob."""

import hashlib
import json
import os
import zlib
from base64 import b64encode
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest

from tests.support.clusters import ProcessCluster, noise
from tests.support.line_client import change, connected
from tests.support.scraping import scrape

pytestmark = pytest.mark.linux("/proc")

MIB = 1 << 20
GETS = 4


def kernel_count(path: Path, field: str) -> int:
    return int(dict(line.split(":", 1) for line in path.read_text().splitlines())[field])


@pytest.fixture
def cluster(tmp_path):
    probe = tmp_path / "probe"
    probe.write_bytes(b"x")
    try:
        with probe.open("rb") as file:
            os.preadv(file.fileno(), [bytearray(1)], 0, os.RWF_NOWAIT)
    except (OSError, AttributeError):
        pytest.skip("this file system, or this build of Python, can't tell what is cached")
    cluster = ProcessCluster(tmp_path, 1, content_memory_bytes=0)
    yield cluster
    cluster.close()


async def test_a_large_get_takes_little_from_the_server_and_from_threads(cluster):
    content = noise(1, 16 * MIB)
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        assert (await client.ask(change("write", "x", content))).startswith(b"OK")
    connection = HTTPConnection("127.0.0.1", cluster.port(1) + 100, timeout=30)

    def get():
        connection.request("GET", "/files/x")
        assert connection.getresponse().read() == content

    async def read_by_server():
        return (await scrape(cluster, 1)).value("quintet_content_read_bytes_total")

    def read_by_threads():
        children = Path(f"/proc/{cluster.pid(1)}/task").glob("*/children")
        pids = [pid for each in children for pid in each.read_text().split()]
        threads = [each for pid in pids for each in Path(f"/proc/{pid}/task").iterdir() if each.name != pid]
        assert threads
        return sum(kernel_count(each / "io", "rchar") for each in threads)

    get()  # Now the kernel has cached the files.
    before = await read_by_server(), read_by_threads()
    for _ in range(GETS):
        get()
    connection.close()
    assert await read_by_server() - before[0] <= GETS * MIB // 8
    assert read_by_threads() - before[1] < len(content)


async def test_a_copy_hashes_its_source_without_the_server(cluster):
    content = noise(1, 16 * MIB)
    config = json.loads(cluster.config_file.read_text())
    config["servers"][0]["s3"] = f"127.0.0.1:{cluster.port(1) + 300}"
    cluster.config_file.write_text(json.dumps(config))
    await cluster.start()
    async with connected(cluster.port(1)) as client:
        assert (await client.ask(change("write", "b/x", content))).startswith(b"OK")
    before = (await scrape(cluster, 1)).value("quintet_content_read_bytes_total")
    with closing(HTTPConnection("127.0.0.1", cluster.port(1) + 300, timeout=30)) as connection:
        connection.request("PUT", "/b/y", headers={"x-amz-copy-source": "/b/x", "x-amz-checksum-algorithm": "CRC32"})
        result = connection.getresponse().read().decode()
    assert hashlib.md5(content).hexdigest() in result
    assert b64encode(zlib.crc32(content).to_bytes(4)).decode() in result
    assert (await scrape(cluster, 1)).value("quintet_content_read_bytes_total") - before <= MIB // 8
