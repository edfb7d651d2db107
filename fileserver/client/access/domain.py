"""Read and validate a public certificate before it is stored in the cluster."""

from __future__ import annotations

from contextlib import suppress
from datetime import datetime
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key

from fileserver.client.access.authority import fingerprint
from fileserver.client.access.chains import issuers_in, parse_chain
from fileserver.model.access.domain import Domain, is_domain_name
from fileserver.model.commands import DOMAIN_BYTES_MAX
from fileserver.model.schema import to_json
from raftnode.network.tls.certificate_check import try_certificate
from raftnode.network.tls.files import TlsFiles


def read_domain(name: str, cert_file: Path, key_file: Path, now: datetime) -> Domain:
    """Return the record for a name and its PEM files. Raises ValueError if clients would reject them."""
    name = normalized_name(name)
    contents = TlsFiles(cert_file, key_file).read()
    try_certificate(contents, host=None)
    try:
        chain = parse_chain(contents.cert)
        key = load_pem_private_key(contents.key.encode(), password=None)
    except (ValueError, UnsupportedAlgorithm) as error:
        raise ValueError(f"{cert_file} or {key_file} has an unsupported format: pass plain PEM files") from error
    leaf, *intermediates = chain
    if leaf.public_key_algorithm_oid == x509.PublicKeyAlgorithmOID.RSASSA_PSS:
        # Encoding it again would turn it into a plain RSA key, which the servers couldn't use with this certificate.
        raise ValueError(f"{key_file} is an RSA-PSS key, which browsers reject: get a certificate for an RSA or EC key")
    _check_dates(leaf, cert_file, now)
    if intermediates:
        _check_issuer(leaf, intermediates, cert_file, now)
    # Encoding both again drops comments, and separates the key from a certificate in the same file.
    domain = Domain(
        name=name,
        hosts=_hosts_of(leaf),
        expires_us=int(leaf.not_valid_after_utc.timestamp()) * 10**6,
        fingerprint=fingerprint(leaf.public_bytes(Encoding.DER)),
        chain="".join(each.public_bytes(Encoding.PEM).decode() for each in chain),
        key=key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode(),
    )
    if not domain.covers(name):
        covered = f"only for {', '.join(domain.hosts)}" if domain.hosts else "since its subjectAltName has no DNS name"
        raise ValueError(f"{cert_file} isn't valid for {name}, {covered}: get a certificate for that name")
    if len(to_json(domain)) > DOMAIN_BYTES_MAX:
        limit = f"{DOMAIN_BYTES_MAX // 1024} KiB"
        raise ValueError(f"{cert_file} and its key exceed {limit}: include only the certificate and its intermediates")
    return domain


def lacks_intermediates(domain: Domain) -> bool:
    """Return whether a lone certificate links to its issuer's. Browsers download that, but curl and boto3 don't."""
    leaf, *intermediates = parse_chain(domain.chain)
    has_link = any(isinstance(each.value, x509.AuthorityInformationAccess) for each in leaf.extensions)
    return has_link and not intermediates


def normalized_name(name: str) -> str:
    """Return a DNS name as the cluster stores it. Raises ValueError."""
    with suppress(UnicodeError):
        encoded = name.encode("idna").decode().lower().removesuffix(".")
        if is_domain_name(encoded):
            return encoded
    raise ValueError(f"{name!r} isn't a DNS name: pass one like files.example.com, without a scheme, port or wildcard")


def _check_dates(leaf: x509.Certificate, file: Path, now: datetime) -> None:
    if leaf.not_valid_after_utc <= now:
        raise ValueError(f"{file} expired on {leaf.not_valid_after_utc:%Y-%m-%d %H:%M} UTC: renew the certificate")
    if leaf.not_valid_before_utc > now:
        start = f"{leaf.not_valid_before_utc:%Y-%m-%d %H:%M} UTC"
        raise ValueError(f"{file} isn't valid until {start}: wait, or correct this machine's clock")


def _check_issuer(leaf: x509.Certificate, intermediates: list[x509.Certificate], file: Path, now: datetime) -> None:
    """Require a valid issuer. The rest of the chain isn't checked, because clients may know another path to a root."""
    advice = "pass the full chain that the CA sent with this certificate, such as certbot's fullchain.pem"
    issuer_name = leaf.issuer.rfc4514_string()
    issuers = issuers_in(intermediates, leaf)
    if not issuers:
        raise ValueError(f"none of the intermediates in {file} is the certificate's issuer, {issuer_name}: {advice}")
    if any(each.not_valid_before_utc <= now < each.not_valid_after_utc for each in issuers):
        return
    latest = max(issuers, key=lambda each: each.not_valid_after_utc)
    if latest.not_valid_after_utc <= now:
        problem = f"expired on {latest.not_valid_after_utc:%Y-%m-%d %H:%M} UTC"
    else:
        problem = f"isn't valid until {latest.not_valid_before_utc:%Y-%m-%d %H:%M} UTC"
    raise ValueError(f"the intermediate {issuer_name} in {file} {problem}: {advice}")


def _hosts_of(leaf: x509.Certificate) -> tuple[str, ...]:
    try:
        names = leaf.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return ()
    return tuple(each.lower() for each in names.get_values_for_type(x509.DNSName))
