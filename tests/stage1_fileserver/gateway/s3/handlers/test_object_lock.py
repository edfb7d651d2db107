"""S3 Object Lock, with boto3, mc and a server without Raft."""

import itertools
import json
import os
import shutil
import subprocess
from contextlib import ExitStack, closing
from datetime import UTC, datetime, timedelta
from functools import partial

import pytest
from botocore.exceptions import ClientError

from fileserver.client import BadRequestError, Client
from fileserver.model.errors import Reason
from tests.support.forms import CONTENT_TYPE, form_body
from tests.support.s3.buckets import error_of
from tests.support.s3.buckets import s3_client as default_s3_client
from tests.support.s3.raw_requests import raw
from tests.support.s3.versioning import MISSING_ID, Versioned, wait_until
from tests.support.s3_clients import s3_client
from tests.support.without_raft import CLOCK_ERROR_VARIABLE, server_without_raft

pytestmark = pytest.mark.full
BUCKETS = (f"locked-{number}" for number in itertools.count())
DAY = timedelta(days=1)
DATE = datetime(2140, 1, 1, tzinfo=UTC)
COMPLIANCE = {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": DATE}
GOVERNANCE = COMPLIANCE | {"ObjectLockMode": "GOVERNANCE"}
HOLD = {"ObjectLockLegalHoldStatus": "ON"}
BYPASS = {"BypassGovernanceRetention": True}
HEADERS = {
    "x-amz-object-lock-mode": "COMPLIANCE",
    "x-amz-object-lock-retain-until-date": "2140-01-01T00:00:00Z",
    "x-amz-object-lock-legal-hold": "ON",
}


class Locked(Versioned):
    def configure(self, **default):
        rule = {"Rule": {"DefaultRetention": default}} if default else {}
        self.put_object_lock_configuration(ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", **rule})

    def default(self):
        configuration = self.get_object_lock_configuration()["ObjectLockConfiguration"]
        assert configuration["ObjectLockEnabled"] == "Enabled"
        return configuration.get("Rule", {}).get("DefaultRetention")

    def protection_of(self, key="k", **more):
        return {name: it for name, it in self.head_object(Key=key, **more).items() if name.startswith("ObjectLock")}

    def retain(self, mode, date, key="k", **more):
        self.put_object_retention(Key=key, Retention={"Mode": mode, "RetainUntilDate": date}, **more)

    def hold(self, status, key="k", **more):
        self.put_object_legal_hold(Key=key, LegalHold={"Status": status}, **more)

    def destroy(self, version, key="k", **more):
        self.delete_object(Key=key, VersionId=version, **more)

    def upload(self, how, **protection):
        """Give the key ``k`` a new version, and return its id."""
        if how == "multipart":
            upload = {"Key": "k", "UploadId": self.create_multipart_upload(Key="k", **protection)["UploadId"]}
            part = {"PartNumber": 1, "ETag": self.upload_part(**upload, PartNumber=1, Body=b"1")["ETag"]}
            return self.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})["VersionId"]
        if how == "copy":
            self.add("source")
            return self.copy_object(Key="k", CopySource=f"{self.name}/source", **protection)["VersionId"]
        return self.add("k", bytes(2 << 20 if how == "large put" else 1), **protection)


each_upload = pytest.mark.parametrize("how", ["put", "large put", "copy", "multipart"])


@pytest.fixture(scope="module")
def server():
    with server_without_raft() as running:
        yield running


@pytest.fixture(scope="module")
def s3(server):
    with s3_client(server.address(port="s3").port, "any", "any") as client:
        yield client


@pytest.fixture
def files(server):
    with Client(server.servers) as client:
        yield client


@pytest.fixture
def plain(s3):
    created = Locked(s3, next(BUCKETS))
    created.create_bucket()
    return created


@pytest.fixture
def bucket(s3):
    created = Locked(s3, next(BUCKETS))
    created.create_bucket(ObjectLockEnabledForBucket=True)
    return created


