"""The routes with which the web page lists, configures and deletes buckets, and connects S3 clients."""

import gzip
import json
from concurrent.futures import ThreadPoolExecutor
from itertools import count

import pytest
from botocore.exceptions import ClientError

from fileserver.client import Client
from fileserver.model.keeping.kept import DAY_US
from tests.support.gateway import Web
from tests.support.s3_clients import s3_client
from tests.support.without_raft import CLOCK_ERROR_VARIABLE, server_without_raft

pytestmark = pytest.mark.full
NUMBERS = count()


class Site:
    """A server with the admin root."""

    def __init__(self, server, root, token, s3):
        self.server, self.root, self.s3 = server, root, s3
        self.tokens = {"root": token}
        self.web = Web(server.address(port="http").port, 0)

    def ask(self, method, target, user="root", **headers):
        return self.web(method, target, Authorization=f"Bearer {user}.{self.tokens[user]}", **headers)

    def add_user(self, bucket, level):
        name = f"{bucket}-{level}"
        self.tokens[name] = self.root.users.add(name, **{level: [f"{bucket}/"]})
        return name


@pytest.fixture(scope="module")
def site():
    with server_without_raft() as server:
        with Client(server.servers) as first:
            token = first.users.add("root", admin=[""])
        with Client(server.servers, auth=("root", token)) as root:
            root.users.remove("anyone")
            with s3_client(server.address(port="s3").port, "root", root.users.new_key("root")) as s3:
                yield Site(server, root, token, s3)


@pytest.fixture
def bucket(site):
    name = f"bucket-{next(NUMBERS)}"
    site.s3.create_bucket(Bucket=name)
    return name


def policy(bucket, keys="*"):
    statement = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{bucket}/{keys}",
    }
    return json.dumps({"Version": "2012-10-17", "Statement": [statement]}, indent=3)


def test_the_buckets_are_those_that_s3_lists(site, bucket):
    for name in ("loose", "Implied/file", "/nameless", "bell\a/file", "emptied/file"):
        site.root.write(name, b"1")
    site.ask("PUT", "/rules?prefix=emptied/&days=1")
    site.root.delete_all("emptied/")
    found = site.ask("GET", "/buckets").json
    assert found["buckets"] == [f"{each['Name']}/" for each in site.s3.list_buckets()["Buckets"]]
    assert found["emptied"] == ["emptied/"]
    assert site.ask("GET", "/buckets", site.add_user(bucket, "read")).json["buckets"] == [f"{bucket}/"]


def test_the_simple_settings_are_those_of_s3(site, bucket):
    site.root.write(f"{bucket}/logo", b"123")
    site.root.users.set_quota(f"{bucket}/", files_max=50)
    for change in ("public=true", "expiry_days=7", "quota_bytes=2048"):
        assert site.ask("PATCH", f"/buckets/{bucket}?{change}").status == 204
    assert site.web("GET", f"/files/{bucket}/logo").status == 200
    assert site.web("GET", f"/files?prefix={bucket}/").status == 401
    (rule,) = site.s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]
    assert (rule["Status"], rule["Expiration"]) == ("Enabled", {"Days": 7})
    quota = site.ask("GET", f"/buckets/{bucket}").json["quota"]
    assert (quota["bytes_max"], quota["files_max"]) == (2048, 50)

    for change in ("public=false", "expiry_days=0", "quota_bytes=0"):
        assert site.ask("PATCH", f"/buckets/{bucket}?{change}").status == 204
    assert site.web("GET", f"/files/{bucket}/logo").status == 401
    details = site.ask("GET", f"/buckets/{bucket}").json
    assert (details["policy"]["text"], details["lifecycle"]["rules"]) == (None, [])
    assert (details["quota"]["bytes_max"], details["quota"]["files_max"]) == (None, 50)


