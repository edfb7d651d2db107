"""Signatures, as botocore makes them."""

from __future__ import annotations

import time
from email.utils import formatdate
from urllib.parse import quote, urlencode, urlsplit

import pytest
from botocore import auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from hypothesis import example, given
from hypothesis import strategies as st

from fileserver.gateway.http.messages import Request
from fileserver.gateway.s3.errors import S3Error
from fileserver.gateway.s3.signatures import (
    check_expiry,
    check_safeguards,
    has_s3_signature,
    headers_in_query,
    is_signed,
    parameter_in_query,
    signature_of,
    sts_signature,
)
from fileserver.model.s3.signing import canonical_query

pytestmark = [pytest.mark.full, pytest.mark.covered]

SECRET = b"a secret of anna's"
ANNA = Credentials("team/anna", SECRET.decode())
SIGNERS = {
    "v4": auth.S3SigV4Auth(ANNA, "s3", "moon-1"),
    "v4 url": auth.S3SigV4QueryAuth(ANNA, "s3", "moon-1", expires=3600),
    "v2": auth.HmacV1Auth(ANNA),
    "v2 url": auth.HmacV1QueryAuth(ANNA, expires=3600),
}
EACH_SIGNER = pytest.mark.parametrize("signer", SIGNERS)


def signed(signer, target="/b/k", headers=None):
    sent = AWSRequest("PUT", f"http://127.0.0.1:1{target}", headers)
    SIGNERS[signer].add_auth(sent)
    url = urlsplit(sent.url)
    received = {"host": url.netloc} | {name.lower(): value for name, value in sent.headers.items()}
    return Request("PUT", url.path.encode(), url.query.encode(), received, None)


def verified(request, secret=SECRET, later=0):
    assert is_signed(request)
    signature = signature_of(request, time.time() + later)
    signature.verify(request, secret)
    return signature.access_key


def refusal(request, **options):
    with pytest.raises(S3Error) as caught:
        verified(request, **options)
    return caught.value


@EACH_SIGNER
@pytest.mark.parametrize(
    "target", ["/", "/b", "/b/a%20b/../%C3%A9%2B//", "/b?prefix=a%2Fb%20c&a-b=1&a=2", "/b/k?uploads", "/b/k?uploadId=1"]
)
def test_only_the_right_secret_fits(signer, target):
    request = signed(signer, target, {"X-Amz-Meta-Note": "two  spaces", "Content-Type": "text/plain"})
    assert verified(request) == "team/anna"
    error = refusal(request, secret=b"another")
    assert (error.status, error.code) == (403, "SignatureDoesNotMatch")
    assert SECRET.decode() not in str(error.fields)


@EACH_SIGNER
@pytest.mark.parametrize("part", ["method", "path", "query", "header"])
def test_a_changed_request_is_refused(signer, part):
    request = signed(signer, "/b/k?partNumber=1", {"x-amz-meta-a": "1"})
    match part:
        case "method":
            request.method = "DELETE"
        case "path":
            request.raw_path = b"/b/other"
        case "query":
            request.raw_query = request.raw_query.replace(b"partNumber=1", b"partNumber=2")
        case _:
            request.headers["x-amz-meta-a"] = "2"
    assert refusal(request).code == "SignatureDoesNotMatch"


@EACH_SIGNER
def test_a_header_cannot_be_added(signer):
    request = signed(signer)
    request.headers["x-amz-copy-source"] = "b/secret"
    error = refusal(request)
    assert error.code == "SignatureDoesNotMatch" if "v2" in signer else error.fields["HeadersNotSigned"]


@EACH_SIGNER
@pytest.mark.parametrize("name", [b"file", b"%66ile"])
def test_a_signature_for_the_list_of_buckets_opens_no_file(signer, name):
    request = signed(signer, "/")
    request.raw_query += b"&" + name + b"=b/k"
    assert refusal(request).code == "SignatureDoesNotMatch"


def test_a_path_may_be_sent_in_another_spelling():
    request = signed("v4", "/b/a%3Db")
    request.raw_path = b"/b/a=b"
    assert verified(request)


