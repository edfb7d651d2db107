"""Bodies: their framing, sizes, signatures and checksums."""

from __future__ import annotations

import hashlib
from base64 import b64encode
from datetime import UTC, datetime

import pytest

from fileserver.gateway.http.messages import Request
from fileserver.gateway.s3 import checksums
from fileserver.gateway.s3.checksums import describes_content
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.integrity import BodyVerifier
from fileserver.gateway.s3.signatures import signature_of
from fileserver.model.attributes.checksums import ALGORITHMS

pytestmark = pytest.mark.covered

DIGITS = b"123456789"
CHECK_VALUES = {
    "crc32": "cbf43926",
    "crc32c": "e3069283",
    "crc64nvme": "ae8b14860a799888",
    "sha1": hashlib.sha1(DIGITS, usedforsecurity=False).hexdigest(),
    "sha256": hashlib.sha256(DIGITS).hexdigest(),
}
MD5 = hashlib.md5(DIGITS, usedforsecurity=False).digest()
CHUNKED = {"x-amz-content-sha256": "STREAMING-UNSIGNED-PAYLOAD-TRAILER"}
TRAILED = CHUNKED | {"x-amz-trailer": "x-amz-checksum-crc32"}
CHUNKS = b"4\r\n1234\r\n5\r\n56789\r\n0\r\n"


def outcome(headers, body, chunks=None, piece_bytes=4, size_max=100_000):
    """Return the content, MD5 and checksum, or the code of the error."""
    try:
        verifier = BodyVerifier(headers, chunks, size_max)
        pieces = [verifier.feed(body[at : at + piece_bytes]) for at in range(0, len(body), piece_bytes)]
        return b"".join(pieces), *verifier.finish()
    except S3Error as error:
        return error.code


@pytest.mark.parametrize(("headers", "used"), [({}, "crc32c"), ({"x-amz-checksum-crc32": "y/Q5Jg=="}, "crc32")])
def test_a_checksum_is_computed_unless_the_client_sends_one(headers, used):
    verifier = BodyVerifier(headers, None, 100)
    assert verifier.ensure_checksum("crc32c") == used
    verifier.feed(DIGITS)
    assert verifier.finish() == (MD5, (used, b64encode(bytes.fromhex(CHECK_VALUES[used])).decode()))


@pytest.mark.parametrize("algorithm", CHECK_VALUES)
@pytest.mark.parametrize("piece_bytes", [1, 4, 1000])
def test_checksums_in_headers_and_trailers(algorithm, piece_bytes):
    name, value = f"x-amz-checksum-{algorithm}", b64encode(bytes.fromhex(CHECK_VALUES[algorithm])).decode()
    in_header = {name: value, "x-amz-sdk-checksum-algorithm": algorithm.upper(), "x-amz-checksum-type": "FULL_OBJECT"}
    in_trailer = CHUNKED | {"x-amz-trailer": name}
    for headers, body in ((in_header, DIGITS), (in_trailer, CHUNKS + f"{name}:{value}\r\n\r\n".encode())):
        assert outcome(headers, body, None, piece_bytes) == (DIGITS, MD5, (algorithm, value))
        assert outcome(headers, body.replace(b"1234", b"4321"), None, piece_bytes) == "BadDigest"


@pytest.mark.parametrize(
    ("headers", "code"),
    [
        ({"content-md5": b64encode(MD5).decode()}, "BadDigest"),
        ({"x-amz-content-sha256": CHECK_VALUES["sha256"]}, "XAmzContentSHA256Mismatch"),
        ({"content-length": "9"}, "IncompleteBody"),
    ],
)
def test_other_content_is_refused(headers, code):
    assert outcome(headers, DIGITS) == (DIGITS, MD5, None)
    assert outcome(headers, DIGITS[1:]) == outcome(headers, DIGITS + b"0") == code


@pytest.mark.parametrize(
    ("headers", "code"),
    [
        ({"content-md5": ""}, "InvalidDigest"),
        ({"content-md5": "é"}, "InvalidDigest"),
        ({"content-length": "11"}, "EntityTooLarge"),
        (CHUNKED | {"x-amz-decoded-content-length": "11"}, "EntityTooLarge"),
        (CHUNKED | {"x-amz-decoded-content-length": "-1"}, "InvalidArgument"),
        ({"x-amz-content-sha256": "STREAMING-OTHER"}, "InvalidArgument"),
        ({"x-amz-checksum-crc32": "AAAA"}, "InvalidRequest"),
        ({"x-amz-checksum-crc32": "AAAAAA==", "x-amz-checksum-crc32c": "AAAAAA=="}, "InvalidRequest"),
        ({"x-amz-checksum-sha512": "AAAA"}, "NotImplemented"),
        ({"x-amz-sdk-checksum-algorithm": "CRC32"}, "InvalidRequest"),
        (TRAILED | {"x-amz-checksum-crc32": "AAAAAA=="}, "InvalidRequest"),
        (CHUNKED | {"x-amz-trailer": "x-amz-meta-a"}, "InvalidRequest"),
    ],
)
def test_bad_headers_are_refused_before_the_body(headers, code):
    with pytest.raises(S3Error, match=code):
        BodyVerifier(headers, None, 10)


def test_content_of_unknown_size_is_limited():
    assert outcome({}, DIGITS, size_max=8) == outcome(CHUNKED, CHUNKS, size_max=8) == "EntityTooLarge"


