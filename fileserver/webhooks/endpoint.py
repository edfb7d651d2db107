"""Where events go: a URL, with the credentials and the CA for it. Messages never contain the URL or a token."""

from __future__ import annotations

import ssl
from base64 import b64encode
from contextlib import suppress
from pathlib import Path
from typing import Final
from urllib.parse import quote, unquote_to_bytes, urlsplit

import attrs

from fileserver.client.options import read_secret
from fileserver.config.text_files import decode_text

_PORTS: Final = {"http": 80, "https": 443}
_BAD_URL: Final = "--to needs a URL such as https://host/path or http://host:9000/path"
_SAFE_IN_TARGET: Final = "/?%:@!$&'()*+,;=[]"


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
        text = text.strip()
        if len(text.splitlines()) > 1 or "\t" in text:  # `urlsplit` would silently join the pieces.
            raise ValueError("the URL contains a line break or a tab: give one URL, and nothing else")
        try:
            parts = urlsplit(text)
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


def read_ca(path: Path) -> str:
    """Return the content of ``--to-ca``. Raises ValueError."""
    try:
        text = decode_text(path.read_bytes())
    except UnicodeDecodeError:
        text = ""
    except OSError as error:
        raise ValueError(f"--to-ca: {path}: {error.strerror}") from None
    if "-----BEGIN CERTIFICATE-----" not in text:
        raise ValueError(f"--to-ca: {path} contains no certificate in PEM format")
    return text.encode("ascii", "ignore").decode()  # Bundles have names in comments, but `ssl` takes only ASCII.


def _tls_context(ca: str | None) -> ssl.SSLContext:
    """Trust what curl does, in every Python: an intermediate CA, and a home-made one that lacks extensions."""
    context = ssl.create_default_context(cadata=ca)
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


class Endpoint:
    """A URL, and the current content of ``--auth-file`` and ``--to-ca``."""

    def __init__(self, url: Url, auth_file: Path | None = None, ca_file: Path | None = None) -> None:
        """Read the files. Raises ValueError."""
        if ca_file and not url.is_https:
            raise ValueError("--to-ca needs a URL that begins with https://")
        self.url: Final = url
        self.authorization = read_authorization(auth_file) if auth_file else url.authorization
        self.tls = _tls_context(None) if url.is_https and not ca_file else None
        self._auth_file: Final = auth_file
        self._ca_file: Final = ca_file
        self._ca = ""
        if ca_file:
            self._load_ca(ca_file)

    def reload(self) -> None:
        """Adopt a rotated token or CA. A file that is unusable for now, or a pipe, keeps its previous content."""
        with suppress(ValueError, OSError):
            if self._auth_file and self._auth_file.is_file():
                self.authorization = read_authorization(self._auth_file)
        with suppress(ValueError, OSError):
            if self._ca_file and self._ca_file.is_file():
                self._load_ca(self._ca_file)

    def _load_ca(self, path: Path) -> None:
        ca = read_ca(path)
        if ca != self._ca:
            try:
                self.tls = _tls_context(ca)
            except ssl.SSLError:
                raise ValueError(f"--to-ca: {path} contains a damaged certificate") from None
            self._ca = ca
