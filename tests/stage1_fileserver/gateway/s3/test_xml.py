"""Reading a document takes time and memory in proportion to its length."""

from __future__ import annotations

import pytest

from fileserver.gateway.s3 import xml
from tests.stage6_speed.counting import peak_bytes


def attributes(count: int) -> bytes:
    return b"".join(b' a%d=""' % number for number in range(count))


def test_a_namespace_is_not_copied_for_each_element() -> None:
    body = b'<Delete xmlns="%b">%b</Delete>' % (b"u" * 20_000, b"".join(b"<a%d/>" % each for each in range(500)))
    assert peak_bytes(lambda: xml.parse(body, "Delete")) < 1_000_000


def test_prefixes_of_namespaces_are_dropped() -> None:
    body = b'<s3:Delete xmlns:s3="http://s3.amazonaws.com/doc/2006-03-01/"><s3:Quiet>true</s3:Quiet></s3:Delete>'
    assert xml.parse(body, "Delete").findtext("Quiet") == "true"


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
def test_a_very_long_tag_is_refused(encoding: str) -> None:
    with pytest.raises(ValueError, match="a tag or a comment is longer than"):
        xml.parse(f"<Delete{attributes(20_000).decode()}/>".encode(encoding), "Delete")


def test_very_many_attributes_are_refused() -> None:
    with pytest.raises(ValueError, match="more than 50000 attributes"):
        xml.parse(b"<Delete>%b</Delete>" % (b"<a%b/>" % attributes(1000) * 51), "Delete")


@pytest.mark.parametrize("spelling", ["{}", "<![CDATA[{}]]>"])
def test_text_can_be_longer_than_a_tag(spelling: str) -> None:
    text = "é€=" * 50_000
    assert xml.parse(f"<Delete>{spelling.format(text)}</Delete>".encode(), "Delete").text == text
