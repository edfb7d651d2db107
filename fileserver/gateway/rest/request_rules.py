"""Which operations take which headers, and a body. The others refuse them, so a new route is strict by default.

An operation is a method and a route, such as ``PUT /files/*``. Each handler names its own query parameters.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import Final, NamedTuple

from fileserver.gateway.http.messages import Request
from fileserver.gateway.rest import digests, encodings
from fileserver.gateway.rest.arguments import path_of_url, refuse_body
from fileserver.host.http.errors import Problem
from fileserver.model.attributes.checksums import ALGORITHMS


class _Rule(NamedTuple):
    advice: str
    operations: tuple[str, ...] = ()
    """The operations that honour the header. A method alone stands for all of its routes."""
    harmless_value: str | None = None
    """Asks for what happens anyway."""
    correct_header: str | None = None
    """Says the same, so a request that has both loses nothing."""


_READS: Final = ("GET", "HEAD")
"""Reads may ignore a range or a cache's validator, since their status then says that the response is complete."""
_CHANGING_GETS: Final = ("GET /set", "GET /delete")
_PUT: Final = "PUT /files/*"
_PUT_USER: Final = "PUT /users/*"
_EDITS: Final = (_PUT, "GET /set", "POST /files/*", "PATCH /files/*")
_TRANSFERS: Final = ("MOVE /files/*", "COPY /files/*")
_ON_ONE_FILE: Final = (
    *_EDITS,
    *_TRANSFERS,
    *("GET /files/*", "HEAD /files/*", "DELETE /files/*", "GET /delete", "POST /revert/*"),
)
_WITH_EXPIRY: Final = (*_EDITS, "POST /share/*", "POST /locks/*", "PATCH /locks/*")
_WITH_BODY: Final = frozenset((_PUT, _PUT_USER, "POST /files/*", "POST /transaction", "POST /locks/*", "POST /session"))
_WITH_PLACEHOLDER: Final = ("DELETE", "MOVE", "COPY")
_PLACEHOLDERS: Final = (b"{}", b"null", b'""')
"""What JSON clients send if their caller passes no data."""
_PLACEHOLDER_BYTES_MAX: Final = max(map(len, _PLACEHOLDERS))
_METHOD_OVERRIDES: Final = ("x-http-method-override", "x-http-method", "x-method-override")

_NO_CONTENT: Final = "this request takes no content; put its parameters into the URL"
_ONE_FILE: Final = "conditions are for /files/<path>, whereas a transaction takes check steps, and a lock its token"
_WHOLE_FILE: Final = "a part of a file can't be changed, but POST with ?append adds to its end"
_RULES: Final = {
    "expires-in": _Rule("use PATCH /files/<path> to set an expiry", _WITH_EXPIRY),
    "if-match": _Rule(_ONE_FILE, (*_ON_ONE_FILE, _PUT_USER)),
    "if-unmodified-since": _Rule(_ONE_FILE, _ON_ONE_FILE),
    "if-none-match": _Rule(_ONE_FILE, (*_READS, *_ON_ONE_FILE, _PUT_USER)),
    # Some clients add this header to every request to defeat caches, and RFC 9110 says that a change must ignore it.
    "if-modified-since": _Rule(_ONE_FILE, (*_READS, *_ON_ONE_FILE), harmless_value="0"),
    "if-range": _Rule("changes take If-Match", _READS),
    "etag": _Rule("send the ETag in If-Match", _READS, correct_header="if-match"),
    "range": _Rule(_WHOLE_FILE, _READS),
    "content-range": _Rule(_WHOLE_FILE, _READS),
    "file-mode": _Rule("only PUT sets a mode", (*_READS, _PUT, "DELETE")),
    "keep-attributes": _Rule("only PUT replaces attributes", (*_READS, _PUT, "DELETE"), harmless_value="true"),
    "destination": _Rule("use MOVE or COPY", (*_READS, *_TRANSFERS)),
    "overwrite": _Rule("If-None-Match: * protects an existing file", (*_READS, *_TRANSFERS), harmless_value="t"),
    "depth": _Rule("a change of a folder includes all its files", _READS, harmless_value="infinity"),
    **dict.fromkeys(("if", "lock-token"), _Rule("use If-Match, or /locks/<path>")),
    **dict.fromkeys(_METHOD_OVERRIDES, _Rule("use that method itself")),
}
_S3_FEATURES: Final = (
    *("acl", "copy-source", "server-side-encryption", "tagging"),
    *("object-lock-mode", "object-lock-retain-until-date", "object-lock-legal-hold"),
    *(f"checksum-{algorithm}" for algorithm in ALGORITHMS),
)
_RULES.update({f"x-amz-{feature}": _Rule("send this request to the S3 port") for feature in _S3_FEATURES})
_MISSPELLINGS: Final = {
    "expires-in": ("expire-in", "expires-after"),
    "idempotency-key": ("idempotent-key", "idempotence-key"),
    "if-match": ("if-matches",),
    "if-none-match": ("if-not-match", "if-non-match", "if-no-match"),
    "if-unmodified-since": ("if-not-modified-since",),
    "content-encoding": (),
    "file-mode": (),
    "keep-attributes": (),
}
_RULES.update(
    (wrong, _Rule(f"the header's name is {right.title()}", correct_header=right))
    for right, others in _MISSPELLINGS.items()
    for wrong in (*others, f"x-{right}", right.replace("-", "_"), right.replace("-", ""))
)
HEADERS: Final = frozenset(_RULES)
"""Only requests with one of these need `check_headers`."""


