"""Follow docs/minio-migration.md with MinIO and a cluster from ``init``. Only the addresses are replaced."""

import os
import re
import shlex
import shutil
import signal
import subprocess
import time
from contextlib import ExitStack, closing
from datetime import UTC, datetime, timedelta
from multiprocessing.connection import wait as wait_readable

import attrs
import boto3
import pytest
from botocore.config import Config

from tests.support import ports
from tests.support.clusters import ROOT, program_command
from tests.support.prepared_servers import Site
from tests.support.processes import Process
from tests.support.s3.public_bucket import S3_OFFSET
from tests.support.s3_clients import s3_client

pytestmark = pytest.mark.slow

SECRET = "7c1e94b0d3a85f26e07b49c2"
FUTURE = datetime(2100, 1, 1, tzinfo=UTC)
BLOCKS = re.findall(r"(?s)```sh\n(.*?)```", (ROOT / "docs/minio-migration.md").read_text())
PASSES = {"mc": ("mc alias set old", "mc diff"), "rclone": ("rclone config", "--ignore-times old")}
OFFLINE = {"AWS_EC2_METADATA_DISABLED": "true", "MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MC_UPDATE": "off"}


@attrs.frozen
class Migration:
    """S3 clients of MinIO and Quintet, and the shell of somebody who follows the guide."""

    old: object
    new: object
    environment: dict[str, str]

    def command(self, words):
        (script,) = [block for block in BLOCKS if words in block]
        (trust,) = [block for block in BLOCKS if "RCLONE_CA_CERT" in block]
        script = (trust + script).replace("http://localhost:9000", self.old.meta.endpoint_url)
        script = script.replace("https://10.0.0.1:8380", self.new.meta.endpoint_url)
        return ["sh", "-ec", script.replace("quintet-fs", shlex.join(program_command("fs")))]

    def follow(self, words):
        """Run the block that contains these words, and return its output."""
        return self._run(self.command(words), check=True)

    def paste(self, *blocks):
        """Run these blocks in one shell that carries on after errors, and return its output."""
        script = "".join(self.command(words)[-1] for words in blocks)
        return self._run(["sh", "-c", script], check=False)

    def _run(self, command, *, check):
        options = {"env": self.environment, "cwd": self.environment["HOME"], "text": True, "timeout": 120}
        return subprocess.run(command, stdout=subprocess.PIPE, check=check, **options).stdout

    def put(self, key, body=b"old", **more):
        self.old.put_object(Bucket="photos", Key=key, Body=body, **more)


def connect(address):
    config = Config(proxies={}, retries={"max_attempts": 10})  # MinIO may still be starting.
    keys = {"aws_access_key_id": "root", "aws_secret_access_key": SECRET}
    return closing(boto3.client("s3", "us-east-1", endpoint_url=f"http://{address}", config=config, **keys))


@pytest.fixture
def migration(tmp_path, monkeypatch):
    for program in ("minio", "mc", "rclone"):
        if not shutil.which(program):
            pytest.skip(f"{program} isn't installed")
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    with Site(tmp_path) as site, ExitStack() as stack:
        server = site.found()
        server.start()
        server.wait_for_voters(1)
        admin = stack.enter_context(site.admin(server))
        environment = {
            **OFFLINE,
            "PATH": os.environ["PATH"],
            "PYTHONPATH": str(ROOT),
            "HOME": str(tmp_path),
            "MINIO_CI_CD": "1",
            "MINIO_ROOT_USER": "root",
            "MINIO_ROOT_PASSWORD": SECRET,
        }
        reserved = ports.reserve()
        stack.callback(reserved.release)
        address = f"127.0.0.1:{reserved.first}"
        command = ["minio", "server", "--quiet", "--address", address, str(tmp_path / "data")]
        minio = stack.enter_context(Process(command, env=environment))
        stack.callback(minio.kill)
        old = stack.enter_context(connect(address))
        new = stack.enter_context(
            s3_client(server.port + S3_OFFSET, "admin", admin.users.new_key("admin"), site.tls.ca)
        )
        prepared = Migration(old, new, environment)
        login = [*program_command("fs"), "login", server.address, "--user", "admin", "--ca", site.tls.ca]
        subprocess.run(login, env=environment | {"QUINTET_TOKEN": site.admin_token}, check=True)
        prepared.follow("users add photos-admin")
        prepared.follow("COPY_KEY=")
        environment["COPY_KEY"] = admin.users.new_key("copy-photos")
        yield prepared


def contents(s3, *, with_tags):
    found = {}
    for entry in s3.list_objects_v2(Bucket="photos")["Contents"]:
        key = entry["Key"]
        stored = s3.get_object(Bucket="photos", Key=key)
        tags = s3.get_object_tagging(Bucket="photos", Key=key)["TagSet"] if with_tags else None
        found[key] = (stored["Body"].read(), stored["ContentType"], stored["Metadata"].get("state"), tags)
    return found


