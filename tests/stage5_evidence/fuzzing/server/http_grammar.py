"""The requests of the HTTP port."""

from __future__ import annotations

import json
from base64 import b64encode
from typing import Final
from urllib.parse import quote_from_bytes

from fileserver.gateway.rest import request_rules
from tests.stage5_evidence.fuzzing.server import templates
from tests.stage5_evidence.fuzzing.server.templates import NUMBERS, WORDS, Field, Flood, Grammar, Template


def in_url(field: Field) -> Field:
    """Return a field with percent-encoded values, and some that are encoded badly."""

    def quoted(value: bytes) -> bytes:
        return value if value == templates.RECENT else quote_from_bytes(value).encode()

    return Field([*map(quoted, field.usual)], [*map(quoted, field.extreme), b"%", b"%zz", b"\xff", b"a&a", b"a#"])


_LISTS: Final = (b"," * 30_000, b" " * 30_000 + b"x", b'"1", ' * 6000, b'"' * 30_000, b"a=b;" * 7000)
"""Header values that a careless parser takes quadratic time for."""
TEXTS: Final = (*WORDS, *_LISTS)
_HOSTS: Final = (*TEXTS, b"[", b"[::1", b"[x]:1", b"a@b", *(b"localhost:" + number for number in NUMBERS))
HTTP_DATES: Final = (
    *(b"Thu, 01 Jan %b 00:00:00 GMT" % year for year in (b"0000", b"0001", b"1969", b"9999", b"9" * 400)),
    *(
        b"Thu, 31 Feb 2026 25:61:61 GMT",
        b"Thu, 01 Jan 2026 00:00:00 +" + b"9" * 30,
        b"1 Jan 1 1.1",
        b"",
        b"\xff",
        *_LISTS,
    ),
)
_CREDENTIALS: Final = [*((word, b"annas-token") for word in WORDS), *((b"anna", word) for word in WORDS)]
_EXTREME_TIMES: Final = (b"9" * 12 + b"w", b"1m15d", b"0001-01-01T00:00:00+23:59", b"9999-12-31T23:59:59-23:59", b"@0")
FIELDS: Final = {
    "name": in_url(templates.NAME),
    "prefix": in_url(templates.PREFIX),
    "version": in_url(templates.VERSION),
    "number": in_url(templates.NUMBER),
    "seconds": in_url(templates.SECONDS),
    "size": templates.CONTENT_SIZE,
    "content": templates.CONTENT,
    "raw_number": templates.NUMBER,
    "raw_seconds": templates.SECONDS,
    "expiry": Field((b"keep", b"60"), (*NUMBERS, b"KEEP", b"keep,keep", b"kee")),
    "amount": in_url(Field((b"1", b"-3"), (*NUMBERS, b"-9223372036854775808", b"+", b"0" * 30_000))),
    "when": in_url(Field((b"1", b"1h30m", b"2026-05-04T09:00:00Z"), (*NUMBERS, *_EXTREME_TIMES, *HTTP_DATES))),
    "raw_version": templates.VERSION,
    "text": Field((b"anna",), TEXTS),
    "method": Field((b"GET", b"HEAD"), (b"PUT", b"POST", b"PATCH", b"DELETE", b"OPTIONS", b"CONNECT", b"x" * 5000)),
    "path": Field(
        (
            *(b"/", b"/health", b"/livez", b"/readyz", b"/status", b"/metrics", b"/cluster", b"/session", b"/files"),
            *(b"/admin", b"/rights", b"/sizes", b"/sizes?prefix=a/"),
        ),
        (b"/openapi.json", b"*", b"", b"//", b"//[", b"http://[", b"/page/x/..", b"/%73tatus", b"/status%0A"),
    ),
    "http": Field((b"HTTP/1.1", b"HTTP/1.0"), (b"", b"HTTP/2.0", b"HTTP/0.9", b"HTTP/1.11")),
    "tags": Field(
        (b"*", b'"1", W/"2"', b'"1-gzip"'),
        (*TEXTS, b'"*"', b'""', b'"1%bx"' % (b"-gzip" * 6000), *(b'"%b"' % number for number in NUMBERS)),
    ),
    "range": Field((b"bytes=0-1", b"bytes=-2", b"bytes=0-1,3-4"), [b"bytes=" + each for each in _LISTS]),
    "date": Field((b"Thu, 01 Jan 2026 00:00:00 GMT",), HTTP_DATES),
    "destination": Field(
        (b"/files/a/2", b"http://localhost/files/b/", b"/files/?name=a/3"),
        (
            *_LISTS,
            b"",
            b"/",
            b"/files",
            b"/files/",
            b"/files/?name=",
            b"/files/?name=a&name=b",
            b"//[",
            b"http://[/files/a",
        ),
    ),
    "overwrite": Field((b"T", b"F"), (b"", b"t", b"\xff", *_LISTS)),
    "encoding": Field((b"gzip", b"identity"), (*TEXTS, b"aws-chunked")),
    "ruled_header": Field((b"Range",), [name.encode() for name in sorted(request_rules.HEADERS)]),
    "transfer": Field((b"MOVE", b"COPY"), ()),
    "host": Field((b"localhost", b"127.0.0.1:80"), _HOSTS),
    "origin": Field((b"http://localhost", b"null"), [b"http://" + host for host in _HOSTS]),
    "authorization": Field(
        (b"Bearer anna.annas-token",),
        (
            *(b"Basic " + b64encode(b"%b:%b" % each) for each in _CREDENTIALS),
            *(b"Basic", b"Basic \xff", b"Bearer", b"Bearer .", b"Bearer \xff.\xff", b"Digest x", *_LISTS),
        ),
    ),
    "cookie": Field((b64encode(b"anna:annas-token"),), TEXTS),
    "session_content": Field(
        (b'{"user": "anna", "token": "annas-token"}',),
        (
            *(json.dumps({"user": word.decode("utf-8", "surrogateescape"), "token": "t"}).encode() for word in WORDS),
            *(b"", b"null", b"[" * 4000, b"9" * 4000, b"\xff", b'{"user": 1, "token": []}', b" " * 5000),
        ),
    ),
    "permissions_content": Field(
        (b'{"read": ["a/"], "write": []}',),
        (
            *(b'{"read": ["%b"]}' % word for word in WORDS),
            b"",
            b"{}",
            b"[" * 4000,
            b'{"read": [[]]}',
            b'{"\\ud800": 1}',
        ),
    ),
    "steps_content": Field(
        (b'{"steps": [{"do": "incr", "path": "a/counter"}, {"do": "copy", "path": "a/1", "to": "a/2"}]}',),
        (
            *(b'{"steps": [{"do": "write", "path": "%b", "text": "%b"}]}' % (word, word) for word in WORDS),
            *(b'{"steps": [{"do": "create", "path": "%b", "base64": "AA=="}]}' % word for word in WORDS),
            *(b'{"steps": [{"do": "touch", "path": "a/1", "expires_in": %b}]}' % number for number in NUMBERS),
            *(b"", b"null", b"[" * 4000, b'{"steps": [%b{}]}' % (b"{}," * 30_000)),
        ),
    ),
    "chunk_size": Field((b"1",), (*NUMBERS, b"f" * 16, b"1;" + b"x" * 30_000)),
}