def check_headers(request: Request, operation: str) -> None:
    """Raise Problem if the operation would ignore a header that changes the request's meaning."""
    for name in sorted(HEADERS.intersection(request.headers)):
        rule = _RULES[name]
        is_honoured = operation in rule.operations or request.method in rule.operations
        if not is_honoured and not _is_harmless(request, operation, name):
            placeholder = "<name>" if " /users/" in operation else "<path>"
            why = f"{operation.replace('*', placeholder)} doesn't take {name.title()}, so leave it out; {rule.advice}"
            raise Problem(HTTPStatus.BAD_REQUEST, why)


def _is_harmless(request: Request, operation: str, name: str) -> bool:
    """Return whether the request means the same without a header."""
    rule = _RULES[name]
    value = request.headers[name].lower()
    if value == rule.harmless_value or rule.correct_header in request.headers:
        return True
    if name in _METHOD_OVERRIDES:
        return value == request.method.lower()
    if name == "depth":
        is_folder = path_of_url(request).endswith("/")
        return operation in _ON_ONE_FILE and not is_folder
    is_read = request.method in _READS and operation not in _CHANGING_GETS
    return is_read and rule.correct_header == "idempotency-key"


def needs_body_check(request: Request, operation: str) -> bool:
    """Return whether `check_body` could refuse a request."""
    if encodings.NAME in request.headers:
        return operation != _PUT
    return _is_change_without_body(request, operation)


async def check_body(request: Request, operation: str) -> None:
    """Raise Problem if the operation would misread the body, or ignore it or its checksum."""
    await encodings.refuse_encoded_body(request)
    if _is_change_without_body(request, operation):
        if request.method in _WITH_PLACEHOLDER:
            await _skip_placeholder(request)
        else:
            await refuse_body(request, _NO_CONTENT)
        await digests.verify_empty(request)


async def _skip_placeholder(request: Request) -> None:
    """Raise Problem unless the body is empty or a placeholder."""
    body = b""
    while len(body) <= _PLACEHOLDER_BYTES_MAX and (piece := await request.receive()):
        body += piece
    if body and body not in _PLACEHOLDERS:
        raise Problem(HTTPStatus.BAD_REQUEST, _NO_CONTENT)


def _is_change_without_body(request: Request, operation: str) -> bool:
    if request.method in _READS:
        return operation in _CHANGING_GETS
    return operation not in _WITH_BODY
