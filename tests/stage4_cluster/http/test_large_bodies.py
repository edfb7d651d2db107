"""The gateway streams the large bodies of HTTP and S3, and changes nothing before their end."""

import hashlib
import io
import random
import re
import socket
import zipfile
import zlib
from base64 import b64encode
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path

import pytest

from fileserver import testing
from fileserver.client import Client

MIB = 1 << 20
LARGE = random.Random(1).randbytes(MIB) * 40 + b"end"
MEDIUM = LARGE[: 3 * MIB]
"""Large enough to be streamed."""
FILE_BYTES_MAX = 48 * MIB
FRAMINGS = ["length", "chunked"]
S3_FRAMINGS = [*FRAMINGS, "aws-chunked", "aws-chunked without a size"]


@pytest.fixture(scope="module")
def cluster():
    with testing.cluster(max_file_bytes=FILE_BYTES_MAX, history_bytes=1024) as running:
        assert ask(running, "s3", "PUT", "/bucket")[0] == 200
        yield running


@pytest.fixture
def files(cluster):
    with Client(cluster.servers) as client:
        yield client


@pytest.fixture
def key(request):
    return "bucket/" + re.sub(r"\W+", "-", request.node.name)


def ask(cluster, port, method, path, body=None, headers=None):
    address = cluster.address(1, port)
    with closing(HTTPConnection(address.host, address.port, timeout=60)) as connection:
        connection.request(method, path, body, headers or {})
        response = connection.getresponse()
        return response.status, response.headers, response.read()


def pieces(content):
    return (content[at : at + 100_000] for at in range(0, len(content), 100_000))


def crc32(content):
    return b64encode(zlib.crc32(content).to_bytes(4, "big")).decode()


def framed(framing, content, checksum):
    """Return the body and the headers of an upload."""
    if framing in FRAMINGS:
        return content if framing == "length" else pieces(content), {"x-amz-checksum-crc32": checksum}
    chunks = [b"%x\r\n%b\r\n" % (len(each), each) for each in pieces(content)]
    headers = {"x-amz-content-sha256": "STREAMING-UNSIGNED-PAYLOAD-TRAILER", "x-amz-trailer": "x-amz-checksum-crc32"}
    if framing == "aws-chunked":
        headers["x-amz-decoded-content-length"] = str(len(content))
    return iter([*chunks, f"0\r\nx-amz-checksum-crc32:{checksum}\r\n\r\n".encode()]), headers


@contextmanager
def begun(cluster, port, head):
    """Send the head of a request, and yield its socket."""
    address = cluster.address(1, port)
    with socket.create_connection((address.host, address.port), timeout=60) as client:
        client.sendall(head.replace("\n", " HTTP/1.1\nHost: localhost\n", 1).replace("\n", "\r\n").encode() + b"\r\n")
        yield client


@contextmanager
def response_on(client):
    with closing(HTTPResponse(client)) as response:
        response.begin()
        yield response


@contextmanager
def in_constant_space(cluster):
    """Check that the gateway neither collects content in memory nor writes it to a file."""
    process = Path("/proc", re.findall(r"started the web process.* pid=(\d+)", cluster.log())[-1])

    def kibibytes(field):
        return int(re.search(rf"{field}:\s*(\d+)", (process / "status").read_text())[1])

    def temporary_files():
        targets = [str(each.resolve()) for each in (process / "fd").iterdir()]
        return [each for each in targets if each.endswith("(deleted)")]

    def watched(body):
        for number, piece in enumerate(pieces(body) if isinstance(body, bytes) else body):
            assert number != 300 or temporary_files() == files_before
            yield piece

    before, files_before = kibibytes("VmHWM"), temporary_files()
    yield watched
    assert (kibibytes("VmHWM") - before) * 1024 < len(LARGE) / 2


@pytest.mark.parametrize("framing", FRAMINGS)
@pytest.mark.linux("/proc")
def test_http_needs_little_space(cluster, files, key, framing):
    headers = {"Content-Length": str(len(LARGE))} if framing == "length" else {}
    before = files.write(key, b"")
    with in_constant_space(cluster) as watched:
        status, answered, _ = ask(cluster, "http", "PUT", f"/files/{key}", watched(LARGE), headers)
        assert (status, answered["ETag"]) == (200, f'"{before + 1}"')
        assert ask(cluster, "http", "GET", f"/files/{key}")[2] == LARGE
        assert ask(cluster, "http", "GET", f"/files/{key}", headers={"Range": "bytes=7-"})[2] == LARGE[7:]
        archive = ask(cluster, "http", "GET", f"/files?prefix={key}&format=zip")[2]
    assert zipfile.ZipFile(io.BytesIO(archive)).read(key.removeprefix("bucket/")) == LARGE
    files.delete(key)


@pytest.mark.parametrize("framing", ["aws-chunked", "chunked"])
@pytest.mark.linux("/proc")
def test_s3_needs_little_space(cluster, files, key, framing):
    body, headers = framed(framing, LARGE, crc32(LARGE))
    with in_constant_space(cluster) as watched:
        assert ask(cluster, "s3", "PUT", f"/{key}", watched(body), headers)[0] == 200
        assert ask(cluster, "s3", "GET", f"/{key}")[2] == LARGE
    files.delete(key)


