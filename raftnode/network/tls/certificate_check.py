"""Try a server's certificate files in handshakes with itself, in memory, before anyone depends on them."""

from __future__ import annotations

import ssl
from contextlib import suppress
from enum import Enum, auto
from typing import Any, Final, NamedTuple

import attrs

from raftnode.network.tls.certificates import UNTRUSTED, client_context, server_context, trust
from raftnode.network.tls.files import CertificateError, TlsContents
from raftnode.network.tls.names import certified_name

IGNORE_DATES: Final = 0x200000
"""``X509_V_FLAG_NO_CHECK_TIME``, which the :mod:`ssl` module has no name for."""
_BAD_SIGNATURE: Final = 7
_WRONG_PURPOSE: Final = 26
_ROUND_TRIPS_MAX: Final = 4


class Check(Enum):
    """Something that a certificate can fail although it loads. Not every port needs all of them."""

    AUTHORITY = auto()
    """It comes from an authority in ``ca``."""
    CLIENT_ROLE = auto()
    """The server can use it to connect to others."""
    HOST = auto()
    """It names the server's host."""
    DATES = auto()
    """It is valid now, and so are its authorities."""


class Validity(NamedTuple):
    """When a certificate is valid, in seconds since 1970."""

    begins_at: float
    expires_at: float


@attrs.frozen(slots=True)
class CertificateCheck:
    """What handshakes have shown about a server's certificate files."""

    contents: TlsContents
    failures: dict[Check, CertificateError]
    """The checks that failed, the most basic one first."""
    chain: list[Validity]
    """The dates of the certificate and its authorities."""
    authorities: list[Validity]
    """The dates of the authorities in ``ca``, whether or not they have signed this certificate."""


def try_certificate(contents: TlsContents, host: str | None) -> CertificateCheck:
    """Use the files as a server at ``host`` and as its client. Raises CertificateError if no client would accept them.

    Each handshake verifies one more thing than the first, so a failure has one cause.
    """
    cert = contents.files.cert
    ca = contents.files.ca
    server = server_context(contents)
    pinning = _verifier(contents.cert)
    try:
        certificate = _handshake(pinning, server)
    except ssl.SSLError as error:
        raise CertificateError("cert", f"{cert} isn't for servers: {_why(error, 'serverAuth')}") from error

    failures: dict[Check, CertificateError] = {}
    trusting = pinning
    if ca is not None:
        try:
            by_authority = _verifier(contents.ca)
            _handshake(by_authority, server)
            trusting = by_authority
        except ssl.SSLError as error:
            failures[Check.AUTHORITY] = _untrusted(contents, error)
    try:
        demanding = server_context(contents, ssl.CERT_REQUIRED)
        demanding.verify_flags |= IGNORE_DATES
        if trusting is pinning:
            trust(demanding, contents.cert)
        client = client_context(contents)
        client.check_hostname = False
        client.verify_mode = ssl.CERT_NONE
        _handshake(client, demanding)
    except ssl.SSLError as error:
        why = f"{cert} can't be used to connect to other servers: {_why(error, 'clientAuth')}"
        failures[Check.CLIENT_ROLE] = CertificateError("cert", why)
    try:
        pinning.check_hostname = host is not None
        _handshake(pinning, server, host)
    except ssl.SSLError:
        why = f"{cert} isn't valid for this server's host, {host}: get a certificate that names it"
        failures[Check.HOST] = CertificateError("cert", why)
    try:
        trusting.check_hostname = False
        trusting.verify_flags &= ~ssl.VerifyFlags(IGNORE_DATES)
        _handshake(trusting, server)
    except ssl.SSLError as error:
        why = f"{cert} or one of its authorities isn't valid at this time: {_why(error)}"
        failures[Check.DATES] = CertificateError("cert", why)

    known = _authorities(contents.ca)
    chain = _signers({**_authorities(contents.cert), **known}, certificate, server)
    return CertificateCheck(
        contents, failures, [_validity(certificate), *_validities(chain)], _validities([*known.values()])
    )


def _verifier(pem: str) -> ssl.SSLContext:
    """Return a client's context that trusts these certificates, and ignores names and dates."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN | IGNORE_DATES
    trust(context, pem)
    return context


def _handshake(client: ssl.SSLContext, server: ssl.SSLContext, host: str | None = None) -> dict[str, Any]:
    """Connect two contexts, and return the server's certificate. Raises the SSLError of the side that objects."""
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
    connecting = client.wrap_bio(to_client, to_server, server_hostname=host and certified_name(host))
    accepting = server.wrap_bio(to_server, to_client, server_side=True)
    for side in (connecting, accepting) * _ROUND_TRIPS_MAX:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    return dict(connecting.getpeercert() or {})


def _why(error: ssl.SSLError, usage: str = "") -> str:
    if not isinstance(error, ssl.SSLCertVerificationError):
        return f"the handshake fails with {error.reason}; use an RSA, P-256, P-384, P-521 or Ed25519 key"
    if error.verify_code == _WRONG_PURPOSE and usage:
        return f"it and its authorities must allow {usage} (extendedKeyUsage) and signatures (keyUsage)"
    return error.verify_message


def _untrusted(contents: TlsContents, error: ssl.SSLError) -> CertificateError:
    cert = contents.files.cert
    ca = contents.files.ca
    if getattr(error, "verify_code", None) in {*UNTRUSTED, _BAD_SIGNATURE}:
        advice = "add that authority, or append the intermediate ones to the certificate"
        return CertificateError("ca", f"{ca} has no authority that has signed {cert}: {advice}")
    return CertificateError("ca", f"{ca} doesn't verify {cert}: {_why(error, 'serverAuth')}")


def _authorities(pem: str) -> dict[bytes, dict[str, Any]]:
    """Return the certificates of the authorities in a PEM file, by their binary form."""
    if not pem:
        return {}
    context = _verifier(pem)
    return dict(zip(context.get_ca_certs(binary_form=True), context.get_ca_certs(), strict=True))


def _signers(
    authorities: dict[bytes, dict[str, Any]], certificate: dict[str, Any], server: ssl.SSLContext
) -> list[dict[str, Any]]:
    """Return the authorities in the chain of a server's certificate.

    Names aren't enough to tell: an authority and its successor often have the same one.
    """
    issuers = {each["issuer"] for each in authorities.values() if each["issuer"] != each["subject"]}
    found = []
    for der, authority in authorities.items():
        if authority["subject"] in {certificate["issuer"], *issuers}:
            with suppress(ssl.SSLError):
                _handshake(_verifier(ssl.DER_cert_to_PEM_cert(der)), server)
                found.append(authority)
    return found


def _validities(authorities: list[dict[str, Any]]) -> list[Validity]:
    """Return when each authority is valid. If one has several certificates, the last to expire counts."""
    by_expiry = sorted(authorities, key=lambda each: _validity(each).expires_at)
    return [*{each["subject"]: _validity(each) for each in by_expiry}.values()]


def _validity(certificate: dict[str, Any]) -> Validity:
    return Validity(*(int(ssl.cert_time_to_seconds(certificate[key])) for key in ("notBefore", "notAfter")))
