"""Checks a request's body against all that its headers and trailers say: size, signatures and checksums. Pure."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Mapping
from typing import Final

from fileserver.gateway.s3 import checksums
from fileserver.gateway.s3.aws_chunked import ChunkDecoder
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.signatures import CONTENT_SHA256, ChunkVerifier
from fileserver.model.attributes.checksums import ALGORITHMS, Hash
from fileserver.model.s3.signing import UNSIGNED_PAYLOAD

_SIGNED_CHUNKS: Final = ("STREAMING-AWS4-HMAC-SHA256-PAYLOAD", "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER")
_UNSIGNED_CHUNKS: Final = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
_SIGNIFICANT: Final = ("x-amz-", "content-", "if-", "digest", "repr-digest")
"""The beginnings of trailers that may be a checksum or a condition. These are verified or refused."""
_MD5_BYTES: Final = 16
_is_sha256: Final = re.compile(r"[0-9a-fA-F]{64}").fullmatch
_is_size: Final = re.compile(r"[0-9]{1,20}").fullmatch


class BodyVerifier:
    """Takes a body in pieces. Its methods raise S3Error. Trust no content until `finish` has returned."""

    def __init__(
        self, headers: Mapping[str, str], chunks: ChunkVerifier | None, size_max: int, *, with_checksum: bool = True
    ) -> None:
        """Check the headers. Without ``with_checksum``, a checksum in them isn't that of the body."""
        self._decoder: ChunkDecoder | None = None
        self._sha256: Hash | None = None
        self._stated_sha256: Final = headers.get(CONTENT_SHA256, UNSIGNED_PAYLOAD)
        self._choose_encoding(self._stated_sha256, headers, chunks)
        self.size = 0
        """How much content there has been so far."""
        self.is_chunked: Final = self._decoder is not None
        self.stated_size: Final = _stated_size(headers, is_chunked=self.is_chunked)
        self._size_max: Final = size_max
        check_size(self.stated_size or 0, size_max)
        self._md5: Final = hashlib.md5(usedforsecurity=False)
        self._stated_md5: Final = headers.get("content-md5")
        if self._stated_md5 is not None and len(checksums.from_base64(self._stated_md5)) != _MD5_BYTES:
            raise S3Error("InvalidDigest", f"Content-MD5 must be {_MD5_BYTES} bytes in Base64.")
        self._trailer: Final = _announced_trailer(headers)
        if self._trailer and not with_checksum:
            raise S3Error("InvalidRequest", "Send the checksum of the object in a header, not in a trailer.")
        self._algorithm, self._stated_digest = self._stated_checksum(headers) if with_checksum else ("", b"")
        self._checksum = ALGORITHMS[self._algorithm]() if self._algorithm else None
        self._is_stated: Final = bool(self._algorithm)

    def ensure_checksum(self, algorithm: str) -> str:
        """Compute this checksum unless the client sends one, and return the algorithm in use. Call it before `feed`."""
        if self._checksum is None:
            self._algorithm = algorithm
            self._checksum = ALGORITHMS[algorithm]()
        return self._algorithm

    def feed(self, data: bytes) -> bytes:
        """Decode and hash the next piece of the body, and return its content."""
        content = self.decode(data)
        self.hash(content)
        return content

    def decode(self, data: bytes) -> bytes:
        """Return the content in the next piece of the body. It has to be hashed before `finish`."""
        content = data if self._decoder is None else self._decoder.feed(data)
        self.size += len(content)
        check_size(self.size, self._size_max)
        if self.stated_size is not None and self.size > self.stated_size:
            raise self._wrong_size()
        return content

    def hash(self, *pieces: bytes | bytearray) -> None:
        """Hash the next pieces of content. This may run in a thread while later ones are decoded."""
        for each in filter(None, (self._md5, self._sha256, self._checksum)):
            for piece in pieces:
                each.update(piece)

    def finish(self, http_trailers: Mapping[str, str] | None = None) -> tuple[bytes, tuple[str, str] | None]:
        """Check the whole body. Return its MD5, and the algorithm and value of its checksum if it has one."""
        trailers = {} if self._decoder is None else self._decoder.finish()
        if http_trailers:
            for name, value in http_trailers.items():
                if name.startswith(_SIGNIFICANT) and trailers.setdefault(name, value) != value:
                    raise S3Error("MalformedTrailerError", f"The trailer {name} was sent twice, with different values.")
        if self.stated_size not in (None, self.size):
            raise self._wrong_size()
        announced = [self._trailer] if self._trailer else []
        if [*trailers] != announced:
            raise S3Error(
                "MalformedTrailerError", "The body must end with the trailer that x-amz-trailer names, and no other."
            )
        if self._sha256 is not None and self._sha256.digest().hex() != self._stated_sha256.lower():
            raise S3Error(
                "XAmzContentSHA256Mismatch",
                f"The content doesn't match {CONTENT_SHA256}.",
                ClientComputedContentSHA256=self._stated_sha256,
                S3ComputedContentSHA256=self._sha256.digest().hex(),
            )
        md5 = self._md5.digest()
        if self._stated_md5 is not None and checksums.from_base64(self._stated_md5) != md5:
            why = "The content doesn't match Content-MD5."
            raise S3Error("BadDigest", why, ExpectedDigest=self._stated_md5, CalculatedDigest=checksums.encode(md5))
        if self._checksum is None:
            return md5, None
        digest = self._checksum.digest()
        stated_digest = self._stated_digest
        if self._trailer:
            stated_digest = checksums.decode(self._algorithm, trailers[self._trailer])
        if self._is_stated and digest != stated_digest:
            raise S3Error("BadDigest", f"The content doesn't match its {self._algorithm.upper()} checksum.")
        return md5, (self._algorithm, checksums.encode(digest))

    def _choose_encoding(self, stated: str, headers: Mapping[str, str], chunks: ChunkVerifier | None) -> None:
        if _is_sha256(stated):
            self._sha256 = hashlib.sha256()
        elif stated in _SIGNED_CHUNKS:
            self._decoder = ChunkDecoder(chunks)
        elif stated not in (UNSIGNED_PAYLOAD, _UNSIGNED_CHUNKS):
            known = ", ".join((UNSIGNED_PAYLOAD, _UNSIGNED_CHUNKS, *_SIGNED_CHUNKS))
            why = f"{CONTENT_SHA256} must be a hexadecimal SHA-256, or one of {known}."
            raise S3Error("InvalidArgument", why, ArgumentName=CONTENT_SHA256, ArgumentValue=stated)
        elif stated == _UNSIGNED_CHUNKS or (
            "x-amz-decoded-content-length" in headers and "aws-chunked" in headers.get("content-encoding", "")
        ):
            self._decoder = ChunkDecoder(None)

    def _stated_checksum(self, headers: Mapping[str, str]) -> tuple[str, bytes]:
        """Return the algorithm, if there is a checksum, and the digest, unless that comes in the trailer."""
        algorithm = ""
        digest = b""
        if in_header := checksums.checksum_in(headers):
            algorithm, value = in_header
            digest = checksums.decode(algorithm, value)
        if self._trailer:
            in_trailer = checksums.checksum_in({self._trailer: ""})
            if in_header or not in_trailer:
                raise S3Error("InvalidRequest", "x-amz-trailer must name the request's only checksum.")
            algorithm, _ = in_trailer
        named = headers.get("x-amz-sdk-checksum-algorithm")
        if named is not None and checksums.algorithm_named(named) != algorithm:
            raise S3Error("InvalidRequest", f"x-amz-sdk-checksum-algorithm is {named}, but there is no such checksum.")
        return algorithm, digest

    def _wrong_size(self) -> S3Error:
        return S3Error("IncompleteBody", f"The content doesn't have the {self.stated_size} bytes that were announced.")


def check_size(size: int, size_max: int) -> None:
    """Raise S3Error if content is too large."""
    if size > size_max:
        why = f"The content is larger than {size_max} bytes."
        raise S3Error("EntityTooLarge", why, ProposedSize=size, MaxSizeAllowed=size_max)


def _announced_trailer(headers: Mapping[str, str]) -> str:
    """Return the trailer with the checksum, as Amazon's header or HTTP's own names it; empty if there is none."""
    if "x-amz-trailer" in headers or "trailer" not in headers:
        return headers.get("x-amz-trailer", "").strip().lower()
    names = (each.strip() for each in headers["trailer"].lower().split(","))
    return next((each for each in names if each.startswith(checksums.HEADER_PREFIX)), "")


def _stated_size(headers: Mapping[str, str], *, is_chunked: bool) -> int | None:
    name = "x-amz-decoded-content-length" if is_chunked or "content-length" not in headers else "content-length"
    text = headers.get(name)
    if text is not None and not _is_size(text):
        raise S3Error("InvalidArgument", f"{name} must be a whole number.", ArgumentName=name, ArgumentValue=text)
    return None if text is None else int(text)