@pytest.mark.parametrize("header", ["content-disposition", "x-amz-meta-name"])
@given(text=st.text(st.characters(categories=["Zs"]) | st.sampled_from("aàÅ日\t")), encoding=st.just("utf-8"))
@example(text="Screenshot at 9.41.00\u202fAM.png", encoding="utf-8")
@example(text="Café.pdf", encoding="latin-1")
def test_a_file_name_in_a_header_may_be_signed_as_text(header, text, encoding):
    request = signed("v4", headers={header: text})
    request.headers[header] = text.encode(encoding).decode("latin-1")
    assert verified(request)
    request.headers[header] += "x"
    assert refusal(request).code == "SignatureDoesNotMatch"


def test_a_space_in_the_source_of_a_copy_cannot_be_exchanged():
    request = signed("v4", headers={"x-amz-copy-source": "b/a b"})
    request.headers["x-amz-copy-source"] = "b/a\u202fb".encode().decode("latin-1")
    assert refusal(request).code == "SignatureDoesNotMatch"


@pytest.mark.parametrize("signer", ["v4 url", "v2 url"])
def test_headers_in_the_query_are_signed(signer):
    request = signed(signer, headers={"x-amz-meta-a": "1"}) if "v2" in signer else signed(signer, "/b/k?x-amz-meta-a=1")
    assert headers_in_query(request) == {"x-amz-meta-a": "1"}
    request.headers["x-amz-meta-a"] = "1"
    assert verified(request)
    request.raw_query += b"&x-amz-meta-b=2"
    assert refusal(request).code == "SignatureDoesNotMatch"
    request.raw_query += b"%0D%0ALocation:"
    assert refusal(request).code == "InvalidArgument"


MOVED = {
    "x-amz-meta-a": "two  spaces, é",
    "X-Amz-Tagging": "a=1&b=%2B",
    "x-amz-object-lock-legal-hold": "ON",
    "Content-MD5": "1B2M2Y8AsgTpgAmY7PhCfg==",
    "If-None-Match": "*",
    "Expires": "0",
}


def test_a_signed_header_may_be_in_the_query_or_in_both_places():
    subsets = st.sets(st.sampled_from([*MOVED]))

    @given(in_query=subsets, in_signature=subsets, in_request=subsets)
    def check(in_query, in_signature, in_request):
        in_query &= in_signature | (MOVED.keys() - {"Expires"})  # Unless it is a signed header, that is version 2's.
        query = urlencode({name: MOVED[name] for name in in_query}, quote_via=quote)
        request = signed("v4 url", f"/b/k?{query}", {name: MOVED[name] for name in in_signature})
        sent = in_request & (in_query | in_signature)
        as_received = {name: value.encode().decode("latin-1") for name, value in MOVED.items()}
        request.headers = {"host": request.headers["host"]} | {name.lower(): as_received[name] for name in sent}
        if missing := in_signature - in_query - sent:
            assert all(name.lower() in refusal(request).message for name in missing)
        else:
            assert verified(request)
            assert headers_in_query(request) == {name.lower(): as_received[name] for name in in_query}

    check()


@pytest.mark.parametrize(("old", "new"), [(b"a=1", b"a=2"), (b"x-amz-meta-a=1&", b""), (b"%3Bx-amz-meta-a", b"")])
def test_a_signed_header_in_the_query_cannot_be_changed(old, new):
    request = signed("v4 url", "/b/k?x-amz-meta-a=1", {"x-amz-meta-a": "1"})
    del request.headers["x-amz-meta-a"]
    request.raw_query = request.raw_query.replace(old, new)
    assert refusal(request).code == "SignatureDoesNotMatch"


@pytest.mark.parametrize("name", ["content-length", "origin"])
def test_a_query_cannot_stand_in_for_the_size_or_the_origin(name):
    request = signed("v4 url", f"/b/k?{name}=1", {name: "1"})
    del request.headers[name]
    assert name in refusal(request).message


