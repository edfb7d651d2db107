"""Each cell of the table in docs/reference/expiry.md, except for the web page's, and the rules for deleted files."""

import itertools
import json
import os
import re
import shlex
import socket
import time
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection
from io import BytesIO
from pathlib import Path

import pytest

from fileserver import testing
from fileserver.client import BadRequestError, Client, GoneError, LockHeldError
from fileserver.client.history import removals
from fileserver.client.undo import applying
from fileserver.model.locks.lock_marks import LOCK_MARK
from tests.support.mounts import Mounted, require_mounts
from tests.support.net import turn_off_net
from tests.support.programs import invoke
from tests.support.s3_clients import s3_client

pytestmark = pytest.mark.full
GUIDE = (Path(__file__).parents[3] / "docs" / "expiry.md").read_text()
TTL = 5000
GIVEN = 900
_numbers = itertools.count()


class Scene:
    """A folder with one expiring file and an earlier, permanent version. Texts can name its fields in braces."""

    def __init__(self, cluster, client, s3, directory):
        self.cluster = cluster
        self.client = client
        self.s3 = s3
        self.bucket = f"bucket-{next(_numbers)}"
        self.object = {"Bucket": self.bucket, "Key": "a"}
        self.folder = f"{self.bucket}/"
        self.a = f"{self.folder}a"
        self.b = f"{self.folder}b"
        self.backup = directory / "backup"
        self.local = directory / "local"
        self.local.write_text("3")
        client.keep(self.folder)
        client.write(self.folder, "")
        self.old = client.write(self.a, "1")
        self.now = client.write(self.a, "2", expires_in_seconds=TTL)

    def do(self, way):
        if callable(way):
            return way(self)
        front_end, _, text = way.format_map(vars(self)).partition(" ")
        return getattr(self, front_end)(text)

    def fs(self, text):
        done = invoke("fs", "--servers", str(self.cluster.address()), *shlex.split(text, comments=True))
        assert done.returncode == (5 if b"a lock is in the way" in done.stderr else 0), done.stderr
        return (done.stdout + done.stderr).decode()

    def line(self, text, port="client"):
        address = self.cluster.address(port=port)
        with socket.create_connection((address.host, address.port), 10) as link, link.makefile("rb") as replies:
            link.sendall(text.replace("|", "\r\n").encode() + b"\r\n")
            reply = replies.readline()
        assert re.match(rb"OK|VALUE|STORED|TOUCHED|\d", reply), reply

    def memcached(self, text):
        self.line(text, "memcached")

    def http(self, text):
        method, target, *headers = text.split()
        body = b"3" if method == "PUT" or "?append" in target else None
        address = self.cluster.address(port="http")
        with closing(HTTPConnection(address.host, address.port, timeout=10)) as link:
            link.request(method, target, body, dict(header.split(":") for header in headers))
            response = link.getresponse()
            content = response.read()
        assert response.status < 300, content
        return response.headers, content

    def assert_ttl(self, name, seconds):
        assert (self.client.stat(name).expires_in_seconds or 0) == pytest.approx(seconds, rel=0.1)

    def let_expire(self, name):
        self.client.touch(name, 1)
        while self.client.exists(name):
            time.sleep(0.05)


@contextmanager
def connected():
    with (
        testing.cluster() as cluster,
        Client(cluster.servers) as client,
        s3_client(cluster.address(port="s3").port, "anna", "secret") as s3,
    ):
        yield cluster, client, s3


@pytest.fixture(scope="module")
def connections():
    with connected() as parts:
        yield parts


@pytest.fixture
def scene(connections, tmp_path):
    return Scene(*connections, tmp_path)


@pytest.fixture(scope="module")
def connections_without_net():
    with connected() as parts:
        turn_off_net(parts[0].address())
        yield parts


@pytest.fixture
def scene_without_net(connections_without_net, tmp_path):
    return Scene(*connections_without_net, tmp_path)


