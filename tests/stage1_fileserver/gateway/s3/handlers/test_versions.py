"""S3's versioning and lifecycle rules, with boto3 and an in-memory server."""

import socket
from contextlib import closing
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime

import pytest
from botocore.exceptions import ClientError

from fileserver.client import Client
from fileserver.client.history.all_versions import folder_versions
from fileserver.model.errors import Reason
from tests.support.programs import invoke
from tests.support.s3.buckets import error_of, s3_client
from tests.support.s3.raw_requests import raw
from tests.support.s3.versioning import BUCKETS, MISSING_ID, Versioned, entries_of, wait_until
from tests.support.without_raft import server_without_raft


def refusal(method, **keywords):
    """Return the status of an error, and what its headers say about a delete marker."""
    with pytest.raises(ClientError) as caught:
        method(**keywords)
    metadata = caught.value.response["ResponseMetadata"]
    return metadata["HTTPStatusCode"], *map(metadata["HTTPHeaders"].get, ("x-amz-delete-marker", "x-amz-version-id"))


def line(server, request):
    host, port = server.address(1, "client").host, server.address(1, "client").port
    with socket.create_connection((host, port), timeout=30) as client, client.makefile("rb") as replies:
        client.sendall(f"{request}\r\n".encode())
        assert replies.readline().startswith(b"OK")


@pytest.fixture(scope="module")
def server():
    with server_without_raft() as running:
        yield running


@pytest.fixture(scope="module")
def s3(server):
    with closing(s3_client(server)) as client:
        yield client


@pytest.fixture
def plain(s3):
    created = Versioned(s3, next(BUCKETS))
    created.create_bucket()
    return created


@pytest.fixture
def bucket(plain):
    plain.set_status("Enabled")
    return plain


@pytest.mark.full
def test_versions_are_read_by_id_and_removing_one_brings_back_the_one_before(bucket):
    large = bytes(range(256)) * 5000
    first, second = bucket.add("k", large, Metadata={"a": "1"}), bucket.add("k", b"two")
    old = bucket.get_object(Key="k", VersionId=first)
    assert (old["Body"].read(), old["VersionId"], old["Metadata"]) == (large, first, {"a": "1"})
    assert bucket.get("k", VersionId=first, Range="bytes=1-2", IfMatch=old["ETag"]) == b"\1\2"
    assert error_of(bucket.get, "k", VersionId=second, IfMatch=old["ETag"]) == "PreconditionFailed"
    assert bucket.get_object_attributes(Key="k", ObjectAttributes=["ETag"])["VersionId"] == second
    assert error_of(bucket.get, "k", VersionId=MISSING_ID) == "NoSuchVersion"
    assert error_of(bucket.delete_object, Key="k", VersionId=second, IfMatch=old["ETag"]) == "PreconditionFailed"
    for _ in range(2):
        assert bucket.delete_object(Key="k", VersionId=second)["VersionId"] == second
    assert error_of(bucket.get, "k", VersionId=second) == "NoSuchVersion"
    head = bucket.head_object(Key="k")
    assert (head["VersionId"], head["ETag"], head["LastModified"]) == (first, old["ETag"], old["LastModified"])


def test_a_delete_marker_hides_an_object_until_it_is_removed(bucket):
    version = bucket.add("k", b"one")
    first, second = (bucket.delete_object(Key="k")["VersionId"] for _ in range(2))
    assert bucket.versions() == {("k", version, False), ("k", first, False), ("k", second, True)}
    assert refusal(bucket.get_object, Key="k") == refusal(bucket.head_object, Key="k") == (404, "true", second)
    assert refusal(bucket.get_object, Key="k", VersionId=first) == (405, "true", first)
    assert error_of(bucket.delete_object, Key="k", IfMatch="*") == "PreconditionFailed"
    source = {"Bucket": bucket.name, "Key": "k", "VersionId": first}
    assert error_of(bucket.copy_object, Key="copy", CopySource=source) == "InvalidRequest"
    for marker in (second, first):
        assert bucket.delete_object(Key="k", VersionId=marker)["DeleteMarker"]
    assert bucket.get("k") == b"one"


