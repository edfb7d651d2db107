"""The settings of buckets at a glance, emptied buckets, and what a moved folder leaves behind."""

import json
import os
import subprocess
import sys
from functools import partial
from urllib.parse import urlencode

import pytest

from fileserver.client import Client, DataLossError
from tests.support.gateway import Web
from tests.support.programs import invoke, typed
from tests.support.s3_clients import s3_client
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full
PLAIN = {
    "versioned": False,
    "locked_days": None,
    "object_lock": False,
    "default_retention": None,
    "public": None,
    "expiring": False,
    "quota": None,
}
REMAINS = b"remains with its policy and lifecycle rules"
CORS = {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}


def make_public(s3, bucket, keys="*"):
    resource = f"arn:aws:s3:::{bucket}/{keys}"
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resource}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))


def expire(s3, bucket, prefix, status="Enabled"):
    rule = {"ID": "tidy", "Status": status, "Filter": {"Prefix": prefix}, "Expiration": {"Days": 7}}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})


class Site:
    """A server with the admin root."""

    def __init__(self, server, root, token, s3, directory):
        self.server, self.root, self.s3, self.directory = server, root, s3, directory
        self.tokens = {"root": token}

    def fs(self, user):
        token_file = self.directory / user
        token_file.write_text(self.tokens[user])
        return "fs", "--servers", self.server.servers[0], "--user", user, "--token-file", str(token_file)

    def ask(self, method, target, user="root"):
        web = Web(self.server.address(port="http").port, 0)
        return web(method, target, Authorization=f"Bearer {user}.{self.tokens[user]}")

    def settings(self, user="root"):
        return {each.pop("prefix"): each for each in self.ask("GET", "/buckets", user).json["settings"]}

    def left_behind(self, source, target, user="root"):
        found = self.ask("GET", f"/left-behind?{urlencode({'from': source, 'to': target})}", user).json
        assert found["is_complete"] == (user == "root")
        return [each["text"] for each in found["settings"]]

    def added(self, source, target, user="root"):
        found = self.ask("GET", f"/left-behind?{urlencode({'from': source, 'to': target})}", user).json
        return [each["text"] for each in found["added"]]

    def create_public_and_expiring(self, bucket):
        self.s3.create_bucket(Bucket=bucket)
        make_public(self.s3, bucket)
        expire(self.s3, bucket, "")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with server_without_raft() as server:
        with Client(server.servers) as first:
            token = first.users.add("root", admin=[""])
        with Client(server.servers, auth=("root", token)) as root:
            root.users.remove("anyone")
            with s3_client(server.address(port="s3").port, "root", root.users.new_key("root")) as s3:
                site = Site(server, root, token, s3, tmp_path_factory.mktemp("tokens"))
                _furnish(site)
                yield site


def _furnish(site):
    s3, users = site.s3, site.root.users
    for bucket in ("backups", "site", "mirror", "paused"):
        assert site.ask("PUT", f"/buckets/{bucket}").status == 201
    for rule in (
        "backups/&days=30&lock=true",
        "backups/long/&days=90",
        "longer/&days=60&lock=true",
        "team-&versions=3",
        "team-a/odd/&days=1",
        "docs/my%20drafts/&days=0.5&versions=2",
    ):
        assert site.ask("PUT", f"/rules?prefix={rule}").status == 204
    s3.create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 5}}}
    s3.put_object_lock_configuration(Bucket="vault", ObjectLockConfiguration=lock)
    make_public(s3, "site", "www/*")
    expire(s3, "site", "tmp files/")
    s3.put_bucket_cors(Bucket="site", CORSConfiguration=CORS)
    s3.put_bucket_tagging(Bucket="site", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    make_public(s3, "mirror")
    expire(s3, "mirror", "")
    s3.put_bucket_cors(Bucket="mirror", CORSConfiguration=CORS)
    expire(s3, "paused", "", "Disabled")
    users.set_quota("home/", bytes_max=1000)
    users.set_quota("home/anna/", files_max=5)
    site.root.write("home/anna/a", b"abc")
    site.tokens["anna"] = users.add("anna", write=["home/anna/", "site/tmp files/", "attic/"])
    site.tokens["writer"] = users.add("writer", write=[""])


def test_each_bucket_shows_its_settings(site):
    quota = {"prefix": "home/", "bytes": 3, "bytes_max": 1000, "files": 1, "files_max": None}
    default = {"mode": "compliance", "days": 5}
    assert site.settings() == {
        "backups/": PLAIN | {"versioned": True, "locked_days": 30},
        "docs/": PLAIN,
        "home/": PLAIN | {"quota": quota},
        "longer/": PLAIN | {"versioned": True, "locked_days": 60},
        "mirror/": PLAIN | {"public": "all", "expiring": True},
        "paused/": PLAIN,
        "site/": PLAIN | {"public": "some", "expiring": True},
        "team-": PLAIN | {"versioned": True},
        "team-a/": PLAIN | {"versioned": True},
        "vault/": PLAIN | {"versioned": True, "object_lock": True, "default_retention": default},
    }


def test_a_user_sees_only_the_settings_of_what_it_may_read(site):
    settings = site.settings("anna")
    assert [*settings] == ["home/", "site/"]
    assert settings["site/"]["public"] is None


def test_the_user_anyone_makes_buckets_public_too(site):
    site.root.users.add("anyone", read=["home/anna/", "open/"], has_token=False)
    try:
        settings = site.settings()
        assert (settings["home/"]["public"], settings["open/"]["public"]) == ("some", "all")
    finally:
        site.root.users.remove("anyone")


def test_creating_a_bucket(site):
    assert site.ask("PUT", "/buckets/fresh", "anna").status == 403
    assert [site.ask("PUT", "/buckets/fresh", "writer").status for _ in range(2)] == [201, 409]
    site.s3.head_bucket(Bucket="fresh")
    assert site.ask("PUT", "/buckets/home").status == 409, "it exists through its files"
    for name in ("", "No", "a/b/c", "my%20photos", "x" * 2000):
        assert site.ask("PUT", f"/buckets/{name}").status == 400


def allow_root(s3, bucket):
    principal = {"AWS": "arn:aws:iam::000000000000:root"}
    statement = {"Effect": "Allow", "Principal": principal, "Action": "s3:*", "Resource": f"arn:aws:s3:::{bucket}/*"}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [statement]}))