def copy_earlier_version(it):
    it.s3.copy_object(**it.object, CopySource={**it.object, "VersionId": s3_ids(it)[-1]})


def copy_current_version(it):
    it.s3.copy_object(**it.object, CopySource={**it.object, "VersionId": s3_ids(it)[0]})


def replace_metadata(it):
    it.s3.copy_object(**it.object, CopySource=it.a, MetadataDirective="REPLACE", Metadata={"mtime": "1"})
    assert it.s3.head_object(**it.object)["Metadata"] == {"mtime": "1"}


def put_with_another_time(it):
    it.client.put(it.local, it.a)
    it.client.touch(it.a, TTL)
    os.utime(it.local, (1000, 1000))
    it.client.put(it.local, it.a)
    assert float(it.s3.head_object(**it.object)["Metadata"]["mtime"]) == 1000


def delete_latest_version(it):
    it.s3.delete_object(**it.object, VersionId=s3_ids(it)[0])


def s3_ids(it):
    listed = it.s3.list_object_versions(Bucket=it.bucket, Prefix="a")
    return [each["VersionId"] for each in listed.get("DeleteMarkers", []) + listed["Versions"]]


SETTING = [
    "line write {a} 1 900|3",
    "line cas {a} {now} 1 900|3",
    "line touch {a} 900",
    "line append {a} 1 900|3",
    lambda it: it.client.write(it.a, "3", expires_in_seconds=GIVEN),
    lambda it: it.client.cas(it.a, version=it.now, content="3", expires_in_seconds=GIVEN),
    lambda it: it.client.touch(it.a, GIVEN),
    "fs write --expires 900 {a} 3",
    "fs cas --expires 900 {a} {now} 3",
    "fs touch {a} 900",
    "http PUT /files/{a} Expires-In:900",
    "http PATCH /files/{a} Expires-In:900",
    "memcached set {a} 0 900 1|3",
    "memcached replace {a} 0 900 1|3",
    "memcached cas {a} 0 900 1 {now}|3",
    "memcached touch {a} 900",
    "memcached gat 900 {a}",
]
REMOVING = [
    "line write {a} 1|3",
    "line copy {b} {a}",
    lambda it: it.client.write(it.a, "3"),
    lambda it: it.client.copy(it.b, it.a),
    lambda it: it.client.put(it.local, it.a),
    "fs write {a} 3",
    "fs cp {b} {a}",
    "fs put {local} {a}",
    "http PUT /files/{a}",
    "http COPY /files/{b} Destination:/files/{a}",
    lambda it: it.s3.put_object(**it.object, Body=b"3"),
    lambda it: it.s3.copy_object(**it.object, CopySource=it.b),
    "memcached set {a} 0 0 1|3",
]
KEEPING = [
    "line write {a} 1 keep|3",
    "line cas {a} {now} 1 keep|3",
    "line append {a} 1|3",
    "line incr {a} 1 900",
    "line patch {a} 0 1|3",
    "line truncate {a} 0",
    lambda it: it.client.write(it.a, "3", keep_expiry=True),
    lambda it: it.client.update(it.a, lambda _: "3"),
    lambda it: it.client.append(it.a, "3"),
    lambda it: it.client.increment(it.a),
    lambda it: it.client.patch(it.a, 0, "3"),
    lambda it: it.client.truncate(it.a, 0),
    lambda it: it.client.set_attributes(it.a, {"colour": "red"}),
    "fs write --keep-expiry {a} 3",
    "fs append {a} 3",
    "fs incr {a}",
    "http PUT /files/{a} Expires-In:keep",
    "http POST /files/{a}?append",
    "http POST /files/{a}?incr=1",
    lambda it: it.s3.put_object_tagging(**it.object, Tagging={"TagSet": [{"Key": "colour", "Value": "red"}]}),
    copy_current_version,
    replace_metadata,
    put_with_another_time,
    "memcached append {a} 0 0 1|3",
    "memcached prepend {a} 0 0 1|3",
    "memcached incr {a} 1",
    "memcached decr {a} 1",
]
RENAMING = [
    "line rename {a} {b}",
    lambda it: it.client.rename(it.a, it.b),
    lambda it: it.client.rename_all(f"{it.a}*", it.b),
    "fs mv {a} {b}",
    "http MOVE /files/{a} Destination:/files/{b}",
]
FILE_REVERTS = [
    lambda it: it.client.revert(it.a, it.old),
    "fs revert {a} --version {old}",
    "http POST /revert/{a}?version={old}",
]
FOLDER_REVERTS = [
    lambda it: it.client.revert_all(it.folder, it.old),
    "fs revert -r {folder} --at {old}",
    "fs revert -r {folder} --at {old} --exclude *.tmp",
    "fs revert -r {folder} --at {old} --skip-unknown",
    "http POST /revert?prefix={folder}&at={old}",
    "http POST /revert?prefix={folder}&at={old}&exclude=*.tmp",
]
REVERTS = [
    *FILE_REVERTS,
    *FOLDER_REVERTS,
    "fs revert {a} --at {old}",
    "line revert {a} {old}",
    "line revert-all {old} {folder}",
    copy_earlier_version,
    delete_latest_version,
]


