"""The URLs of share links, and their endpoints."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime
from urllib.parse import parse_qs, urlsplit

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from fileserver.model.files import Attributes
from fileserver.model.s3.links import Endpoint, link_to

NOW = datetime(2013, 5, 24, tzinfo=UTC).timestamp()


def link(name: bytes, attributes: Attributes = ()) -> tuple[str, dict[str, str]]:
    url = urlsplit(link_to(name, attributes, Endpoint.parse("http://localhost"), b"anna", b"secret", NOW, 60))
    return url.path, {key: text for key, (text,) in parse_qs(url.query).items() if not key.startswith("X-Amz-")}


@pytest.mark.parametrize(
    ("typed", "sent"),
    [
        ("HTTPS://S3.Example.com:443/", "https://s3.example.com"),
        ("http://example.com:443", "http://example.com:443"),
        ("http://example.com:8080", "http://example.com:8080"),
        ("http://[0:0::1]:80", "http://[::1]"),
        ("http://bücher.example", "http://xn--bcher-kva.example"),
    ],
)
def test_an_endpoint_is_spelled_as_browsers_send_it(typed: str, sent: str) -> None:
    assert str(Endpoint.parse(typed)) == sent


@pytest.mark.parametrize("url", ["", "a:80", "ftp://a", "http://a/s3", "http://u@a", "http://a:0", "http://a..b"])
def test_what_is_no_endpoint(url: str) -> None:
    with pytest.raises(ValueError, match=r"URL|port|host"):
        Endpoint.parse(url)


@given(st.text("aZ09.:[]-_/ß²٣\n", max_size=12))
@example("²")
def test_any_text_is_refused_or_has_one_spelling(rest: str) -> None:
    endpoints = []
    with suppress(ValueError):
        endpoints.append(Endpoint.parse(f"http://{rest}"))
    assert all(str(Endpoint.parse(str(each))) == str(each) for each in endpoints)


def test_all_interfaces_are_replaced_by_the_host_that_the_client_uses() -> None:
    everywhere = Endpoint.parse("https://0.0.0.0:8380")
    assert str(everywhere.seen_from("fd00::1")) == "https://[fd00::1]:8380"
    assert str(everywhere.seen_from("0.0.0.0")) == "https://localhost:8380"
    assert str(Endpoint.parse("http://a:1").seen_from("b")) == "http://a:1"


def test_a_file_without_a_type_gets_that_of_its_name() -> None:
    assert link(b"b/a%20b.png") == ("/b/a%20b.png", {"response-content-type": "image/png"})
    assert link(b"b/a.txt")[1] == {"response-content-type": "text/plain; charset=utf-8"}
    assert link(b"b/a.png", (("content-type", "a/b"),))[1] == link(b"b/a.txt.gz")[1] == link(b"b/a")[1] == {}


@pytest.mark.parametrize("name", [b"x", b"/x", b"b//x", b"b/../x", b"./x", b"minio/health/x"])
def test_paths_that_a_url_would_lose_are_in_the_query(name: bytes) -> None:
    assert link(name) == ("/", {"file": name.decode(), "response-content-disposition": "inline; filename*=UTF-8''x"})
    assert link(name, (("content-disposition", "attachment"),)) == ("/", {"file": name.decode()})


def test_text_is_utf_8_unless_its_type_says_otherwise() -> None:
    assert link(b"b/a.txt", (("content-type", "text/csv"),))[1] == {"response-content-type": "text/csv; charset=utf-8"}
    assert link(b"b/a.txt", (("content-type", "text/csv; Charset=latin1"),))[1] == {}
