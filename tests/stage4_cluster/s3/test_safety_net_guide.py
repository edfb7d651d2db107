"""The situations in ``docs/safety-net.md``, with the aws CLI on a cluster with the defaults."""

import json
import os
import shlex
import subprocess

import pytest

from fileserver.client import Client
from fileserver.testing import cluster
from tests.support.clusters import noise
from tests.support.deployment.guides import examples
from tests.support.markers import needs
from tests.support.programs import invoke
from tests.support.s3_clients import s3_client


@pytest.fixture
def servers():
    with cluster() as running:
        yield running


@pytest.fixture
def client(servers):
    with Client(servers.servers) as connected:
        yield connected


@pytest.fixture
def s3(servers):
    with s3_client(servers.address(port="s3").port, "any", "any") as connected:
        yield connected


@pytest.fixture
def fs(servers):
    return lambda *arguments: invoke("fs", "--servers", servers.servers[0], *arguments)


@pytest.fixture
def follow(fs):
    """Run the commands of a section, and return their results."""

    def run(heading):
        return [fs(*shlex.split(line)[1:]) for block in examples("safety-net.md", heading) for line, _ in block]

    return run


@pytest.mark.slow
@needs("aws")
def test_a_folder_that_the_aws_cli_has_deleted_comes_back(servers, follow, tmp_path):
    def aws(*arguments):
        environment = {
            "HOME": str(tmp_path),
            "PATH": os.environ["PATH"],
            "AWS_ACCESS_KEY_ID": "any",
            "AWS_SECRET_ACCESS_KEY": "any",
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        command = ["aws", "--endpoint-url", f"http://{servers.address(port='s3')}", *arguments]
        return subprocess.run(command, cwd=tmp_path, env=environment, check=True, stdout=subprocess.PIPE).stdout

    # The video is uploaded in parts, and is larger than the history.
    files = {"note.txt": b"text", "2026/cat.jpg": noise(1, 200_000), "2026/video": noise(2, 1 << 20) * 70}
    (tmp_path / "up" / "2026").mkdir(parents=True)
    for name, content in files.items():
        (tmp_path / "up" / name).write_bytes(content)
    aws("s3", "mb", "s3://photos")
    aws("s3", "cp", "--recursive", "--metadata", "camera=old", "up", "s3://photos")
    before = aws("s3api", "head-object", "--bucket", "photos", "--key", "2026/video")
    aws("s3", "rm", "--recursive", "s3://photos/2026/")

    deleted, log, undo = follow("The safety net")
    assert deleted.stdout.split() == [b"2026/cat.jpg", b"2026/video"]
    assert (log.stdout.count(b"delete"), undo.returncode) == (2, 0)
    aws("s3", "cp", "--recursive", "s3://photos", "down")
    assert {name: (tmp_path / "down" / name).read_bytes() for name in files} == files
    after = aws("s3api", "head-object", "--bucket", "photos", "--key", "2026/video")
    for field in "ETag", "Metadata", "ContentType":
        assert json.loads(after)[field] == json.loads(before)[field]


def test_a_deleted_bucket_is_listed_until_it_is_purged(s3, fs, follow):
    s3.create_bucket(Bucket="reports")
    s3.put_object(Bucket="reports", Key="2026/salaries", Body=b"secret")
    s3.delete_object(Bucket="reports", Key="2026/salaries")
    s3.delete_bucket(Bucket="reports")
    assert s3.list_buckets()["Buckets"] == []
    assert fs("ls", "--deleted").stdout == b"reports/2026/salaries\n"
    assert fs("ls", "--deleted", "reports/").stdout == b"2026/salaries\n"

    purge, listing = follow("Handing a bucket's name to another team")
    assert (purge.returncode, listing.stdout) == (0, b"")
    assert fs("versions", "reports/2026/salaries").returncode == 1


def test_a_deleted_folder_does_not_appear_in_s3_once_versioning_is_enabled(s3, fs):
    s3.create_bucket(Bucket="photos")
    for key in "gone/a", "stays/b", "stays/b":
        s3.put_object(Bucket="photos", Key=key, Body=b"x")
    s3.delete_object(Bucket="photos", Key="gone/a")
    s3.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Enabled"})

    for listing in s3.list_objects_v2, s3.list_object_versions:
        assert listing(Bucket="photos", Delimiter="/")["CommonPrefixes"] == [{"Prefix": "stays/"}]
    listed = s3.list_object_versions(Bucket="photos")
    assert ([each["Key"] for each in listed["Versions"]], "DeleteMarkers" in listed) == (["stays/b"], False)
    assert fs("ls", "--deleted", "photos/").stdout == b"gone/a\n"


def test_deleted_files_are_counted_until_they_are_purged(client, follow):
    client.write("videos/a", bytes(1 << 20))
    client.delete("videos/a")
    keep, usage, purge = follow("Freeing space")
    assert b"holds 1 version, 1048576 bytes" in keep.stderr
    assert (usage.stdout, purge.returncode) == (b"1.0M\tvideos/\n", 0)
    assert client.status()["safety_net"]["bytes"] == 0


def test_a_secret_is_erased(client, fs, follow):
    version = client.write("conf/settings", "password")
    assert [each.returncode for each in follow("Erasing a secret")] == [0, 0]
    assert fs("read", "conf/settings", "--version", str(version)).stdout == b""


def test_the_days_are_changed_and_a_folder_is_left_out(client, follow):
    assert [each.returncode for each in follow("Changing what it keeps")] == [0, 0]
    client.write("cache/a", "x")
    client.delete("cache/a")
    net = client.status()["safety_net"]
    assert (net["days"], net["versions"]) == (30, 0)