def test_the_examples(scene):
    lines = re.findall(r"^quintet-fs (.*)", GUIDE, re.MULTILINE)
    assert [scene.fs(line) for line in lines][-2:] == ["1\n", "6\n"]


@pytest.mark.parametrize("way", SETTING)
def test_the_given_ttl_applies(scene, way):
    scene.do(way)
    scene.assert_ttl(scene.a, GIVEN)


@pytest.mark.parametrize("way", REMOVING)
def test_the_result_never_expires(scene, way):
    scene.client.write(scene.b, "3", expires_in_seconds=GIVEN)
    scene.do(way)
    scene.assert_ttl(scene.a, 0)


@pytest.mark.parametrize("way", KEEPING)
def test_the_deadline_stays(scene, way):
    scene.do(way)
    scene.assert_ttl(scene.a, TTL)


def test_a_held_lock_is_not_copied_onto_itself(scene):
    scene.client.delete(scene.a)
    with (
        scene.client.lock(scene.a),
        pytest.raises(scene.s3.exceptions.ClientError, match=r"AccessDenied.* locked"),
    ):
        replace_metadata(scene)


@pytest.mark.parametrize(("halves", "ttl"), [((0, 1), TTL), ((1, 0), 0), ((0,), 0)])
def test_a_multipart_copy_onto_itself_keeps_the_deadline_unless_the_content_changes(scene, halves, ttl):
    s3, size = scene.s3, 5 << 20
    pieces = [b"a" * size, b"b" * size]
    scene.client.write(scene.a, b"".join(pieces), expires_in_seconds=TTL)
    begun = s3.create_multipart_upload(**scene.object, Metadata={"colour": "red"})
    upload = {**scene.object, "UploadId": begun["UploadId"]}
    parts = []
    for number, half in enumerate(halves, 1):
        span = f"bytes={half * size}-{(half + 1) * size - 1}"
        copied = s3.upload_part_copy(**upload, PartNumber=number, CopySource=scene.a, CopySourceRange=span)
        parts.append({"PartNumber": number, "ETag": copied["CopyPartResult"]["ETag"]})
    completed = s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    scene.assert_ttl(scene.a, ttl)
    found = s3.get_object(**scene.object)
    assert found["Body"].read() == b"".join(pieces[half] for half in halves)
    assert found["Metadata"] == {"colour": "red"}
    assert (found["ETag"], found["VersionId"]) == (completed["ETag"], completed["VersionId"])
    assert "Uploads" not in s3.list_multipart_uploads(Bucket=scene.bucket)


