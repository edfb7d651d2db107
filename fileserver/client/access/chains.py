"""Find out which certificates of a chain have issued its first one."""

from __future__ import annotations

import warnings
from collections.abc import Iterable

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, padding, rsa
from cryptography.utils import CryptographyDeprecationWarning


def parse_chain(pem: str) -> list[x509.Certificate]:
    """Return the certificates in a PEM text. Raises ValueError if there are none, or one is malformed."""
    try:
        # The roots of GoDaddy and other CAs have the serial number 0, which the user can do nothing about.
        with warnings.catch_warnings(action="ignore", category=CryptographyDeprecationWarning):
            return x509.load_pem_x509_certificates(pem.encode())
    except x509.InvalidVersion as error:
        raise ValueError(str(error)) from error


def issuers_in(candidates: Iterable[x509.Certificate], leaf: x509.Certificate) -> list[x509.Certificate]:
    """Return the CAs that have signed a certificate, whatever their dates. A cross-signed CA appears several times."""
    return [each for each in candidates if _has_signed(each, leaf)]


def _has_signed(issuer: x509.Certificate, leaf: x509.Certificate) -> bool:
    """Decide as OpenSSL does. The library's `verify_directly_issued_by` compares the names byte by byte."""
    try:
        if _canonical(issuer.subject) != _canonical(leaf.issuer):
            return False
        _verify_signature(issuer, leaf)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        return False
    return True


def _canonical(name: x509.Name) -> list[set[tuple[str, object]]]:
    """Return a name without what RFC 5280 ignores: the types of its strings, their case, and extra spaces."""
    return [
        {(each.oid.dotted_string, (*each.value.lower().split(),)) for each in relative_name}
        for relative_name in name.rdns
    ]


def _verify_signature(issuer: x509.Certificate, leaf: x509.Certificate) -> None:
    key = issuer.public_key()
    parameters = leaf.signature_algorithm_parameters
    digest = leaf.signature_hash_algorithm
    if isinstance(key, rsa.RSAPublicKey) and isinstance(parameters, padding.AsymmetricPadding) and digest:
        key.verify(leaf.signature, leaf.tbs_certificate_bytes, parameters, digest)
    elif isinstance(key, ec.EllipticCurvePublicKey) and isinstance(parameters, ec.ECDSA):
        key.verify(leaf.signature, leaf.tbs_certificate_bytes, parameters)
    elif isinstance(key, ed25519.Ed25519PublicKey | ed448.Ed448PublicKey):
        key.verify(leaf.signature, leaf.tbs_certificate_bytes)
    else:
        leaf.verify_directly_issued_by(issuer)