@pytest.mark.parametrize(
    ("grant", "rule"),
    [
        ({"keys": "www/*"}, {"Filter": {"Prefix": "tmp/"}}),
        ({"keys": "a*"}, {"Status": "Disabled"}),
        ({"keys": "index.html"}, {"NoncurrentVersionExpiration": {"NoncurrentDays": 2}}),
    ],
)
def test_custom_settings_are_never_overwritten(site, bucket, grant, rule):
    text = policy(bucket, **grant)
    rules = [{"ID": "own", "Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 3}} | rule]
    site.s3.put_bucket_policy(Bucket=bucket, Policy=text)
    site.s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})
    for change in ("public=true", "public=false", "expiry_days=1", "expiry_days=0"):
        assert site.ask("PATCH", f"/buckets/{bucket}?{change}").status == 409
    assert site.ask("PATCH", f"/buckets/{bucket}?quota_bytes=1000").status == 204
    assert site.s3.get_bucket_policy(Bucket=bucket)["Policy"] == text
    assert site.s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"] == rules


def condition_for(site, bucket, setting):
    return {"If-Match": site.ask("GET", f"/buckets/{bucket}").json[setting]["etag"]}


def test_a_custom_policy_is_removed_only_by_somebody_who_has_seen_it(site, bucket):
    site.s3.put_bucket_policy(Bucket=bucket, Policy=policy(bucket, "old/*"))
    stale = condition_for(site, bucket, "policy")
    site.s3.put_bucket_policy(Bucket=bucket, Policy=policy(bucket, "new/*"))
    current = condition_for(site, bucket, "policy")
    assert site.ask("PATCH", f"/buckets/{bucket}?public=false", **stale).status == 412
    assert site.ask("PATCH", f"/buckets/{bucket}?public=true", **current).status == 409
    for _ in ("first attempt", "repetition"):
        assert site.ask("PATCH", f"/buckets/{bucket}?public=false", **current).status == 204
    assert site.ask("GET", f"/buckets/{bucket}").json["policy"]["text"] is None


def test_an_expiry_replaces_only_the_rules_that_were_seen(site, bucket):
    unset = condition_for(site, bucket, "lifecycle")
    for _ in ("first attempt", "repetition"):
        assert site.ask("PATCH", f"/buckets/{bucket}?expiry_days=30", **unset).status == 204
    for days in (7, 0):
        assert site.ask("PATCH", f"/buckets/{bucket}?expiry_days={days}", **unset).status == 412
    assert site.s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"][0]["Expiration"] == {"Days": 30}
    assert site.ask("PATCH", f"/buckets/{bucket}?quota_bytes=1", **unset).status == 400


def test_only_one_of_several_simultaneous_expiries_is_set(site, bucket):
    unset = condition_for(site, bucket, "lifecycle")
    with ThreadPoolExecutor(8) as pool:
        sent = {
            days: pool.submit(site.ask, "PATCH", f"/buckets/{bucket}?expiry_days={days}", **unset)
            for days in range(1, 9)
        }
    statuses = {days: future.result().status for days, future in sent.items()}
    assert sorted(statuses.values()) == [204, *[412] * 7]
    (rule,) = site.s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]
    assert statuses[rule["Expiration"]["Days"]] == 204


def test_a_public_access_block_is_respected(site, bucket):
    site.s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"RestrictPublicBuckets": True})
    assert site.ask("GET", f"/buckets/{bucket}").json["policy"]["is_blocked"]
    assert site.ask("PATCH", f"/buckets/{bucket}?public=true").status == 409


def test_settings_need_an_admin_of_the_bucket(site, bucket):
    writer = site.add_user(bucket, "write")
    admin = site.add_user(bucket, "admin")
    stranger = site.add_user("elsewhere", "admin")
    for change in ("public=true", "expiry_days=7"):
        statuses = [site.ask("PATCH", f"/buckets/{bucket}?{change}", user).status for user in (writer, stranger, admin)]
        assert statuses == [403, 403, 204], change
    assert site.ask("PATCH", f"/buckets/{bucket}?quota_bytes=1", admin).status == 403, "as with bin/fs quota"
    assert site.ask("GET", f"/buckets/{bucket}", stranger).status == 403
    assert site.web("GET", f"/buckets/{bucket}").status == 401
    seen = site.ask("GET", f"/buckets/{bucket}", writer).json
    assert (seen["is_admin"], seen["policy"], seen["needs_admin_to_delete"]) == (False, None, True)
    assert [site.ask("DELETE", f"/buckets/{bucket}", user).status for user in (writer, admin)] == [403, 204]