@pytest.mark.parametrize("way", RENAMING)
def test_the_deadline_follows_a_rename(scene, way):
    scene.client.write(scene.b, "3", expires_in_seconds=GIVEN)
    scene.do(way)
    scene.assert_ttl(scene.b, TTL)


@pytest.mark.parametrize("way", REVERTS)
def test_a_revert_keeps_the_deadline(scene, way):
    scene.do(way)
    assert scene.client.read(scene.a).content == b"1"
    scene.assert_ttl(scene.a, TTL)


@pytest.mark.parametrize("way", REVERTS)
def test_a_deleted_file_resumes_its_countdown(scene, way):
    scene.old = scene.now
    scene.client.delete(scene.a)
    if way is copy_earlier_version:
        scene.client.purge(scene.a, scene.now - 1)
    scene.do(way)
    scene.assert_ttl(scene.a, TTL)


def notices(output, caplog):
    """Return all that a front end has said about a revert."""
    if isinstance(output, tuple):
        headers, content = output
        return f"{headers.get('Expires-In') and 'expires'} {content.decode()}"
    return f"{output}{caplog.text}"


@pytest.mark.parametrize("way", [way for way in REVERTS if way is not delete_latest_version])
def test_a_permanent_version_comes_back_permanent_and_without_a_notice(scene, way, caplog):
    scene.client.delete(scene.a)
    assert "expir" not in notices(scene.do(way), caplog)
    scene.assert_ttl(scene.a, 0)


@pytest.mark.parametrize("way", [*FILE_REVERTS, *FOLDER_REVERTS, "fs revert {a} --at {old}"])
@pytest.mark.parametrize("is_touched", [False, True])
def test_every_revert_says_when_a_permanent_version_is_left_with_a_deadline(scene, way, is_touched, caplog):
    if is_touched:
        scene.old = scene.client.write(scene.a, "permanent")
        scene.client.touch(scene.a, TTL)
    assert re.search(r'expires|will expire|"expiring":1', notices(scene.do(way), caplog))
    scene.assert_ttl(scene.a, TTL)


@pytest.mark.parametrize("way", [FILE_REVERTS[0], FOLDER_REVERTS[0], FOLDER_REVERTS[-1]])
def test_a_deadline_that_the_version_had_too_is_no_news(scene, way, caplog):
    scene.old = scene.now
    scene.client.write(scene.a, "3", keep_expiry=True)
    assert "expir" not in notices(scene.do(way), caplog)


def test_files_that_a_writer_has_let_expire_come_back(scene, caplog):
    scene.client.write(scene.a, "permanent")
    scene.old = scene.client.write(scene.b, "permanent")
    for way in [*FOLDER_REVERTS, "line revert-all {old} {folder}"]:
        scene.client.write(scene.b, "doomed", expires_in_seconds=1)
        scene.let_expire(scene.a)
        assert "expir" not in notices(scene.do(way), caplog)
        for name in (scene.a, scene.b):
            assert scene.client.read(name).content == b"permanent"
            scene.assert_ttl(name, 0)
    scene.client.delete(scene.a)
    scene.do("fs revert {a} --at {old}")
    scene.assert_ttl(scene.a, 0)


def test_a_touch_before_the_chosen_date_counts(scene):
    scene.client.write(scene.a, "session")
    before_touch = datetime.now(UTC)
    time.sleep(0.3)
    scene.client.touch(scene.a, TTL)
    time.sleep(0.3)
    after_touch = datetime.now(UTC)
    scene.date = after_touch.strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    scene.let_expire(scene.a)
    for way in [
        lambda it: it.client.revert_all(it.folder, after_touch),
        "fs revert -r {folder} --at {date}",
        "http POST /revert?prefix={folder}&at={date}",
    ]:
        scene.do(way)
        assert not scene.client.exists(scene.a)
    assert scene.client.revert_all(scene.folder, before_touch + timedelta(seconds=0.15)) == 1
    scene.assert_ttl(scene.a, 0)


