"""What the web page needs in order to connect an S3 client: its settings, and a key that overlaps with the old one."""

from __future__ import annotations

from http import HTTPStatus
from pathlib import Path

from fileserver.client.access.users import ANYONE_HAS_NO_SECRET, AsyncUsers
from fileserver.client.arguments import encode_client
from fileserver.client.session import status_in
from fileserver.config import ClusterConfig
from fileserver.gateway.http.messages import Request, Response
from fileserver.gateway.rest.arguments import number, own_host, parameters
from fileserver.gateway.rest.responses import json_response
from fileserver.gateway.s3.api.buckets import REGION
from fileserver.gateway.upstreams import Upstream
from fileserver.host.http.errors import Problem
from fileserver.model.access.users import ANYONE
from fileserver.model.queries import GetStatus
from fileserver.model.s3.links import Endpoint


async def describe(request: Request, upstream: Upstream, *, config: ClusterConfig, server_id: int) -> Response:
    """Answer ``GET /s3-settings`` with the endpoint, any CA that clients must trust, and the number of servers."""
    parameters(request)
    status = status_in(await upstream.call(GetStatus()))
    endpoint = authority = None
    if status.s3_url is not None:
        endpoint = Endpoint.parse(status.s3_url).seen_from(own_host(request))
        public_names = {domain.name for domain in status.domains if domain.expires}
        has_public_certificate = endpoint.address.host in public_names
        files = config.tls_files("s3", server_id)
        if files is not None and files.cert is not None and not has_public_certificate:
            authority = own_authority(Path(files.cert), Path(files.ca) if files.ca else None)
    settings = {"endpoint": endpoint and str(endpoint), "region": REGION, "ca": authority}
    return json_response(settings | {"servers": len(status.addresses)}, "no-store")


def own_authority(certificate_file: Path, authority_file: Path | None) -> str | None:
    """Return the configured CAs as PEM if one of them has issued the certificate, or else a self-signed certificate.

    The CAs may only be there for clients' certificates. A client that trusted just those would reject this server.
    """
    from cryptography import x509  # noqa: PLC0415
    from cryptography.hazmat.primitives.serialization import Encoding  # noqa: PLC0415

    from fileserver.client.access.chains import issuers_in  # noqa: PLC0415

    try:  # Parsing also drops any private key that these files contain.
        chain = x509.load_pem_x509_certificates(certificate_file.read_bytes())
        authorities = x509.load_pem_x509_certificates(authority_file.read_bytes()) if authority_file else []
    except (OSError, ValueError) as error:
        why = f"this server can't read its certificates ({type(error).__name__}); check the files under tls"
        raise Problem(HTTPStatus.INTERNAL_SERVER_ERROR, f"{why} in cluster.json") from None
    for trusted in (authorities, chain[:1]):
        if any(issuers_in(trusted, each) for each in chain):
            return b"".join(each.public_bytes(Encoding.PEM) for each in trusted).decode()
    return None


async def replace_key(request: Request, upstream: Upstream) -> Response:
    """Answer ``POST /s3-key`` as ``bin/fs users key --keep-old`` does."""
    given = parameters(request, "user", "keep_old_seconds")
    user = given.get("user", b"")
    if user in (b"", b"*"):  # The store takes these for all users.
        raise Problem(HTTPStatus.BAD_REQUEST, "name one user, as in /s3-key?user=anna")
    if user == ANYONE:
        raise Problem(HTTPStatus.BAD_REQUEST, ANYONE_HAS_NO_SECRET)
    seconds = number(given, "keep_old_seconds") or 0
    key = await AsyncUsers(upstream).new_key(encode_client(user).decode(), keep_old_seconds=seconds)
    return json_response({"key": key}, "no-store")
