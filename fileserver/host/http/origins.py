"""Which requests of browsers the HTTP and S3 ports accept.

Any web page can make its visitor's browser send requests to servers that only the visitor can reach, for example with
``<img src="http://10.0.0.1:8180/set?key=a&val=b">``. Two things give such requests away:

- ``Sec-Fetch-Site`` and ``Origin`` say which site they come from. Browsers leave both out of a ``GET`` over plain HTTP
  to another machine. ``Referer`` and ``Accept`` still tell most of these requests, except for a link or a frame on a
  page that hides where it is. They are needed for ``/set`` and ``/delete``, and for S3's objects, which a page
  could show or run. Pages can't see other replies.
- A site's owner can point its name to one of our servers after the page has loaded (DNS rebinding). The page then looks
  like one of that server, but ``Host`` has a name that isn't ours.

Proxies change ``Host``, so that it may no longer match the ``Origin`` of our own page. Many say what it was, and the
page also marks its changes with ``X-Requested-With``. Another site's page can't add any of these headers: the browser
would first ask for permission, in a request without them.

Programs such as curl send none of these headers, except for ``Host``.

Source: https://www.w3.org/TR/fetch-metadata/
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final
from urllib.parse import urlsplit

from fileserver.config import Address, ClusterConfig
from fileserver.config.addresses import ALL_INTERFACES, ip_of
from fileserver.config.cluster import STANDALONE_CLUSTER_NAME
from fileserver.model.access.domain import Domain
from fileserver.model.health.status import ServerStatus

_LOOPBACK: Final = frozenset({"localhost", "127.0.0.1", "::1"})
_DEFAULT_PORTS: Final = {"http": 80, "https": 443}
CHANGING_GETS: Final = frozenset({"/set", "/delete"})
_match_host: Final = re.compile(r"(?:\[([^\]]*)\]|([^:]*))(?::[0-9]*)?").fullmatch
_find_forwarded_host: Final = re.compile(r'(?:^|;) ?host="?([^";]*)', re.IGNORECASE).search
_FOREIGN: Final = (
    "pages of other sites can't use this cluster; open its own page at /, or use a program such as curl. "
    "A proxy has to pass on the Host header with its port, and its name has to be in {setting}"
)
_PATH_STYLE: Final = "If the name begins with a bucket, add only the rest, or make the client use path-style addresses"
_SHOWN_NAME_MAX: Final = 255
_ip_of: Final = lru_cache(maxsize=64)(ip_of)
_find_signature: Final = re.compile(rb"(?:^|&)(?:X-Amz-)?Signature=").search


class Origins:
    """The hosts and the web pages of a cluster: of the servers in its configuration, and of those that joined later.

    Servers that have left stay, since pages that came from them go on with the others.
    """

    def __init__(self, config: ClusterConfig) -> None:
        addresses = [address for server in config.servers for address in server.addresses.values()]
        self._configured_aliases: Final = frozenset(map(_as_sent, config.http_hosts))
        self._aliases = self._configured_aliases
        self._hosts: Final = {"localhost", *(_as_sent(address.host) for address in addresses)}
        self._http: Final = {server.http for server in config.servers}
        is_standalone = config.cluster == STANDALONE_CLUSTER_NAME
        self._setting: Final = "QUINTET_HOSTS" if is_standalone else "http_hosts in the configuration"
        self._foreign: Final = _FOREIGN.format(setting=self._setting)

    def set_domains(self, domains: Iterable[Domain]) -> None:
        """Treat the cluster's public names like ``http_hosts``, and forget the previous ones."""
        self._aliases = self._configured_aliases | {domain.name for domain in domains}

    def learn(self, status: ServerStatus) -> None:
        """Add the members of the cluster that a server's status names."""
        http = [Address.parse(server.http) for server in status.servers if server.http]
        self._http.update(http)
        self._hosts.update(_as_sent(address.host) for address in http)

    def host_refusal(self, host: str) -> str | None:
        """Return why a ``Host`` header isn't one of this cluster, and what to do about it; None if it is."""
        name = _host_name(host)
        if not host or self._knows(name):
            return None
        return f"this cluster has no host {name[:_SHOWN_NAME_MAX]!r}; if it is one of yours, add it to {self._setting}"

    def bucket_in(self, host: str) -> str:
        """Return what precedes ``localhost`` or one of ``http_hosts`` in a ``Host`` header; empty if there is nothing.

        Buckets can have dots, so the longest of these names counts. ``*`` doesn't, since it shows no bucket's end.
        """
        name = _host_name(host)
        if name in self._hosts or name in self._aliases or _ip_of(name) is not None:
            return ""
        endings = [f".{each}" for each in (*self._aliases, "localhost") if each != "*" and name.endswith(f".{each}")]
        return name.removesuffix(max(endings, key=len)) if endings else ""

    def explain_bucket_in(self, host: str) -> str:
        """Return advice for a client that may not have meant the start of its ``Host`` header as a bucket."""
        return (
            f"The bucket {self.bucket_in(host)!r} was taken from the host name. "
            f"If {_host_name(host)!r} is the name of the server itself, add it to {self._setting}."
        )

    def refusal(self, method: str, path: str, headers: Mapping[str, str]) -> str | None:
        """Return why a request must be refused, and what to do about it; None if it is fine."""
        host = headers.get("host", "")
        if why := self.host_refusal(host):
            return why
        is_change = path.partition("?")[0] in CHANGING_GETS
        if is_change and headers.keys() & {"sec-purpose", "purpose"}:
            return "the browser has prefetched this address, which changes a file; press Enter to make the change"
        site = headers.get("sec-fetch-site")
        origin = headers.get("origin")
        if site in {"same-origin", "none"}:
            return None
        if site is None and origin is None:
            return self._foreign if is_change and self._is_of_other_page(headers) else None
        if origin is not None and self.is_own(origin, host):
            return None
        if origin is not None and site is None:
            is_code_of_page = method == "GET" and path.startswith("/page/")  # Browsers send an Origin for modules.
            if is_code_of_page or self._is_same_origin(origin, headers):
                return None
        navigation = (headers.get("sec-fetch-mode"), headers.get("sec-fetch-dest"))
        if method == "GET" and path == "/" and navigation == ("navigate", "document"):
            return None  # A link from elsewhere to our page.
        return self._foreign

    def s3_host_refusal(self, host: str) -> str | None:
        """Return the `host_refusal` for the S3 port, where a host may begin with a bucket."""
        why = self.host_refusal(host)
        return f"{why}. {_PATH_STYLE}" if why and not self.bucket_in(host) else None

    def _is_of_other_page(self, headers: Mapping[str, str]) -> bool:
        """Return whether a request without ``Sec-Fetch-Site`` and ``Origin`` comes from a page of another site."""
        if (referer := headers.get("referer")) is not None:
            return not self.is_own_url(referer, headers)
        return _is_part_of_page(headers)

    def is_own_url(self, url: str, headers: Mapping[str, str]) -> bool:
        """Return whether a URL in a request is at a server of this cluster, or where the request was sent."""
        return self.is_own(url, headers.get("host", "")) or self._is_same_origin(url, headers)

    def _is_same_origin(self, url: str, headers: Mapping[str, str]) -> bool:
        """Return whether a page is at the address to which the browser has sent a request, perhaps a proxy's."""
        scheme, _, rest = url.partition("://")
        page = rest.partition("/")[0]
        if not page or not self._knows(_host_name(page)):
            return False
        if headers.get("x-requested-with") == "quintet":
            return True
        host = headers.get("host", "")
        forwarded = _find_forwarded_host(headers.get("forwarded", "").partition(",")[0])
        asked = forwarded[1] if forwarded else headers.get("x-forwarded-host", host).partition(",")[0]
        candidates = {host, asked, f"{asked}:{headers.get('x-forwarded-port')}"}
        default_port = ":443" if scheme == "https" else ":80"
        return page in {each.lower().removesuffix(default_port) for each in candidates}

    def is_own(self, origin: str, host: str) -> bool:
        """Return whether a page is from the HTTP port of a server of this cluster.

        Args:
            origin: the page's, such as ``http://10.0.0.1:8180``.
            host: the request's ``Host`` header. Servers that listen on all interfaces have no other address.
        """
        try:
            page = urlsplit(origin)
            port = page.port or _DEFAULT_PORTS.get(page.scheme)
        except ValueError:
            return False
        name = page.hostname or ""
        return any(port == http.port and name in self._names(http, host) for http in self._http)

    def _knows(self, name: str) -> bool:
        return name in self._hosts or name in self._aliases or "*" in self._aliases or _ip_of(name) is not None

    def _names(self, http: Address, host: str) -> frozenset[str]:
        """Return the names by which browsers can reach an HTTP port."""
        name = _as_sent(http.host)
        if name in _LOOPBACK:
            return self._aliases | _LOOPBACK
        return self._aliases | {_host_name(host) if name in ALL_INTERFACES else name}