def test_a_file_that_is_created_during_a_revert_is_skipped(scene, monkeypatch, caplog):
    def create():
        scene.client.write(scene.a, "successor", expires_in_seconds=GIVEN)
        return BytesIO()

    scene.old = scene.client.write(scene.a, "permanent")
    scene.client.touch(scene.a, TTL)
    scene.client.delete(scene.a)
    monkeypatch.setattr(applying, "new_spool", create)
    assert scene.client.revert_all(scene.folder, scene.old, exclude="*.tmp") == 0
    assert scene.client.read(scene.a).content == b"successor"
    scene.assert_ttl(scene.a, GIVEN)
    assert f"skipped, because they are in the way: {scene.a!r}" in caplog.text


def test_more_touched_files_come_back_than_fit_into_a_transaction(scene):
    names = [f"{scene.folder}{number}" for number in range(400)]
    with scene.client.transaction() as writing:
        for name in names:
            writing.write(name, "permanent")
    with scene.client.transaction() as damage:
        for name in names:
            damage.touch(name, TTL)
            damage.delete(name)
    assert scene.client.revert_all(scene.folder, writing.version, exclude="*.tmp") == len(names)
    assert [file.name.decode() for file in scene.client.list(scene.folder) if file.expires_in_seconds] == [scene.a]


def test_no_folder_revert_resurrects_a_file_that_expired_under_another_name(scene):
    scene.old = scene.now
    scene.client.rename(scene.a, scene.b)
    scene.let_expire(scene.b)
    assert f"expired, so not brought back: {scene.a}" in scene.do("fs revert -r {folder} --at {old} --dry-run")
    for way in FOLDER_REVERTS:
        scene.do(way)
        assert not scene.client.exists(scene.a)


def assert_told_of_permanence(output, caplog):
    if isinstance(output, tuple):
        headers, content = output
        assert headers["Expires-In"] == "0" or json.loads(content)["without_expiry"] == 1
    else:
        assert "brought back without an expiry" in f"{output}{caplog.text}"


@pytest.mark.parametrize("way", FILE_REVERTS)
def test_a_revert_from_the_history(scene, way):
    scene.a = f"no-rule/{scene.a}"
    scene.old = scene.client.write(scene.a, "1")
    scene.client.write(scene.a, "2", expires_in_seconds=TTL)
    scene.do(way)
    scene.assert_ttl(scene.a, TTL)
    scene.old = scene.client.stat(scene.a).version
    scene.client.delete(scene.a)
    scene.do(way)
    scene.assert_ttl(scene.a, TTL)


@pytest.mark.parametrize("way", FILE_REVERTS)
def test_a_revert_takes_the_ttl_from_the_safety_net(scene, way):
    scene.a = f"no-rule/{scene.a}"
    scene.old = scene.client.write(scene.a, "1", expires_in_seconds=TTL)
    scene.client.write(scene.a, "2")
    scene.client.delete(scene.a)
    scene.do(way)
    assert 0 < scene.client.stat(scene.a).expires_in_seconds <= TTL


@pytest.mark.parametrize("way", FILE_REVERTS)
def test_a_revert_says_when_the_history_lacks_the_ttl(scene_without_net, way, caplog):
    scene = scene_without_net
    scene.a = f"no-rule/{scene.a}"
    scene.old = scene.client.write(scene.a, "1", expires_in_seconds=TTL)
    scene.client.write(scene.a, "2")
    scene.client.delete(scene.a)
    assert_told_of_permanence(scene.do(way), caplog)


def test_no_folder_revert_resurrects_an_expired_file(scene, monkeypatch):
    monkeypatch.setattr(removals, "_PAGE_VERSIONS", 2)
    scene.old = scene.client.write(scene.b, "deleted by mistake")
    scene.let_expire(scene.a)
    preview = scene.do("fs revert -r {folder} --at {old} --dry-run")
    assert f"expired, so not brought back: {scene.a}" in preview
    assert f"revert {scene.a}" not in preview
    for way in FOLDER_REVERTS:
        scene.client.delete(scene.b)
        scene.do(way)
        assert not scene.client.exists(scene.a)
        assert scene.client.exists(scene.b)


