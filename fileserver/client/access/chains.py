"""Find out which certificates of a chain have issued its first one."""

from __future__ import annotations

import warnings
from collections.abc import Iterable

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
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
    try:
        leaf.verify_directly_issued_by(issuer)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        return False
    return True
