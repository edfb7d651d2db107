"""The caller's side of uploads and downloads: files that change meanwhile, and async files."""

import asyncio
import io
import os
import random
import socket
import tempfile

import anyio
import pytest
import trio

from fileserver import testing
from fileserver.client import AsyncClient, Client
from tests.support.programs import invoke, one_line

MIB = 1 << 20
LARGE = random.Random(1).randbytes(3 * MIB + 7)


@pytest.fixture(scope="module")
def cluster():
    with testing.cluster() as running:
        yield running


@pytest.fixture
def plain(cluster):
    with Client(cluster.servers) as client:
        yield client


@pytest.fixture
def path(tmp_path):
    """A large file that was written long ago, so that any change gives it another time."""
    (tmp_path / "file").write_bytes(LARGE)
    os.utime(tmp_path / "file", (1, 1))
    return tmp_path / "file"


class Disturbed(io.FileIO):
    """Something happens to the file just before its last byte is read."""

    def __init__(self, path, disturb):
        super().__init__(path)
        self._disturbances = [lambda: disturb(path)]
        self._size = path.stat().st_size

    def read(self, size):
        if self.tell() + size >= self._size and self._disturbances:
            self._disturbances.pop()()
        return super().read(size)


def overwrite(path):
    with path.open("r+b") as file:
        file.write(b"other")


def grow(path):
    with path.open("ab") as file:
        file.write(b"more")


def shrink(path):
    os.truncate(path, 50)


def replace(path):
    path.with_name("new").write_bytes(b"other")
    path.with_name("new").replace(path)


@pytest.mark.parametrize("size", [100, len(LARGE)])
def test_a_file_that_changes_while_it_is_read_is_not_stored(cluster, make_client, path, size):
    with make_client(cluster.servers) as client:
        version = client.write("kept", "old")
        for disturb, send in (
            (overwrite, lambda file: client.write("kept", file)),
            (grow, lambda file: client.append("kept", file)),
            (shrink, lambda file: client.cas("kept", version, file)),
        ):
            os.truncate(path, size)
            os.utime(path, (1, 1))
            with Disturbed(path, disturb) as file, pytest.raises(OSError, match="changed while it was being read"):
                send(file)
        assert client.stat("kept").version == version


@pytest.mark.parametrize("disturb", [replace, os.unlink, lambda path: path.chmod(0o600)])
def test_only_the_content_of_a_file_counts_as_a_change(plain, path, disturb):
    with Disturbed(path, disturb) as file:
        plain.write("whole", file)
    assert plain.read("whole").content == LARGE


def test_the_callers_own_buffered_write_is_no_change(plain, path):
    with path.open("r+b") as file:
        file.read(10)
        file.write(b"own")
        file.seek(0)
        plain.write("own", file)
    assert plain.read("own").content == LARGE[:10] + b"own" + LARGE[13:]


def test_a_wrapper_that_forwards_its_methods_is_a_file(plain):
    with tempfile.NamedTemporaryFile() as file:
        file.write(b"wrapped")
        file.seek(0)
        plain.write("wrapped", file)
    assert plain.read("wrapped").content == b"wrapped"


@pytest.mark.parametrize("size", [100, len(LARGE)])
def test_fs_does_not_store_input_that_changes(cluster, plain, path, size):
    class Input(io.BufferedReader):
        def read1(self, size):
            overwrite(path)
            return super().read1(size)

    version = plain.write("kept", "old")
    os.truncate(path, size)
    os.utime(path, (1, 1))
    with Input(io.FileIO(path)) as file:
        done = invoke("fs", "--servers", cluster.servers[0], "write", "kept", content=file)
    assert done.returncode == 2
    assert one_line(done).startswith("standard input: the file changed while it was being read")
    assert plain.stat("kept").version == version


@pytest.mark.parametrize(
    ("backend", "open_file"), [("asyncio", anyio.open_file), ("trio", anyio.open_file), ("trio", trio.open_file)]
)
def test_async_files(cluster, path, backend, open_file):
    async def main():
        async with AsyncClient(cluster.servers) as client:
            for start in 0, len(LARGE) - 10:
                async with await open_file(path, "rb") as source:
                    await source.seek(start)
                    await client.write("async", source)
                async with await open_file(copy, "wb") as target:
                    await client.read_into("async", target)
                assert copy.read_bytes() == LARGE[start:]

    copy = path.with_name("copy")
    anyio.run(main, backend=backend)


def test_the_streams_of_asyncio(cluster, plain):
    async def main():
        near, far = socket.socketpair()
        (_, writer), (reader, other) = [await asyncio.open_connection(sock=each) for each in (near, far)]
        async with AsyncClient(cluster.servers) as client:
            upload = asyncio.create_task(client.write("piped", reader))
            await client.read_into("source", writer)
            writer.close()
            await upload
        other.close()
        await other.wait_closed()

    plain.write("source", LARGE)
    asyncio.run(main(), debug=True)  # Debug mode rejects calls from other threads.
    assert plain.read("piped").content == LARGE


@pytest.mark.linux("pipe2")
def test_files_that_would_lose_content_are_refused(cluster, plain):
    class Async:
        async def read(self, _size):
            return b""

        async def write(self, _data):
            pass

    class Disguised:
        def write(self, data):
            return Async().write(data)

    async def main():
        async with AsyncClient(cluster.servers) as client:
            await client.read_into("source", Disguised())

    plain.write("source", LARGE)
    for use in plain.read_into, plain.write:
        with pytest.raises(TypeError, match="use an AsyncClient"):
            use("source", Async())
    with pytest.raises(TypeError, match="async def"):
        asyncio.run(main())
    unread, full = os.pipe2(os.O_NONBLOCK)
    with io.FileIO(unread), io.FileIO(full, "w") as target, pytest.raises(BlockingIOError):
        plain.read_into("source", target)
