"""Whatever a request says is honoured or refused."""

import gzip
import json
from base64 import b64encode
from hashlib import md5

import pytest

from fileserver.client import Client
from fileserver.gateway.rest.routes.openapi import DESCRIPTION
from tests.support.gateway import Web

pytestmark = pytest.mark.full
DATE = "Sun, 06 Nov 1994 08:49:37 GMT"
OPERATIONS = [
    (method.upper(), route.format(name="strict", version=1, user="strict"), operation)
    for route, item in DESCRIPTION["paths"].items()
    for method, operation in (item | item.get("x-additionalOperations", {})).items()
    if "parameters" in operation
]


@pytest.mark.parametrize(
    ("line", "header", "named"),
    [
        ("PUT", 'If-None-Match: "*"', "quotation marks"),
        ("PUT", 'If-None-Match: ""', "If-None-Match"),
        ("PUT", "If-None-Match: ", "if-none-match"),
        ("DELETE", "If-Match: ", "if-match"),
        ("DELETE", "If-Unmodified-Since: 1994-11-06", "If-Unmodified-Since"),
        ("PUT", 'ETag: "1"', "If-Match"),
        ("PUT", "IfNoneMatch: *", "If-None-Match"),
        ("PUT", "Overwrite: F", "If-None-Match"),
        ("PUT", "Content-Range: bytes 0-1/2", "Content-Range"),
        ("POST ?append", "Content-Range: bytes 0-1/2", "Content-Range"),
        ("PUT", "X-Amz-Acl: public-read", "S3 port"),
        ("DELETE", "Content-MD5: AAAAAAAAAAAAAAAAAAAAAA==", "md5"),
        ("PUT", "X-Amz-Copy-Source: a/b", "S3 port"),
        ("POST ?append", "X-Idempotency-Key: 1", "name is Idempotency-Key"),
        ("POST ?append", "X-HTTP-Method-Override: PUT", "method"),
        ("POST ?append", "File-Mode: 0600", "File-Mode"),
        ("POST ?append=false", "", "append"),
        ("POST ?append=undefined", "", "undefined"),
        ("POST ?incr=", "", "incr"),
        ("PUT ?expires_in=", "", "expires_in"),
        ("GET ?version=", "", "version"),
    ],
)
def test_a_slip_changes_nothing(web: Web, line: str, header: str, named: str) -> None:
    method, _, query = line.partition(" ")
    headers = dict([header.split(": ")]) if header else {}
    etag = web("PUT", "/files/slip", b"1").etag
    answer = web(method, f"/files/slip{query}", **headers)
    assert answer.status == 400
    assert named in answer.json["detail"]
    assert web("GET", "/files/slip").etag == etag


def test_values_that_ask_for_the_default_are_accepted(web: Web, path: str) -> None:
    assert web("PUT", path, b"1", Overwrite="T").status == 201
    for value in ("", "True", "1"):
        assert web("POST", f"{path}?append={value}", b"0", Content_Encoding="identity").status == 200
    assert web("POST", f"{path}?append=false&incr").body == b"1001"


@pytest.mark.parametrize(
    "headers",
    [
        {"If-Modified-Since": DATE},
        {"Content-Encoding": "UTF-8"},
        {"Idempotency-Key": "both", "X-Idempotency-Key": "both"},
        {"If-Match": "*", "ETag": '"1"'},
        {"X-HTTP-Method-Override": "POST"},
        {"Depth": "0"},
        {"If-Match": "*", "If-Unmodified-Since": "yesterday"},
        {"X-Amz-Acl": "private"},
    ],
)
def test_a_header_that_changes_nothing_is_accepted(web: Web, headers: dict[str, str]) -> None:
    web("PUT", "/files/harmless", b"1")
    assert web("POST", "/files/harmless?append", b"2", **headers).status == 200
    assert web("GET", "/files/harmless", X_Idempotency_Key="read").body == b"12"


@pytest.mark.parametrize("header", [{"Range": "bytes=0-1048575"}, {"If-Range": '"1"'}, {"If-Modified-Since": DATE}])
def test_no_operation_refuses_what_http_says_to_ignore(web: Web, header: dict[str, str]) -> None:
    for method, target, _ in OPERATIONS:
        if target != "/watch":
            answer = web(method, target, **header)
            assert answer.status != 400 or answer.body == web(method, target).body, (method, target)
    web("PUT", "/files/ignoring/a", b"1", **header)
    assert web("MOVE", "/files/ignoring/", Destination="/files/ignored/", **header).status < 300
    assert web("DELETE", "/files?prefix=ignored/", **header).status < 300
    assert web.paths("ignor") == []


def test_a_read_ignores_what_could_only_spoil_a_change(web: Web, path: str) -> None:
    etag = web("PUT", path, b"1").etag
    assert web("GET", "/files?limit=1", If_Unmodified_Since=DATE).status == 200
    assert web("GET", path, X_Amz_Server_Side_Encryption="AES256", X_Content_Encoding="gzip").body == b"1"
    assert web("GET", "/set?key=spoilt&val=1", X_Amz_Server_Side_Encryption="AES256").status == 400
    change = "/log/" + etag.strip('"')
    assert [web("GET", change, If_Match=tag).status for tag in (etag, '"0"')] == [200, 412]
    assert web("DELETE", path, Content_Range="bytes 0-0/1").status == 204


def test_the_same_headers_are_refused_where_they_matter(web: Web) -> None:
    web("PUT", "/files/deep/file", b"1")
    assert web("MOVE", "/files/deep/", Destination="/files/moved/", Depth="0").status == 400
    assert web("DELETE", "/files?prefix=deep/", Depth="0").status == 400
    assert web("GET", "/delete?key=deep/file", X_Idempotency_Key="change").status == 400


