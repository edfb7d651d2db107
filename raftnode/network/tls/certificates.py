"""TLS contexts made of certificate files, for servers and clients.

An ``SSLContext`` can learn new authorities, but never forget one. So after a change of the files a new context takes
the place of the old one (:class:`ReplaceableContext`). Existing connections go on with the old one.
"""

from __future__ import annotations

import os
import ssl
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final, NoReturn, Self, TypeVar

from raftnode.network.tls.files import CertificateError, TlsContents, TlsFiles

_Connection = TypeVar("_Connection", ssl.SSLSocket, ssl.SSLObject)

_BEGIN: Final = "-----BEGIN CERTIFICATE-----"
_OPEN_FILES: Final = Path("/proc/self/fd")
UNTRUSTED: Final = frozenset({2, 18, 19, 20, 21})
"""OpenSSL's codes for self-signed certificates, and for those whose issuer isn't known."""
_REFUSALS: Final = {
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": "it requires a client certificate",
    "SSLV3_ALERT_HANDSHAKE_FAILURE": "it requires a client certificate, or has no cipher in common with us",
    "TLSV1_ALERT_UNKNOWN_CA": "it doesn't trust the authority of our certificate",
    "TLSV1_ALERT_DECRYPT_ERROR": "it can't verify the signature of our certificate",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "it says that our certificate has expired",
    "SSLV3_ALERT_UNSUPPORTED_CERTIFICATE": "it refuses our certificate, which may lack clientAuth or serverAuth",
    "SSLV3_ALERT_BAD_CERTIFICATE": "it refuses our certificate",
    "SSLV3_ALERT_CERTIFICATE_UNKNOWN": "it refuses our certificate",
}
"""The alerts with which the other side rejects our certificate, by OpenSSL's name of the error."""
_REASONS: Final = {
    "WRONG_VERSION_NUMBER": "it doesn't use TLS on this port",
    "HTTP_REQUEST": "it doesn't use TLS, but HTTP",
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "it has sent no certificate",
    **_REFUSALS,
}
"""What the other side has done, by OpenSSL's name of the error."""
_MISMATCHES: Final = frozenset({"KEY_VALUES_MISMATCH", "KEY_TYPE_MISMATCH", "NO_CERTIFICATE_ASSIGNED"})
_WEAKNESSES: Final = {
    "EE_KEY_TOO_SMALL": "its key is too short",
    "CA_KEY_TOO_SMALL": "the key of an authority is too short",
    "CA_MD_TOO_WEAK": "it is signed with a weak hash such as SHA-1",
}


def server_context(files: TlsFiles | TlsContents, client_cert: ssl.VerifyMode = ssl.CERT_NONE) -> ssl.SSLContext:
    """Return a context for accepting connections. Raises CertificateError."""
    context = _context(ssl.PROTOCOL_TLS_SERVER, files)
    context.num_tickets = 0  # Clients keep their connections.
    context.verify_mode = client_cert
    return context


def client_context(files: TlsFiles | TlsContents) -> ssl.SSLContext:
    """Return a context for connecting to servers, whose certificates must name their hosts. Raises CertificateError."""
    return _context(ssl.PROTOCOL_TLS_CLIENT, files)


def _context(protocol: int, source: TlsFiles | TlsContents) -> ssl.SSLContext:
    contents = source.read() if isinstance(source, TlsFiles) else source
    # The curves stay OpenSSL's: in TLS 1.2 they also restrict the keys of certificates.
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # An authority needn't be a root, as for curl and Go.
    if contents.files.cert is not None:
        _load_identity(context, contents)
    if contents.files.ca is not None:
        try:
            trust(context, contents.ca)
        except ssl.SSLError as error:
            why = _damage(contents.ca) or "has no certificates in PEM format"
            raise CertificateError("ca", f"{contents.files.ca} {why}") from error
    elif protocol == ssl.PROTOCOL_TLS_CLIENT:
        context.load_default_certs(ssl.Purpose.SERVER_AUTH)
    return context


def trust(context: ssl.SSLContext, pem: str) -> None:
    """Make a context trust the certificates in the text of a PEM file. Raises SSLError."""
    with _as_file(pem) as path:
        context.load_verify_locations(path)


def _load_identity(context: ssl.SSLContext, contents: TlsContents) -> None:
    files = contents.files

    def refuse() -> NoReturn:  # OpenSSL would ask for the passphrase at the terminal.
        why = f"{files.key or files.cert} has a passphrase, which nobody could enter when a server starts"
        raise CertificateError("key", why)

    try:
        with _as_file(contents.cert) as cert, _as_file(contents.key or contents.cert) as key:
            context.load_cert_chain(cert, key, refuse)
    except ssl.SSLError as error:
        raise _unusable(contents, error) from error


@contextmanager
def _as_file(text: str) -> Iterator[str]:
    """Provide a path with this text, since :mod:`ssl` loads keys only from files. On Linux it stays in memory."""
    if hasattr(os, "memfd_create") and _OPEN_FILES.is_dir():
        with open(os.memfd_create("pem"), "wb") as file:
            file.write(text.encode("ascii"))
            file.flush()
            yield str(_OPEN_FILES / str(file.fileno()))
    else:
        import tempfile  # noqa: PLC0415 - it takes time, and Linux doesn't need it

        with tempfile.TemporaryDirectory() as directory:  # Windows can't open a temporary file a second time.
            path = Path(directory, "pem")
            path.write_text(text, encoding="ascii")
            yield str(path)


