"""Which requests of browsers are accepted. The headers are those that browsers send in each case."""

from functools import partial

import attrs
import pytest

from fileserver.config import Address, ServerConfig, local_cluster
from fileserver.host.http.origins import Origins, is_foreign_to_s3
from fileserver.model.health.status import ServerStatus

LOCAL = local_cluster(nodes=3, host="127.0.0.1", port=8080)
SPREAD = attrs.evolve(
    LOCAL,
    servers=tuple(
        ServerConfig(number, *(Address(host, port) for port in (8080, 8180, 9080)))
        for number, host in enumerate(("10.0.0.1", "Beta.example.com", "bücher.example"), start=1)
    ),
    http_hosts=("files.example.com",),
)


def is_accepted(
    origins: Origins, host: str, method: str = "GET", path: str = "/set?key=a&val=b", **headers: str
) -> bool:
    """Judge a request; underscores in header names stand for hyphens."""
    fields = {name.replace("_", "-"): value for name, value in headers.items()}
    return origins.refusal(method, path, {"host": host, **fields}) is None


@pytest.mark.parametrize(
    "host",
    [
        *("127.0.0.1:8180", "192.168.7.7", "[::1]:8180", "[fe80::1]", "localhost", "LOCALHOST:1", "localhost.:8180"),
        *("beta.example.com:8180", "files.example.com", "xn--bcher-kva.example", ""),
    ],
)
def test_known_hosts(host: str) -> None:
    assert is_accepted(Origins(SPREAD), host)


@pytest.mark.parametrize(
    "host", ["evil.example", "files.example.com.evil.example", "example.com", "127.0.0.1.evil.example", "a:b:c", "[x]"]
)
def test_unknown_hosts(host: str) -> None:
    why = Origins(SPREAD).refusal("GET", "/", {"host": host, "sec-fetch-site": "same-origin"})
    assert why is not None
    assert "add it to http_hosts" in why
    assert is_accepted(Origins(attrs.evolve(SPREAD, http_hosts=("*",))), host)


def test_a_program_sends_no_such_headers() -> None:
    assert Origins(LOCAL).refusal("PUT", "/files/x", {}) is None


def test_our_own_page_and_the_address_bar() -> None:
    origins = Origins(LOCAL)
    assert is_accepted(origins, "localhost:8180", "PUT", sec_fetch_site="same-origin", origin="http://localhost:8180")
    assert is_accepted(origins, "localhost:8180", sec_fetch_site="none")


def test_our_own_page_over_plain_http() -> None:
    """Browsers then send ``Sec-Fetch-Site`` to the loopback addresses only."""
    assert is_accepted(Origins(SPREAD), "192.168.7.7:8180", "PUT", origin="http://192.168.7.7:8180")
    assert not is_accepted(Origins(SPREAD), "192.168.7.7:8180", "PUT", origin="http://192.168.7.8:8180")


CHROMIUM = "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/156.0.0.0 Safari/537.36"
TYPED = "text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,image/webp,image/apng,*/*;q=0.8"
IMAGE = "image/avif,image/webp,image/apng,image/svg+xml,image/*,*/*;q=0.8"


@pytest.mark.parametrize("path", ["/set?key=a&val=b", "/delete?key=a"])
def test_pages_of_other_sites_over_plain_http(path: str) -> None:
    """Browsers then send neither ``Sec-Fetch-Site`` nor ``Origin`` with a GET to another machine."""
    accepted = partial(is_accepted, Origins(SPREAD), "10.0.0.1:8180", path=path)
    for referer in ("http://evil.example/", "http://10.0.0.1:3000/", "x"):
        assert not accepted(user_agent=CHROMIUM, accept=TYPED, referer=referer)
    for accept in (IMAGE, "text/css,*/*;q=0.1", "*/*"):  # The page hides where it is.
        assert not accepted(user_agent=CHROMIUM, accept=accept)
        assert accepted(user_agent=CHROMIUM, accept=accept, referer="http://10.0.0.1:8180/")
    assert accepted(user_agent=CHROMIUM, accept=TYPED)
    assert accepted(user_agent="curl/8.14.1", accept="*/*")
    assert accepted(user_agent="Mozilla/5.0 (Windows NT; Windows NT 10.0) WindowsPowerShell/5.1")


@pytest.mark.parametrize(
    "headers", [{"sec_purpose": "prefetch;prerender", "sec_fetch_site": "none"}, {"purpose": "prefetch"}]
)
def test_an_address_that_is_still_being_typed_changes_nothing(headers: dict[str, str]) -> None:
    """Browsers fetch the address that they suggest, and do so again after an error if the user accepts it."""
    accepted = partial(is_accepted, Origins(SPREAD), "10.0.0.1:8180", user_agent=CHROMIUM, accept=TYPED, **headers)
    assert not accepted(path="/set?key=a&val=b")
    assert not accepted(path="/delete?key=a")
    assert accepted(path="/get?key=a")
    assert accepted(path="/")


def test_files_can_be_linked_over_plain_http() -> None:
    """The linking page can't read them."""
    assert is_accepted(Origins(SPREAD), "10.0.0.1:8180", path="/files/a", referer="http://wiki/", accept=IMAGE)


@pytest.mark.parametrize("site", ["cross-site", "same-site"])
def test_pages_of_other_sites(site: str) -> None:
    origins = Origins(LOCAL)
    host = "127.0.0.1:8180"
    image = {"sec_fetch_site": site, "sec_fetch_mode": "no-cors", "sec_fetch_dest": "image"}
    link = {"sec_fetch_site": site, "sec_fetch_mode": "navigate", "sec_fetch_dest": "document"}
    assert not is_accepted(origins, host, **image)
    assert not is_accepted(origins, host, path="/", **image)
    assert not is_accepted(origins, host, **link)
    assert not is_accepted(origins, host, path="/", **(link | {"sec_fetch_dest": "iframe"}))
    assert is_accepted(origins, host, path="/", **link)
    for origin in ("http://evil.example", "null", "http://127.0.0.1:3000", "http://127.0.0.1", "x://[", "http://a:b"):
        assert not is_accepted(origins, host, "POST", sec_fetch_site=site, origin=origin)
        assert not is_accepted(origins, host, "POST", origin=origin)


