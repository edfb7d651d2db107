"""Encodes requests and decodes responses of the S3 port, without signatures, since there are no users. Pure."""

from __future__ import annotations

import hashlib
import re
from typing import Final

import h11

from lab.linearizability.history import (
    ABSENT,
    ConditionFailed,
    DeleteObject,
    Done,
    GetObject,
    Got,
    NotFound,
    Outcome,
    PutObject,
    Refused,
    S3Action,
    digest_of,
)
from lab.replies import BadReply

_METHODS: Final = {PutObject: "PUT", DeleteObject: "DELETE", GetObject: "GET"}
_find_code: Final = re.compile(rb"<Code>(\w+)</Code>").search


class S3Wire:
    """Encodes requests and decodes responses. It remembers the ETag of each content, for conditions."""

    def __init__(self) -> None:
        self._etags: dict[str, bytes] = {}

    def encode(self, file: str, action: S3Action) -> list[h11.Event]:
        """Return a request. A digest in its condition must come from an earlier response."""
        body = action.contents if isinstance(action, PutObject) else b""
        headers = [(b"Host", b"localhost"), (b"Content-Length", b"%d" % len(body))]
        if action.expected == ABSENT:
            headers.append((b"If-None-Match", b"*"))
        elif action.expected is not None:
            headers.append((b"If-Match", self._etags[action.expected]))
        head = h11.Request(method=_METHODS[type(action)], target=f"/{file}", headers=headers)
        return [head, h11.Data(body), h11.EndOfMessage()]

    def outcome_of(self, action: S3Action, head: h11.Response, body: bytes) -> Outcome | None:
        """Return the outcome of a request according to the response; None if it is unknown.

        Raises:
            BadReply: the response doesn't fit the request, or the same content had another ETag before.
        """
        etag = dict(head.headers).get(b"etag", b"")
        error = _find_code(body)
        match head.status_code, error[1] if error else None, action:
            case 200, _, GetObject() if etag:
                self._note_etag(body, etag)
                return Got(digest_of(body))
            case 200, None, PutObject(content) if etag == b'"%b"' % hashlib.md5(content).hexdigest().encode():
                self._note_etag(content, etag)
                return Done()
            case 204, _, DeleteObject():
                return Done()
            case 404, b"NoSuchKey", _:
                return NotFound()
            case 412, b"PreconditionFailed", _:
                return ConditionFailed()
            case (409, b"ConditionalRequestConflict", _) | (503, b"SlowDown", _):
                return Refused()
            case (500, b"InternalError", _) | (503, b"ServiceUnavailable", _):
                return None
        raise BadReply(f"{head.status_code} with ETag {etag!r} and {body[:300]!r} in reply to {action}")

    def _note_etag(self, content: bytes, etag: bytes) -> None:
        """Remember an ETag. Every content is written only once, so all servers must always give it the same one."""
        known = self._etags.setdefault(digest_of(content), etag)
        if known != etag:
            raise BadReply(f"{content[:40]!r} has the ETag {etag!r}, but had {known!r}")
