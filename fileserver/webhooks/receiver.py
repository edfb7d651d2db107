"""Post JSON to one URL, over a connection that is kept open. Messages never contain the URL, which may be a secret."""

from __future__ import annotations

import socket
import ssl
import time
from base64 import b64encode
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import quote, unquote_to_bytes, urlsplit

import attrs
import h11

from fileserver.client.options import read_secret

REPLY_SECONDS = 30.0
_BODY_SECONDS: Final = 1.0
"""How long to wait for the rest of a reply, which is only read to reuse the connection."""
_PORTS: Final = {"http": 80, "https": 443}
_BAD_URL: Final = "--to needs a URL such as https://host/path or http://host:9000/path"
_SAFE_IN_TARGET: Final = "/?%:@!$&'()*+,;=[]"


class DeliveryError(Exception):
    """The receiver hasn't accepted an event."""


@attrs.frozen
class Url:
    """The parts of a receiver's URL."""

    is_https: bool
    host: str
    port: int
    authority: str
    """The host, with the port if the URL has one."""
    target: str = attrs.field(repr=False)
    authorization: str = attrs.field(repr=False)

    @classmethod
    def parse(cls, text: str) -> Url:
        """Raise ValueError unless this is an absolute URL for HTTP."""
        try:
            parts = urlsplit(text.strip())
            host = (parts.hostname or "").encode("idna").decode()
            port = _PORTS[parts.scheme] if parts.port is None else parts.port
            target = quote(parts.path or "/", _SAFE_IN_TARGET)
            if parts.query:
                target += f"?{quote(parts.query, _SAFE_IN_TARGET)}"
        except (ValueError, KeyError):
            raise ValueError(_BAD_URL) from None
        if parts.scheme not in _PORTS or not port or " " in host or not (host and host.isprintable()):
            raise ValueError(_BAD_URL)
        authority = f"[{host}]" if ":" in host else host
        if parts.port:
            authority += f":{port}"
        authorization = ""
        if parts.username is not None:
            credentials = unquote_to_bytes(f"{parts.username}:{parts.password or ''}")
            authorization = f"Basic {b64encode(credentials).decode()}"
        return cls(parts.scheme == "https", host, port, authority, target, authorization)


def read_authorization(path: Path) -> str:
    """Return the header for the content of ``--auth-file``. Raises ValueError."""
    try:
        text = read_secret(str(path))
    except ValueError as error:
        raise ValueError(f"--auth-file: {error}") from None
    if not (text and text.isascii() and text.isprintable()):
        raise ValueError(f"--auth-file: {path} needs one line of ASCII: a token, or a scheme and its credentials")
    if text.lower().startswith("authorization:"):
        raise ValueError(f"--auth-file: remove `Authorization:` from {path}, which needs only the header's value")
    return text if " " in text else f"Bearer {text}"


def _tls_context(ca_file: Path | None) -> ssl.SSLContext:
    try:
        context = ssl.create_default_context(cafile=ca_file)
    except ssl.SSLError:
        raise ValueError(f"--to-ca: {ca_file} contains no certificate in PEM format") from None
    except OSError as error:
        raise ValueError(f"--to-ca: {ca_file}: {error.strerror}") from None
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # Python 3.13 would refuse home-made CAs that curl accepts.
    return context


