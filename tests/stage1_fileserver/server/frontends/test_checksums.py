"""Only checksums that match the content are stored, whatever attributes a client passes on."""

import json
from hashlib import md5

import pytest

from fileserver.client.transfer.checksums import STORED, Digests
from fileserver.model.multipart import PART_BYTES_MIN, parse_parts
from tests.support.fake_backend import Client

TYPE = {"content-type": "text/plain"}


def request(line: bytes, content: bytes) -> bytes:
    return b"%b %d\r\n%b\r\n" % (line, len(content), content)


def prefix(attributes: dict, word: bytes = b"attributes") -> bytes:
    return request(word, json.dumps(attributes).encode())


def described(content: bytes) -> dict:
    return TYPE | Digests(STORED, content).attributes()


def stored_after(requests: bytes) -> dict:
    client = Client(max_file_bytes=8 << 20)
    for data in (
        request(b"write b/other", b"other") + prefix(described(b"old")) + request(b"write b/f", b"old"),
        requests,
    ):
        client.streams(data)
        assert b"ERR" not in client.takes_all()
    return dict(client.backend.store.lookup(b"b/f").attributes)


WRITES = {
    "write": lambda given, content: given + request(b"write b/f", content),
    "cas": lambda given, content: given + request(b"once me 1 cas b/f 2", content),
    "put-object": lambda given, content: given + request(b"put-object b/f", content),
    "put": lambda given, content: b"client me 1\r\n" + given + request(b"write b/f", content),
    "pipelined": lambda given, content: request(b"write x", b"") + given + request(b"write b/f", content),
    "transaction": lambda given, content: (
        b"begin\r\n%b%b%bcommit\r\n" % (given, request(b"write b/f", content), request(b"write x", content))
    ),
    "more": lambda given, content: (
        b"begin\r\n%b%b%bcommit\r\n" % (given, request(b"write b/f", content[:1]), request(b"more", content[1:]))
    ),
}


@pytest.mark.parametrize("size", [3, 300_000])
@pytest.mark.parametrize("way", WRITES)
def test_a_write_keeps_only_true_checksums(way, size):
    content = b"n" * size
    stale = described(b"old") | {"checksum-mine": "1"}
    assert stored_after(WRITES[way](prefix(stale), content)) == TYPE
    true = described(content) | {"checksum-mine": "2"}
    assert stored_after(WRITES[way](prefix(true), content)) == true


@pytest.mark.parametrize("change", [b"patch b/f 0 1\r\nx\r\n", b"truncate b/f 1\r\n", b"copy b/other b/f\r\n"])
def test_a_change_without_the_whole_content_sets_no_checksum(change):
    assert stored_after(prefix(described(b"old")) + change) == TYPE


def with_trailer(given, content, trailer):
    return b"begin\r\n" + given + request(b"write b/f", content) + prefix(trailer, b"trailer")


@pytest.mark.parametrize("given", [b"", prefix(TYPE), prefix({"checksum-crc32": "AAAAAA=="})], ids=range(3))
def test_a_checksum_can_follow_small_content(given):
    queued = with_trailer(given, b"new", described(b"new"))
    assert stored_after(queued + b"commit\r\n") == described(b"new")
    assert stored_after(queued + request(b"more", b"x") + b"commit\r\n") == TYPE


def test_a_checksum_can_follow_large_content_if_its_key_was_announced():
    content = b"n" * 300_000
    queued = with_trailer(prefix(described(b"placeholder")), content, described(content))
    assert stored_after(queued + b"commit\r\n") == described(content)


@pytest.mark.parametrize("size", [3, 300_000])
@pytest.mark.parametrize("claimed", [b"old", b""])
@pytest.mark.parametrize("given", [b"", prefix(TYPE), prefix(described(b"old"))], ids=range(3))
def test_a_false_checksum_in_a_trailer_is_dropped(given, claimed, size):
    assert stored_after(with_trailer(given, b"n" * size, described(claimed)) + b"commit\r\n") == TYPE


def test_unchanged_content_keeps_its_checksums():
    old = described(b"old")
    assert stored_after(prefix(described(b"other")) + b"set-attributes b/f\r\n") == old
    assert stored_after(prefix(old) + request(b"write b/f", b"old")) == old


def test_a_copy_from_another_cluster_is_exact():
    attributes = described(b"ol") | {"quintet-source": "1"}
    assert stored_after(b"truncate b/f 2\r\n%bset-attributes b/f\r\n" % prefix(attributes)) == attributes


def test_the_etag_of_a_multipart_object_is_verified_by_its_parts():
    first = bytes(PART_BYTES_MIN)
    etag = md5(md5(first).digest() + md5(b"end").digest()).hexdigest()
    attributes = {"checksum-etag": f"{etag}-2", "checksum-parts": f"{PART_BYTES_MIN},3"}
    assert stored_after(prefix(attributes) + request(b"write b/f", first + b"end")) == attributes
    assert stored_after(prefix(attributes) + request(b"write b/f", first + b"END")) == {}


@pytest.mark.covered
@pytest.mark.parametrize(("text", "sizes"), [("2*2,1", [2, 2, 1]), ("2,x", []), ("1*99999", [])])
def test_sizes_of_parts(text, sizes):
    assert parse_parts(text) == sizes