# Buckets


def test_an_existing_bucket_needs_versioning(plain, files):
    plain.add("k")
    assert error_of(plain.create_bucket, ObjectLockEnabledForBucket=True) == "BucketAlreadyOwnedByYou"
    assert error_of(plain.configure) == "InvalidBucketState"
    plain.set_status("Suspended")
    assert error_of(plain.configure) == "InvalidBucketState"
    files.keep(f"{plain.name}/", versions=2)
    assert error_of(plain.configure) == "InvalidBucketState"
    files.keep(f"{plain.name}/")
    plain.configure(Mode="COMPLIANCE", Days=1)
    assert plain.protection_of() == {}
    plain.hold("ON", VersionId="null")
    plain.add("k")
    assert error_of(plain.destroy, "null") == "AccessDenied"


def test_versioning_from_a_wider_rule_counts_and_keeps_its_days(s3, files):
    files.keep("wide*", days=7)
    bucket = Locked(s3, "wider")
    bucket.create_bucket()
    bucket.configure()
    assert {rule.prefix: rule.days for rule in files.rules("wide")} == {b"wide": 7, b"wider/": 7}


def test_nothing_turns_object_lock_off(server, bucket):
    bucket.configure(Mode="GOVERNANCE", Years=2)
    with pytest.raises(ClientError, match=r"InvalidBucketState.*An Object Lock configuration is present"):
        bucket.set_status("Suspended")
    for configuration in ({}, {"ObjectLockEnabled": "Disabled"}, {"ObjectLockEnabled": "Enabled", "Rule": {}}):
        assert error_of(bucket.put_object_lock_configuration, ObjectLockConfiguration=configuration) == "MalformedXML"
    assert error_of(bucket.put_object_lock_configuration) == "MalformedXML"
    assert raw(server, "DELETE", f"/{bucket.name}?object-lock")[0] == 501
    bucket.create_bucket(ObjectLockEnabledForBucket=False)
    bucket.create_bucket(ObjectLockEnabledForBucket=True)
    bucket.set_status("Enabled")
    assert bucket.default() == {"Mode": "GOVERNANCE", "Years": 2}
    bucket.configure()
    assert bucket.default() is None


def test_bad_defaults(bucket):
    for period in ({"Days": 0}, {"Years": -1}, {"Years": 101}):
        assert error_of(bucket.configure, Mode="GOVERNANCE", **period) == "InvalidRetentionPeriod"
    for period in ({}, {"Days": 1, "Years": 1}):
        assert error_of(bucket.configure, Mode="GOVERNANCE", **period) == "MalformedXML"
    assert error_of(bucket.configure, Mode="governance", Days=1) == "MalformedXML"


def test_an_emptied_bucket_can_be_deleted_and_its_successor_has_no_object_lock(bucket):
    bucket.configure(Mode="GOVERNANCE", Days=1)
    bucket.destroy(bucket.add("k"), **BYPASS)
    bucket.delete_bucket()
    bucket.create_bucket()
    assert error_of(bucket.default) == "ObjectLockConfigurationNotFoundError"


def requests_for_protection(bucket):
    uploads = [partial(bucket.upload, how, **HOLD) for how in ("put", "copy", "multipart")]
    return [*uploads, partial(bucket.hold, "ON"), partial(bucket.retain, "COMPLIANCE", DATE)]


def test_a_bucket_without_object_lock_promises_no_protection(plain):
    plain.set_status("Enabled")
    version = plain.add("k")
    for request in (*requests_for_protection(plain), partial(plain.get_object_legal_hold, Key="k")):
        assert error_of(request) == "InvalidRequest"
    plain.destroy(version, **BYPASS)
    assert not plain.versions(Prefix="k")


# New versions