class Receiver:
    """An HTTP endpoint. `http.client` doesn't fit: its timeout never ends a reply that trickles in."""

    def __init__(self, url: Url, auth_file: Path | None = None, ca_file: Path | None = None) -> None:
        """Read the files. Raises ValueError."""
        if ca_file and not url.is_https:
            raise ValueError("--to-ca needs a URL that begins with https://")
        self.url: Final = url
        self._auth_file: Final = auth_file
        self._ca_file: Final = ca_file
        self._socket: socket.socket | None = None
        self._http = h11.Connection(h11.CLIENT)
        self._read_files()

    def _read_files(self) -> None:
        self._authorization = read_authorization(self._auth_file) if self._auth_file else self.url.authorization
        self._tls = _tls_context(self._ca_file) if self.url.is_https else None

    def post(self, body: bytes) -> None:
        """Deliver one event. Raises DeliveryError."""
        try:
            _require_success(self._exchange(body))
        except DeliveryError:
            self.close()
            with suppress(ValueError):  # The token or the CA may have been rotated.
                self._read_files()
            raise

    def close(self) -> None:
        """Close the connection, if there is one."""
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def _exchange(self, body: bytes) -> h11.Response:
        deadline = time.monotonic() + REPLY_SECONDS
        try:
            if self._socket is not None:
                # The receiver may have closed an idle connection, which is no failure.
                with suppress(ConnectionError, ssl.SSLError, h11.RemoteProtocolError):
                    return self._request(self._socket, body, deadline)
                self.close()
            return self._request(self._connect(deadline), body, deadline)
        except TimeoutError:
            raise DeliveryError(f"no reply within {REPLY_SECONDS:g} s") from None
        except ssl.SSLCertVerificationError as error:
            raise DeliveryError(f"its certificate isn't trusted ({error.verify_message}): check --to-ca") from None
        except ssl.SSLError as error:
            raise DeliveryError(f"TLS failed ({error.reason}): check that this port serves HTTPS") from None
        except h11.RemoteProtocolError:
            raise DeliveryError("it sent no valid HTTP reply: check its log, the port, and http or https") from None
        except OSError as error:
            raise DeliveryError(error.strerror or str(error)) from None

    def _connect(self, deadline: float) -> socket.socket:
        self._socket = socket.create_connection((self.url.host, self.url.port), _remaining(deadline))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self._tls is not None:
            self._socket.settimeout(_remaining(deadline))
            self._socket = self._tls.wrap_socket(self._socket, server_hostname=self.url.host)
        self._http = h11.Connection(h11.CLIENT)
        return self._socket

    def _request(self, stream: socket.socket, body: bytes, deadline: float) -> h11.Response:
        headers = [
            ("Host", self.url.authority),
            ("User-Agent", "quintet-notify"),
            ("Content-Type", "application/json"),
            ("Content-Length", str(len(body))),
        ]
        if self._authorization:
            headers.append(("Authorization", self._authorization))
        head = h11.Request(method="POST", target=self.url.target, headers=headers)
        stream.settimeout(_remaining(deadline))
        stream.sendall(b"".join(self._http.send(each) or b"" for each in (head, h11.Data(body), h11.EndOfMessage())))
        if hasattr(socket, "TCP_QUICKACK"):  # Simple servers send their body only once their head is acknowledged.
            stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        response = self._next_event(stream, deadline)
        while not isinstance(response, h11.Response):  # Skip interim replies, such as 102.
            response = self._next_event(stream, deadline)
        self._finish(stream)
        return response

    def _finish(self, stream: socket.socket) -> None:
        """Prepare the connection for the next request, or close it."""
        deadline = time.monotonic() + _BODY_SECONDS
        try:
            while not isinstance(self._next_event(stream, deadline), h11.EndOfMessage):
                pass
            self._http.start_next_cycle()
        except (OSError, h11.ProtocolError):
            self.close()
        if self._http.trailing_data[0]:  # Extra bytes could pass for the reply to the next event.
            self.close()

    def _next_event(self, stream: socket.socket, deadline: float) -> object:
        while (event := self._http.next_event()) is h11.NEED_DATA:
            stream.settimeout(_remaining(deadline))
            self._http.receive_data(stream.recv(1 << 16))
        return event


def _remaining(deadline: float) -> float:
    seconds = deadline - time.monotonic()
    if seconds <= 0:
        raise TimeoutError
    return seconds


def _require_success(response: h11.Response) -> None:
    status = response.status_code
    text = f"it answered {status} {response.reason[:100].decode('latin-1')}".strip()
    match status // 100:
        case 2:
            return
        case 3:
            raise DeliveryError(f"{text}, but redirects aren't followed: give --to the final URL")
        case 4 if status in (401, 403):
            raise DeliveryError(f"{text}: check --auth-file")
    raise DeliveryError(text)