def test_only_an_empty_bucket_is_deleted(site, bucket):
    site.root.write(f"{bucket}/a", b"1")
    assert site.ask("DELETE", f"/buckets/{bucket}").status == 409
    site.root.delete(f"{bucket}/a")
    assert [site.ask("DELETE", f"/buckets/{bucket}").status for _ in range(2)] == [204, 404]
    for method, query in (
        ("GET", ""),
        ("PATCH", "public=true"),
        ("PATCH", "expiry_days=1"),
        ("PATCH", "quota_bytes=1"),
    ):
        assert site.ask(method, f"/buckets/{bucket}?{query}").status == 404


@pytest.mark.parametrize(
    "query", ["", "public=", "public=yes", "expiry_days=-1", "expiry_days=9999999999", "public=true&quota_bytes=1"]
)
def test_a_bad_change_is_refused(site, bucket, query):
    assert site.ask("PATCH", f"/buckets/{bucket}?{query}").status == 400


def test_the_usage_says_what_an_expiry_would_delete(site, bucket):
    site.root.write(f"{bucket}/folder/", b"")
    site.root.write(f"{bucket}/folder/a", b"123")
    usage = site.ask("GET", f"/buckets/{bucket}?usage&days=1").json
    assert usage == {"files": 1, "bytes": 3, "upload_bytes": 0, "due_files": 0, "is_complete": True}


def test_the_usage_counts_the_files_that_would_expire_tonight(tmp_path, monkeypatch):
    clock_error = tmp_path / "clock-error"
    clock_error.write_text(str(-DAY_US))  # The store dates the file a day back, and the gateway keeps the real time.
    monkeypatch.setenv(CLOCK_ERROR_VARIABLE, str(clock_error))
    with server_without_raft() as server, Client(server.servers) as client:
        client.write("logs/yesterday", b"1")
        web = Web(server.address(port="http").port, 0)
        assert [web("GET", f"/buckets/logs?usage&days={days}").json["due_files"] for days in (1, 3)] == [1, 0]


def test_a_replaced_key_can_stay_valid(site, bucket):
    user = site.add_user(bucket, "read")
    port = site.server.address(port="s3").port
    first = site.root.users.new_key(user)
    second = site.ask("POST", f"/s3-key?user={user}&keep_old_seconds=3600").json["key"]
    for key in (first, second):
        with s3_client(port, user, key) as s3:
            s3.head_bucket(Bucket=bucket)
    site.ask("POST", f"/s3-key?user={user}")
    with s3_client(port, user, second) as s3, pytest.raises(ClientError):
        s3.head_bucket(Bucket=bucket)
    assert site.ask("POST", f"/s3-key?user={user}&keep_old_seconds=").status == 400
    assert site.ask("POST", "/s3-key?user=root", user).status == 403
    assert [site.ask("POST", f"/s3-key?user={name}").status for name in ("", "*", "anyone")] == [400] * 3


def test_a_download_is_not_decoded(site, bucket):
    site.s3.put_object(Bucket=bucket, Key="a.gz", Body=gzip.compress(b"text"), ContentEncoding="gzip")
    for query in ("", "?download=false"):
        assert site.ask("GET", f"/files/{bucket}/a.gz{query}").headers["content-encoding"] == "gzip"
    assert "content-encoding" not in site.ask("GET", f"/files/{bucket}/a.gz?download").headers


def test_the_admin_view_can_leave_out_the_users(site):
    assert ["users" in site.ask("GET", target).json for target in ("/admin", "/admin?without_users")] == [True, False]


def test_the_admin_view_ignores_other_parameters(site):
    assert "users" in site.ask("GET", "/admin?_=123").json