@each_upload
def test_an_upload_gets_its_own_retention_or_else_the_default(bucket, how):
    bucket.configure(Mode="COMPLIANCE", Days=3)
    now = datetime.now(UTC).replace(microsecond=0)
    shorter = GOVERNANCE | {"ObjectLockRetainUntilDate": now + DAY} | HOLD
    assert bucket.protection_of(VersionId=bucket.upload(how, **shorter)) == shorter
    for hold in ({}, HOLD):
        version = bucket.upload(how, **hold)
        lock = bucket.protection_of()
        assert abs(lock.pop("ObjectLockRetainUntilDate") - now - 3 * DAY) < DAY / 24
        assert lock == {"ObjectLockMode": "COMPLIANCE", **hold}
        assert error_of(bucket.destroy, version, **BYPASS) == "AccessDenied"
    assert bucket.head_object(Key="k")["Metadata"] == {}


def test_forms_and_presigned_urls_need_no_checksum(server, bucket):
    path = f"/{bucket.name}"
    raw(server, "POST", path, {"Content-Type": CONTENT_TYPE}, body=form_body({"key": "form", **HEADERS}))
    raw(server, "PUT", f"{path}/bare", HEADERS, body=b"1")
    raw(server, "PUT", upload_link(bucket.s3, bucket.name, "link", **COMPLIANCE, **HOLD), HEADERS, body=b"1")
    with closing(default_s3_client(server)) as version_2:  # Its links have the headers in their query.
        raw(server, "PUT", upload_link(version_2, bucket.name, "query", **COMPLIANCE, **HOLD), body=b"1")
    for key in ("form", "bare", "link", "query"):
        assert bucket.protection_of(key) == COMPLIANCE | HOLD, key


def upload_link(s3, bucket, key, **more):
    url = s3.generate_presigned_url("put_object", {"Bucket": bucket, "Key": key, **more})
    return url.removeprefix(s3.meta.endpoint_url)


def test_a_completion_can_only_repeat_the_headers(server, bucket):
    upload = bucket.create_multipart_upload(Key="k", **COMPLIANCE, **HOLD)["UploadId"]
    etag = bucket.upload_part(Key="k", UploadId=upload, PartNumber=1)["ETag"]
    part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    body = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
    path = f"/{bucket.name}/k?uploadId={upload}"
    assert raw(server, "POST", path, HEADERS | {"x-amz-object-lock-mode": "GOVERNANCE"}, body=body)[0] == 400
    assert raw(server, "POST", path, HEADERS, body=body)[0] == 200


def test_bad_headers_store_nothing(server, bucket):
    for protection in (
        {"ObjectLockMode": "COMPLIANCE"},
        {"ObjectLockRetainUntilDate": DATE},
        {"ObjectLockLegalHoldStatus": "yes"},
        COMPLIANCE | {"ObjectLockMode": "STRICT"},
        COMPLIANCE | {"ObjectLockRetainUntilDate": DATE.replace(year=2020)},
    ):
        assert error_of(bucket.add, "k", **protection) == "InvalidArgument", protection
    assert raw(server, "PUT", f"/{bucket.name}/k", {"x-amz-object-lock-event-hold": "ON"}, body=b"1")[0] == 501
    assert not bucket.versions()


def test_the_default_covers_other_protocols_but_no_marker_or_earlier_version(bucket, files):
    earlier = bucket.add("a/b")
    bucket.configure(Mode="COMPLIANCE", Days=1)
    files.write(f"{bucket.name}/a/b", "1")
    marker = bucket.delete_object(Key="a/b")["VersionId"]
    assert error_of(bucket.hold, "ON", "a/b", VersionId=marker) == "MethodNotAllowed"
    bucket.destroy(marker, "a/b")
    bucket.destroy(earlier, "a/b")
    bucket.configure()
    ((key, version, _),) = bucket.versions()  # No folder is listed.
    assert error_of(bucket.destroy, version, key) == "AccessDenied"
    bucket.put_object_retention(Key=key, Retention=bucket.get_object_retention(Key=key)["Retention"])


