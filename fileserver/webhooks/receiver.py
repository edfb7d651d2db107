"""Post JSON to one URL with httpcore, on Trio. Messages never contain the URL, which may be a secret.

httpcore knows no proxy variables, redirects or cookies, and a webhook wants none. Its pool isn't used either, because
that closes an idle connection only when another request begins or ends. Until then, the connection occupies a
single-threaded receiver, and the requests on all others time out.
"""

from __future__ import annotations

import os
import re
import socket
import ssl
import time
from collections import deque
from contextlib import suppress
from email.utils import mktime_tz, parsedate_tz
from typing import Any, Final

import httpcore2 as httpcore
import trio

from fileserver.webhooks.endpoint import Endpoint

REPLY_SECONDS = 30.0
IDLE_SECONDS = 2.0
"""Firewalls silently drop idle connections, and one of them can occupy a simple server."""
_BODY_SECONDS: Final = 1.0
"""How long to wait for the rest of a reply, which is only read to reuse the connection."""
_FAILURES: Final = (httpcore.NetworkError, httpcore.ProtocolError, httpcore.ConnectionNotAvailable)
_NOT_TLS: Final = frozenset({"WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG"})
_CLIENT_CERTIFICATE: Final = "a client certificate, which notify can't send: let it check --auth-file instead"


class DeliveryError(Exception):
    """The receiver hasn't accepted an event."""


class OverloadError(DeliveryError):
    """The receiver can't keep up: it has answered 429 or 503, or not in time."""

    def __init__(self, text: str, pause_seconds: float = 0.0) -> None:
        super().__init__(text)
        self.pause_seconds: Final = pause_seconds
        """What its ``Retry-After`` asks for."""


class _Stream(httpcore.AsyncNetworkStream):
    """Holds a request back until its reply is awaited, and then sends it in one piece."""

    def __init__(self, inner: httpcore.AsyncNetworkStream) -> None:
        self.unsent = b""
        self._inner: Final = inner
        self._socket: Final = inner.get_extra_info("socket")

    async def write(self, buffer: bytes, timeout: float | None = None) -> None:  # noqa: ASYNC109 - httpcore's interface
        self.unsent += buffer

    async def read(self, max_bytes: int, timeout: float | None = None) -> bytes:  # noqa: ASYNC109
        if self.unsent:
            request, self.unsent = self.unsent, b""
            with suppress(httpcore.WriteError):  # An early reply, or a TLS alert, tells more than this error.
                await self._inner.write(request)
        elif hasattr(socket, "TCP_QUICKACK"):  # Simple servers send their body only once their head is acknowledged.
            with suppress(OSError):
                self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        return await self._inner.read(max_bytes)

    async def aclose(self) -> None:
        self._socket.close()  # A TLS shutdown could hang.

    def get_extra_info(self, info: str) -> Any:
        return self._inner.get_extra_info(info)


class _Connection:
    def __init__(self, origin: httpcore.Origin, stream: httpcore.AsyncNetworkStream) -> None:
        self._stream: Final = _Stream(stream)
        self.http: Final = httpcore.AsyncHTTP11Connection(origin, self._stream)
        self.used_at = 0.0

    async def ask(self, request: httpcore.Request) -> httpcore.Response:
        """Return the head of the reply."""
        response = await self.http.handle_async_request(request)
        if self._stream.unsent:
            await self.http.aclose()
            raise httpcore.RemoteProtocolError("surplus bytes after the previous reply look like another one")
        return response

    async def finish(self, response: httpcore.Response) -> None:
        """Discard the body, so that the connection is either idle or closed."""
        with trio.move_on_after(_BODY_SECONDS), suppress(*_FAILURES):
            async for _ in response.aiter_stream():
                pass
        await response.aclose()
        if response.status == 204 and _announces_body(response):  # Such a body would spoil the next reply.
            await self.http.aclose()
        self.used_at = trio.current_time()


