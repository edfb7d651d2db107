"""How a client reaches its cluster: from its arguments, or from the environment variables of ``quintet-fs``."""

from __future__ import annotations

import os
import sys
from contextlib import nullcontext
from typing import TYPE_CHECKING, Final, NamedTuple

from fileserver.client.arguments import Seconds, ServerList, check_timeout, encode_client, parse_servers
from fileserver.client.session import Auth, BlockingDriver, PipeliningSession, Session, async_driver
from fileserver.config import Address
from fileserver.config.addresses import parse_hosts
from raftnode.network.tls.files import TlsFiles

if TYPE_CHECKING:
    from fileserver.client.drivers.encryption import Tls

DEFAULT_TIMEOUT_SECONDS: Final = 20.0
"""Longer than a server's own request_timeout, because its error says more than a timeout here."""
_SECRET_BYTES_MAX: Final = 1 << 16
"""A file may be endless."""


class ClientOptions(NamedTuple):
    """The checked arguments of a client."""

    servers: tuple[Address, ...]
    timeout_seconds: float = DEFAULT_TIMEOUT_SECONDS
    name: bytes = b""
    tls: Tls | None = None
    auth: Auth | None = None
    retry: bool = True

    @classmethod
    def checked(
        cls,
        servers: ServerList | None,
        timeout_seconds: Seconds,
        name: bytes | str,
        tls: Tls | None,
        auth: Auth | None,
        retry: bool,
    ) -> ClientOptions:
        """Check the arguments. Without ``servers``, those that are missing come from the environment.

        The other variables belong to the cluster in ``QUINTET_SERVERS``, so its token is never sent to other servers.
        """
        if servers is None:
            servers = _servers()
            name = name or os.fsencode(setting("client") or "")
            tls = tls or _tls()
            auth = auth or _auth()
        _check_tls(tls)
        author = encode_client(name) if name else b""
        return cls(parse_servers(servers), check_timeout(timeout_seconds), author, tls, auth, bool(retry))

    def blocking_session(self) -> Session:
        """Return a new session whose coroutines never suspend. `run` returns their results."""
        return Session(BlockingDriver(self.tls), self.servers, self.timeout_seconds, self.name, self.auth, self.retry)

    def async_session(self) -> Session:
        """Return a new session for Trio and asyncio."""
        driver = async_driver(self.tls)
        return PipeliningSession(driver, self.servers, self.timeout_seconds, self.name, self.auth, self.retry)


def variable_for(option: str) -> str:
    """Return the name of the environment variable for an option of ``quintet-fs``, such as ``token-file``."""
    return f"QUINTET_{option.upper().replace('-', '_')}"


def setting(option: str) -> str | None:
    """Return the value of an option's variable. An empty one counts as unset, as containers often pass those."""
    return os.environ.get(variable_for(option)) or None


def read_secret(file: str | None, variable: str | None = None) -> str | None:
    """Return the token or key in a file, or else in an option's variable. The file ``-`` is standard input.

    Raises ValueError if the file can't be read.
    """
    if file is None:
        text = setting(variable) if variable else None
        return None if text is None else bare_secret(text)
    from fileserver.config.text_files import decode_text  # noqa: PLC0415 - few programs need it

    if file == "-" and sys.stdin is None:
        raise ValueError("standard input is closed, or was needed for another secret")
    try:
        # In a container, /dev/stdin may belong to another user.
        with nullcontext(sys.stdin.buffer) if file == "-" else open(file, "rb") as stream:
            return bare_secret(decode_text(stream.read(_SECRET_BYTES_MAX)))
    except (OSError, UnicodeDecodeError) as error:
        raise ValueError(f"{file}: {getattr(error, 'strerror', None) or 'is not UTF-8 text'}") from error


def bare_secret(text: str) -> str:
    """Remove what editors and shells put around a secret: a byte order mark, spaces and line ends."""
    return text.removeprefix("\ufeff").strip()


def _check_tls(tls: object) -> None:
    # A context is recognized by its method, because importing `ssl` takes time, and gevent replaces its classes.
    if tls is None or isinstance(tls, TlsFiles) or hasattr(tls, "wrap_socket"):
        return
    raise TypeError(
        f"tls must be a TlsFiles, an ssl.SSLContext or None, not {type(tls).__name__}: "
        'pass TlsFiles(ca="ca.pem") with the CA certificate of the cluster'
    )


def _servers() -> tuple[Address, ...]:
    try:
        servers = parse_hosts(setting("servers") or "")
    except ValueError as error:
        raise ValueError(f"QUINTET_SERVERS: {error}") from None
    if not servers:
        raise ValueError("no servers are named: pass their addresses, or set QUINTET_SERVERS, e.g. to 127.0.0.1:8080")
    return servers


def _tls() -> TlsFiles | None:
    cert, key, ca = map(setting, ("cert", "key", "ca"))
    if key and not cert:
        raise ValueError("QUINTET_KEY needs QUINTET_CERT")
    return TlsFiles(cert, key, ca) if ca or cert else None


def _auth() -> Auth | None:
    if (user := setting("user")) is None:
        return None
    if not (token := read_secret(setting("token-file"), "token")):
        raise ValueError(f"the token of {user} is missing: set QUINTET_TOKEN or QUINTET_TOKEN_FILE")
    return user, token