@pytest.mark.parametrize("ttl_seconds", [0, 1000])
def test_protection_belongs_to_one_version(bucket, files, ttl_seconds):
    name = f"{bucket.name}/k"
    files.write(name, "1", expires_in_seconds=ttl_seconds)
    locked = bucket.copy_object(Key="k", CopySource=name, **COMPLIANCE, **HOLD)["VersionId"]
    bucket.copy_object(Key="k", CopySource=f"{name}?versionId={locked}", **GOVERNANCE)
    bucket.put_object_tagging(Key="k", Tagging={"TagSet": [{"Key": "a", "Value": "1"}]})
    assert bucket.protection_of() == GOVERNANCE
    bucket.copy_object(Key="copy", CopySource=name)
    files.append(name, "2")
    assert bucket.protection_of() == bucket.protection_of("copy") == {}
    assert bucket.protection_of(VersionId=locked) == COMPLIANCE | HOLD


# Protection


@pytest.mark.parametrize("protection", [COMPLIANCE, HOLD, GOVERNANCE | HOLD])
def test_no_way_of_deleting_destroys_a_version(server, bucket, files, protection):
    version = bucket.add("k", b"1", **protection)
    assert error_of(bucket.destroy, version, **BYPASS) == "AccessDenied"
    files.delete_all(f"{bucket.name}/")
    assert error_of(bucket.destroy, version, **BYPASS) == "AccessDenied"
    assert raw(server, "DELETE", f"/{bucket.name}", {"x-minio-force-delete": "true"})[0] == 409
    for request in (files.purge_all, files.stop_keeping, files.leave_out, partial(files.keep, versions=1)):
        with pytest.raises(BadRequestError):
            request(f"{bucket.name}/")
    assert bucket.get("k", VersionId=version) == b"1"
    assert bucket.protection_of(VersionId=version) == protection


def test_delete_objects_judges_each_version(bucket):
    protections = {"free": {}, "governed": GOVERNANCE, "strict": COMPLIANCE}
    objects = [{"Key": key, "VersionId": bucket.add(key, **protection)} for key, protection in protections.items()]
    for options, left in (({}, ["governed", "strict"]), (BYPASS, ["strict"])):
        errors = bucket.delete_objects(Delete={"Objects": objects}, **options)["Errors"]
        assert {each["Key"]: each["Code"] for each in errors} == dict.fromkeys(left, "AccessDenied")
        assert bucket.keys() == left


@pytest.mark.parametrize(("mode", "other"), [*itertools.permutations(["COMPLIANCE", "GOVERNANCE"])])
def test_only_a_bypass_of_governance_weakens_a_retention(bucket, mode, other):
    for new in ({"Mode": mode, "RetainUntilDate": DATE - DAY}, {"Mode": other, "RetainUntilDate": DATE + DAY}, {}):
        version = bucket.add("k")
        bucket.retain(mode, DATE - DAY)
        bucket.add("k")
        bucket.retain(mode, DATE, VersionId=version)
        change = partial(bucket.put_object_retention, Key="k", VersionId=version, Retention=new)
        assert error_of(change) == "AccessDenied"
        assert error_of(change, **BYPASS) == ("AccessDenied" if mode == "COMPLIANCE" else None)


def test_what_is_missing(bucket):
    assert error_of(bucket.hold, "ON") == "NoSuchKey"
    bucket.add("k")
    assert error_of(bucket.hold, "ON", VersionId=MISSING_ID) == "NoSuchVersion"
    assert error_of(bucket.get_object_retention, Key="k") == "NoSuchObjectLockConfiguration"
    assert error_of(bucket.put_object_retention, Key="k", Retention={"Mode": "COMPLIANCE"}) == "MalformedXML"
    assert error_of(bucket.hold, "") == "MalformedXML"
    assert error_of(Locked(bucket.s3, "missing").add, "k", **HOLD) == "NoSuchBucket"


