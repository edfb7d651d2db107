"""Which operations take which headers, and a body. The others refuse them, so a new route is strict by default.

An operation is a method and a route, such as ``PUT /files/*``. Each handler names its own query parameters.

Proxies and libraries add headers to every request, whatever its method. So there is no rule for ``Range``,
``If-Range`` and ``If-Modified-Since``, which RFC 9110 tells a server to ignore wherever they don't apply.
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
    """The operations that honour the header, or may ignore it. A method alone stands for all of its routes."""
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
_WITH_BODY: Final = frozenset(
    (_PUT, _PUT_USER, "POST /files/*", "POST /transaction", "POST /locks/*", "POST /session", "POST /users/*/revoke")
)
_WITHOUT_PLACEHOLDER: Final = ("PATCH /files/*", "GET /set")
"""Their sender may mean even ``{}`` as the file's new content."""
PLACEHOLDERS: Final = (b"", b"{}", b"[]", b"null", b'""')
"""What JSON clients send if their caller passes no data. Some add a line break."""
_PLACEHOLDER_BYTES_MAX: Final = len(b"null\r\n")
_METHOD_OVERRIDES: Final = ("x-http-method-override", "x-http-method", "x-method-override")

_NO_CONTENT: Final = "this request takes no content; put its parameters into the URL"
_ONE_FILE: Final = "conditions are for /files/<path>, whereas a transaction takes check steps, and a lock its token"
_RULES: Final = {
    "expires-in": _Rule("use PATCH /files/<path> to set an expiry", _WITH_EXPIRY),
    "if-match": _Rule(_ONE_FILE, (*_ON_ONE_FILE, _PUT_USER, "PATCH /buckets/*", "GET /log/*", "HEAD /log/*")),
    # RFC 9110 says to ignore this next to If-Match, and wherever there is no date. Only a change can then do harm.
    "if-unmodified-since": _Rule(_ONE_FILE, (*_READS, *_ON_ONE_FILE), correct_header="if-match"),
    "if-none-match": _Rule(_ONE_FILE, (*_READS, *_ON_ONE_FILE, _PUT_USER)),
    "etag": _Rule("send the ETag in If-Match", _READS, correct_header="if-match"),
    "content-range": _Rule("a part of a file can't be changed, but POST with ?append adds to its end"),
    "file-mode": _Rule("only PUT sets a mode", (*_READS, _PUT, "DELETE")),
    "keep-attributes": _Rule("only PUT replaces attributes", (*_READS, _PUT, "DELETE"), harmless_value="true"),
    "destination": _Rule("use MOVE or COPY", (*_READS, *_TRANSFERS)),
    "overwrite": _Rule("If-None-Match: * protects an existing file", (*_READS, *_TRANSFERS), harmless_value="t"),
    "depth": _Rule("a change of a folder includes all its files", _READS, harmless_value="infinity"),
    **dict.fromkeys(("if", "lock-token"), _Rule("use If-Match, or /locks/<path>")),
    **dict.fromkeys(_METHOD_OVERRIDES, _Rule("use that method itself")),
}
_S3_FEATURES: Final = (
    *("copy-source", "server-side-encryption", "tagging"),
    *("object-lock-mode", "object-lock-retain-until-date", "object-lock-legal-hold"),
    *(f"checksum-{algorithm}" for algorithm in ALGORITHMS),
)
_ONLY_S3: Final = _Rule("send this request to the S3 port")
_RULES.update({f"x-amz-{feature}": _ONLY_S3 for feature in _S3_FEATURES})
_RULES["x-amz-acl"] = _ONLY_S3._replace(harmless_value="private")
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
    if name == "content-range":
        return operation not in _WITH_BODY
    if name == "depth":
        is_folder = path_of_url(request).endswith("/")
        return operation in _ON_ONE_FILE and not is_folder
    is_read = request.method in _READS and operation not in _CHANGING_GETS
    is_misspelt = rule.correct_header is not None
    return is_read and (is_misspelt or name.startswith("x-amz-"))


def needs_body_check(request: Request, operation: str) -> bool:
    """Return whether `check_body` could refuse a request."""
    if encodings.NAME in request.headers:
        return operation != _PUT
    return _is_change_without_body(request, operation)


async def check_body(request: Request, operation: str) -> None:
    """Raise Problem if the operation would misread the body, or ignore it or its checksum."""
    await encodings.refuse_encoded_body(request)
    if _is_change_without_body(request, operation):
        if operation in _WITHOUT_PLACEHOLDER:
            await refuse_body(request, _NO_CONTENT)
        placeholder = await _receive_placeholder(request)
        await digests.verify(placeholder, request)


async def _receive_placeholder(request: Request) -> bytes:
    """Return the body. Raises Problem unless it is empty or a placeholder."""
    body = b""
    while len(body) <= _PLACEHOLDER_BYTES_MAX and (piece := await request.receive()):
        body += piece
    if len(body) > _PLACEHOLDER_BYTES_MAX or body.rstrip() not in PLACEHOLDERS:
        raise Problem(HTTPStatus.BAD_REQUEST, _NO_CONTENT)
    return body


def _is_change_without_body(request: Request, operation: str) -> bool:
    if request.method in _READS:
        return operation in _CHANGING_GETS
    return operation not in _WITH_BODY