def test_deleting_many_reports_each_marker(bucket):
    versions = {(key, bucket.add(key), False) for key in "ab"}
    objects = [{"Key": "a"}, {"Key": "b", "ETag": "other"}, {"Key": "never"}, {"Key": "a"}, {"Key": "b"}]
    deleted = bucket.delete_objects(Delete={"Objects": objects})["Deleted"]
    markers = {(each["Key"], each["DeleteMarkerVersionId"], at > 0) for at, each in enumerate(deleted)}
    assert bucket.versions() == versions | markers
    assert sum("DeleteMarker" in each for each in bucket.remove(versions | markers)["Deleted"]) == len(markers) == 4
    assert not bucket.versions()


def test_the_null_version_is_replaced_while_versioning_is_suspended(plain):
    assert plain.add("k", b"before") is None
    assert "VersionId" not in plain.head_object(Key="k")
    plain.set_status("Enabled")
    assert plain.head_object(Key="k")["VersionId"] == "null"
    version = plain.add("k", b"kept")
    assert plain.get("k", VersionId="null") == b"before"
    plain.set_status("Suspended")
    assert plain.get_bucket_versioning()["Status"] == "Suspended"
    assert plain.add("k", b"after") is None
    assert plain.get("k", VersionId="null") == b"after"
    assert plain.delete_object(Key="k")["VersionId"] == "null"
    assert plain.versions() == {("k", "null", True), ("k", version, False)}
    assert plain.delete_object(Key="k", VersionId="null")["DeleteMarker"]
    assert plain.get("k") == b"kept"


def test_an_earlier_version_is_copied(bucket):
    first, _ = bucket.add("k", b"one", Metadata={"a": "1"}), bucket.add("k", b"two")
    source = {"Bucket": bucket.name, "Key": "k", "VersionId": first}
    copy = bucket.copy_object(Key="k", CopySource=source)
    restored = bucket.get_object(Key="k")
    assert (copy["CopySourceVersionId"], copy["VersionId"]) == (first, restored["VersionId"])
    assert (restored["Body"].read(), restored["Metadata"]) == (b"one", {"a": "1"})
    upload = {"Key": "parts", "UploadId": bucket.create_multipart_upload(Key="parts")["UploadId"]}
    part = bucket.upload_part_copy(**upload, PartNumber=1, CopySource=source)
    assert part["CopySourceVersionId"] == first
    parts = {"Parts": [{"PartNumber": 1, "ETag": part["CopyPartResult"]["ETag"]}]}
    (version,) = {bucket.complete_multipart_upload(**upload, MultipartUpload=parts)["VersionId"] for _ in range(2)}
    assert bucket.get("parts", VersionId=version) == b"one"


def test_copying_a_version_over_an_expiring_object_is_a_revert(server, bucket):
    """It works although the quota is used up, and doesn't displace the holder of a lock."""

    def copy_back(key, version):
        return bucket.copy_object(Key=key, CopySource={"Bucket": bucket.name, "Key": key, "VersionId": version})

    good, before_lock = bucket.add("q/a", b"g" * 1000), bucket.add("lock", b"data")
    with Client(server.servers) as client:
        client.write(f"{bucket.name}/q/a", b"b" * 1000, expires_in_seconds=3600)
        client.users.set_quota(f"{bucket.name}/q/", bytes_max=2000)
        copy_back("q/a", good)
        assert bucket.get("q/a") == b"g" * 1000
        client.delete(f"{bucket.name}/lock")
        with client.lock(f"{bucket.name}/lock"), pytest.raises(ClientError):
            copy_back("lock", before_lock)


def test_a_write_that_names_a_version_is_refused(server, bucket):
    version = bucket.add("k", b"one")
    assert raw(server, "PUT", f"/{bucket.name}/k?versionId={version}", body=b"two")[0] == 400


@pytest.mark.full
@pytest.mark.parametrize(("delimiter", "deletes"), [("", False), ("/", False), ("-", False), ("", True)])
def test_pages_of_versions_have_each_entry_once(plain, delimiter, deletes):
    plain.add("a")
    plain.set_status("Enabled")
    for key in ("a", "a", "b/1", "b/2", "c d", "e-1", "e-2"):
        plain.add(key)
    plain.delete_objects(Delete={"Objects": [{"Key": key} for key in ("b/1", "b/2", "c d")]})
    whole = plain.list_object_versions(Delimiter=delimiter)
    entries, prefixes = [], []
    paginator = plain.s3.get_paginator("list_object_versions")
    for page in paginator.paginate(Bucket=plain.name, Delimiter=delimiter, PaginationConfig={"PageSize": 1}):
        entries += entries_of(page)
        prefixes += page.get("CommonPrefixes", ())
        if deletes:  # The next page then begins after a version that no longer exists.
            plain.remove(entries_of(page))
    compared = slice(2 if deletes else 3)
    assert sorted(each[compared] for each in entries) == sorted(each[compared] for each in entries_of(whole))
    assert prefixes == whole.get("CommonPrefixes", [])
    assert (len(entries), len(prefixes)) == {"": (11, 0), "/": (7, 1), "-": (9, 1)}[delimiter]