@pytest.mark.parametrize(
    "date",
    ["2140-01-01T00:00:00.000000000Z", "2140-01-01T02:00+02:00", "21400101T000000Z", "Fri, 01 Jan 2140 00:00:00 GMT"],
)
def test_xml_without_a_namespace_and_other_forms_of_date(server, bucket, date):
    bucket.add("k")
    body = f"<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate> {date} </RetainUntilDate></Retention>"
    assert raw(server, "PUT", f"/{bucket.name}/k?retention", body=body.encode())[0] == 200
    assert bucket.protection_of() == COMPLIANCE


def test_pruning_skips_protected_versions_until_their_protection_ends(bucket, files):
    held = bucket.add("k", **HOLD)
    bucket.add("k", **COMPLIANCE | {"ObjectLockRetainUntilDate": datetime.now(UTC) + timedelta(seconds=3)})
    bucket.add("k")
    bucket.set_rules({"Status": "Enabled", "Filter": {}, "Expiration": {"Date": DATE.replace(year=2020)}})
    files.keep(f"{bucket.name}/", days=timedelta(seconds=1))
    wait_until(lambda: [each["VersionId"] for each in bucket.list_object_versions()["Versions"]] == [held])
    bucket.hold("OFF", VersionId=held)
    wait_until(lambda: not bucket.versions())


def test_lifecycle_rules_remove_lone_markers(bucket):
    bucket.configure(Mode="COMPLIANCE", Days=1)
    bucket.delete_object(Key="k")
    bucket.set_rules({"Status": "Enabled", "Filter": {}, "Expiration": {"ExpiredObjectDeleteMarker": True}})
    wait_until(lambda: not bucket.versions())


def test_only_an_admin_of_the_whole_bucket_lifts_protection():
    with (
        server_without_raft() as server,
        Client(server.servers, auth=server.operator) as operator,
        ExitStack() as stack,
    ):
        keys = {}

        def user(name, **permissions):
            operator.users.add(name, **permissions)
            keys[name] = operator.users.new_key(name)
            return Locked(stack.enter_context(s3_client(server.address(port="s3").port, name, keys[name])), "safe")

        user("root", admin=[""])
        operator.users.remove("anyone")
        admin, writer = user("admin", admin=["safe/"]), user("writer", write=["safe/"])
        assert error_of(writer.create_bucket, ObjectLockEnabledForBucket=True) == "AccessDenied"
        assert error_of(admin.head_bucket) == "404"
        admin.create_bucket(ObjectLockEnabledForBucket=True)
        for each in (writer, user("part", admin=["safe/k*"])):
            version = each.add("k", **GOVERNANCE)
            each.retain("GOVERNANCE", DATE + DAY, **BYPASS)
            assert error_of(each.retain, "GOVERNANCE", DATE, **BYPASS) == "AccessDenied"
            assert error_of(each.destroy, version, **BYPASS) == "AccessDenied"
            each.hold("ON")
            assert error_of(each.hold, "OFF") == "AccessDenied"
            assert error_of(each.configure) == "AccessDenied"
        reader = user("reader", read=["safe/"])
        assert reader.get_object_legal_hold(Key="k")["LegalHold"] == {"Status": "ON"}
        assert {*map(error_of, requests_for_protection(reader))} == {"AccessDenied"}

        # A link for an upload allows nothing else, with either signature version.
        release = b"<LegalHold><Status>OFF</Status></LegalHold>"
        for s3 in (admin.s3, stack.enter_context(closing(default_s3_client(server, "admin", keys["admin"])))):
            link = upload_link(s3, "safe", "k")
            assert raw(server, "PUT", f"{link}&legal-hold", body=release)[0] in {400, 403}
            assert raw(server, "PUT", link, HEADERS, body=b"1")[0] == 403
        admin.hold("OFF")
        admin.destroy(version, **BYPASS)


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("mc"), reason="mc isn't installed")
def test_mc(server, s3, tmp_path):
    variables = {"MC_HOST_q": f"http://any:any-secret@{server.address(port='s3')}", "MC_UPDATE": "off"}
    variables |= {"HOME": str(tmp_path), "PATH": os.environ["PATH"]}

    def mc(line, *, succeeds=True):
        command = ["mc", "--json", *line.split()]
        done = subprocess.run(command, cwd=tmp_path, env=variables, capture_output=True, timeout=60, check=False)
        assert (done.returncode == 0) == succeeds, done
        return done.stdout

    bucket = Locked(s3, "vault")
    (tmp_path / "k").write_text("1")
    mc("mb --with-lock q/vault")
    mc("retention set --default governance 1d q/vault")
    assert bucket.default() == {"Mode": "GOVERNANCE", "Days": 1}
    mc("cp k q/vault/k")
    mc("retention set governance 30d q/vault/k")
    assert json.loads(mc("retention info q/vault/k"))["mode"] == "GOVERNANCE"
    mc("legalhold set q/vault/k")
    assert json.loads(mc("legalhold info q/vault/k"))["legalhold"] == "ON"
    mc("rm --versions --force --bypass q/vault/k", succeeds=False)
    mc("legalhold clear q/vault/k")
    mc("retention clear q/vault/k")
    assert bucket.protection_of() == {}
    mc("retention clear --default q/vault")
    mc("cp --retention-mode compliance --retention-duration 1d --legal-hold on k q/vault/k")
    mc("rb --force q/vault", succeeds=False)
    assert bucket.protection_of()["ObjectLockMode"] == "COMPLIANCE"