def test_no_folder_revert_replaces_a_file_with_its_expired_predecessor(scene, monkeypatch):
    monkeypatch.setattr(removals, "_PAGE_VERSIONS", 2)
    scene.old = scene.client.write(scene.b, "deleted by mistake")
    scene.let_expire(scene.a)
    scene.client.write(scene.a, "successor")
    assert f"expired, so not brought back: {scene.a}" in scene.do("fs revert -r {folder} --at {old} --dry-run")
    for way in FOLDER_REVERTS:
        scene.client.delete(scene.b)
        scene.do(way)
        assert scene.client.read(scene.a).content == b"successor"
        assert scene.client.exists(scene.b)


@pytest.mark.parametrize("way", FILE_REVERTS + FOLDER_REVERTS)
def test_every_revert_says_when_a_deleted_file_inherits_permanence(scene, way, caplog):
    scene.old = scene.now
    scene.client.delete(scene.a)
    scene.client.write(scene.a, "permanent successor")
    output = scene.do(way)
    assert not scene.client.stat(scene.a).expires_in_seconds
    assert_told_of_permanence(output, caplog)


def test_reverting_a_successor_to_its_own_version_says_nothing_of_expiry(scene):
    scene.client.delete(scene.a)
    version = scene.client.write(scene.a, "permanent successor")
    scene.client.write(scene.a, "mistake")
    assert "expir" not in scene.do(f"fs revert {scene.a} --version {version}")


def test_a_folder_revert_says_when_a_deleted_file_inherits_permanence(scene):
    scene.old = scene.client.write(scene.a, "token", expires_in_seconds=1000)
    scene.client.delete(scene.a)
    scene.client.write(scene.a, "permanent successor")
    assert f"brought back without an expiry: {scene.a}" in scene.do("fs revert -r {folder} --at {old}")
    assert scene.client.read(scene.a).content == b"token"
    assert "without an expiry" not in scene.do("fs revert -r {folder} --at {old}")


def test_a_file_that_expires_during_a_revert_stays_absent(scene, monkeypatch):
    def expire():
        scene.let_expire(scene.a)
        return BytesIO()

    monkeypatch.setattr(applying, "new_spool", expire)
    assert scene.client.revert_all(scene.folder, scene.old, exclude="*.tmp") == 0
    assert not scene.client.exists(scene.a)


def test_the_printed_undo_keeps_the_deadline(scene):
    output = scene.do("fs revert -r {folder} --at {old}")
    scene.fs(re.search(r"to undo that, run .*?(undo .*)", output)[1])
    assert scene.client.read(scene.a).content == b"2"
    scene.assert_ttl(scene.a, TTL)


def test_an_undo_keeps_a_deadline_that_no_version_dates(scene):
    scene.client.write(scene.b, "session")
    scene.client.touch(scene.b, GIVEN)
    output = scene.do("fs revert -r {folder} --at {old}")
    scene.fs(re.search(r"to undo that, run .*?(undo .*)", output)[1])
    scene.assert_ttl(scene.b, GIVEN)

    scene.client.write(scene.b, "session")
    scene.client.touch(scene.b, GIVEN)
    _, content = scene.do("http POST /revert?prefix={folder}&at={old}")
    scene.http(f"POST /revert?prefix={scene.folder}&at={json.loads(content)['undo_at']}")
    scene.assert_ttl(scene.b, GIVEN)


def test_a_released_lock_does_not_come_back(scene):
    with scene.client.lock(scene.b):
        version = scene.client.stat(scene.b).version
    with pytest.raises(BadRequestError, match="lock"):
        scene.client.revert(scene.b, version)
    scene.client.write(scene.b, "data", expires_in_seconds=TTL)
    with pytest.raises(BadRequestError, match="lock"):
        scene.client.revert(scene.b, version)


