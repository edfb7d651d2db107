"""Which CORS documents are valid, and which requests their rules allow."""

import pytest

from fileserver.gateway.s3 import xml
from fileserver.gateway.s3.cors_rules import ROOT, check_new_origins, document_for, response_headers, rules_in
from fileserver.gateway.s3.errors import S3Error

GET = "<AllowedMethod>GET</AllowedMethod>"
ANY = "<AllowedOrigin>*</AllowedOrigin>"


def document(*rules):
    text = xml.document(ROOT, *(xml.element("CORSRule", each) for each in rules))
    return document_for(xml.parse(text, ROOT))


@pytest.mark.parametrize(
    ("rules", "code"),
    [
        ([], "MalformedXML"),
        ([GET], "MalformedXML"),
        ([ANY], "MalformedXML"),
        ([GET + ANY + "<AllowedOrigins>a</AllowedOrigins>"], "MalformedXML"),
        ([GET + ANY + "<ID>a</ID><ID>b</ID>"], "MalformedXML"),
        ([GET + ANY + "<MaxAgeSeconds>-1</MaxAgeSeconds>"], "MalformedXML"),
        ([GET + ANY + "<MaxAgeSeconds>2147483648</MaxAgeSeconds>"], "MalformedXML"),
        ([GET + ANY + xml.field("ID", "a" * 256)], "InvalidArgument"),
        ([ANY + "<AllowedMethod>OPTIONS</AllowedMethod>"], "InvalidRequest"),
        ([GET + "<AllowedOrigin>*.*</AllowedOrigin>"], "InvalidRequest"),
        ([GET + ANY + "<AllowedHeader>*-*</AllowedHeader>"], "InvalidRequest"),
        ([GET + ANY + "<ExposeHeader>*</ExposeHeader>"], "InvalidRequest"),
        ([GET + ANY + "<ExposeHeader>a&#10;b: c</ExposeHeader>"], "InvalidRequest"),
        ([GET + ANY] * 101, "InvalidRequest"),
        ([GET + ANY * 3000], "MaxMessageLengthExceeded"),
    ],
)
def test_invalid_rules(rules, code):
    with pytest.raises(S3Error, match=code):
        document(*rules)


@pytest.mark.parametrize(
    ("pattern", "allowed", "refused"),
    [
        ("https://A.example", "https://a.example", "https://a.example:8443"),
        ("https://*.example", "https://a.b.example", "https://a.example.org"),
        ("http://localhost:*", "http://localhost:3000", "http://localhost.example"),
        ("ab*ba", "abba", "aba"),
        ("a.?", "a.?", "ab"),
    ],
)
def test_origins(pattern, allowed, refused):
    rules = document(GET + xml.field("AllowedOrigin", pattern))
    assert response_headers(rules, "GET", {"origin": allowed})["Access-Control-Allow-Origin"] == allowed
    assert response_headers(rules, "GET", {"origin": refused}) == {}


def test_the_first_rule_that_allows_all_headers_counts():
    rules = document(
        *(
            GET + ANY + xml.field("AllowedHeader", each) + xml.field("MaxAgeSeconds", len(each))
            for each in ("X-A-*", "*")
        )
    )

    def age(names):
        headers = response_headers(rules, "GET", {"origin": "a", "access-control-request-headers": names})
        return headers.get("Access-Control-Max-Age")

    assert [age(""), age("x-a-1, X-A-2"), age("x-a-1,range"), age("a," * 1000)] == ["5", "5", "1", None]


def test_a_stored_document_that_is_invalid_allows_nothing():
    assert rules_in("") == rules_in("<") == rules_in(f"<{ROOT}/>") == ()


@pytest.mark.parametrize(
    ("origin", "remedy"),
    [
        ("", "Name an origin"),
        ("https://a.example, https://b.example", "its own element"),
        ("https://bücher.example", "Punycode"),
        ('"*"', "quotes"),
        ("^https://.*$", "regular expression"),
        ("a.example", "scheme"),
        ("localhost:3000", "scheme"),
        ("https://a.example/", "trailing slash"),
        ("https://a.example/*", "path"),
        ("https://anna@a.example", "user name"),
        ("HTTPS://*.example:443", "default port"),
        ("http://[::1]:80", "default port"),
    ],
)
def test_an_origin_that_can_never_match_is_refused_unless_the_bucket_already_has_it(origin, remedy):
    rules = document(GET + xml.field("AllowedOrigin", origin), GET + ANY)
    with pytest.raises(S3Error, match=remedy):
        check_new_origins(rules, stored="")
    check_new_origins(rules, stored=rules)
    assert response_headers(rules, "GET", {"origin": "https://c.example"})


@pytest.mark.parametrize(
    "origin",
    ["*", "null", "*.example", "http*://a.example", "http://[::1]:8080", "http://a:443", "app://localhost", "file://"],
)
def test_unusual_origins_are_accepted(origin):
    check_new_origins(document(GET + xml.field("AllowedOrigin", origin)), stored="")