def test_the_framing_is_removed_from_unsigned_requests_too():
    headers = {"content-encoding": "gzip,aws-chunked", "x-amz-decoded-content-length": "9"}
    assert outcome(headers, CHUNKS + b"\r\n") == (DIGITS, MD5, None)


@pytest.mark.parametrize(
    ("body", "code"),
    [
        (b"", "IncompleteBody"),
        (b"4\r\n1234\r\n", "IncompleteBody"),
        (b"3\r\n1234\r\n0\r\n", "IncompleteBody"),
        (b"-4\r\n", "IncompleteBody"),
        (b"0" * 1000, "IncompleteBody"),
        (CHUNKS + b"x-amz-checksum-crc32:y/Q5", "IncompleteBody"),
        (CHUNKS + b"\r\n", "MalformedTrailerError"),
        (CHUNKS + b"no colon\r\n", "MalformedTrailerError"),
        (CHUNKS + b"x-amz-checksum-crc32:y/Q5Jg==\r\n" + b"\r\n" * 100, "MalformedTrailerError"),
        (CHUNKS + b"x-amz-checksum-crc32:y/Q5Jg==\r\nother:1\r\n", "MalformedTrailerError"),
        (CHUNKS + b"x-amz-checksum-crc32:?\r\n", "InvalidRequest"),
    ],
)
def test_malformed_chunks(body, code):
    assert outcome(TRAILED, body) == code


def example(seed, *signatures, trailer=b""):
    """Return the headers, body and verifier for the test vectors in Amazon's reference."""
    headers = {
        "content-encoding": "aws-chunked",
        "host": "s3.amazonaws.com",
        "x-amz-content-sha256": "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" + "-TRAILER" * bool(trailer),
        "x-amz-date": "20130524T000000Z",
        "x-amz-decoded-content-length": "66560",
        "x-amz-storage-class": "REDUCED_REDUNDANCY",
    } | ({"x-amz-trailer": "x-amz-checksum-crc32c"} if trailer else {"content-length": "66824"})
    credential, names = "example/20130524/us-east-1/s3/aws4_request", ";".join(sorted(headers))
    headers["authorization"] = f"AWS4-HMAC-SHA256 Credential={credential},SignedHeaders={names},Signature={seed}"
    request = Request("PUT", b"/examplebucket/chunkObject.txt", b"", headers, None)
    signature = signature_of(request, datetime(2013, 5, 24, tzinfo=UTC).timestamp())
    chunks = [
        b"%x;chunk-signature=%b\r\n%b" % (size, each.encode(), b"a" * size)
        for size, each in zip((65536, 1024, 0), signatures, strict=True)
    ]
    body = b"\r\n".join(chunks) + trailer + b"\r\n"
    return headers, body, signature.verify(request, b"wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY")


def signed_chunks():
    return example(
        "4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9",
        "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648",
        "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497",
        "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9",
    )


def signed_trailer():
    return example(
        "106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e",
        "b474d8862b1487a5145d686f57f013e54db672cee1c953b3010fb58501ef5aa2",
        "1c1344b170168f8e65b41376b44b20fe354e373826ccbbe2c1d40a8cae51e5c7",
        "2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992",
        trailer=b"x-amz-checksum-crc32c:sOO8/Q==\r\n"
        b"x-amz-trailer-signature:d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435\r\n",
    )


@pytest.mark.parametrize("make", [signed_chunks, signed_trailer])
def test_signed_chunks(make):
    headers, body, chunks = make()
    assert outcome(headers, body, chunks, 1000)[0] == outcome(headers, body, None, 1000)[0] == b"a" * 66560


@pytest.mark.parametrize(
    ("old", "new"), [(b"aaa\r\n0", b"aab\r\n0"), (b"=2ca2", b"=3ca2"), (b"sOO8", b"tOO8"), (b":d81f", b":e81f")]
)
def test_chunks_and_trailers_cannot_be_changed(old, new):
    headers, body, chunks = signed_trailer()
    assert outcome(headers, body.replace(old, new), chunks, 1000) == "SignatureDoesNotMatch"


@pytest.mark.parametrize("algorithm", checksums.CRCS)
def test_the_crcs_of_parts_combine_to_that_of_the_whole(algorithm: str) -> None:
    parts = []
    for content in (DIGITS[:4], b"", DIGITS[4:]):
        crc = ALGORITHMS[algorithm]()
        crc.update(content)
        parts.append((crc.digest(), len(content)))
    assert checksums.combine(algorithm, parts).hex() == CHECK_VALUES[algorithm]


def test_trailers_of_http_itself_count_like_those_of_aws_chunked():
    name, value = "x-amz-checksum-crc32", b64encode(bytes.fromhex(CHECK_VALUES["crc32"])).decode()
    verifier = BodyVerifier({"trailer": f"Took, {name}"}, None, 10)
    verifier.feed(DIGITS)
    assert verifier.finish({"took": "1", name: value}) == (MD5, ("crc32", value))
    verifier = BodyVerifier(TRAILED, None, 10)
    verifier.feed(CHUNKS + f"{name}:{value}\r\n\r\n".encode())
    with pytest.raises(S3Error, match="sent twice"):
        verifier.finish({name: "AAAAAA=="})


def test_a_checksum_that_would_not_be_verified_is_refused():
    with pytest.raises(S3Error, match="not in a trailer"):
        BodyVerifier(TRAILED, None, 10, with_checksum=False)
    assert not describes_content({"content-md5": "1B2M2Y8AsgTpgAmY7PhCfg=="})
    assert describes_content({"content-md5": b64encode(MD5).decode()})