def _unusable(contents: TlsContents, error: ssl.SSLError) -> CertificateError:
    """Find out which of two files OpenSSL's error is about: for most mistakes it only says "PEM lib"."""
    cert = contents.files.cert
    key = contents.files.key or contents.files.cert
    if error.reason in _MISMATCHES:
        return CertificateError("key", f"{key} isn't the key of the certificate in {cert}, which must come first there")
    if error.reason in _WEAKNESSES:
        return CertificateError("cert", f"{cert} isn't secure: {_WEAKNESSES[error.reason]}; have a new one issued")
    if "CERTIFICATE-----" not in contents.cert:
        return CertificateError("cert", f"{cert} has no certificate in PEM format")
    if damage := _damage(contents.cert):
        return CertificateError("cert", f"{cert} {damage}")
    if "PRIVATE KEY-----" in (contents.key or contents.cert):
        return CertificateError("key", f"{key} has a damaged private key: copy the file again")
    return CertificateError("key", f"{key} has no private key in PEM format")


def _damage(pem: str) -> str:
    """Say which certificate of a PEM file can't be parsed; empty if all can."""
    blocks = pem.split(_BEGIN)[1:]
    for number, block in enumerate(blocks, start=1):
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=_BEGIN + block.split("-----BEGIN")[0])
        except ssl.SSLError:
            return f"is damaged: certificate {number} of {len(blocks)} is truncated or corrupt; copy the file again"
    return ""


class ReplaceableContext(ssl.SSLContext):
    """A context that delegates to another, which can be replaced at any time.

    It has only what Trio, asyncio and this project use of a context.
    """

    def __new__(cls, *_: object) -> Self:
        """Make an empty context; see :meth:`__init__`."""
        return super().__new__(cls, ssl.PROTOCOL_TLS_SERVER)

    def __init__(self, current: ssl.SSLContext) -> None:
        self.current = current
        """The context for new connections."""

    def wrap_socket(self, *arguments: Any, **options: Any) -> ssl.SSLSocket:
        """Begin a connection; see :meth:`ssl.SSLContext.wrap_socket`."""
        context = self.current
        return _keeping_alive(context, context.wrap_socket(*arguments, **options))

    def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
        """Begin a connection; see :meth:`ssl.SSLContext.wrap_bio`."""
        context = self.current
        return _keeping_alive(context, context.wrap_bio(*arguments, **options))


def _keeping_alive(context: ssl.SSLContext, connection: _Connection) -> _Connection:
    """Return a connection that references its first context for as long as it lives.

    An SNI callback that switches contexts makes :mod:`ssl` release the first one. OpenSSL still has a raw pointer to
    it, and calls its callback again if the client has to repeat its hello. If a renewal has dropped the last reference
    by then, that is a use after free (CVE-2026-19445).
    """
    vars(connection)["first_context"] = context
    return connection


class RenewedContext(ReplaceableContext):
    """A context that follows its files: new connections use what the files had when they could last be loaded."""

    def __init__(self, files: TlsFiles, make: Callable[[TlsFiles], ssl.SSLContext]) -> None:
        """Read the files. ``make`` is `server_context` or `client_context`. Raises CertificateError."""
        self._files: Final = files
        self._make: Final = make
        self._stamp = files.stamp()
        super().__init__(make(files))

    def renew(self) -> None:
        """Read the files again if they have changed.

        If they can't be used, the context stays as it was. The next call tries again, since the process may only have
        had too many files open.
        """
        if (stamp := self._files.stamp()) != self._stamp:
            with suppress(CertificateError, OSError):
                self.current = self._make(self._files)
                self._stamp = stamp


class AlertingObject(ssl.SSLObject):
    """A TLS connection that tells the other side why its handshake failed, under Trio.

    Trio closes the socket without sending the alert that OpenSSL has prepared. So this first pretends to need more
    input, which makes Trio send it, and fails at the next step.
    """

    _failure: ssl.SSLError | None = None

    def do_handshake(self) -> None:
        """See :meth:`ssl.SSLObject.do_handshake`."""
        if self._failure is not None:
            raise self._failure
        try:
            super().do_handshake()
        except (ssl.SSLWantReadError, ssl.SSLEOFError):
            raise
        except ssl.SSLError as error:
            self._failure = error.with_traceback(None)
            raise ssl.SSLWantReadError from None


def is_refusal(error: OSError) -> bool:
    """Return whether the other side has rejected our certificate, or the lack of one."""
    return isinstance(error, ssl.SSLError) and getattr(error, "reason", None) in _REFUSALS


def explain(error: OSError) -> str:
    """Say in a few words why a connection with TLS failed; "it" is the other side."""
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code in UNTRUSTED:
            return "its certificate isn't signed by a trusted authority"
        return f"its certificate isn't valid: {error.verify_message.rstrip('.')}"
    if isinstance(error, ssl.SSLEOFError | ssl.SSLZeroReturnError):
        return "it closed the connection during the TLS handshake"
    if isinstance(error, ssl.SSLError):
        return _REASONS.get(error.reason or "", f"TLS failed: {error.reason or error}")
    return error.strerror or str(error)