def test_a_deletion_ignores_the_defaults_of_a_json_client(web: Web, path: str) -> None:
    for key, body in enumerate((b"{}", b"[]", b"null\n")):
        web("PUT", path, b"1")
        for framed in (body, iter([body[:1], body[1:]])):
            assert web("DELETE", path, framed, File_Mode="0600", Idempotency_Key=f"{path}{key}").status == 204


def test_other_changes_ignore_them_unless_they_may_be_content(web: Web, path: str) -> None:
    version = web("PUT", path, b"1").etag.strip('"')
    web("PUT", path, b"2")
    checksum = b64encode(md5(b"{}").digest()).decode()
    assert web("PATCH", path, b"{}", Expires_In="9").status == 400
    revert = f"{path.replace('/files/', '/revert/')}?version={version}"
    assert web("POST", revert, b"{}    1").status == 400
    assert web("POST", revert, b"{}", Content_MD5=checksum).status == 204
    assert web("GET", path).body == b"1"


def test_every_operation_takes_a_body_or_refuses_it(web: Web) -> None:
    for method, target, operation in OPERATIONS:
        if operation["operationId"] != "writeFile":
            assert web(method, target, b"x", Content_Encoding="gzip").status == 415, (method, target)
        takes_body = "requestBody" in operation or operation["operationId"] == "acquireLock"
        if not takes_body and method not in ("GET", "HEAD"):
            assert "takes no content" in web(method, target, b'{"version": 7}').json["detail"], (method, target)


@pytest.mark.parametrize("framing", [{"Transfer_Encoding": "chunked"}, {"Content_Length": "00"}])
def test_an_empty_body_is_no_content(web: Web, path: str, framing: dict[str, str]) -> None:
    body = b"0\r\n\r\n" if "Transfer_Encoding" in framing else b""
    assert web("POST", f"{path}?incr=2", body, **framing).body == b"2"
    assert web("PATCH", path, body, Expires_In="9", Idempotency_Key=path, **framing).status == 200
    assert web("PATCH", path, Expires_In="9", Idempotency_Key=path).status == 200
    assert web("DELETE", path, body, Content_Encoding="gzip", **framing).status == 204
    assert web("PUT", f"{path}/", body, **framing).status == 201


def test_a_folder_gets_no_content(web: Web) -> None:
    steps = [{"do": "create", "path": "hollow/", "text": "x"}]
    answers = [
        web("PUT", "/files/hollow/", b"x"),
        web("POST", "/files/hollow/?append", iter([b"x"])),
        web("POST", "/files/hollow/?incr=1"),
        web("GET", "/set?key=hollow/&val=x"),
        web("POST", "/transaction", json.dumps({"steps": steps})),
    ]
    assert all("folder" in answer.json["detail"] for answer in answers)
    assert web.paths("hollow/") == []


@pytest.mark.parametrize("size", [10, 2 << 20])
def test_the_encoding_stays_with_the_content(web: Web, path: str, size: int) -> None:
    content = gzip.compress(bytes(size), compresslevel=0)
    web("PUT", path, content, Content_Encoding="gzip")
    whole = web("GET", path), web("GET", path.replace("/files/", "/get?key="))
    for answer in (*whole, web("HEAD", path), web("GET", path, Range="bytes=0-1")):
        assert answer.headers["content-encoding"] == "gzip"
    assert [answer.body for answer in whole] == [content, content]
    assert "content-encoding" not in web("GET", path, Accept="application/x-quintet-stored").headers
    web("PUT", path, b"plain", Keep_Attributes="true")
    assert "content-encoding" not in web("GET", path).headers


@pytest.mark.parametrize("size", [10, 100_000])
def test_an_append_cannot_corrupt_an_encoded_file(web: Web, size: int) -> None:
    web("PUT", "/files/packed", gzip.compress(b"one"), Content_Encoding="gzip")
    assert web("POST", "/files/packed?append", bytes(size)).status == 409
    assert web("POST", "/files/packed?append", b"").status == 200
    member = gzip.compress(bytes(size), compresslevel=0)
    for _ in range(2):
        assert web("POST", "/files/packed?append", member, Idempotency_Key=f"member {size}").status == 200
    assert gzip.decompress(web("GET", "/files/packed").body) == b"one" + bytes(size)


@pytest.mark.parametrize("size", [10, 100_000])
def test_the_envelope_of_a_form_is_never_stored(web: Web, size: int) -> None:
    content_type = "multipart/form-data; boundary=b"
    form = b'--b\r\nContent-Disposition: form-data; name="file"\r\n\r\n%b\r\n--b--\r\n' % bytes(size)
    web("PUT", "/files/form", bytes(size), Content_Type=content_type)
    assert web("PUT", "/files/form", form, Content_Type=content_type).status == 415
    assert web("POST", "/files/form?append", form, Content_Type=content_type).status == 415
    assert web("GET", "/files/form").body == bytes(size)


def test_an_attribute_cannot_add_a_header(web: Web) -> None:
    with Client(f"127.0.0.1:{web.client_port}") as client:
        client.write("encoded", b"x", attributes={"content-encoding": "gzip\r\nA: b"})
    assert web("GET", "/files/encoded").headers.keys().isdisjoint(("a", "content-encoding"))


@pytest.mark.parametrize("form", ['"{}-gzip"', 'W/"{}-zstd"', '"{}--gzip"', '"{}-br"'])
def test_the_etag_of_a_compressing_proxy_means_the_version(web: Web, form: str) -> None:
    tag = form.format(web("PUT", "/files/proxied", b"1").etag.strip('"'))
    assert web("GET", "/files/proxied", If_None_Match=tag).status == 304
    assert [web("PUT", "/files/proxied", b"2", If_Match=tag).status for _ in range(2)] == [200, 412]
