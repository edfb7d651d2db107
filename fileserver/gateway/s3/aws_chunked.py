"""Decodes ``aws-chunked``, the framing in which clients send signed chunks and trailing checksums. Pure."""

from __future__ import annotations

import re
from hashlib import sha256
from typing import Final

from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.signatures import ChunkVerifier

_LINE_BYTES_MAX: Final = 256
_TRAILER_LINES_MAX: Final = 8
_TRAILER_SIGNATURE: Final = "x-amz-trailer-signature"
_CHUNK_HEAD: Final = re.compile(r"([0-9a-fA-F]{1,16})(?:;chunk-signature=(\w*))?\r")


class ChunkDecoder:
    """Takes a body in pieces of any size. Its methods raise S3Error. Trust no content until `finish` has returned."""

    def __init__(self, verifier: ChunkVerifier | None) -> None:
        """Without a ``verifier``, signatures are skipped."""
        self._verifier: Final = verifier
        self._line = b""
        self._left_bytes = 0
        self._is_in_chunk = False
        self._signature = ""
        self._hash = sha256()
        self._trailer_lines: list[str] | None = None  # None until the last chunk.

    def feed(self, data: bytes) -> bytes:
        """Return the content in the next piece of the body."""
        pieces = []
        at = 0
        while at < len(data):
            if self._left_bytes:
                piece = data[at : at + self._left_bytes]
                pieces.append(piece)
                at += len(piece)
                self._left_bytes -= len(piece)
                if self._verifier is not None:
                    self._hash.update(piece)
                continue
            end = data.find(b"\n", at)
            self._line += data[at:] if end < 0 else data[at:end]
            if len(self._line) > _LINE_BYTES_MAX:
                raise _malformed("a line is too long")
            if end < 0:
                break
            line = self._line
            self._line = b""
            at = end + 1
            self._take_line(line.decode("latin-1"))
        return b"".join(pieces)

    def finish(self) -> dict[str, str]:
        """Check that the body is complete, and return its trailers by lower-case name."""
        if self._trailer_lines is None or self._line:
            raise _malformed("it ends too early")
        fields = [line.partition(":") for line in self._trailer_lines if line.strip()]
        trailers = {name.strip().lower(): value.strip() for name, colon, value in fields if colon}
        if len(trailers) != len(fields):
            raise S3Error("MalformedTrailerError", "Each trailer must be name:value, and can be sent only once.")
        signature = trailers.pop(_TRAILER_SIGNATURE, "")
        if trailers and self._verifier is not None:
            self._verifier.verify_trailer(trailers, signature)
        return trailers

    def _take_line(self, line: str) -> None:
        if self._trailer_lines is not None:
            self._trailer_lines.append(line)
            if len(self._trailer_lines) > _TRAILER_LINES_MAX:
                raise S3Error("MalformedTrailerError", "Too many lines follow the last chunk.")
        elif self._is_in_chunk:
            if line != "\r":
                raise _malformed("a chunk is longer than its size says")
            self._end_chunk()
        elif head := _CHUNK_HEAD.fullmatch(line):
            self._left_bytes = int(head[1], 16)
            self._signature = head[2] or ""
            self._is_in_chunk = True
            if not self._left_bytes:
                self._end_chunk()
                self._trailer_lines = []
        else:
            raise _malformed("expected the size of a chunk")

    def _end_chunk(self) -> None:
        self._is_in_chunk = False
        if self._verifier is not None:
            self._verifier.verify_chunk(self._hash.hexdigest(), self._signature)
            self._hash = sha256()


def _malformed(why: str) -> S3Error:
    return S3Error("IncompleteBody", f"The body isn't valid aws-chunked: {why}.")