@pytest.mark.parametrize("name", ["if-match", "if-none-match", "content-md5", "x-amz-content-sha256"])
def test_an_unsigned_header_cannot_replace_a_condition_or_a_checksum_in_the_query(name):
    request = signed("v4 url", f"/b/k?{name}=a")
    request.headers[name] = "b"
    with pytest.raises(S3Error, match="differs from its value in the URL"):
        headers_in_query(request)


def test_repeated_conditions_in_the_query_all_count():
    request = signed("v4 url", "/b/k?If-None-Match=a&if-none-match=b")
    assert headers_in_query(request) == {"if-none-match": "a,b"}


@pytest.mark.parametrize("signer", ["v2 url", "v2", "v4"])
def test_a_condition_in_the_query_needs_a_url_of_version_4(signer):
    assert headers_in_query(signed(signer, "/b/k?If-Match=a&X-Amz-SignedHeaders=if-match")) == {}


def test_only_signatures_of_amazon_identify_an_s3_program():
    assert all(has_s3_signature(signed(signer)) for signer in SIGNERS)
    assert not has_s3_signature(Request("GET", b"/", b"", {"authorization": "Bearer a.b"}, None))


def test_whoever_has_a_url_may_add_the_hash_of_the_content():
    request = signed("v4 url")
    request.headers["x-amz-content-sha256"] = "0" * 64
    assert verified(request)


def test_a_url_can_sign_the_content():
    request = signed("v4 url", headers={"x-amz-content-sha256": "UNSIGNED-PAYLOAD"})
    assert verified(request)
    request.headers["x-amz-content-sha256"] = "0" * 64
    assert refusal(request).code == "SignatureDoesNotMatch"


@pytest.mark.parametrize("signer", ["v4", "v2"])
@pytest.mark.parametrize("direction", [-1, 1])
def test_clocks_may_differ_by_a_quarter_of_an_hour(signer, direction):
    assert verified(signed(signer), later=direction * 800)
    assert refusal(signed(signer), later=direction * 1000).code == "RequestTimeTooSkewed"


def test_the_time_may_be_in_the_date_header():
    request = signed("v4", headers={"Date": formatdate()})
    assert "x-amz-date" not in request.headers
    assert verified(request)


@pytest.mark.parametrize("date", ["", "soon", "20261301T000000Z", "1 Jan 1960 00:00 GMT", "1 Jan 99999 00:00 GMT"])
def test_a_request_needs_a_date(date):
    request = signed("v4")
    request.headers["x-amz-date"] = date
    assert refusal(request).code == "AccessDenied"


@pytest.mark.parametrize("signer", ["v4 url", "v2 url"])
def test_urls_expire(signer):
    request = signed(signer)
    assert verified(request, later=3500)
    assert refusal(request, later=3700).message == "Request has expired"
    check_expiry(request, time.time())
    with pytest.raises(S3Error, match="expired"):
        check_expiry(request, time.time() + 3700)


@pytest.mark.parametrize(
    "name", ["if-match", "if-none-match", "content-md5", "x-amz-checksum-sha256", "x-amz-object-lock-legal-hold"]
)
def test_a_signed_safeguard_must_be_sent(name):
    request = signed("v4 url", headers={name: "value", "content-type": "image/png"})
    del request.headers["content-type"]
    check_safeguards(request)
    del request.headers[name]
    with pytest.raises(S3Error, match=f"lacks headers that were signed: {name}[.]"):
        check_safeguards(request)
    check_safeguards(Request("GET", request.raw_path, request.raw_query, request.headers, None))


def test_a_url_of_version_2_blames_a_content_type_that_was_added():
    request = signed("v2 url")
    assert "Content-Type" not in refusal(request, secret=b"another").message
    request.headers["content-type"] = "image/png"
    error = refusal(request)
    assert (error.code, "covers Content-Type" in error.message) == ("SignatureDoesNotMatch", True)


def test_a_url_from_the_future_is_not_valid_yet():
    assert refusal(signed("v4 url"), later=-1000).message == "Request is not valid yet"
    check_expiry(signed("v4 url"), 0)
    check_expiry(signed("v4"), 0)


