"""Webhooks with other people's programs: Debian's receiver, and the real MinIO as the reference."""

import json
import os
import re
import shutil
import socket
from contextlib import ExitStack, contextmanager, suppress

import pytest
from botocore.exceptions import ClientError

from fileserver import testing
from fileserver.client import Client
from tests.support import ports
from tests.support.processes import Process
from tests.support.s3_clients import s3_client
from tests.support.webhooks import CREATED, REMOVED, Receiver, notifying, wait_for

pytestmark = pytest.mark.slow

SECRET = "7c1e94b0d3a85f26e07b49c2"
OFFLINE = {"MINIO_UPDATE": "off", "MINIO_BROWSER": "off", "MINIO_CI_CD": "1"}
OWN_VALUES = {
    "Records.eventTime": r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z",
    "Records.s3.object.sequencer": "[0-9A-F]{16}",
    "Records.s3.object.versionId": r"[\w-]+",
}
"""The forms of the fields that no two servers agree on."""
ABOUT_THE_REQUEST = ("Records.requestParameters.sourceIPAddress", "Records.responseElements.", "Records.source.")
PLAIN_NAMES = {
    "s3:ObjectCreated:Copy": CREATED,
    "s3:ObjectCreated:CompleteMultipartUpload": CREATED,
    "s3:ObjectRemoved:DeleteMarkerCreated": REMOVED,
}


def require(program):
    if not shutil.which(program):
        pytest.skip(f"{program} isn't installed")


def is_listening(port):
    with suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", port)):
        return True
    return False


def succeeds(request, **arguments):
    with suppress(ClientError):
        return request(**arguments)
    return False


@contextmanager
def serving(command, **options):
    """Run a server, whose command has {port} in place of a free port, and yield that port."""
    reserved = ports.reserve()
    with ExitStack() as stack:
        stack.callback(reserved.release)
        server = stack.enter_context(Process([str(each).format(port=reserved.first) for each in command], **options))
        stack.callback(server.kill)
        wait_for(lambda: is_listening(reserved.first))
        yield reserved.first


@contextmanager
def minio_posting_to(url, directory, *, has_versions=False):
    environment = {
        **OFFLINE,
        "PATH": os.environ["PATH"],
        "HOME": str(directory),
        "MINIO_ROOT_USER": "root",
        "MINIO_ROOT_PASSWORD": SECRET,
        "MINIO_API_SYNC_EVENTS": "on",  # Otherwise the events arrive in any order.
        "MINIO_NOTIFY_WEBHOOK_ENABLE_TEST": "on",
        "MINIO_NOTIFY_WEBHOOK_ENDPOINT_TEST": url,
        "MINIO_NOTIFY_WEBHOOK_AUTH_TOKEN_TEST": "hush",
    }
    command = ["minio", "server", "--quiet", "--address", "127.0.0.1:{port}", directory / "minio"]
    with serving(command, env=environment) as port, s3_client(port, "root", SECRET) as s3:
        wait_for(lambda: succeeds(s3.list_buckets))  # MinIO answers 503 at first, and loads its targets later still.
        create_bucket(s3, has_versions=has_versions)
        queue = {"QueueArn": "arn:minio:sqs::TEST:webhook", "Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]}
        settings = {"Bucket": "photos", "NotificationConfiguration": {"QueueConfigurations": [queue]}}
        wait_for(lambda: succeeds(s3.put_bucket_notification_configuration, **settings))
        yield s3


@contextmanager
def quintet_posting_to(url, directory, *, has_versions=False):
    (directory / "token").write_text("hush\n")
    with testing.cluster() as cluster, Client(cluster.servers, auth=cluster.operator) as operator:
        login = {"QUINTET_USER": "root", "QUINTET_TOKEN": operator.users.add("root", admin=[""])}
        operator.users.new_key("root", key=SECRET)
        operator.users.remove("anyone")
        with s3_client(cluster.address(port="s3").port, "root", SECRET) as s3:
            create_bucket(s3, has_versions=has_versions)
            options = ("--auth-file", directory / "token")
            with notifying(directory / "state", cluster.servers, "photos/", url, *options, environment=login):
                yield s3


def create_bucket(s3, *, has_versions):
    s3.create_bucket(Bucket="photos")
    if has_versions:
        s3.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Enabled"})


def operations(s3):
    """Yield the name of each operation after making it."""
    key = {"Bucket": "photos", "Key": "new/a b+é~*(1).jpg"}
    headers = {"ContentType": "image/jpeg", "CacheControl": "no-cache", "Metadata": {"taken-by": "anna"}}
    s3.put_object(**key, Body=b"12345", **headers)
    yield "put"
    s3.put_object(Bucket="photos", Key="empty", Body=b"")
    yield "empty"
    s3.put_object(Bucket="photos", Key="tagged", Body=b"x", Tagging="a=b")
    yield "tagged"
    s3.copy_object(Bucket="photos", Key="copy", CopySource=key)
    yield "copy"
    large = {"Bucket": "photos", "Key": "large"}
    large["UploadId"] = s3.create_multipart_upload(**large, **headers)["UploadId"]
    part = s3.upload_part(**large, PartNumber=1, Body=b"part")
    s3.complete_multipart_upload(**large, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]})
    yield "multipart"
    s3.delete_object(**key)
    yield "delete"
    s3.delete_objects(Bucket="photos", Delete={"Objects": [{"Key": "copy"}]})
    yield "delete many"