class Receiver:
    """An HTTP endpoint, with a connection for each concurrent request."""

    def __init__(self, endpoint: Endpoint) -> None:
        url = endpoint.url
        scheme = b"https" if url.is_https else b"http"
        self.endpoint: Final = endpoint
        self._url: Final = httpcore.URL(scheme=scheme, host=url.host, port=url.port, target=url.target)
        self._idle: Final = deque[_Connection]()
        """The most recently used one is last."""

    async def post(self, body: bytes) -> None:
        """Deliver one event. Raises DeliveryError."""
        try:
            _require_success(await self._exchange(self._request(body)))
        except DeliveryError:
            self.endpoint.reload()
            raise

    async def close_idle_connections(self) -> None:
        """Close the connections that have become idle, until cancelled, and then all that are."""
        try:
            while True:
                await trio.sleep(IDLE_SECONDS / 2)
                while self._idle and trio.current_time() > self._idle[0].used_at + IDLE_SECONDS:
                    await self._idle.popleft().http.aclose()
        finally:
            while self._idle:
                await self._idle.pop().http.aclose()

    def _request(self, body: bytes) -> httpcore.Request:
        headers = {
            "Host": self.endpoint.url.authority,
            "User-Agent": "quintet-notify",
            "Content-Type": "application/json",
            "Content-Length": str(len(body)),
        }
        if self.endpoint.authorization:
            headers["Authorization"] = self.endpoint.authorization
        return httpcore.Request("POST", self._url, headers=[*headers.items()], content=body)

    async def _exchange(self, request: httpcore.Request) -> httpcore.Response:
        try:
            with trio.fail_after(REPLY_SECONDS):
                connection, response = await self._ask(request)
        except trio.TooSlowError:
            raise OverloadError(f"no reply within {REPLY_SECONDS:g} s") from None
        except _FAILURES as error:
            raise DeliveryError(_explain(error, is_https=self.endpoint.url.is_https)) from None
        await connection.finish(response)
        if connection.http.is_idle() and response.status // 100 == 2:
            self._idle.append(connection)
        else:  # A new connection may reach a healthier server.
            await connection.http.aclose()
        return response

    async def _ask(self, request: httpcore.Request) -> tuple[_Connection, httpcore.Response]:
        if self._idle:
            connection = self._idle.pop()
            with suppress(*_FAILURES):  # The receiver may have closed an idle connection, which is no failure.
                return connection, await connection.ask(request)
        connection = await self._connect()
        return connection, await connection.ask(request)

    async def _connect(self) -> _Connection:
        """Trio tries the host's next address whenever one has been silent for a quarter of a second."""
        url = self.endpoint.url
        stream = await httpcore.TrioBackend().connect_tcp(url.host, url.port)
        if self.endpoint.tls is not None:
            stream = await stream.start_tls(self.endpoint.tls, url.host.removesuffix("."))
        return _Connection(self._url.origin, stream)


def _headers_of(response: httpcore.Response) -> dict[bytes, str]:
    return {name.lower(): value.decode("latin-1") for name, value in response.headers}


def _announces_body(response: httpcore.Response) -> bool:
    headers = _headers_of(response)
    return headers.get(b"content-length", "0") != "0" or b"transfer-encoding" in headers


def _requested_pause(response: httpcore.Response) -> float:
    """Return the seconds that ``Retry-After`` asks for, or 0. A date counts by the receiver's own clock."""
    headers = _headers_of(response)
    value = headers.get(b"retry-after", "")
    if re.fullmatch(r"[0-9]+(\.[0-9]+)?", value):  # Some rate limiters send fractions.
        return float(value)
    now = _timestamp_of(headers.get(b"date", "")) or time.time()
    return max((_timestamp_of(value) or now) - now, 0)


def _timestamp_of(date: str) -> float | None:
    with suppress(ValueError, OverflowError):
        if parts := parsedate_tz(date):
            return float(mktime_tz(parts))
    return None


def _root_cause(error: BaseException) -> BaseException:
    if isinstance(error, BaseExceptionGroup):  # There is one for each address.
        return _root_cause(error.exceptions[0])
    return _root_cause(error.__cause__) if error.__cause__ else error


def _explain(error: Exception, *, is_https: bool) -> str:
    cause = _root_cause(error)
    match cause:
        case ssl.SSLCertVerificationError():
            return f"its certificate isn't trusted ({cause.verify_message}): check --to-ca"
        case ssl.SSLError(reason="TLSV13_ALERT_CERTIFICATE_REQUIRED"):
            return f"it demands {_CLIENT_CERTIFICATE}"
        case ssl.SSLError() if cause.reason in _NOT_TLS:
            return f"TLS failed ({cause.reason}): check that this port serves HTTPS"
        case ssl.SSLError() if cause.reason and "EOF" not in cause.reason:
            return f"TLS failed ({cause.reason}): check its log, and whether it demands {_CLIENT_CERTIFICATE}"
        case socket.gaierror():
            return f"its name can't be resolved: {cause.strerror}"
        case OSError(errno=int(number)) if not isinstance(cause, ssl.SSLError | ConnectionResetError | BrokenPipeError):
            return os.strerror(number)
    if is_https:
        return f"it sent no valid HTTP reply: check its log, the port, and whether it demands {_CLIENT_CERTIFICATE}"
    return "it sent no valid HTTP reply: check its log, the port, and http or https"


def _require_success(response: httpcore.Response) -> None:
    status = response.status
    text = f"it answered {status} {response.extensions['reason_phrase'][:100].decode('latin-1')}".strip()
    match status // 100:
        case 2:
            return
        case 3:
            raise DeliveryError(f"{text}, but redirects aren't followed: give --to the final URL")
        case 4 if status in (401, 403):
            raise DeliveryError(f"{text}: check --auth-file")
        case 4 | 5 if status in (429, 503):
            pause_seconds = _requested_pause(response)
            raise OverloadError(f"{text}, and asks for a pause" if pause_seconds else text, pause_seconds)
    raise DeliveryError(text)