@pytest.mark.parametrize("bucket", ["public", "private", "expiring"])
def test_a_bucket_with_settings_exists_until_it_is_deleted(site, bucket):
    def listings():
        in_s3 = [each["Name"] for each in s3.list_buckets()["Buckets"]]
        return in_s3.count(bucket), site.ask("GET", "/buckets").json["buckets"].count(f"{bucket}/")

    s3 = site.s3
    s3.create_bucket(Bucket=bucket)
    {"public": make_public, "private": allow_root, "expiring": partial(expire, prefix="")}[bucket](s3, bucket)
    for _ in range(2):
        assert listings() == (1, 1)
        s3.put_object(Bucket=bucket, Key="a", Body=b"")
        assert b"remains" in invoke(*site.fs("writer"), "rm", "-r", bucket).stdout
    assert listings() == (1, 1)
    assert f"{bucket}/" not in site.ask("GET", "/buckets", "anna").json["buckets"]
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0
    with pytest.raises(s3.exceptions.BucketAlreadyOwnedByYou):
        s3.create_bucket(Bucket=bucket)
    assert site.ask("PUT", f"/buckets/{bucket}").status == 409
    assert site.ask("DELETE", f"/buckets/{bucket}", "writer").status == 403
    assert not site.root.list(f"{bucket}/")

    assert site.ask("DELETE", f"/buckets/{bucket}").status == 204
    assert listings() == (0, 0)
    assert site.ask("DELETE", f"/buckets/{bucket}").status == 404
    assert site.ask("PUT", f"/buckets/{bucket}", "writer").status == 201
    assert f"{bucket}/" not in site.settings()


@pytest.mark.parametrize("size_bytes", [1, 6 << 20])
@pytest.mark.parametrize("folder", ["", "own/"])
def test_a_writer_uploads_to_a_bucket_that_has_only_settings(site, folder, size_bytes):
    bucket = f"uploads-{len(folder)}-{size_bytes}"
    site.create_public_and_expiring(bucket)
    site.root.delete_all(f"{bucket}/")
    site.root.users.add(bucket, write=[f"{bucket}/{folder}"])
    with s3_client(site.server.address(port="s3").port, bucket, site.root.users.new_key(bucket)) as s3:
        s3.put_object(Bucket=bucket, Key="own/a", Body=bytes(size_bytes))
    assert site.root.stat(f"{bucket}/own/a").size_bytes == size_bytes
    site.root.users.remove(bucket)


def test_create_bucket_removes_no_settings(site):
    site.s3.create_bucket(Bucket="again")
    site.s3.put_bucket_cors(Bucket="again", CORSConfiguration=CORS)
    site.root.delete_all("again/")
    site.s3.create_bucket(Bucket="again", ObjectOwnership="BucketOwnerEnforced")
    assert site.s3.get_bucket_cors(Bucket="again")["CORSRules"] == CORS["CORSRules"]
    assert site.s3.get_bucket_ownership_controls(Bucket="again")["OwnershipControls"]["Rules"]