def fields_of(value, path=""):
    """Return the leaves of some JSON by their paths."""
    if isinstance(value, list):
        (value,) = value
    if not isinstance(value, dict):
        return {path: value}
    fields = {}
    for key, child in value.items():
        fields |= fields_of(child, f"{path}.{key}" if path else key)
    return fields


def posts_of(server, directory, **options):
    posts = {}
    with Receiver() as receiver, server(receiver.url, directory, **options) as s3:
        for name in operations(s3):
            wait_for(lambda: len(receiver.attempts) > len(posts), lambda: posts)
            _, headers, event = receiver.attempts[len(posts)]
            posts[name] = fields_of(event) | {each: headers[each] for each in ("Authorization", "Content-Type")}
    return posts


def without_own_values(fields):
    for name in fields.keys() & OWN_VALUES.keys():
        assert re.fullmatch(OWN_VALUES[name], fields[name])
    return {name: "" if name in OWN_VALUES else value for name, value in fields.items()}


def with_documented_differences(fields):
    """Change one of MinIO's events as docs/reference/webhooks.md says."""
    changed = {name: "" if name.startswith(ABOUT_THE_REQUEST) else value for name, value in fields.items()}
    changed.pop("Records.responseElements.content-length", None)  # Only some of MinIO's replies have it.
    for name in ("EventName", "Records.eventName"):
        changed[name] = PLAIN_NAMES.get(fields[name], fields[name])
    if changed["EventName"] == CREATED:
        changed.setdefault("Records.s3.object.size", 0)  # MinIO omits a size of 0.
    return changed


@pytest.mark.parametrize("has_versions", [False, True])
def test_the_fields_equal_those_of_minio(tmp_path, has_versions):
    require("minio")
    theirs = posts_of(minio_posting_to, tmp_path, has_versions=has_versions)
    ours = posts_of(quintet_posting_to, tmp_path, has_versions=has_versions)
    for operation, fields in theirs.items():
        expected = with_documented_differences(fields)
        assert without_own_values(ours[operation]) == without_own_values(expected), operation


@pytest.mark.parametrize("server", [minio_posting_to, quintet_posting_to])
def test_a_hook_for_minio_works_unchanged_in_debians_webhook(tmp_path, server):
    require("webhook")
    if server is minio_posting_to:
        require("minio")
    log = tmp_path / "log"
    log.touch()
    script = tmp_path / "script"
    script.write_text(f"""#!/bin/sh\necho "$*" >>'{log}'\n""")
    script.chmod(0o755)
    fields = ("bucket.name", "object.key", "object.size", "object.contentType", "object.userMetadata.X-Amz-Meta-Owner")
    token = {"type": "value", "value": "Bearer hush", "parameter": {"source": "header", "name": "Authorization"}}
    created = {"type": "regex", "regex": "^s3:ObjectCreated:", "parameter": {"source": "payload", "name": "EventName"}}
    hook = {
        "id": "uploads",
        "execute-command": str(script),
        "include-command-output-in-response": True,  # Otherwise the reply doesn't wait for the script.
        "pass-arguments-to-command": [{"source": "payload", "name": f"Records.0.s3.{each}"} for each in fields],
        "trigger-rule": {"and": [{"match": token}, {"match": created}]},
    }
    (tmp_path / "hooks.json").write_text(json.dumps([hook]))
    command = ["webhook", "-ip", "127.0.0.1", "-port", "{port}", "-hooks", tmp_path / "hooks.json"]
    with serving(command) as port, server(f"http://127.0.0.1:{port}/hooks/uploads", tmp_path) as s3:
        details = {"Bucket": "photos", "ContentType": "image/jpeg", "Metadata": {"owner": "anna"}}
        s3.put_object(**details, Key="new/a b.jpg", Body=b"12345")
        wait_for(log.read_text)
        s3.delete_object(Bucket="photos", Key="new/a b.jpg")
        s3.put_object(**details, Key="last.jpg", Body=b"1")
        wait_for(lambda: "last.jpg" in log.read_text())
    assert log.read_text() == "photos new%2Fa+b.jpg 5 image/jpeg anna\nphotos last.jpg 1 image/jpeg anna\n"
