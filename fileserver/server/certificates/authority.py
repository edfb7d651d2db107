"""A certificate authority, which signs the certificates of servers and clients.

Importing ``cryptography`` takes time and memory, so only code that needs an authority imports this module.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache
from hashlib import sha256
from pathlib import Path
from typing import Final, NamedTuple

import attrs
from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from fileserver.config import ClusterConfig, ServerConfig
from fileserver.config.addresses import ip_of, is_loopback
from raftnode.network.tls.certificate_check import Validity
from raftnode.network.tls.files import CertificateError, TlsContents, TlsFiles
from raftnode.network.tls.names import certified_name

_PEM: Final = serialization.Encoding.PEM
_NAME_BYTES_MAX: Final = 64
_Key = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey

LASTING: Final = Validity(*(datetime(year, 1, 1, tzinfo=UTC).timestamp() for year in (2020, 2200)))
"""For an authority, whose certificate every client has: it must not expire, or depend on one machine's clock."""


class Issued(NamedTuple):
    """A certificate and its private key, in PEM format."""

    cert: str
    key: str


@attrs.frozen(repr=False)
class Authority:
    """A certificate that may sign others, and its key."""

    _certificate: x509.Certificate
    _key: _Key

    @classmethod
    def new(cls, cluster: str, validity: Validity) -> Authority:
        """Make an authority with a new key."""
        key = ec.generate_private_key(ec.SECP256R1())
        name = _name(re.sub(r"[^\w .-]", "", f"{cluster} CA", flags=re.ASCII)[:_NAME_BYTES_MAX])
        builder = _builder(name, name, key, validity, is_authority=True)
        return cls(builder.sign(key, hashes.SHA256()), key)

    @classmethod
    def read(cls, cert: Path, key: Path) -> Authority:
        """Return the authority that has this key. The first file may contain others too. Raises CertificateError."""
        return _parse(TlsFiles(cert, key).read())

    @classmethod
    def of(cls, config: ClusterConfig, server_id: int) -> Authority:
        """Return the authority of a configuration that has ``authority_key``. Raises CertificateError."""
        return cls.read(own_files(config, server_id).ca, config.directory / config.authority_key)

    @property
    def pem(self) -> Issued:
        """The authority's own certificate and key."""
        return Issued(self._certificate.public_bytes(_PEM).decode(), _key_text(self._key))

    @property
    def der(self) -> bytes:
        """The binary form of the certificate."""
        return self._certificate.public_bytes(serialization.Encoding.DER)

    @property
    def secret(self) -> bytes:
        """Bytes that only holders of the key know, and that don't reveal the key."""
        return sha256(b"quintet invitations\n" + _key_text(self._key).encode()).digest()

    def issue(self, name: str, hosts: Collection[str], validity: Validity) -> Issued:
        """Make a certificate with a new key: for a server if there are hosts, and otherwise for a client."""
        key = ec.generate_private_key(ec.SECP256R1())
        builder = _builder(_name(name), self._certificate.subject, key, validity, is_authority=False)
        usages = [ExtendedKeyUsageOID.SERVER_AUTH] if hosts else []
        usages.append(ExtendedKeyUsageOID.CLIENT_AUTH)
        builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        builder = builder.add_extension(self._identifier(), critical=False)
        if hosts:
            builder = builder.add_extension(_alternative_names(hosts), critical=False)
        algorithm = None if isinstance(self._key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
        return Issued(builder.sign(self._key, algorithm).public_bytes(_PEM).decode(), _key_text(key))

    def validity_of(self, pem: str, hosts: Collection[str]) -> Validity | None:
        """Return the period of a certificate that is followed by its key; None unless it is ours, for these hosts."""
        try:
            key = serialization.load_pem_private_key(pem.encode(), password=None)
            certificate, *_chain = x509.load_pem_x509_certificates(pem.encode())
            certificate.verify_directly_issued_by(self._certificate)
            names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        except (
            ValueError,
            TypeError,
            InvalidSignature,
            UnsupportedAlgorithm,
            x509.ExtensionNotFound,
            x509.InvalidVersion,
        ):
            return None
        if certificate.public_key() != key.public_key() or {*names} != {*_alternative_names(hosts)}:
            return None
        return Validity(certificate.not_valid_before_utc.timestamp(), certificate.not_valid_after_utc.timestamp())

    def _identifier(self) -> x509.AuthorityKeyIdentifier:
        try:
            own = self._certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
        except x509.ExtensionNotFound:
            return x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(own)


class OwnFiles(NamedTuple):
    """The files of a server that signs its own certificate."""

    cert: Path
    ca: Path


def own_files(config: ClusterConfig, server_id: int) -> OwnFiles:
    """Return the files of a configuration that has ``authority_key``."""
    files = config.tls_files("peer", server_id) or TlsFiles()
    assert files.cert is not None, "the configuration was checked"
    assert files.ca is not None, "the peer port needs an authority"
    return OwnFiles(files.cert, files.ca)


def hosts_of(server: ServerConfig, config: ClusterConfig) -> set[str]:
    """Return the hosts that a server's certificate has to name."""
    hosts = {address.host for address in server.addresses.values()}
    if all(is_loopback(host) for host in hosts):
        hosts |= {"localhost", "127.0.0.1", "::1"}
    aliases = {*config.http_hosts} - {"*"}
    # Most clients of S3 put the bucket in front of the host. TLS libraries refuse a wildcard before a single label.
    return hosts | aliases | {f"*.{each}" for each in aliases if "." in certified_name(each) and not ip_of(each)}


@lru_cache(maxsize=2)  # Anybody can make a server check a join token, and parsing an RSA key is slow.
def _parse(contents: TlsContents) -> Authority:
    files = contents.files
    try:
        key = serialization.load_pem_private_key(contents.key.encode(), password=None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise CertificateError("key", f"{files.key} has no private key in PEM format without a passphrase") from error
    if not isinstance(key, _Key):
        raise CertificateError("key", f"{files.key} isn't an RSA, ECDSA or Ed25519 key")
    try:
        certificates = x509.load_pem_x509_certificates(contents.cert.encode())
    except (ValueError, x509.InvalidVersion) as error:
        raise CertificateError("ca", f"{files.cert} has no certificates in PEM format") from error
    try:
        for certificate in certificates:
            if certificate.public_key() == key.public_key():
                with suppress(ValueError, UnsupportedAlgorithm):  # Another CA, or an old algorithm, may have signed it.
                    certificate.verify_directly_issued_by(certificate)
                return Authority(certificate, key)
    except (ValueError, InvalidSignature, UnsupportedAlgorithm) as error:
        raise CertificateError("ca", f"{files.cert} has a damaged certificate") from error
    raise CertificateError("key", f"{files.key} isn't the key of a certificate in {files.cert}")


def _name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _alternative_names(hosts: Collection[str]) -> x509.SubjectAlternativeName:
    names: list[x509.GeneralName] = []
    for host in sorted({*map(certified_name, hosts)}):
        if ip := ip_of(host):
            names.append(x509.IPAddress(ip))
        else:
            names.append(x509.DNSName(host))
    return x509.SubjectAlternativeName(names)


def _builder(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePrivateKey, validity: Validity, *, is_authority: bool
) -> x509.CertificateBuilder:
    usage = x509.KeyUsage(
        digital_signature=not is_authority,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )
    start, end = (datetime.fromtimestamp(each, UTC) for each in validity)
    return (
        x509.CertificateBuilder(issuer, subject, key.public_key(), x509.random_serial_number())
        .not_valid_before(start)
        .not_valid_after(end)
        .add_extension(x509.BasicConstraints(ca=is_authority, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _key_text(key: _Key) -> str:
    return key.private_bytes(_PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()).decode()