def test_locks_and_announcements_are_not_kept(scene):
    (before,) = scene.client.rules(scene.folder)
    with scene.client.lock(scene.b), scene.client.announce(f"{scene.folder}service", "address"):
        pass
    (after,) = scene.client.rules(scene.folder)
    assert after.kept_versions == before.kept_versions


@pytest.mark.parametrize("prefix", ["", "no-rule/"])
def test_a_held_lock_is_not_replaced(scene, prefix):
    scene.a = prefix + scene.a
    scene.old = scene.client.write(scene.a, "data")
    scene.client.delete(scene.a)
    with scene.client.lock(scene.a) as lock:
        for way in FILE_REVERTS:
            with pytest.raises((LockHeldError, AssertionError), match=f"holder of version {lock.version}:"):
                scene.do(way)
        assert scene.client.stat(scene.a).version == lock.version


@pytest.mark.parametrize("way", [*FILE_REVERTS, *FOLDER_REVERTS, "fs revert -r {a} --at {old}"])
@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_permanent_file_with_the_mark_of_a_lock_is_data(scene, way, is_deleted):
    scene.old = scene.client.write(scene.a, "data", attributes=dict([LOCK_MARK]))
    scene.client.append(scene.a, " and damage")
    if is_deleted:
        scene.client.delete(scene.a)
    scene.do(way)
    assert scene.client.read(scene.a).content == b"data"
    scene.assert_ttl(scene.a, 0)


@pytest.mark.parametrize("way", FOLDER_REVERTS)
@pytest.mark.parametrize("suffix", ["", "/inside"])
def test_a_folder_revert_says_when_a_lock_is_in_the_way(scene, way, suffix, caplog):
    scene.old = scene.client.write(scene.b, "data")
    scene.client.delete(scene.a)
    scene.client.delete(scene.b)
    with scene.client.lock(scene.a + suffix):
        assert "delete the lock" in notices(scene.do(way), caplog)
        assert scene.client.read(scene.b).content == b"data"
        assert "the files are as they were" not in notices(scene.do(way), caplog)
    assert not scene.client.exists(scene.a)
    scene.do(way)
    assert scene.client.read(scene.a).content == b"2"


@pytest.mark.parametrize("way", [*FOLDER_REVERTS, "fs revert {a} --at {old}"])
@pytest.mark.parametrize("change", [Client.delete, lambda client, name: client.append(name, "+")])
def test_a_revert_says_when_a_touch_has_removed_the_deadline_since(scene, way, change, caplog):
    scene.old = scene.now
    scene.client.touch(scene.a, 0)
    change(scene.client, scene.a)
    assert_told_of_permanence(scene.do(way), caplog)


def test_a_deadline_that_was_removed_before_the_chosen_date_is_no_news(scene, caplog):
    scene.client.touch(scene.a, 0)
    date = datetime.now(UTC)
    scene.client.delete(scene.a)
    assert scene.client.revert_all(scene.folder, date) == 1
    assert "expir" not in caplog.text


@pytest.mark.parametrize("way", [*FILE_REVERTS, *FOLDER_REVERTS])
@pytest.mark.parametrize("change", [Client.delete, lambda client, name: client.write(name, "2", keep_expiry=True)])
def test_a_revert_says_when_it_leaves_a_deadline_that_nothing_dates(scene_without_net, way, change, caplog):
    scene = scene_without_net
    while True:  # The rule must begin at that version, but another test's file may expire in between.
        scene.folder = f"late-{scene.folder}"
        scene.a = f"{scene.folder}a"
        scene.old = scene.client.write(scene.a, "permanent")
        scene.client.touch(scene.a, TTL)
        scene.client.keep(scene.folder)
        if scene.client.status()["version"] == scene.old:
            break
    change(scene.client, scene.a)
    assert re.search(r'expires|will expire|"expiring":1', notices(scene.do(way), caplog))