@pytest.mark.parametrize("origin", ["http://127.0.0.1:8182", "http://localhost:8181", "http://[::1]:8180"])
def test_the_page_of_another_server(origin: str) -> None:
    assert is_accepted(Origins(LOCAL), "127.0.0.1:8180", "PUT", sec_fetch_site="same-site", origin=origin)


@pytest.mark.parametrize(
    ("origin", "is_ours"),
    [
        ("http://10.0.0.1:8180", True),
        ("http://beta.example.com:8180", True),
        ("http://files.example.com:8180", True),
        ("http://files.example.com:3000", False),
        ("http://localhost:8180", False),  # Something else may run on the user's own machine.
    ],
)
def test_the_page_of_a_server_on_another_machine(origin: str, is_ours: bool) -> None:
    assert is_accepted(Origins(SPREAD), "10.0.0.1:8180", "PUT", origin=origin) is is_ours


def test_servers_that_listen_on_all_interfaces_have_the_address_that_the_browser_uses() -> None:
    origins = Origins(local_cluster(nodes=3, host="0.0.0.0", port=8080))
    assert is_accepted(origins, "192.168.7.7:8181", "PUT", origin="http://192.168.7.7:8180")
    assert not is_accepted(origins, "192.168.7.7:8181", "PUT", origin="http://192.168.7.8:8180")


def test_servers_that_have_joined_are_accepted_and_those_that_have_left_stay() -> None:
    origins = Origins(SPREAD)
    joined = "http://gamma.example.com:8180"
    assert not is_accepted(origins, "gamma.example.com:8180")
    origins.learn(ServerStatus(servers=[{"http": "Gamma.example.com:8180"}, {"http": None}]))
    assert is_accepted(origins, "gamma.example.com:8180", "PUT", origin="http://10.0.0.1:8180")
    assert is_accepted(origins, "10.0.0.1:8180", "PUT", origin=joined)


@pytest.mark.parametrize(
    ("host", "headers"),
    [
        ("files.example.com:8443", {}),
        ("files.example.com", {"x_forwarded_host": "Files.example.com:8443, inner"}),
        ("files.example.com", {"x_forwarded_port": "8443"}),
        ("10.0.0.1:8180", {"forwarded": 'for=10.0.0.7;host="files.example.com:8443"'}),
    ],
)
def test_our_own_page_behind_a_proxy(host: str, headers: dict[str, str]) -> None:
    accepted = partial(is_accepted, Origins(SPREAD), host, **headers)
    assert accepted(method="PUT", origin="http://files.example.com:8443")
    assert accepted(referer="http://files.example.com:8443/quintet/")
    for origin in ("http://files.example.com:3000", "http://evil.example:8443", "null"):
        assert not accepted(method="PUT", origin=origin)


def test_our_own_page_behind_a_proxy_that_hides_its_address() -> None:
    accepted = partial(is_accepted, Origins(SPREAD), "10.0.0.1:8180", "PUT", x_requested_with="quintet")
    assert accepted(origin="http://files.example.com:8443")
    assert not accepted(origin="http://evil.example"), "its name may have been rebound to the proxy"
    assert not accepted(origin="http://files.example.com:8443", sec_fetch_site="cross-site")


@pytest.mark.parametrize(
    ("method", "query", "headers", "is_foreign"),
    [
        ("GET", b"", {}, False),
        ("PUT", b"", {"user-agent": "Mozilla/5.0", "accept": "*/*"}, False),
        ("GET", b"", {"user-agent": "Mozilla/5.0", "accept": "*/*", "authorization": "AWS a:b"}, False),
        (
            "GET",
            b"",
            {"user-agent": "Mozilla/5.0", "accept": "*/*", "accept-language": "en", "authorization": "Basic YTpi"},
            True,
        ),
        ("GET", b"", {"user-agent": "Mozilla/5.0", "accept": "*/*"}, False),  # A downloader, which 0.3.0 served.
        ("GET", b"", {"origin": "null"}, True),
        ("PUT", b"", {"sec-fetch-site": "same-origin"}, True),
        ("GET", b"", {"sec-fetch-site": "none"}, False),
        ("GET", b"", {"sec-fetch-site": "same-site", "sec-fetch-mode": "navigate"}, True),
        ("GET", b"Signature=a", {"sec-fetch-site": "cross-site", "sec-fetch-mode": "navigate"}, False),
        (
            "GET",
            b"Signature=a",
            {"sec-fetch-site": "cross-site", "sec-fetch-mode": "navigate", "sec-fetch-dest": "iframe"},
            True,
        ),
        ("GET", b"Signature=a", {"accept": "image/png"}, True),
        ("GET", b"Signature=a", {"accept": "text/html", "referer": "http://other/"}, False),
        ("GET", b"", {"accept": "text/html", "referer": "http://other/"}, True),
        ("GET", b"", {"accept": "*/*", "referer": "http://b.files:8380/film", "host": "b.files:8380"}, False),
        ("GET", b"", {"accept": "*/*", "referer": "http://b.files:3000/", "host": "b.files:8380"}, True),
    ],
)
def test_requests_of_other_sites_to_the_s3_port(method, query, headers, is_foreign):
    assert is_foreign_to_s3(method, query, headers) == is_foreign
