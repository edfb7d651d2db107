"""What a server tells ``copy``: digests of content, and the changes that take no version."""

from hashlib import sha256
from random import Random

import pytest

from fileserver.model.commands import Write
from fileserver.model.content.contents import extents_of
from fileserver.model.files import SOURCE_ATTRIBUTE
from fileserver.store.tables import amendments
from tests.support.fake_backend import Client

pytestmark = pytest.mark.covered

LARGE = Random(1).randbytes(15 * 65_536 + 5)


@pytest.fixture
def client():
    return Client()


def described(content):
    blocks = (content[at : at + 65_536] for at in range(0, len(content), 65_536))
    digests = content if len(content) <= 256 else b"".join(sha256(block).digest()[:16] for block in blocks)
    return b"\r\n%d  %b\r\nEND\r\n" % (len(content), digests)


def change(client, request):
    client.streams(request)
    client.server.complete_all()
    return int(client.takes_all().split()[-1])


def digests(client, request):
    client.sends(request)
    client.server.complete_all()
    return client.takes_all()


@pytest.mark.parametrize("size", [0, 256, 257, 65_536, 65_537, len(LARGE)])
def test_digests_depend_only_on_the_content(client, size):
    change(client, b"write a %d\r\n%b\r\n" % (len(LARGE), LARGE))
    patched = change(client, b"patch a 70000 1\r\nx\r\n")
    content = LARGE[:70_000] + b"x" + LARGE[70_001:]
    assert digests(client, b"digests\r\n").endswith(described(content))
    version = change(client, b"truncate a %d\r\n" % size)
    change(client, b"write b %d\r\n%b\r\n" % (size, content[:size]))
    for request in (b"digests 0 a", b"digests %d a" % version, b"digests 0 b"):
        assert digests(client, request + b"\r\n").endswith(described(content[:size]))
    assert digests(client, b"digests %d a\r\n" % patched).endswith(described(content))
    assert digests(client, b"digests 99 a\r\n") == b"ERR_FILE_NOT_FOUND\r\n"


def test_content_that_cannot_be_read_has_no_digests(client, monkeypatch):
    change(client, b"write a %d\r\n%b\r\n" % (len(LARGE), LARGE))
    for extent in extents_of(client.backend.store.lookup(b"a").content):
        extent.blob.blocks.clear()
    monkeypatch.setattr(client.backend, "load", lambda _extent, done: done(None))
    assert digests(client, b"digests\r\n").endswith(b"LOST a\r\nEND\r\n")


def test_only_digests_show_the_source_of_a_copy(client):
    client.backend.apply(Write(b"a", b"x", 0, ((SOURCE_ATTRIBUTE, "abc"),)))
    assert b"abc" not in client.asks(b"info a\r\n")
    assert digests(client, b"digests\r\n").endswith(b" {}\r\n1 abc x\r\nEND\r\n")


def test_amendments_come_once_and_before_the_progress(client):
    other = Client(client.server)
    other.asks(b"write a 0\r\n\r\nwrite b 0\r\n\r\ntouch a 5\r\n")
    assert client.asks(b"replicate * a\r\n") == b"WATCH 2\r\n"
    other.asks(b"touch a 7\r\ntouch b 8\r\n")
    assert client.asks(b"progress\r\n") == b"AMENDED 2 1 7 a\r\nPROGRESS 2\r\n"
    assert client.asks(b"progress\r\n") == b"PROGRESS 2\r\n"
    other.asks(b"begin\r\ntouch a 9\r\ndelete a\r\ncommit\r\n")
    assert b"AMENDED" not in client.asks(b"progress\r\n")


@pytest.mark.parametrize("cause", ["overflow", "snapshot"])
def test_a_watch_that_may_miss_amendments_ends(monkeypatch, cause):
    monkeypatch.setattr(amendments, "AMENDMENTS_MAX", 2)
    client = Client()
    other, store = Client(client.server), client.backend.store
    other.asks(b"write a 0\r\n\r\n"), client.asks(b"replicate\r\n")
    if cause == "overflow":
        other.asks(b"touch a 5\r\n" * 3)
    else:
        chunks, restore = [*store.snapshot()], store.begin_restore()
        for chunk in chunks:
            restore.feed(chunk)
        restore.finish()
    assert client.asks(b"progress\r\n").startswith(b"ERR_GONE")
    other.asks(b"write b 0\r\n\r\ntouch b 6\r\n")
    assert b"ERR_GONE" in Client(client.server).asks(b"replicate 1\r\nprogress\r\n")
    assert b"AMENDED 2 2 6 b\r\n" in Client(client.server).asks(b"replicate 2\r\nprogress\r\n")