def test_a_key_marker_alone_skips_all_versions_of_its_key(bucket):
    *_, last = (bucket.add(key) for key in "aab")
    assert bucket.versions(KeyMarker="a") == bucket.versions(Prefix="b") == {("b", last, True)}
    assert error_of(bucket.versions, VersionIdMarker=last) == "InvalidArgument"


def test_a_bucket_is_deleted_after_its_versions_and_takes_its_rules_with_it(bucket):
    bucket.set_rules({"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}})
    bucket.add("k")
    bucket.delete_object(Key="k")
    assert error_of(bucket.delete_bucket) == "BucketNotEmpty"
    bucket.remove(bucket.versions())
    bucket.delete_bucket()
    assert error_of(bucket.versions) == error_of(bucket.delete_object, Key="k") == "NoSuchBucket"
    bucket.create_bucket()
    assert "Status" not in bucket.get_bucket_versioning()
    assert error_of(bucket.get_bucket_lifecycle_configuration) == "NoSuchLifecycleConfiguration"


def test_a_rule_and_a_delete_of_another_protocol_are_seen_at_once(server, s3):
    bucket = Versioned(s3, "line-bucket")
    with Client(server.servers) as files:
        files.write("line-bucket/k", b"one")
        assert "Status" not in bucket.get_bucket_versioning()
        line(server, "keep 1 0 0 line-")
        files.delete("line-bucket/k")
    assert bucket.get_bucket_versioning()["Status"] == "Enabled"
    bucket.remove(each for each in bucket.versions() if each[2])
    assert bucket.get("k") == b"one"
    bucket.remove(bucket.versions())
    bucket.delete_bucket()
    bucket.create_bucket()  # The rule isn't the bucket's own, so it stays, and has kept the bucket's marker.
    assert (bucket.get_bucket_versioning()["Status"], bucket.versions()) == ("Enabled", set())


def test_lifecycle_rules_are_returned_as_they_were_given(plain):
    forms = [
        {"Prefix": "", "Expiration": {"Days": 1}},
        {"Filter": {}, "Expiration": {"ExpiredObjectDeleteMarker": False}},
        {"Filter": {"Prefix": ""}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 2}},
        {"Filter": {"ObjectSizeGreaterThan": 0}, "Expiration": {"Date": datetime(2099, 1, 1, tzinfo=UTC)}},
        {
            "Filter": {"And": {"Prefix": " ü&", "ObjectSizeLessThan": 9}},
            "NoncurrentVersionExpiration": {"NoncurrentDays": 3, "NewerNoncurrentVersions": 4},
        },
    ]
    rules = [{"ID": f"<{at}>", "Status": ("Enabled", "Disabled")[at % 2], **form} for at, form in enumerate(forms)]
    plain.set_rules(*rules)
    assert plain.get_bucket_lifecycle_configuration()["Rules"] == rules
    plain.delete_bucket_lifecycle()
    assert error_of(plain.get_bucket_lifecycle_configuration) == "NoSuchLifecycleConfiguration"


def test_invalid_settings_are_refused(plain):
    rule = {"ID": "a", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
    for change, code in [
        ({"Status": "enabled"}, "MalformedXML"),
        ({"Prefix": "a"}, "MalformedXML"),
        ({"Filter": {"Prefix": "a", "ObjectSizeLessThan": 1}}, "MalformedXML"),
        ({"Expiration": {"Days": 1, "ExpiredObjectDeleteMarker": True}}, "MalformedXML"),
        ({"ID": "a" * 256}, "InvalidArgument"),
        ({"Expiration": {"Days": 0}}, "InvalidArgument"),
        ({"Expiration": {"Date": datetime(2099, 1, 1, 1, tzinfo=UTC)}}, "InvalidArgument"),
        ({"Filter": {"And": {"ObjectSizeGreaterThan": 2, "ObjectSizeLessThan": 1}}}, "InvalidRequest"),
        ({"Filter": {"Tag": {"Key": "a", "Value": "b"}}}, "NotImplemented"),
        ({"Transitions": [{"Days": 1, "StorageClass": "GLACIER"}]}, "NotImplemented"),
    ]:
        assert error_of(plain.set_rules, rule | change) == code, change
    assert error_of(plain.set_rules, rule, rule) == "InvalidArgument"
    assert error_of(plain.set_rules, {"Status": "Enabled", "Filter": {}}) == "InvalidRequest"
    assert error_of(plain.set_status, "Disabled") == "MalformedXML"


def test_responses_announce_what_lifecycle_rules_will_do(plain):
    actions = {"Expiration": {"Days": 2}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}}
    never = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 2**31 - 1}}
    plain.set_rules({"ID": "logs", "Status": "Enabled", "Filter": {"Prefix": "log/"}, **actions}, never)
    announced, head = plain.put_object(Key="log/1")["Expiration"], plain.head_object(Key="log/1")
    _, date, _, rule, _ = announced.split('"')
    assert (head["Expiration"], rule, date[-12:]) == (announced, "logs", "00:00:00 GMT")
    assert timedelta(2) <= parsedate_to_datetime(date) - head["LastModified"] <= timedelta(3)
    assert "Expiration" not in plain.put_object(Key="other")
    upload = plain.create_multipart_upload(Key="log/2")
    assert upload["AbortRuleId"] == plain.list_parts(Key="log/2", UploadId=upload["UploadId"])["AbortRuleId"] == "logs"


