"""Which hosts a certificate is for."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from ipaddress import ip_address
from typing import Any, Final

_EXTENSIONS_TAG: Final = 0xA3
_EXTENDED_KEY_USAGE: Final = bytes.fromhex("551d25")
_SERVER_AUTH: Final = bytes.fromhex("2b06010505070301")


def certified_name(host: str) -> str:
    """Return a host as certificates write it: in lower-case ASCII, without a final dot or an IPv6 zone."""
    with suppress(ValueError):
        return str(ip_address(host.partition("%")[0]))
    name = host.lower().removesuffix(".")
    return name if name.isascii() else name.encode("idna").decode()


def common_name(certificate: Mapping[str, Any]) -> str:
    """Return the common name in what :meth:`ssl.SSLObject.getpeercert` returns; empty if it has no such name."""
    fields = certificate.get("subject", ())
    return next((str(value) for field in fields for key, value in field if key == "commonName"), "")


def names_of(certificate: Mapping[str, Any], der: bytes = b"") -> list[str]:
    """Return the hosts that a verified certificate is for: names, and IP addresses in their usual form.

    As in OpenSSL, the common name is a host name if there is no other. But in a certificate that is only for clients it
    names a user, so it only counts if the binary form, ``der``, shows that the certificate is also for servers.
    """
    alternatives = certificate.get("subjectAltName", ())
    names = [str(value).lower() for kind, value in alternatives if kind == "DNS"]
    if not names and der and _is_for_servers(der):
        names.append(common_name(certificate).lower())
    return names + [certified_name(value.strip()) for kind, value in alternatives if kind == "IP Address"]


def is_named(host: str, names: Collection[str]) -> bool:
    """Return whether a certificate with these names is for a host. ``*`` stands for the first part of a name."""
    host = certified_name(host)
    with suppress(ValueError):
        return str(ip_address(host)) in names
    return host in names or f"*.{host.partition('.')[2]}" in names


def _is_for_servers(der: bytes) -> bool:
    """Return whether a certificate allows ``serverAuth``, which :mod:`ssl` doesn't show (RFC 5280, 4.2.1.12)."""
    signed_part = _first(_first(der))
    for _, extension in _elements(_first(dict(_elements(signed_part)).get(_EXTENSIONS_TAG, b""))):
        fields = [value for _, value in _elements(extension)]
        if fields[:1] == [_EXTENDED_KEY_USAGE]:
            return any(usage == _SERVER_AUTH for _, usage in _elements(_first(fields[-1])))
    return True


def _first(der: bytes) -> bytes:
    return next((value for _, value in _elements(der)), b"")


def _elements(der: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the tag and the value of each element in a series of DER elements."""
    while len(der) > 1:
        tag = der[0]
        size = der[1]
        start = 2
        if size & 0x80:
            start += size & 0x7F
            size = int.from_bytes(der[2:start])
        yield tag, der[start : start + size]
        der = der[start + size :]