def is_foreign_to_s3(method: str, raw_query: bytes, headers: Mapping[str, str]) -> bool:
    """Return whether a page of another site has caused a request to the S3 port, which has no page of its own.

    A presigned link that the user follows doesn't count, since the page can't see where it leads.
    """
    if "origin" in headers:
        return True
    site = headers.get("sec-fetch-site")
    if method not in {"GET", "HEAD"}:
        return site is not None
    if site is not None:
        # Frames navigate as well, but would show the object as a part of the page.
        is_link = (headers.get("sec-fetch-mode"), headers.get("sec-fetch-dest", "document")) == ("navigate", "document")
        return site not in {"none", "same-origin"} and not (is_link and _find_signature(raw_query))
    if headers.get("authorization", "").startswith("AWS"):  # A page can't add this without sending its origin.
        return False
    if (referer := headers.get("referer")) is None:
        # Many downloaders call themselves Mozilla, but only browsers also name a language.
        return _is_part_of_page(headers) and ("accept-language" in headers or "image/" in headers["accept"])
    is_link = "text/html" in headers.get("accept", "")
    # The viewers of videos and PDFs name the object itself.
    is_own = referer.partition("://")[2].partition("/")[0] == headers.get("host")
    return not is_own and not (is_link and _find_signature(raw_query))


def _is_part_of_page(headers: Mapping[str, str]) -> bool:
    """Return whether a browser asks for an image, a script or the like. A user who types an address wants a page."""
    accept = headers.get("accept", "text/html")
    return "text/html" not in accept and ("image/" in accept or headers.get("user-agent", "").startswith("Mozilla/"))


def _as_sent(name: str) -> str:
    """Return a host name as browsers write it."""
    return (name if name.isascii() else name.encode("idna").decode()).lower().removesuffix(".")


@lru_cache(maxsize=64)
def _host_name(host: str) -> str:
    """Return the name in a ``Host`` header; the whole header if it is malformed."""
    match = _match_host(host)
    return (match[1] or match[2] or "").lower().removesuffix(".") if match else host
