"""CORS rules, and which requests from pages of other sites an in-memory server serves."""

from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlsplit

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from fileserver.client import Client
from tests.support.gateway import Answer
from tests.support.without_raft import server_without_raft

APP = "https://app.example"
PAGE = {"Origin": APP, "Sec-Fetch-Site": "cross-site"}
PICTURE = {"Sec-Fetch-Site": "cross-site", "Sec-Fetch-Mode": "no-cors"}
PUBLIC = (
    '{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", '
    '"Resource": "arn:aws:s3:::b/k*"}]}'
)


@pytest.fixture(scope="module")
def servers():
    with pytest.MonkeyPatch.context() as patch, server_without_raft() as running:
        patch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        yield running


def s3_client(servers, key):
    endpoint, config = f"http://{servers.address(1, 's3')}", Config(signature_version="s3v4", proxies={})
    return closing(boto3.client("s3", "moon-1", None, False, None, endpoint, "root", key, config=config))


@pytest.fixture
def files(servers):
    with Client(servers.servers, auth=servers.operator) as client:
        client.users.remove_all()
        for name in ("b/k", "b/secret", "closed/k"):
            client.write(name, b"content")
        yield client


@pytest.fixture
def s3(servers, files):
    """No users, and no settings."""
    with s3_client(servers, "any") as client:
        client.delete_bucket_cors(Bucket="b")
        client.delete_bucket_policy(Bucket="b")
        yield client


@pytest.fixture
def send(servers):
    def send(method, url, headers=None, body=None):
        with closing(HTTPConnection(str(servers.address(1, "s3")))) as http:
            http.request(method, urlsplit(url)._replace(scheme="", netloc="").geturl(), body, headers or {})
            with http.getresponse() as response:
                received = {name.lower(): value for name, value in response.getheaders()}
                return Answer(response.status, received, response.read())

    return send


def rule(*methods, origin=APP, **more):
    return {"AllowedMethods": list(methods), "AllowedOrigins": [origin], **more}


def allow(s3, *rules):
    s3.put_bucket_cors(Bucket="b", CORSConfiguration={"CORSRules": rules})


def asking(method, origin=APP, names=""):
    return {"Origin": origin, "Access-Control-Request-Method": method, "Access-Control-Request-Headers": names}


def cors_of(answer):
    prefix = "access-control-"
    return {name.removeprefix(prefix): value for name, value in answer.headers.items() if name.startswith(prefix)}


def test_rules_are_read_as_they_were_put(s3, send):
    rules = [
        rule("PUT", "GET", ID="a&b", AllowedHeaders=["X-Amz-*"], ExposeHeaders=["ETag"], MaxAgeSeconds=0),
        rule("GET", origin="*"),
    ]
    allow(s3, *rules)
    assert send("PUT", "/b?cors", body="<CORSConfiguration/>").status == 400
    with pytest.raises(ClientError, match="trailing slash"):
        allow(s3, rule("GET", origin=f"{APP}/"))
    assert s3.get_bucket_cors(Bucket="b")["CORSRules"] == rules
    assert send("DELETE", "/b?cors").status == 204
    with pytest.raises(ClientError, match="NoSuchCORSConfiguration"):
        s3.get_bucket_cors(Bucket="b")
    with pytest.raises(ClientError, match="NoSuchBucket"):
        s3.put_bucket_cors(Bucket="missing", CORSConfiguration={"CORSRules": rules})


def test_preflights(s3, send):
    assert send("OPTIONS", "/b/k", asking("PUT")).status == 403
    allow(s3, rule("PUT", "POST", AllowedHeaders=["content-type"], ExposeHeaders=["ETag"], MaxAgeSeconds=60))
    expected = {
        "allow-origin": APP,
        "allow-credentials": "true",
        "allow-methods": "PUT, POST",
        "allow-headers": "content-type",
        "expose-headers": "ETag",
        "max-age": "60",
    }
    expired = s3.generate_presigned_url("put_object", {"Bucket": "b", "Key": "k"}, -5)
    for url, host in (("/b", {}), ("/b/new", {}), (expired, {}), ("/closed/k", {"Host": "b.localhost"})):
        answer = send("OPTIONS", url, asking("PUT", names="Content-Type") | host)
        assert (answer.status, cors_of(answer)) == (200, expected)
        assert answer.headers["vary"] == "Origin, Access-Control-Request-Headers, Access-Control-Request-Method"
    private = send("OPTIONS", "/b/k", asking("PUT") | {"Access-Control-Request-Private-Network": "true"})
    assert cors_of(private)["allow-private-network"] == "true"
    assert send("OPTIONS", "/b/k", asking("PUT") | {"Host": "rebound.example"}).status == 403
    for url, headers, status in (
        ("/b/k", {}, 400),
        ("/b/k", {"Origin": APP}, 400),
        ("/b/k", asking("PATCH"), 400),
        ("/b/k", asking("DELETE"), 403),
        ("/b/k", asking("PUT", "null"), 403),
        ("/b/k", asking("PUT", names="content-type,range"), 403),
        ("/closed/k", asking("PUT"), 403),
        ("/missing/k", asking("PUT"), 403),
        ("/", asking("PUT"), 403),
    ):
        answer = send("OPTIONS", url, headers)
        assert (answer.status, cors_of(answer)) == (status, {}), (url, headers)