def test_a_transaction_says_when_its_revert_changes_an_expiry(scene, caplog):
    with scene.client.transaction() as transaction:
        transaction.revert(scene.a, scene.old)
        transaction.touch(scene.a, TTL)
    assert "expir" not in caplog.text
    with scene.client.transaction() as transaction:
        transaction.revert(scene.a, scene.old)
    assert "will expire" in caplog.text
    scene.client.write(scene.a, "permanent")
    with scene.client.transaction() as transaction:
        transaction.revert(scene.a, scene.now)
    assert "brought back without an expiry" in caplog.text


def test_a_read_under_a_rule_does_not_blame_the_history(tmp_path):
    with testing.cluster(history_bytes=0) as cluster, Client(cluster.servers) as client:
        scene = Scene(cluster, client, None, tmp_path)
        other = client.write(scene.b, "1")
        client.write(scene.a, "3")
        client.write(scene.b, "2")
        with pytest.raises(GoneError, match="a change of another file"):
            client.read(scene.a, version=other)
        with pytest.raises(GoneError, match="a change of another file"):
            client.read_into(scene.a, BytesIO(), version=other)
        with pytest.raises(AssertionError, match=r"410.*a change of another file"):
            scene.http(f"GET /files/{scene.a}?version={other}")


def test_a_partial_restore(scene):
    scene.client.write(scene.b, "1", expires_in_seconds=TTL)
    scene.do("fs backup {backup}")
    scene.client.write(scene.a, "3", expires_in_seconds=GIVEN)
    scene.client.delete(scene.b)
    scene.do("fs restore {backup} --only {folder} --overwrite")
    assert scene.client.read(scene.a).content == b"2"
    scene.assert_ttl(scene.a, TTL)
    scene.assert_ttl(scene.b, TTL)


@pytest.mark.parametrize("suffix", ["", "/"])
def test_a_backup_carries_the_ttls_of_present_and_deleted_files(scene, suffix):
    scene.client.rename(scene.a, scene.b)
    scene.fs(f"backup {scene.backup}{suffix}")
    with connected() as (scene.cluster, scene.client, _):
        scene.do("fs restore {backup}")
        scene.client.revert(scene.a, scene.now)
        scene.assert_ttl(scene.a, TTL)
        scene.assert_ttl(scene.b, TTL)
        scene.client.delete(scene.a)
        scene.client.revert(scene.a, scene.old)
        scene.assert_ttl(scene.a, 0)


@pytest.mark.parametrize("suffix", ["", "/"])
def test_a_backup_carries_touches_and_renames(scene, suffix):
    scene.old = scene.client.write(scene.b, "permanent")
    scene.client.touch(scene.b, TTL)
    scene.client.rename(scene.a, f"{scene.folder}moved")
    scene.fs(f"backup {scene.backup}{suffix}")
    with connected() as (scene.cluster, scene.client, _):
        scene.do("fs restore {backup}")
        scene.client.touch(scene.b, 1)
        scene.let_expire(f"{scene.folder}moved")
        assert scene.client.revert_all(scene.folder, scene.old) == 1
        assert not scene.client.exists(scene.a)
        scene.assert_ttl(scene.b, 0)


def test_a_copy_in_another_cluster_expires_too(scene):
    with connected() as (other, scene.client, _):
        scene.fs(f"copy --to {other.address()} {scene.folder}")
        scene.assert_ttl(scene.a, TTL)


def test_the_mount(scene, tmp_path):
    require_mounts()
    with Mounted([str(scene.cluster.address())], tmp_path / "mount") as mounted:
        top = mounted.ready().path
        first = top / scene.a
        first.write_text("overwritten")
        os.truncate(first, 1)
        first.chmod(0o600)
        first.rename(top / scene.b)
        scene.assert_ttl(scene.b, TTL)
        first.write_text("new")
        first.rename(top / scene.b)
        scene.assert_ttl(scene.b, 0)
