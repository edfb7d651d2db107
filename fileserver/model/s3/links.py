"""Share links, which are presigned URLs of the S3 port."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from mimetypes import guess_type
from typing import Final, NamedTuple
from urllib.parse import quote

from fileserver.config.addresses import ALL_INTERFACES, Address, ip_of
from fileserver.model.attributes.charsets import with_charset
from fileserver.model.files import Attributes, Name
from fileserver.model.names import path_of
from fileserver.model.s3.signing import ALGORITHM, UNSIGNED_PAYLOAD, canonical_query, sign, signing_key, string_to_sign

PATH_PARAMETER: Final = "file"
"""``GET /?file=<path>`` reads a file that has no bucket and key, or whose URL a browser or proxy would change."""
SECRET_OF_ANYONE: Final = b"anyone"
"""Signs the links of clients that aren't signed in. Such a signature gives a link an expiry, and proves nothing."""
_FILE_NAME_BYTES_MAX: Final = 255
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
_match_endpoint: Final = re.compile(r"(https?)://(\[[0-9a-f:.]+\]|[-\w.]+)(?::([0-9]+))?/?").fullmatch


class Endpoint(NamedTuple):
    """Where clients reach an S3 port, perhaps through a proxy."""

    scheme: str
    address: Address

    @classmethod
    def parse(cls, url: str) -> Endpoint:
        """Parse a URL without a path. Raises ValueError."""
        if (match := _match_endpoint(url.lower())) is None:
            raise ValueError(f"{url!r} isn't a URL without a path")
        scheme, host, port = match.groups()
        if not host.isascii():
            host = host.encode("idna").decode()  # IDNA may turn a name into a number.
        return cls(scheme, Address.parse(f"{host}:{port or _DEFAULT_PORTS[scheme]}"))

    def __str__(self) -> str:
        return f"{self.scheme}://{self.host_header}"

    @property
    def host_header(self) -> str:
        """The ``Host`` that browsers send. It is signed, so its spelling matters."""
        host = self.address.host
        port = self.address.port
        spelled = Address(str(ip_of(host) or host.encode("idna").decode()), port)
        return str(spelled).removesuffix(f":{_DEFAULT_PORTS[self.scheme]}")

    def seen_from(self, host: str) -> Endpoint:
        """Return the endpoint for a client that reaches the machine as ``host``. Nobody can connect to 0.0.0.0."""
        if self.address.host not in ALL_INTERFACES:
            return self
        return self._replace(address=Address("localhost" if host in ALL_INTERFACES else host, self.address.port))


def link_to(
    name: Name, attributes: Attributes, endpoint: Endpoint, user: Name, secret: bytes, now: float, seconds: int
) -> str:
    """Return the URL with which anybody can read a file as this user, from ``now`` on for some seconds."""
    timestamp = f"{datetime.fromtimestamp(now, UTC):%Y%m%dT%H%M%SZ}"
    scope = f"{timestamp[:8]}/us-east-1/s3/aws4_request"
    path, parameters = location_of(name, attributes)
    parameters |= {
        "X-Amz-Algorithm": ALGORITHM,
        "X-Amz-Credential": f"{user.decode('latin-1')}/{scope}",
        "X-Amz-Date": timestamp,
        "X-Amz-Expires": str(seconds),
        "X-Amz-SignedHeaders": "host",
    }
    query = canonical_query(parameters.items())
    request = f"GET\n{path}\n{query}\nhost:{endpoint.host_header}\n\nhost\n{UNSIGNED_PAYLOAD}"
    signature = sign(signing_key(secret, scope), string_to_sign(f"{timestamp}\n{scope}", request))
    return f"{endpoint}{path}?{query}&X-Amz-Signature={signature}"


def location_of(name: Name, attributes: Attributes) -> tuple[str, dict[str, str]]:
    """Return the path and the parameters of a URL at which a browser shows a file, or saves it under its name."""
    path = path_of(name)
    stored = dict(attributes)
    parts = path.split(b"/")
    parameters = {}
    guessed_type, encoding = guess_type("/" + quote(parts[-1]))
    default_type = guessed_type if guessed_type and not encoding else ""
    media_type = with_charset(stored.get("content-type", default_type))
    if media_type != stored.get("content-type", "") and media_type.isascii():
        parameters["response-content-type"] = media_type
    if len(parts) > 1 and parts[0] != b"minio" and {b"", b".", b".."}.isdisjoint(parts):  # /minio/ has the probes.
        return "/" + quote(path), parameters
    if "content-disposition" not in stored:
        saved_as = parts[-1][-_FILE_NAME_BYTES_MAX:].decode(errors="ignore")
        parameters["response-content-disposition"] = f"inline; filename*=UTF-8''{quote(saved_as)}"
    return "/", parameters | {PATH_PARAMETER: path.decode("latin-1")}