def test_every_response_has_the_headers_and_says_that_they_vary(s3, send):
    allow(s3, rule("GET", origin="*"))
    for url, headers, status in (
        ("/b/k", {}, 200),
        ("/b/k", {"Range": "bytes=1-2"}, 206),
        ("/b/k", {"If-None-Match": "*"}, 304),
        ("/b/%ff", {}, 400),
        ("/b/k?AWSAccessKeyId=a&Expires=1&Signature=a", {}, 403),
        ("/b/missing", {}, 404),
        ("/b/k", {"If-Match": '"other"'}, 412),
        ("/b/k", {"Range": "bytes=100-"}, 416),
        ("/b/k?torrent", {}, 501),
    ):
        of_page, of_program = send("GET", url, headers | PAGE), send("GET", url, headers)
        assert (of_page.status, cors_of(of_page)) == (status, {"allow-origin": "*", "allow-methods": "GET"})
        assert (of_program.status, cors_of(of_program)) == (status, {})
        assert of_page.headers["vary"].startswith("Origin")
        assert of_program.headers["vary"] == "Origin"


def test_a_rule_opens_only_its_bucket_methods_and_origins(s3, send, files):
    presigned = s3.generate_presigned_url("get_object", {"Bucket": "b", "Key": "k"})
    assert send("GET", presigned, PAGE).status == send("GET", presigned, PICTURE).status == 403
    allow(s3, rule("PUT"))
    assert send("GET", "/b/k", PICTURE).status == 403
    assert send("PUT", "/b/k", PAGE | {"x-amz-copy-source": "b/secret"}).status == 403
    allow(s3, rule("GET", "PUT"))
    assert send("GET", "/b/k", PICTURE).status == send("GET", "/b", PAGE).status == 200
    assert send("PUT", "/b/k", PAGE | {"x-amz-copy-source": "b/secret"}).status == 200
    version = files.stat("b/k").version
    for method, url, headers in (
        ("GET", "/", PAGE),
        ("GET", "/closed/k", PICTURE),
        ("PUT", "/b/k", {"Origin": f"{APP}.evil.example"}),
        ("DELETE", "/b/k", asking("PUT")),
        ("POST", "/b?delete", PAGE | {"Content-Type": "multipart/form-data; boundary=a"}),
        ("PUT", "/b/k", PAGE | {"x-amz-copy-source": "closed/k"}),
        ("PUT", "/b/k?x-amz-copy-source=closed/k", PAGE),
    ):
        assert send(method, url, headers).status == 403, (method, url)
    assert files.stat("b/k").version == version


def test_of_a_public_object_only_the_present_content_is_open(s3, send):
    s3.put_bucket_policy(Bucket="b", Policy=PUBLIC)
    answer = send("GET", "/b/k", PAGE)
    assert (answer.status, cors_of(answer)) == (200, {})
    assert send("HEAD", "/b/k", PICTURE).headers["cross-origin-resource-policy"] == "cross-origin"
    for url in ("/b/secret", "/b", "/b/k?tagging", "/b/k?versionId=null"):
        assert send("GET", url, PICTURE).status == 403, url
    assert send("DELETE", "/b/k", PAGE).status == 403


def test_a_signature_counts_as_soon_as_there_are_users(servers, s3, send, files):
    files.users.add("root", admin=[""])
    files.users.change("anyone", read=[""])
    with s3_client(servers, files.users.new_key("root")) as signer:
        url = signer.generate_presigned_url("get_object", {"Bucket": "b", "Key": "k"})
    assert send("GET", url, PICTURE).body == send("GET", url, PAGE).body == b"content"
    assert send("GET", "/b/k").status == 200
    assert send("GET", "/b/k", PICTURE).status == 403  # Although anyone may read.


def test_a_rule_grants_no_permission(s3, send, files):
    allow(s3, rule("GET", "PUT", "DELETE"))
    files.users.add("root", admin=[""])
    files.users.remove("anyone")
    for method, url in (("GET", "/b/k"), ("PUT", "/b/k"), ("GET", "/b?cors"), ("DELETE", "/b?cors")):
        answer = send(method, url, PAGE)
        assert (answer.status, cors_of(answer)["allow-origin"]) == (403, APP)


def test_minio_s_probes_need_no_credentials_and_leave_a_bucket_of_that_name_usable(s3, send, files):
    s3.create_bucket(Bucket="minio")
    s3.put_object(Bucket="minio", Key="health/live", Body=b"object")
    with closing(s3.get_object(Bucket="minio", Key="health/live")["Body"]) as body:
        assert body.read() == b"object"
    assert send("GET", "/minio/health/live", {"Host": "b.localhost"}).status == 404
    assert send("GET", "/minio/health/live", PICTURE).status == 403
    files.users.add("root", admin=[""])
    files.users.remove("anyone")
    for name in ("live", "ready", "cluster", "cluster/read"):
        for method in ("GET", "HEAD"):
            answer = send(method, f"/minio/health/{name}", {"Host": "minio:9000"})
            assert (answer.status, answer.body) == (200, b"")
    assert send("GET", "/minio/health/cluster?maintenance=true").status == 412
