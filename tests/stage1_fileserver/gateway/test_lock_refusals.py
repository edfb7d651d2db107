"""Every protocol refuses to change a held lock by accident, and says which version it has."""

import json
import socket
from contextlib import closing

import pytest
from botocore.exceptions import ClientError

from fileserver.client import Client, LockHeldError
from fileserver.model.errors import Reason
from tests.support.gateway import Web
from tests.support.programs import invoke
from tests.support.s3.buckets import s3_client
from tests.support.without_raft import server_without_raft

LOCK = "jobs/lock"
OBJECT = {"Bucket": "jobs", "Key": "lock"}


@pytest.fixture(scope="module")
def server():
    with server_without_raft() as running:
        yield running


@pytest.fixture
def client(server):
    with Client(server.servers) as client:
        yield client


@pytest.fixture
def held(server, client):
    """A lock beside a file. It must survive the test."""
    client.write("jobs/data", "1")
    with Client(server.servers) as holder, holder.lock(LOCK, lease_seconds=600) as lock:
        yield lock
        assert client.stat(LOCK).version == lock.version


@pytest.fixture
def s3(server):
    with closing(s3_client(server)) as s3:
        yield s3


@pytest.fixture
def web(server):
    return Web(server.address(port="http").port, 0)


def refusal(held):
    return Reason.IN_USE.text(LOCK, f"the holder of version {held.version}")


def test_python_raises_lock_held_error(client, held):
    changes = [
        lambda: client.write(LOCK, "x"),
        lambda: client.write(LOCK, bytes(300_000)),
        lambda: client.delete(LOCK),
        lambda: client.touch(LOCK, 1),
        lambda: client.rename_all("jobs/", "old/"),
        lambda: client.revert(LOCK, held.version),
        lambda: client.update(LOCK, lambda content: content),
    ]
    for change in changes:
        with pytest.raises(LockHeldError, match=f"version {held.version}"):
            change()


@pytest.mark.parametrize("words", [("rm", LOCK), ("mv", "jobs/", "old/"), ("cp", "jobs/data", LOCK), ("delete", LOCK)])
def test_fs_exits_with_3(server, client, held, words):
    result = invoke("fs", "--servers", server.servers[0], *words)
    assert (result.returncode, client.exists("jobs/data")) == (3, True)
    assert refusal(held).encode() in result.stderr


@pytest.mark.usefixtures("held")
def test_rm_skips_the_lock_in_a_folder(server, client):
    command = "fs", "--servers", server.servers[0], "rm", "-r", "jobs/"
    assert invoke(*command, "--dry-run").stdout == b"delete jobs/data\n"
    for _ in range(2):
        result = invoke(*command)
        assert (result.returncode, result.stderr) == (0, b"")
        assert [each.path for each in client.list("jobs/")] == [LOCK]


def test_http_answers_409(web, held):
    unmodified = {"If-Unmodified-Since": "Fri, 01 Jan 2100 00:00:00 GMT"}
    answers = [
        web("PUT", f"/files/{LOCK}", b"x"),
        web("PUT", f"/files/{LOCK}", b"x", **{"If-Match": "*"}),
        web("PUT", f"/files/{LOCK}", b"x", **unmodified),
        web("DELETE", f"/files/{LOCK}", **unmodified),
        web("DELETE", "/files?prefix=jobs/"),
        web("MOVE", "/files/jobs/", Destination="/files/old/"),
        web("POST", "/transaction", json.dumps({"steps": [{"do": "delete", "path": LOCK}]}).encode()),
    ]
    assert [(each.status, refusal(held).encode() in each.body) for each in answers] == [(409, True)] * len(answers)


@pytest.mark.parametrize("line", ["ms {} 1 C1 I\r\nx", "ms {} 1\r\nx", "md {} I", "mg {} T1", "gat 1 {}"])
def test_memcached_answers_with_an_error(server, held, line):
    with socket.create_connection(("127.0.0.1", server.address(port="memcached").port)) as connection:
        connection.sendall(f"{line.format(LOCK)}\r\n".encode())
        with connection.makefile() as replies:
            assert replies.readline().startswith(f"CLIENT_ERROR {refusal(held)}")


@pytest.mark.usefixtures("held")
def test_a_listing_tells_the_page_which_files_to_skip(web):
    files = json.loads(web("GET", "/files?prefix=jobs/").body)["files"]
    assert [each["path"] for each in files if each.get("lock")] == [LOCK]


def test_s3_denies_access(s3, held):
    s3.put_bucket_versioning(Bucket="jobs", VersioningConfiguration={"Status": "Enabled"})
    head = s3.head_object(**OBJECT)
    changes = [
        lambda: s3.put_object(**OBJECT, Body=b"x"),
        lambda: s3.put_object(**OBJECT, Body=b"x", IfMatch=head["ETag"]),
        lambda: s3.copy_object(**OBJECT, CopySource="jobs/data"),
        lambda: s3.copy_object(**OBJECT, CopySource=LOCK, MetadataDirective="REPLACE"),
        lambda: s3.put_object_tagging(**OBJECT, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]}),
        lambda: s3.delete_object(**OBJECT),
        lambda: s3.delete_object(**OBJECT, IfMatch=head["ETag"]),
        lambda: s3.delete_object(**OBJECT, VersionId=head["VersionId"]),
    ]
    for change in changes:
        with pytest.raises(ClientError, match=f"AccessDenied.*{refusal(held)}"):
            change()


@pytest.mark.parametrize("condition", [{}, {"ETag": "*"}])
def test_delete_objects_deletes_all_other_keys(s3, client, held, condition):
    answer = s3.delete_objects(Bucket="jobs", Delete={"Objects": [{"Key": "data"}, {"Key": "lock", **condition}]})
    (error,) = answer["Errors"]
    assert (error["Key"], error["Code"], refusal(held) in error["Message"]) == ("lock", "AccessDenied", True)
    assert not client.exists("jobs/data")