@pytest.mark.parametrize(
    ("protection", "advice"),
    [(HOLD, "can release"), (GOVERNANCE, "x-amz-bypass-governance-retention"), (COMPLIANCE, "until 2140-01-01")],
)
def test_a_refused_deletion_says_how_the_protection_ends(bucket, protection, advice):
    version = bucket.put_object(Key="k", **protection)["VersionId"]
    with pytest.raises(ClientError, match=f"AccessDenied.*{advice}"):
        bucket.destroy(version)


def test_a_bypass_under_a_locked_rule_is_not_advised_again(bucket, files):
    files.keep(f"{bucket.name}/", days=1, lock=True)
    version = bucket.put_object(Key="k", **GOVERNANCE)["VersionId"]
    with pytest.raises(ClientError, match=Reason.PROTECTED.text(".+", ".+")):
        bucket.destroy(version, **BYPASS)


def test_a_default_counts_from_the_upload_although_the_date_is_stale(tmp_path, monkeypatch):
    error_file = tmp_path / "error"
    error_file.write_text(str(-10 * DAY // timedelta(microseconds=1)))
    monkeypatch.setenv(CLOCK_ERROR_VARIABLE, str(error_file))
    with server_without_raft() as server, s3_client(server.address(port="s3").port, "any", "any") as s3:
        bucket = Locked(s3, next(BUCKETS))
        bucket.create_bucket(ObjectLockEnabledForBucket=True)
        bucket.configure(Mode="COMPLIANCE", Days=7)
        (tmp_path / "corrected").write_text("0")
        (tmp_path / "corrected").replace(error_file)
        before = datetime.now(UTC)
        version = bucket.add("k")
        until = bucket.protection_of()["ObjectLockRetainUntilDate"]
        assert abs(until - (before + 7 * DAY)) < timedelta(minutes=1)
        assert error_of(bucket.destroy, version) == "AccessDenied"
        assert error_of(bucket.retain, "COMPLIANCE", until - DAY) == "AccessDenied"
        bucket.retain("COMPLIANCE", until)
        assert bucket.protection_of()["ObjectLockRetainUntilDate"] == until
