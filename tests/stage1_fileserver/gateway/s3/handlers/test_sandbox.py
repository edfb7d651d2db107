"""What keeps a browser from running the S3 port's answers, and strangers from relabelling them."""

from contextlib import closing

import pytest

from fileserver.client import Client
from fileserver.host.http.responses import SANDBOX
from tests.support.s3.buckets import s3_client
from tests.support.s3.raw_requests import raw
from tests.support.s3.subresources import BUCKET_READS, OBJECT_READS
from tests.support.without_raft import server_without_raft


@pytest.fixture(scope="module")
def server():
    with server_without_raft() as running:
        yield running


@pytest.fixture
def files(server):
    with Client(server.servers, auth=server.operator) as admin:
        admin.write("site/a.js", "alert(1)", attributes={"content-type": "image/png"})
        yield admin
        admin.users.remove_all()


def type_at(server, url):
    return raw(server, "GET", "/" + url.split("/", 3)[3])[1]["Content-Type"]


def test_every_answer_is_sandboxed(server, files):
    settings = [*(f"/site?{each}" for each in BUCKET_READS), *(f"/site/a.js?{each}" for each in OBJECT_READS)]
    for target in ("/", "/site", "/site/a.js", "/site/none", "/minio/health/live", *settings):
        assert raw(server, "GET", target)[1].get_all("Content-Security-Policy") == [SANDBOX], target


def test_revalidation_neither_lifts_a_sandbox_nor_blocks_a_player(server, files):
    files.write("site/film", "x", attributes={"content-type": "video/mp4"})
    status, headers, _ = raw(server, "GET", "/site/film", {"If-None-Match": "*"})
    assert (status, headers["Content-Security-Policy"]) == (304, None)


@pytest.mark.parametrize("parameter", ["response-content-type", "%72esponse-cache-control"])
def test_overrides_need_a_signature_from_the_first_user_on(server, files, parameter):
    assert raw(server, "GET", f"/site/a.js?{parameter}=a/b")[0] == 200
    files.users.add("root", admin=[""])
    files.users.change("anyone", read=[""])
    for method in ("GET", "HEAD"):
        for target in ("/site/a.js?", "/?file=site/a.js&"):
            assert raw(server, method, f"{target}{parameter}=a/b")[0] == 400


def test_the_signature_of_anyone_only_labels_as_a_share_link_does(server, files):
    files.users.add("root", admin=[""])
    files.users.change("anyone", read=[""])
    asked = {"Bucket": "site", "Key": "a.js", "ResponseContentType": "text/javascript; charset=utf-8"}
    for user, key in (("anyone", "anyone"), ("root", files.users.new_key("root"))):
        with closing(s3_client(server, user, key)) as s3:
            served = type_at(server, s3.generate_presigned_url("get_object", asked))
        assert served == ("image/png" if user == "anyone" else asked["ResponseContentType"])
    files.write("site/note", "Grüße", attributes={"content-type": "text/plain"})
    with Client(server.servers) as anyone:
        assert (
            type_at(server, anyone.share("site/note", endpoint=f"http://{server.address(1, 's3')}"))
            == "text/plain; charset=utf-8"
        )