@pytest.mark.parametrize(
    ("bucket", "script"),
    [
        ("redeployed", ["rm -r redeployed/", "mkdir redeployed", "cp -r staged/ redeployed/"]),
        ("swapped", ["mv swapped retired", "mv staged swapped", "rm -r retired"]),
    ],
)
def test_a_deploy_keeps_the_settings_and_gets_no_warning(site, bucket, script):
    site.create_public_and_expiring(bucket)
    site.root.write("staged/index.html", "new")
    results = [invoke(*site.fs("writer"), *line.split()) for line in script]
    assert [(each.returncode, each.stderr) for each in results] == [(0, b"")] * len(script)
    assert [REMAINS in each.stdout for each in results] == [True, False, False]
    assert site.root.read(f"{bucket}/index.html").text == "new"
    assert site.settings()[f"{bucket}/"] == PLAIN | {"public": "all", "expiring": True}


LOCKED = "the locked retention rule for backups/ (30 days)"
ANNAS_FOLDER = ["the quota for home/anna/", "the write permission of anna for home/anna/"]
WWW = "the bucket policy that makes site/www/ public"
TMP = "the lifecycle rule 'tidy' for site/tmp files/"
ANNAS_TMP = "the write permission of anna for site/tmp files/"


@pytest.mark.parametrize(
    ("source", "target", "left"),
    [
        ("plain/", "other/", []),
        ("backups/", "old/", [LOCKED, "the retention rule for backups/long/ (90 days)"]),
        ("backups/2026/", "old/", [LOCKED]),
        ("backups/2026/", "backups/old/", []),
        ("backups/2026/", "backups/long/2026/", []),
        ("backups/2026/", "longer/", []),
        ("longer/", "backups/new/", ["the locked retention rule for longer/ (60 days)"]),
        ("backups/long/a/", "backups/a/", ["the retention rule for backups/long/ (90 days)"]),
        ("backups2/", "old/", []),
        ("team-b/", "team-c/", []),
        ("team-b/", "crew/", ["the retention rule for team- (3 versions)"]),
        ("team-b/", "team-a/odd/", ["the retention rule for team- (3 versions)"]),
        ("team-a/odd/", "crew/", ["the retention rule for team-a/odd/ (1 day)"]),
        ("docs/", "texts/", ["the retention rule for docs/my drafts/ (0.5 days, 2 versions)"]),
        ("vault/a/", "vault/b/", []),
        (
            "vault/a/",
            "a/",
            ["the retention rule for vault/ (all versions)", "Object Lock for vault/ (default retention: 5 days)"],
        ),
        ("home/anna/", "home/anne/", ANNAS_FOLDER),
        ("home/anna/a/", "home/anna/b/", []),
        ("home/anna/a/", "attic/a/", ["the quota for home/", "the quota for home/anna/"]),
        ("site/", "web/", [ANNAS_TMP, WWW, TMP, "the CORS rules of site/", "the tags of site/"]),
        ("site/www/a/", "site/a/", [WWW]),
        ("site/other/", "web/", ["the CORS rules of site/"]),
        ("site/www/", "mirror/www/", []),
        ("site/tmp files/", "mirror/tmp/", [ANNAS_TMP]),
        ("paused/", "other/", []),
    ],
)
def test_what_a_folder_leaves_behind(site, source, target, left):
    assert site.left_behind(source, target) == left


@pytest.mark.parametrize("user", ["root", "writer"])
@pytest.mark.parametrize(
    ("source", "target", "added"),
    [
        ("plain/", "site/", [WWW, TMP]),
        ("site/a/", "site/www/a/", [WWW]),
        ("plain/", "site/other/", []),
        ("site/www/a/", "site/www/b/", []),
        ("mirror/a/", "site/", []),
        ("plain/", "paused/", []),
        ("plain/", "backups/", []),
    ],
)
def test_what_a_target_adds(site, user, source, target, added):
    assert site.added(source, target, user) == added


def test_a_target_that_anyone_may_read_adds_public_access(site):
    site.root.users.add("anyone", read=["open/"], has_token=False)
    try:
        for user in ("root", "writer"):
            assert site.added("plain/", "open/a/", user) == ["the read permission of anyone for open/"]
        assert site.added("open/a/", "open/b/") == []
    finally:
        site.root.users.remove("anyone")


def test_mv_asks_a_person_before_it_publishes_a_folder_but_lets_a_script_deploy(site):
    for name in ("build/index", "site/www/index"):
        site.root.write(name, name)
    status, shown = typed(b"\n", *site.fs("root"), "mv", "build/", "site/www/")
    assert (status, WWW in shown, "nothing was changed" in shown) == (2, True, True)
    for source, target in ("site/www/", "replaced/"), ("build/", "site/www/"):
        done = invoke(*site.fs("writer"), "mv", source, target)
        assert (done.returncode, done.stderr) == (0, b"")
    assert site.root.read("site/www/index").text == "build/index"
    assert site.settings()["site/"]["public"] == "some"