@pytest.mark.parametrize("framing", S3_FRAMINGS)
def test_a_streamed_object_counts_only_if_its_checksum_is_right(cluster, files, key, framing):
    body, headers = framed(framing, MEDIUM, crc32(MEDIUM))
    assert ask(cluster, "s3", "PUT", f"/{key}", body, headers | {"x-amz-meta-by": "anna"})[0] == 200
    stored = files.info(key)
    md5 = hashlib.md5(MEDIUM, usedforsecurity=False).hexdigest()
    assert stored.attributes == {"by": "anna", "checksum-crc32": crc32(MEDIUM), "checksum-etag": md5}
    status, _, document = ask(cluster, "s3", "PUT", f"/{key}", *framed(framing, MEDIUM[::-1], crc32(MEDIUM)))
    assert (status, b"BadDigest" in document) == (400, True)
    assert files.read(key).content == MEDIUM
    assert files.info(key) == stored


def test_a_part_without_a_size(cluster, key):
    upload = re.search(rb"<UploadId>(\w+)", ask(cluster, "s3", "POST", f"/{key}?uploads")[2])[1].decode()
    etag = ask(cluster, "s3", "PUT", f"/{key}?partNumber=1&uploadId={upload}", pieces(MEDIUM))[1]["ETag"]
    parts = (
        f"<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    )
    assert ask(cluster, "s3", "POST", f"/{key}?uploadId={upload}", parts)[0] == 200
    assert ask(cluster, "s3", "GET", f"/{key}")[2] == MEDIUM


@pytest.mark.parametrize(("port", "prefix"), [("http", "/files/"), ("s3", "/")])
@pytest.mark.parametrize("framing", FRAMINGS)
def test_an_upload_that_breaks_off_changes_nothing(cluster, files, key, port, prefix, framing):
    version = files.write(key, b"old")
    size = f"Content-Length: {len(MEDIUM) + 1}" if framing == "length" else "Transfer-Encoding: chunked"
    with begun(cluster, port, f"PUT {prefix}{key}\n{size}\n") as client:
        client.sendall(MEDIUM if framing == "length" else b"%x\r\n%b\r\n" % (len(MEDIUM), MEDIUM))
        client.shutdown(socket.SHUT_WR)
        assert b" 200 " not in client.recv(20)
    assert files.write(key, b"new") == version + 1


@pytest.mark.parametrize(
    ("meanwhile", "status"), [(None, 200), ("old", 409), ("other", 412), ("", 404)], ids=lambda each: f"{each}"
)
def test_the_condition_of_a_put_has_to_hold_at_its_end(cluster, files, key, meanwhile, status):
    etag = ask(cluster, "s3", "PUT", f"/{key}", "old")[1]["ETag"]
    head = f"PUT /{key}\nIf-Match: {etag}\nExpect: 100-continue\nContent-Length: {len(MEDIUM)}\n"
    with begun(cluster, "s3", head) as client:
        assert client.recv(100).startswith(b"HTTP/1.1 100 ")
        if meanwhile is not None:
            ask(cluster, "s3", "PUT" if meanwhile else "DELETE", f"/{key}", meanwhile)
        client.sendall(MEDIUM)
        with response_on(client) as response:
            assert response.status == status
    assert (ask(cluster, "s3", "GET", f"/{key}")[2] == MEDIUM) == (status == 200)


@pytest.mark.parametrize(("path", "status"), [("/bucket/taken", 412), ("/missing/key", 404)])
def test_a_put_that_cannot_succeed_is_refused_before_its_body(cluster, files, path, status):
    files.write("bucket/taken", b"")
    with begun(
        cluster, "s3", f"PUT {path}\nIf-None-Match: *\nExpect: 100-continue\nContent-Length: {MIB + 1}\n"
    ) as client:
        assert client.recv(100).startswith(b"HTTP/1.1 %d " % status)


def test_chunks_with_a_condition_and_an_expiry(cluster, files, key):
    version = files.write(key, b"old")
    headers = {"If-Match": f'"{version}"', "Expires-In": "1000", "Client-Name": "anna"}
    assert ask(cluster, "http", "POST", f"/files/{key}?append", pieces(MEDIUM), headers)[0] == 200
    assert ask(cluster, "http", "PUT", f"/files/{key}", pieces(MEDIUM), headers)[0] == 412
    file = files.read(key)
    assert (file.version, file.content, file.expires_in_seconds > 0) == (version + 1, b"old" + MEDIUM, True)


@pytest.mark.parametrize(("port", "prefix"), [("http", "/files/"), ("s3", "/")])
def test_a_download_outlasts_its_file(cluster, files, key, port, prefix):
    files.write(key, LARGE)
    with begun(cluster, port, f"GET {prefix}{key}\nRange: bytes=1-\n") as client, response_on(client) as response:
        files.delete(key)
        files.write(key, bytes(2000))  # Now the history has forgotten it.
        assert response.read() == LARGE[1:]