@pytest.mark.parametrize("tool", PASSES)
def test_changes_between_the_passes_arrive(migration, tool):
    old = migration.old
    first_pass, final_pass = PASSES[tool]
    old.create_bucket(Bucket="photos")
    for key in ("retagged", "untagged", "edited", "overwritten", "deleted", "ä +%/b", "\u00e9", "e\u0301"):
        migration.put(key, Tagging="state=new", Metadata={"state": "new"})
    migration.put("reduced", StorageClass="REDUCED_REDUNDANCY")
    migration.put("cached", Expires=FUTURE)
    migration.follow(first_pass)

    old.put_object_tagging(Bucket="photos", Key="retagged", Tagging={"TagSet": [{"Key": "state", "Value": "paid"}]})
    old.delete_object_tagging(Bucket="photos", Key="untagged")
    edit = {"MetadataDirective": "REPLACE", "Metadata": {"state": "paid"}, "ContentType": "image/png"}
    old.copy_object(Bucket="photos", Key="edited", CopySource="photos/edited", **edit)
    old.delete_object(Bucket="photos", Key="deleted")
    migration.put("overwritten", b"new")
    migration.put("added")
    time.sleep(1)  # Quintet lists whole seconds, and mc diff reports a copy that seems older than its source.
    output = migration.follow(final_pass)

    assert contents(migration.new, with_tags=tool == "mc") == contents(old, with_tags=tool == "mc")
    assert "Expires" not in migration.new.head_object(Bucket="photos", Key="cached")
    assert re.findall(r"(?m)^[!<>] .*", output) == []


@pytest.mark.parametrize("tool", PASSES)
def test_passes_change_nothing_after_the_switch(migration, tool):
    migration.old.create_bucket(Bucket="photos")
    for key in ("overwritten", "deleted"):
        migration.put(key)
    migration.follow(PASSES[tool][0])
    migration.follow("users change")
    for key in ("overwritten", "added"):
        migration.new.put_object(Bucket="photos", Key=key, Body=b"newer")
    migration.new.delete_object(Bucket="photos", Key="deleted")
    before = contents(migration.new, with_tags=True)
    migration.paste("COPY_KEY=", *PASSES[tool])
    assert contents(migration.new, with_tags=True) == before


def test_the_application_reads_the_copy_with_its_new_key(migration, tmp_path):
    migration.old.create_bucket(Bucket="photos")
    migration.put("cat.jpg")
    migration.follow("mc alias set old")
    key = migration.follow("users key shop").split()[-1]
    port = int(migration.new.meta.endpoint_url.rpartition(":")[2])
    with s3_client(port, "shop", key, tmp_path / "ca.pem") as application:
        assert application.get_object(Bucket="photos", Key="cat.jpg")["Body"].read() == b"old"


def test_settings_are_copied_and_a_private_bucket_stays_private(migration):
    old, new = migration.old, migration.new
    old.create_bucket(Bucket="photos")
    migration.paste("mc alias set old", "mc version enable", "mc anonymous")
    with pytest.raises(new.exceptions.ClientError, match="NoSuchBucketPolicy"):
        new.get_bucket_policy(Bucket="photos")

    for command in ("mc anonymous set download old/photos/public/", "mc ilm rule add --expire-days 3 old/photos"):
        subprocess.run(command.split(), env=migration.environment, check=True)
    migration.follow("mc anonymous")
    assert "photos/public/*" in new.get_bucket_policy(Bucket="photos")["Policy"]
    assert new.get_bucket_lifecycle_configuration(Bucket="photos")["Rules"][0]["Expiration"] == {"Days": 3}


def test_objects_whose_retention_has_ended_arrive(migration):
    migration.old.create_bucket(Bucket="photos", ObjectLockEnabledForBucket=True)
    migration.follow("mc mb --with-lock")
    migration.put("overwritten", b"1st")
    migration.follow("rclone config")
    soon = datetime.now(UTC) + timedelta(seconds=4)
    for key in ("ended", "overwritten"):
        migration.put(key, ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=soon)
    migration.put("held", ObjectLockLegalHoldStatus="ON")
    time.sleep(4)
    migration.paste(*PASSES["mc"])
    migration.follow("rclone copy")
    assert contents(migration.new, with_tags=False) == contents(migration.old, with_tags=False)
    assert migration.new.head_object(Bucket="photos", Key="held")["ObjectLockLegalHoldStatus"] == "ON"


def test_mc_copies_retentions_into_a_bucket_with_object_lock(migration):
    migration.old.create_bucket(Bucket="photos", ObjectLockEnabledForBucket=True)
    migration.follow("mc mb --with-lock")
    migration.put("locked", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=FUTURE)
    migration.follow("mc alias set old")
    old, new = (s3.get_object_retention(Bucket="photos", Key="locked") for s3 in (migration.old, migration.new))
    assert new["Retention"] == old["Retention"]


def test_only_rclone_copies_objects_under_retention_into_other_buckets(migration):
    migration.old.create_bucket(Bucket="photos", ObjectLockEnabledForBucket=True)
    migration.put("locked", ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=FUTURE)
    with pytest.raises(subprocess.CalledProcessError):
        migration.follow("mc alias set old")
    migration.follow("rclone config")
    assert list(contents(migration.new, with_tags=False)) == ["locked"]


def test_keys_with_a_leading_slash_are_found_and_repaired(migration):
    migration.old.create_bucket(Bucket="photos")
    migration.put("/avatars/1.png", Tagging="state=new", Metadata={"state": "new"})
    migration.follow("mc alias set old")
    copied = contents(migration.new, with_tags=True)["avatars/1.png"]

    command = migration.command("mc admin trace")
    options = {"env": migration.environment, "cwd": migration.environment["HOME"]}
    with Process(command, **options, stdout=subprocess.PIPE, start_new_session=True) as trace:
        try:
            while not wait_readable([trace.stdout], 0.1):
                migration.old.head_object(Bucket="photos", Key="/avatars/1.png")
            assert b"/photos//avatars/1.png" in trace.stdout.readline()
        finally:
            os.killpg(trace.pid, signal.SIGKILL)

    migration.follow("quintet-fs mv")
    migration.follow("mc version enable")
    assert contents(migration.new, with_tags=True) == {"/avatars/1.png": copied}