def _request(line: str, *headers: str, body: str = "") -> str:
    """Return a template. Its ``Host`` header comes last; others can be inserted before it."""
    has_length = any(header.startswith("Transfer-Encoding") for header in headers) or not body
    lines = [f"{line} HTTP/1.1", *headers, *([] if has_length else ["Content-Length: {size}"]), "Host: localhost"]
    return "\r\n".join([*lines, "Connection: close", "", body])


_CHUNKED: Final = "Transfer-Encoding: chunked"
_REQUESTS: Final = (
    _request("{method} {path}"),
    _request("{method} /files/{name}"),
    _request("GET /files/a/1?version={version}"),
    _request("GET /files/a/large", "Range: bytes={raw_number}-{raw_number}"),
    _request("GET /files/a/1", "Range: bytes=-{raw_number}"),
    _request("GET /files/a/1", "Range: {range}", "If-Range: {tags}"),
    _request("GET /files/a/1", "If-None-Match: {tags}"),
    _request("PUT /files/{name}?expires_in={seconds}", body="{content}"),
    _request("PUT /files/a/1", "If-Match: {tags}", "Client-Name: {text}", "Content-Length: 0"),
    _request("PUT /files/a/1", "If-None-Match: {tags}", "Content-Type: {text}", "Content-Length: 0"),
    _request("PUT /files/a/2", "Expect: 100-continue", body="{content}"),
    _request("PUT /files/a/2", _CHUNKED, body="{chunk_size}\r\nx\r\n0\r\nTrailer: {text}\r\n\r\n"),
    _request("POST /files/{name}?append", body="{content}"),
    _request("PUT /files/{name}?expires_in={expiry}", "Expires-In: {expiry}", body="{content}"),
    _request("POST /files/{name}?incr={amount}&expires_in={expiry}"),
    _request("POST /files/a/counter?incr={amount}"),
    _request("POST /files/a/counter?incr={amount}", "If-Match: {tags}"),
    _request("{method} /files/a/1", "Expires-In: {expiry}"),
    _request("PATCH /files/{name}", "Expires-In: {raw_seconds}"),
    _request("DELETE /files/{name}"),
    _request("PUT /files/a/1", "Content-Encoding: {encoding}", body="{content}"),
    _request("POST /files/a/1?append={amount}", "Content-Encoding: {encoding}", body="{content}"),
    _request("{method} /files/a/1", "{ruled_header}: {text}"),
    _request("{method} /files/a/1", "Range: {range}", "If-Range: {tags}", "If-Modified-Since: {date}"),
    _request("GET /log/{number}", "If-Match: {tags}"),
    _request("{method} {path}", "Authorization: AWS {text}"),
    _request("PATCH /files/a/1?expires_in=60", _CHUNKED, body="{chunk_size}\r\n\r\n"),
    _request("POST /transaction", body="{steps_content}"),
    _request("POST /files/{name}?append", "Idempotency-Key: {text}", body="{content}"),
    _request("{method} /files/{name}", "Idempotency-Key: {text}", "If-Match: {tags}"),
    _request("DELETE /files/a/1", 'If-Match: "{raw_version}"'),
    _request("GET /files?prefix={prefix}&after={name}&limit={number}"),
    _request("GET /files?prefix={prefix}&delimiter=/&after={name}"),
    _request("{method} /files?prefix={prefix}&format=zip"),
    _request("DELETE /files?prefix={prefix}"),
    _request("{transfer} /files/{name}", "Destination: /files/{name}"),
    _request("{transfer} /files/a/1", "Destination: {destination}", "Overwrite: {overwrite}", "If-Match: {tags}"),
    _request("MOVE /files/{prefix}/", "Destination: /files/b/"),
    _request("MOVE /files/a/", "Destination: /files/{prefix}", "Overwrite: {overwrite}"),
    _request("GET /files/a/1", "If-Modified-Since: {date}", "If-Unmodified-Since: {date}"),
    _request("GET /log?from={version}&to={version}&prefix={prefix}&client={name}"),
    _request("GET /log/{version}"),
    _request("POST /undo?prefix={prefix}&since={when}&skip_changed=true"),
    _request("POST /undo?prefix={name}&since={version}&until={when}&by={name}", "Idempotency-Key: {text}"),
    _request("POST /undo?prefix=a/&since={when}&only_deletes={amount}"),
    _request("{method} /replaced?path={name}"),
    _request("GET /watch?prefix={prefix}&after={version}&pause={number}&latest={number}"),
    _request("GET /watch", "Last-Event-ID: {raw_version}"),
    _request("GET /set?key={name}&val={name}"),
    _request("GET /get?key={name}"),
    _request("GET /delete?key={name}"),
    _request("GET /status?{name}={name}"),
    _request("{method} /users"),
    _request("{method} /users/{name}"),
    _request("PUT /users/{name}", body="{permissions_content}"),
    _request("POST /users/{name}/revoke"),
    _request("{method} /buckets"),
    _request("PUT /buckets/{name}"),
    _request("{method} /buckets/{name}"),
    _request("GET /buckets/a?usage&days={number}"),
    _request("PATCH /buckets/{name}?expiry_days={number}"),
    _request("PATCH /buckets/{name}?public={name}"),
    _request("PATCH /buckets/a?expiry_days={number}"),
    _request("PATCH /buckets/{name}?quota_bytes={number}"),
    _request("GET /files/a/1?download={amount}"),
    _request("{method} /admin?without_users"),
    _request("{method} /s3-settings"),
    _request("POST /s3-key?user={name}&keep_old_seconds={number}"),
    _request("GET /left-behind?from={prefix}/&to={prefix}/"),
    _request("GET /room?sizes={number}x{number},1x1"),
    _request("POST /session", body="{session_content}"),
    _request("DELETE /session"),
    _request("GET /files/a/1", "Authorization: {authorization}"),
    # The name of the cookie is the hash of the share.
    _request("GET /session", "Cookie: quintet-3ba3f5f43b92={cookie}", "Page-Share: " + "a" * 32),
    _request("GET /files/a/1", "Origin: {origin}"),
    _request("GET /", "Sec-Fetch-Site: {text}", "X-Forwarded-Proto: {text}", "X-Forwarded-Host: {host}"),
    _request("OPTIONS /files/a/1", "Origin: http://localhost", "Access-Control-Request-Method: {text}"),
    _request("GET /", "Upgrade: websocket", "Connection: upgrade"),
    "{method} /files/a/1 {http}\r\nHost: {host}\r\nConnection: close\r\n\r\n",
)
_CHUNK: Final = b"10000\r\n%b\r\n" % bytes(0x10000)
GRAMMAR: Final = Grammar(
    "http",
    [Template(text, FIELDS) for text in _REQUESTS],
    (
        Flood(b"GET /", b"x"),
        Flood(b"GET / HTTP/1.1\r\n", b"Header: value\r\n"),
        Flood(_request("PUT /files/a/1", _CHUNKED).encode(), _CHUNK),
        Flood(_request("POST /session", _CHUNKED, "Content-Length: 1").encode(), _CHUNK),
        Flood(_request("GET /watch", "Content-Length: 2000000000").encode(), b"x"),
        Flood(b"", b"GET /files?format=zip HTTP/1.1\r\nHost: localhost\r\n\r\n", 100_000),
        Flood(b"", b"GET /files/a/large HTTP/1.1\r\nHost: localhost\r\n\r\n", 100_000),
    ),
)