def test_a_rule_with_a_past_date_expires_objects_and_the_bucket_stays(plain):
    plain.add("k")
    plain.set_rules({"Status": "Enabled", "Filter": {}, "Expiration": {"Date": datetime(2020, 1, 1, tzinfo=UTC)}})
    wait_until(lambda: not plain.keys())


@pytest.mark.full
def test_lifecycle_rules_remove_versions_markers_and_uploads(tmp_path, monkeypatch):
    # The server's days last a tenth of a second.
    (tmp_path / "sitecustomize.py").write_text("from fileserver.model.keeping import kept\nkept.DAY_US = 100_000\n")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))

    def rules(prefix, days):
        common = {"Status": "Enabled", "Filter": {"Prefix": prefix}}
        yield common | {"NoncurrentVersionExpiration": {"NoncurrentDays": days}}
        yield common | {"Expiration": {"ExpiredObjectDeleteMarker": True}}
        yield common | {"AbortIncompleteMultipartUpload": {"DaysAfterInitiation": days}}

    def uploads():
        return [each["Key"] for each in bucket.list_multipart_uploads()["Uploads"]]

    with server_without_raft() as running, closing(s3_client(running)) as s3:
        bucket = Versioned(s3, "short-days")
        bucket.create_bucket()
        bucket.set_status("Enabled")
        keys = ("due/k", "due/gone", "later/k", "later/gone", "newest")
        ids = {key: [bucket.add(key) for _ in range(3)] for key in keys}
        for folder in ("due", "later"):
            bucket.delete_object(Key=f"{folder}/gone")
            bucket.create_multipart_upload(Key=f"{folder}/upload")
        staying = {each for each in bucket.versions() if each[0].startswith("later/") or each[1] in ids["newest"][1:]}
        staying.add(("due/k", ids["due/k"][-1], True))
        spared = {"NoncurrentVersionExpiration": {"NoncurrentDays": 1, "NewerNoncurrentVersions": 1}}
        spared |= {"Status": "Enabled", "Filter": {"Prefix": "newest"}}
        bucket.set_rules(*rules("due/", 1), *rules("later/", 10**6), spared)
        wait_until(lambda: bucket.versions() <= staying and "due/upload" not in uploads())
        assert (bucket.versions(), uploads()) == (staying, ["later/upload"])


def test_a_full_quota_refuses_only_the_delete_markers_of_missing_keys(server, plain):
    plain.set_status("Enabled")
    plain.add("there")
    line(server, f"set-quota 0 1 {plain.name}/")
    assert error_of(plain.delete_object, Key="missing") == "QuotaExceeded"
    result = plain.delete_objects(Delete={"Objects": [{"Key": "missing"}, {"Key": "there"}]})
    assert [(each["Key"], each["DeleteMarker"]) for each in result["Deleted"]] == [("there", True)]
    assert [(each["Key"], each["Code"]) for each in result["Errors"]] == [("missing", "QuotaExceeded")]
    assert Reason.OVER_QUOTA_KEPT.text() in result["Errors"][0]["Message"]


