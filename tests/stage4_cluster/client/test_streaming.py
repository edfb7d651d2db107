"""Content that is streamed from and to file objects, and lists that are fetched page by page."""

import hashlib
import io
import mmap
import random
import tracemalloc

import pytest

import fileserver.testing
from fileserver.client import BadRequestError, Client, NoSuchFileError, NotAppliedError, VersionError, operations

MIB = 1 << 20
LARGE = random.Random(1).randbytes(24 * MIB + 7)


@pytest.fixture(scope="module")
def cluster():
    with fileserver.testing.cluster(nodes=3, max_file_bytes=32 * MIB) as running:
        yield running


@pytest.fixture
def client(make_client, cluster):
    with make_client(cluster.servers) as made:
        yield made


class Pipe:
    """Gives and takes little at a time, and can't seek."""

    def __init__(self, content=b"", halfway=lambda: None):
        self._source, self._halfway = io.BytesIO(content), halfway
        self.digest, self._written = hashlib.sha256(), 0

    def read(self, size):
        return self._source.read(min(size, 50_000))

    def write(self, data):
        if self._written < MIB <= self._written + len(data[:50_000]):
            self._halfway()
        self._written += len(data[:50_000])
        self.digest.update(data[:50_000])
        return len(data[:50_000])


@pytest.mark.parametrize("size", [10, MIB - 1, MIB, MIB + 1])
def test_content_goes_from_the_position_of_a_file_to_its_end(client, size):
    source, target = io.BytesIO(b"skipped" + LARGE[:size]), io.BytesIO()
    source.seek(7)
    version = client.write("sized", source, expires_in_seconds=1000)
    file = client.read_into("sized", target)
    assert target.getvalue() == LARGE[:size]
    assert (file.version, file.size_bytes) == (version, size)
    assert file.expires_in_seconds


def test_large_content_takes_little_memory(client):
    target = Pipe()
    tracemalloc.start()
    try:
        client.write("large", Pipe(LARGE))
        client.read_into("large", target)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert target.digest.digest() == hashlib.sha256(LARGE).digest()
    assert peak < 8 * MIB


def test_cas_and_append_stream_too(client):
    version = client.write("grown", b"")
    with pytest.raises(VersionError):
        client.cas("grown", version + 1, io.BytesIO(LARGE[:MIB]))
    client.cas("grown", version, io.BytesIO(LARGE[:MIB]))
    client.append("grown", io.BytesIO(LARGE[MIB : 3 * MIB]))
    assert client.read("grown").content == LARGE[: 3 * MIB]


def test_a_download_continues_with_the_same_version_on_another_server(make_client, cluster):
    def replace_and_kill():
        cluster.kill(1)
        other.write("resumed", b"newer")

    with Client(cluster.servers) as other, make_client(cluster.servers) as client:
        version = client.write("resumed", io.BytesIO(LARGE))
        target = Pipe(halfway=replace_and_kill)
        try:
            assert client.read_into("resumed", target).version == version
        finally:
            cluster.restart(1)
    assert target.digest.digest() == hashlib.sha256(LARGE).digest()


def test_an_upload_begins_again_on_another_server(make_client, cluster):
    class Source(io.BytesIO):
        has_killed = False

        def read(self, size):
            if self.tell() > 2 * MIB and not self.has_killed:
                self.has_killed = True
                cluster.kill(1)
            return super().read(size)

    with make_client(cluster.servers) as client:
        client.write("again", b"")
        try:
            client.append("again", Source(LARGE[: 5 * MIB]))
        finally:
            cluster.restart(1)
        assert client.read("again").content == LARGE[: 5 * MIB]


def test_a_pipe_is_sent_once_and_as_one_change(cluster):
    class Source(Pipe):
        pieces = 0

        def read(self, size):
            self.pieces += 1
            if self.pieces == 60:
                cluster.kill(1)
            return super().read(size)

    with Client(cluster.servers) as client:
        version = client.write("piped", b"")
        with pytest.raises(VersionError, match=f"the file is {version}"):
            client.cas("piped", version + 1, Pipe(LARGE[: 2 * MIB]))
        try:
            with Client(cluster.servers[:1]) as first, pytest.raises(NotAppliedError, match="send the content again"):
                first.write("piped", Source(LARGE))
        finally:
            cluster.restart(1)
        assert client.cas("piped", version, Pipe(LARGE[: 3 * MIB])) == version + 1
        assert client.read("piped").content == LARGE[: 3 * MIB]


@pytest.mark.linux("/dev/full")
def test_problems_with_files_change_nothing(client):
    class Shrinking(io.BytesIO):
        def read(self, size):
            if self.tell() == 2 * MIB:
                self.truncate()
            return super().read(size)

    version = client.write("kept", LARGE[: 2 * MIB])
    with pytest.raises(OSError, match="has shrunk"):
        client.write("kept", Shrinking(LARGE))
    with pytest.raises(TypeError, match="'rb'"):
        client.write("kept", io.StringIO("text"))
    with pytest.raises(BadRequestError, match="larger than"):
        client.write("kept", io.BytesIO(LARGE * 2))
    with pytest.raises(TypeError, match="'wb'"):
        client.read_into("kept", io.StringIO())
    with open("/dev/full", "wb", buffering=0) as full, pytest.raises(OSError, match="No space"):
        client.read_into("kept", full)
    with pytest.raises(NoSuchFileError, match="missing"):
        client.read_into("missing", io.BytesIO())
    assert client.stat("kept").version == version


@pytest.mark.parametrize("count", [0, 4, 5, 6, 9, 25, 26])
def test_a_scan_has_the_files_of_a_list(client, monkeypatch, count):
    monkeypatch.setattr(operations, "PAGE_FILES", 5)
    with client.transaction() as transaction:
        for name in [f"scan{count}.", f"scan{count}0", *(f"scan{count}/{number}" for number in range(count))]:
            transaction.write(name, name)
    assert tuple(client.scan(f"scan{count}/")) == client.list(f"scan{count}/")


def test_a_scan_misses_nothing_if_the_last_file_of_a_page_is_deleted(client, monkeypatch):
    monkeypatch.setattr(operations, "PAGE_FILES", 3)
    names = [b"emptied/%d" % number for number in range(10)]
    for name in names:
        client.write(name, b"")
    for file in client.scan("emptied/"):
        assert file.name == names.pop(0)
        client.delete(file.name)
    assert not names


def test_a_memory_map_is_sent_whole_wherever_its_position_is(client):
    with mmap.mmap(-1, 5) as memory:
        memory.write(b"hello")
        client.write("mapped", memory)
    assert client.read("mapped").content == b"hello"