@pytest.mark.parametrize(
    ("signer", "old", "new", "code"),
    [
        ("v4", "AWS4-HMAC-SHA256", "Bearer", "InvalidArgument"),
        ("v4", "SignedHeaders", "Headers", "AuthorizationHeaderMalformed"),
        ("v4", "/s3/", "/ec2/", "AuthorizationHeaderMalformed"),
        ("v4", "anna/2", "anna/1", "AuthorizationHeaderMalformed"),
        ("v4", "host;", "", "AccessDenied"),
        ("v4", "Signature=", "Signature=é", "SignatureDoesNotMatch"),
        ("v2", ":", "", "InvalidArgument"),
        ("v4 url", "X-Amz-Expires", "Other", "AuthorizationQueryParametersError"),
        ("v4 url", "SHA256", "SHA1", "AuthorizationQueryParametersError"),
        ("v4 url", "Date=", "Date=0", "AuthorizationQueryParametersError"),
        ("v4 url", "Expires=3600", "Expires=604801", "AuthorizationQueryParametersError"),
        ("v4 url", "Expires=3600", "Expires=3601", "SignatureDoesNotMatch"),
        ("v2 url", "Expires=", "Expires=x", "AccessDenied"),
        ("v2 url", "Expires=", "Expires=99999", "SignatureDoesNotMatch"),
    ],
)
def test_malformed_signatures(signer, old, new, code):
    request = signed(signer)
    if "url" in signer:
        request.raw_query = request.raw_query.replace(old.encode(), new.encode())
    else:
        request.headers["authorization"] = request.headers["authorization"].replace(old, new)
    assert refusal(request).code == code


def test_a_request_has_one_signature_and_says_what_its_content_is():
    request = signed("v4")
    del request.headers["x-amz-content-sha256"]
    assert refusal(request).code == "InvalidRequest"
    request.raw_query = signed("v4 url").raw_query
    assert refusal(request).code == "InvalidArgument"
    assert not is_signed(Request("GET", b"/b", b"prefix=Signature=", {}, None))


@pytest.mark.parametrize(("checksum", "count"), [(b"AAAAAA%3D%3D", 0), (b"AAAAAQ%3D%3D", 2)])
def test_only_the_checksum_of_empty_content_is_dropped_from_a_url(checksum, count):
    query = b"x-amz-checksum-crc32=%b&x-amz-sdk-checksum-algorithm=CRC32" % checksum
    assert len(headers_in_query(Request("PUT", b"/b/k", query, {}, None))) == count


@pytest.mark.parametrize("signer", [auth.SigV4Auth, auth.SigV4QueryAuth])
def test_a_signature_for_sts_covers_the_body_and_is_useless_for_s3(signer, monkeypatch):
    monkeypatch.setitem(SIGNERS, "sts", signer(ANNA, "sts", "moon-1"))
    request = signed("sts", "/?Action=GetCallerIdentity")
    sts_signature(request, b"", time.time()).verify(request, SECRET)
    with pytest.raises(S3Error, match="SignatureDoesNotMatch"):
        sts_signature(request, b"other", time.time()).verify(request, SECRET)
    assert "/s3/aws4_request" in refusal(request).message


@EACH_SIGNER
def test_a_signature_for_s3_is_useless_for_sts(signer):
    with pytest.raises(S3Error):
        sts_signature(signed(signer), b"", time.time())


def test_a_canonical_query_escapes_every_reserved_byte():
    for byte in range(256):
        text = f"a{chr(byte)}"
        escaped = quote(text.encode("latin-1"), safe="")
        assert canonical_query([(text, text)]) == f"{escaped}={escaped}"


def test_a_parameter_is_found_however_a_signer_spells_it():
    request = signed("v4", "/b/k?X-Amz-Security-Token=a%2Bb")
    assert parameter_in_query(request, "x-amz-security-token") == "a+b"
    assert parameter_in_query(request, "expires") is None