@pytest.mark.full
def test_a_bucket_exists_while_only_its_versions_are_left(server, s3, bucket):
    def listed(**more):
        return [each["Name"] for each in s3.list_buckets(**more)["Buckets"]]

    bucket.add("k", b"one")
    before = listed()
    line(server, f"delete-all {bucket.name}/")
    pages = s3.get_paginator("list_buckets").paginate(PaginationConfig={"PageSize": 1})
    assert listed() == [each["Name"] for page in pages for each in page["Buckets"]] == before
    assert not listed(Prefix="other")
    bucket.head_bucket()
    assert not bucket.keys()
    assert error_of(bucket.delete_bucket) == "BucketNotEmpty"
    assert bucket.get("k", VersionId=bucket.add("k", bytes(2 << 20))) == bytes(2 << 20)
    line(server, f"delete-all {bucket.name}/")
    bucket.remove(bucket.versions())
    bucket.delete_bucket()
    assert bucket.name not in listed()
    assert error_of(bucket.add, "k") == "NoSuchBucket"


@pytest.fixture
def users(server):
    with Client(server.servers, auth=server.operator) as files:
        yield files.users
        files.users.remove_all()


@pytest.mark.parametrize(("folder", "is_allowed"), [("", True), ("team/", False)])
def test_removing_a_version_needs_an_admin_of_the_whole_bucket(server, bucket, users, folder, is_allowed):
    first = bucket.add("team/k", b"one")
    second = bucket.add("team/k", b"two")
    users.add("root", admin=[""])
    users.add("anna", admin=[f"{bucket.name}/{folder}"])
    with closing(s3_client(server, "anna", users.new_key("anna"))) as s3:
        anna = Versioned(s3, bucket.name)
        answer = anna.delete_objects(Delete={"Objects": [{"Key": "team/k", "VersionId": first}]})
        if is_allowed:
            assert "Errors" not in answer
            anna.delete_object(Key="team/k", VersionId=second)
        else:
            assert [each["Code"] for each in answer["Errors"]] == ["AccessDenied"]
            assert error_of(anna.delete_object, Key="team/k", VersionId=second) == "AccessDenied"
            assert anna.get("team/k", VersionId=first) == b"one"


def test_only_an_admin_changes_settings_or_removes_versions(server, bucket, users):
    version = bucket.add("k", b"one")
    users.add("root", admin=[""])
    users.add("anna", write=[f"{bucket.name}/"])
    with closing(s3_client(server, "anna", users.new_key("anna"))) as s3:
        writer = Versioned(s3, bucket.name)
        assert writer.delete_object(Key="k")["DeleteMarker"]
        assert error_of(writer.set_status, "Suspended") == "AccessDenied"
        assert (
            error_of(writer.set_rules, {"Status": "Enabled", "Prefix": "", "Expiration": {"Days": 1}}) == "AccessDenied"
        )
        for each in (version, MISSING_ID):
            assert error_of(writer.delete_object, Key="k", VersionId=each) == "AccessDenied"
        assert [each["Code"] for each in writer.remove(writer.versions())["Errors"]] == ["AccessDenied"] * 2
        assert writer.get("k", VersionId=version) == b"one"


@pytest.mark.parametrize("limited", ["own/", "inher"], ids=["own limits", "inherited limits"])
def test_a_suspended_bucket_has_the_safety_net_unless_it_is_left_out(server, s3, limited):
    bucket = Versioned(s3, "own" if limited == "own/" else "inherited")
    bucket.create_bucket()
    with Client(server.servers) as client:

        def is_held(key):
            bucket.add(key, b"old")
            bucket.delete_object(Key=key)
            return any(folder_versions(client.session, f"{bucket.name}/{key}".encode(), only_net=True))

        client.keep(f"{limited}*" if limited == "inher" else limited, days=30)
        for key in "once", "twice":
            bucket.set_status("Suspended")
            assert is_held(key)
        assert [rule.days for rule in client.rules(f"{bucket.name}/") if rule.state == "suspended"] == [30]

        assert invoke("fs", "--servers", server.servers[0], "keep", f"{bucket.name}/", "--leave-out").returncode == 0
        bucket.set_status("Suspended")
        assert not is_held("left-out")