def test_a_folder_that_was_left_out_of_a_rule_loses_that_exception(site):
    done = invoke(*site.fs("root"), "keep", "team-a/cache/", "--leave-out")
    assert done.returncode == 0
    exception = "the rule that keeps no new versions of team-a/cache/"
    assert site.left_behind("team-a/cache/", "team-a/tmp/") == [exception]
    assert exception in site.left_behind("team-a/", "team-b/")
    assert site.left_behind("team-a/cache/a/", "team-a/cache/b/") == []
    assert site.left_behind("team-a/cache/", "unkept/") == []


def test_others_learn_only_what_they_may_see_anyway(site):
    assert site.left_behind("site/", "web/", "writer") == [WWW, TMP]
    assert site.left_behind("home/anna/", "old/", "anna") == ["the quota for home/", *ANNAS_FOLDER]
    assert site.left_behind("backups/", "attic/", "anna") == []


def test_only_folders_leave_settings_behind(site):
    assert [site.ask("GET", f"/left-behind?{query}").status for query in ("", "from=a/", "from=a&to=b/")] == [400] * 3


def test_mv_asks_before_a_folder_loses_its_protection(site):
    fs = site.fs
    for name in ("backups/a/1", "backups/b/1", "backups/c/1", "backups/d/1", "backups/file"):
        site.root.write(name, b"")

    status, shown = typed(b"\n", *fs("root"), "mv", "backups/a/", "moved/a/")
    assert (status, LOCKED in shown, "nothing was changed" in shown) == (2, True, True)
    status, shown = typed(b"", *fs("root"), "mv", "--dry-run", "backups/a/", "moved/a/")
    assert (status, LOCKED in shown) == (0, True)
    assert site.root.exists("backups/a/1")
    assert typed(b"y\n", *fs("root"), "mv", "backups/a/", "moved/a/")[0] == 0
    assert typed(b"", *fs("root"), "mv", "backups/d/", "backups/e/") == (0, "")

    done = invoke(*fs("writer"), "mv", "--yes", "--json", "backups/b/", "backups/c/", "backups/file", "moved/")
    assert (done.returncode, len([*map(json.loads, done.stdout.splitlines())])) == (0, 3)
    assert done.stderr.decode().splitlines()[1:3] == [f"  {LOCKED}", "  and possibly others that only an admin can see"]
    assert [each.path for each in site.root.list("moved/")] == ["moved/a/1", "moved/b/1", "moved/c/1", "moved/file"]


@pytest.mark.parametrize("bucket", ["backups", "vault"])
def test_python_and_http_need_consent_before_a_folder_loses_its_protection(site, bucket):
    def move(source, target, query=""):
        web = Web(site.server.address(port="http").port, 0)
        authorization = f"Bearer root.{site.tokens['root']}"
        return web("MOVE", f"/files/{source}{query}", Authorization=authorization, Destination=f"/files/{target}")

    first, second, outside = f"{bucket}/first/", f"{bucket}/second/", f"left-{bucket}/"
    assert site.root.rename_all(first, outside) == 0
    site.root.write(f"{first}1", b"")
    with pytest.raises(DataLossError, match="out of the protection"):
        site.root.rename_all(first, outside)
    refused = move(first, outside)
    assert (refused.status, refused.json["would_lose"]) == (400, [first])

    assert move(first, second).status == 201
    assert site.root.rename_all(second, first) == 1
    assert site.root.rename_all(first, outside, allow_loss=True) == 1
    assert move(outside, first).status == 201
    assert move(first, outside, "?allow_loss=true").status == 201
    site.root.delete(f"{outside}1")


def test_mv_asks_no_script_that_was_started_on_a_terminal(site):
    site.root.write("backups/script/1", b"")
    command = [sys.executable, "-m", "fileserver.cli", *site.fs("root"), "mv", "backups/script/", "scripted/"]
    keyboard, terminal = os.openpty()
    with open(keyboard, "wb", buffering=0) as keys, open(terminal, "rb") as stdin:
        keys.write(b"n\n")  # A question gets this answer, instead of blocking the test.
        done = subprocess.run(command, stdin=stdin, capture_output=True, text=True, check=False)
    assert (done.returncode, LOCKED in done.stderr) == (2, True)
    assert "--yes" in done.stderr
    assert site.root.exists("backups/script/1")


def test_a_script_swaps_folders_under_a_rule_that_protects_nothing(site):
    site.root.keep("live/", days=30)
    for name in ("live/1", "next/1"):
        site.root.write(name, name)
    for source, target in ("live/", "previous/"), ("next/", "live/"):
        assert invoke(*site.fs("root"), "mv", source, target).returncode == 0
    assert site.root.read("live/1").content == b"next/1"
