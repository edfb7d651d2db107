"""How the result of a change becomes a response.

A handler chooses the `Outcome` before it makes its change. With an idempotency key, the cluster stores the outcome
together with the result, so that any server can build the same response again.
"""

from __future__ import annotations

import json
import zlib
from base64 import b64decode, b64encode
from enum import Enum
from http import HTTPStatus
from typing import Any, Final, NamedTuple, assert_never

from fileserver.client.session import Reply, expect
from fileserver.gateway.http import content_types
from fileserver.gateway.http.messages import Response
from fileserver.gateway.rest.responses import json_response
from fileserver.host.http.errors import Problem
from fileserver.protocol.reply_parser import Counted

_NUMBER: Final = b"#"
_COMPRESSED_JSON: Final = b"z"


class Shape(bytes, Enum):
    """The kinds of response. Servers of different releases read each other's, so a letter never changes its meaning."""

    VERSION = b"v"
    APPENDED = b"a"
    RENAMED = b"r"
    TOUCHED = b"e"
    """The detail is the file's version."""
    COUNTED = b"c"
    """The detail is the new number, if the result has only a version."""
    TRANSACTION = b"t"
    TOKEN = b"l"
    FILE_COUNT = b"f"
    FOLDER_MOVED = b"m"
    FILE_REVERTED = b"b"
    FOLDER_REVERTED = b"d"
    """The detail is the body, except for the number of changed files."""
    VERSION_COUNT = b"p"
    TOMBSTONE_PURGED = b"q"
    FIXED = b"x"
    """The detail has the headers and the body, if there are any."""


class Outcome(NamedTuple):
    """All that a response depends on, apart from the result of the change."""

    shape: Shape
    status: int
    detail: Any = None

    @classmethod
    def fixed(cls, response: Response) -> Outcome:
        """Return the outcome for a response that doesn't depend on the result."""
        assert isinstance(response.body, bytes), "only reads are streamed"
        if not response.headers and not response.body:
            return cls(Shape.FIXED, response.status)
        return cls(Shape.FIXED, response.status, (response.headers, response.body.decode()))

    def encode(self) -> bytes:
        """Return one word: the shape's letter, the status, and the detail if there is one."""
        word = b"%b%d" % (self.shape, self.status)
        if self.detail is None:
            return word
        if isinstance(self.detail, int):
            return b"%b%b%d" % (word, _NUMBER, self.detail)
        text = json.dumps(self.detail, ensure_ascii=False)
        return word + _COMPRESSED_JSON + b64encode(zlib.compress(text.encode()))

    @classmethod
    def decode(cls, word: bytes) -> Outcome:
        """Reverse `encode`."""
        letter = word[:1]
        status = word[1:4]
        form = word[4:5]
        encoded = word[5:]
        detail = None
        if form == _NUMBER:
            detail = int(encoded)
        elif form == _COMPRESSED_JSON:
            detail = json.loads(zlib.decompress(b64decode(encoded)))
        return cls(Shape(letter), int(status), detail)

    def response(self, reply: Reply) -> Response:
        """Return the response to a change that has succeeded with this reply. Raises Problem if it found nothing."""
        shape, status, detail = self
        match shape:
            case Shape.VERSION | Shape.FILE_REVERTED:
                return Response(status, _etag(reply))
            case Shape.APPENDED:  # OpenAPI describes one response for append and incr.
                return Response(status, _etag(reply) | {"Content-Type": content_types.TEXT})
            case Shape.RENAMED:  # The result is the transaction's last version, which deletes the source.
                return Response(status, _etag(expect(int, reply) - 1))
            case Shape.TOUCHED:
                return Response(status, _etag(detail))
            case Shape.COUNTED:
                counted = reply if isinstance(reply, Counted) else Counted(expect(int, reply), detail)
                headers = {"Content-Type": content_types.TEXT, "Cache-Control": "no-store"}
                return Response(status, _etag(counted.version) | headers, b"%d" % counted.number)
            case Shape.TRANSACTION:
                return json_response({"version": expect(int, reply)}, "no-store")
            case Shape.TOKEN:
                response = json_response({"token": expect(int, reply)}, "no-store")
                response.status = status
                return response
            case Shape.FOLDER_MOVED if reply == 0:
                raise Problem(HTTPStatus.NOT_FOUND, "there is no such folder")
            case Shape.FILE_COUNT | Shape.FOLDER_MOVED:
                return Response(status, {"File-Count": str(expect(int, reply))})
            case Shape.FOLDER_REVERTED:
                return json_response(detail | {"changed": expect(int, reply)}, "no-store")
            case Shape.TOMBSTONE_PURGED if reply == 0:
                raise Problem(HTTPStatus.NOT_FOUND, "there is no such file or version")
            case Shape.VERSION_COUNT | Shape.TOMBSTONE_PURGED:
                return Response(status, {"Version-Count": str(expect(int, reply))})
            case Shape.FIXED:
                headers, body = detail or ({}, "")
                return Response(status, dict(headers), body.encode())
            case _:
                assert_never(shape)


def _etag(version: Reply) -> dict[str, str]:
    return {"ETag": f'"{expect(int, version)}"'}
