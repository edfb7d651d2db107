"""What restarts, restores, the end of an overlap and a wrong clock do to a temporary key."""

import json
from contextlib import closing, contextmanager

import boto3
import pytest
from botocore.config import Config

from fileserver.client import Client
from fileserver.testing import cluster
from tests.support.clusters import run_program
from tests.support.mounts import until
from tests.support.prepared_servers import PATIENCE_SECONDS
from tests.support.s3.buckets import error_of
from tests.support.s3.raw_requests import raw

pytestmark = pytest.mark.slow

POLICY = json.dumps({"Statement": {"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::b/in"}})
WORKS = [None, "AccessDenied"]
WRONG_CLOCK = """
import pathlib, sys, time
if "fileserver.gateway" in sys.orig_argv:
    right_time = time.time
    time.time = lambda: right_time() + int(pathlib.Path(__file__).with_name("error").read_text())
"""


def connect(servers, service, *secrets):
    config = Config(retries={"total_max_attempts": 1}, proxies={}, parameter_validation=False)
    url = f"http://{servers.address(1, 's3')}"
    return closing(boto3.Session(*secrets).client(service, "us-east-1", endpoint_url=url, config=config))


@contextmanager
def with_a_key(seconds=3600, **settings):
    """Yield a cluster, its operator, and a temporary key of anna's for one of her two objects."""
    with cluster(**settings) as servers, Client(servers.servers, auth=servers.operator) as operator:
        for path in ("b/in", "b/out"):
            operator.write(path, "x")
        operator.users.add("root", admin=[""])
        operator.users.add("anna", write=["b/"])
        with connect(servers, "sts", "anna", operator.users.new_key("anna")) as sts:
            key = sts.assume_role(Policy=POLICY, DurationSeconds=seconds)["Credentials"]
        yield servers, operator, (key["AccessKeyId"], key["SecretAccessKey"], key["SessionToken"])


def errors(servers, key):
    """Return the errors for the object inside the key's policy, and for the one outside."""
    with connect(servers, "s3", *key) as s3:
        return [
            error_of(lambda name=name: s3.get_object(Bucket="b", Key=name)["Body"].read()) for name in ("in", "out")
        ]


def run_fs(servers, *arguments):
    done = run_program("fs", "--servers", servers.servers[0], *arguments)
    assert done.returncode == 0, done.stderr


def test_a_key_outlasts_a_restart_and_ends_with_the_overlap_of_its_parent():
    with with_a_key() as (servers, operator, key):
        operator.users.new_key("anna", keep_old_seconds=3600)
        servers.restart()
        assert errors(servers, key) == WORKS
        operator.users.new_key("anna", keep_old_seconds=1)
        until(lambda: errors(servers, key) == ["SignatureDoesNotMatch"] * 2, PATIENCE_SECONDS)


@pytest.mark.parametrize(("options", "expected"), [(["--with-keys"], WORKS), ([], ["InvalidAccessKeyId"] * 2)])
def test_a_key_works_after_a_restore_only_if_that_of_its_parent_does(tmp_path, monkeypatch, options, expected):
    with with_a_key() as (servers, _, key):
        monkeypatch.setenv("QUINTET_DIR", str(servers.directory))
        run_fs(servers, "--user", "operator", "backup", *options, tmp_path / "backup")
    monkeypatch.delenv("QUINTET_DIR")
    with cluster() as restored:
        assert errors(restored, key) == ["NoSuchBucket", "AccessDenied"]  # Its gateway has now seen no users.
        run_fs(restored, "restore", tmp_path / "backup")
        assert errors(restored, key) == expected


def test_a_key_leaves_no_trace_in_the_server_s_files():
    with with_a_key(access_log=True, audit_log=True) as (servers, _, (access_key, secret, token)):
        for signing_secret, status in ((secret, 200), ("wrong", 403)):
            with connect(servers, "s3", access_key, signing_secret, token) as s3:
                url = s3.generate_presigned_url("get_object", {"Bucket": "b", "Key": "in"})
                assert raw(servers, "GET", url.removeprefix(s3.meta.endpoint_url))[0] == status
        servers.stop()
        stored = b"".join(path.read_bytes() for path in servers.directory.rglob("*") if path.is_file())
        assert b"/b/in" in stored  # The access log has been written.
        assert [text for text in (secret, token[:40]) if text.encode() in stored] == []


@pytest.mark.usefixtures("new_processes")
def test_expiry_follows_the_wall_clock_and_the_policy_holds_at_any_time(tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(WRONG_CLOCK)
    monkeypatch.syspath_prepend(tmp_path)  # The servers inherit it.

    def set_clock(error_seconds):
        (tmp_path / "draft").write_text(str(error_seconds))
        (tmp_path / "draft").rename(tmp_path / "error")

    set_clock(0)
    with with_a_key(seconds=300) as (servers, _, key):
        for error_seconds, expected in (
            (301, ["ExpiredToken"] * 2),
            (0, WORKS),
            (-600, WORKS),
            (-86400, ["RequestTimeTooSkewed"] * 2),
        ):
            set_clock(error_seconds)
            assert errors(servers, key) == expected, error_seconds
