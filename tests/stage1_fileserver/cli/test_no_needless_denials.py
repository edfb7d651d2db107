"""Commands that succeed leave no ``denied`` event in the audit log, however few permissions their user has."""

from __future__ import annotations

import json
import shlex
import subprocess
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import NamedTuple

import pytest

from fileserver.client import Client
from tests.support.mounts import Mounted, require_mounts
from tests.support.programs import invoke
from tests.support.s3_clients import s3_client
from tests.support.without_raft import Server, server_without_raft

pytestmark = pytest.mark.full

FOLDER = "teams/red/"
PERMISSIONS = {
    "reader": {"read": [FOLDER]},
    "writer": {"write": [FOLDER]},
    "admin": {"admin": [FOLDER]},
    "uploader": {"write": [f"{FOLDER}in/"], "read": [FOLDER]},
    "one-file": {"write": [f"{FOLDER}a*"]},
    "spaced": {"read": ["a b/"]},
    "backup": {"backup": True},
    "other-team": {"write": ["teams/green/"]},
}
DATABASE = b"SQLite format 3\0" + bytes(100)
COMMANDS = """
cat a%20b/x
ls
ls teams
ls teams/red
ls -l teams/red/
ls -R teams/
ls --json teams/
ls --json teams/red
ls teams/red/a
ls teams/red --at OLD
ls --deleted teams/red
cat teams/red/a
du
du teams/red
info teams/red/a
share teams/red/a --endpoint http://127.0.0.1:1
get teams/red got
get teams/red/ got2/
get teams got3
get teams/red/a got4
get teams/red got5 --at OLD
get teams/red got --delete
get teams got3 --delete
copy teams/red/ --to OTHER
copy teams/ --to OTHER --yes
ls site
ls -l site/
cat site/index
info site/index
get site/index got6
get site got7 --delete
cat unlisted/index
get unlisted/index got8
cp unlisted/index teams/green/
cp -r site teams/green/
put local teams/red
put local/ teams/red/
put local/x teams/red/
put local/x teams/red
put local/x teams/red/a
put local/x teams/red/in/x
put local teams/red/in --delete
put local/ teams/red/in/ --dry-run
cp teams/red/a teams/red/in/c
cp teams/red/a teams/red/b teams/red/in
cp teams/red/sub/s teams/red
cp -r teams/red/sub teams/red/in/sub2
mv teams/red/in/c teams/red/in/d
mv teams/red/in/d teams/red
mv teams/red/in/sub2 teams/red/in/sub3
mkdir teams/red/in/empty
mkdir -p teams/red/in/deep/er
mkdir -p teams/red
rm teams/red/in/x
rm -f teams/red/in/missing
rm -r teams/red/in/sub3
read teams/red/a
write teams/red/a text
append teams/red/a text
cas teams/red/in/new 0 text
incr teams/red/in/counter
touch teams/red/in/counter 1000
stat teams/red/a
delete teams/red/in/new
list
list teams/red
lock teams/red/in/lock true
log
log --name teams/red/
versions teams/red/a
versions teams/red/given
revert teams/red/a --version OLD
revert teams/red/a --at OLD
revert -r teams/red --at OLD --yes
revert -r teams/ --at OLD --dry-run
undo teams/red/a --since OLD --yes
undo teams/red/in/ --since OLD --yes
undo teams/red/ --since OLD --dry-run
undo teams/red/ --since OLD --yes
undo teams/ --since OLD --yes
keep
keep teams/red/
keep teams/red/ --days 40 --yes
purge teams/red/a
purge teams/red/given
purge -r teams/red/sub
purge -r teams/red
users
users --json
users add helper --read teams/red/sub/
users change helper --write teams/red/
users set helper --write teams/red/in/
users token helper
users key helper
users grant helper --read teams/red/sub/
users grant helper --remove --read teams/red/sub/
users change helper --expires 90d
users --path teams/red/a
users revoke helper
users remove helper
quota
status
health
domain
rm -r teams/red/
put local teams/red
rm -r teams/red
""".strip().splitlines()
BEYOND_ADMIN = (
    "cat a%20b/x",
    "users --path teams/red/a",
    "get teams got3 --delete",
    "copy teams/ --to OTHER --yes",
    "cp unlisted/index teams/green/",
    "cp -r site teams/green/",
)
"""All other commands succeed for the folder's admin, so a change of their options can't disarm the test."""
REQUESTS = """
GET /session
GET /rights
GET /cluster
GET /buckets
GET /rules
GET /rules?prefix=teams/red/
GET /users
GET /s3-settings
GET /files?delimiter=/
GET /files?delimiter=/&prefix=teams/
GET /files?delimiter=/&prefix=teams/red/
GET /files?prefix=teams/red/&format=zip
GET /sizes?prefix=teams/
GET /room?sizes=1:1
GET /left-behind?from=teams/red/sub/&to=teams/red/in/sub/
GET /deleted?prefix=teams/red/
GET /log?prefix=teams/red/
GET /versions/teams/red/a
GET /versions/teams/red/given
GET /replaced?path=teams/red/a
GET /files/teams/red/a
POST /share/teams/red/a?endpoint=http://127.0.0.1:1
GET /files/site/index
GET /files/unlisted/index
GET /files?delimiter=/&prefix=site/
GET /buckets/teams
PUT /files/teams/red/a
PUT /files/teams/red/in/x
COPY /files/teams/red/a teams/red/in/c
MOVE /files/teams/red/in/c teams/red/in/d
MOVE /files/teams/red/sub/ teams/red/in/sub/
POST /revert/teams/red/a?version=OLD
POST /revert?prefix=teams/red/&at=OLD
DELETE /files/teams/red/a
POST /undo?prefix=teams/red/&since=OLD
POST /undo?prefix=teams/&since=OLD
PUT /rules?prefix=teams/red/&days=40
DELETE /versions/teams/red/a?version=all
DELETE /files?prefix=teams/red/
""".strip().splitlines()


class Scene(NamedTuple):
    server: Server
    user: str
    token: str
    key: str
    old: int
    other: Server

    def take_denials(self) -> list[str]:
        log = self.server.directory / "audit.log"
        events = [*map(json.loads, log.read_text().splitlines())]
        log.write_text("")
        return [f"{it['request']} {it['name']}" for it in events if it["event"] == "denied"]

    def run(self, command: str) -> subprocess.CompletedProcess[bytes]:
        words = shlex.split(command.replace("OLD", str(self.old)).replace("OTHER", self.other.servers[0]))
        return invoke("fs", "--servers", self.server.servers[0], "--user", self.user, *words)

    def send(self, request: str) -> int:
        method, url, *target = request.replace("OLD", str(self.old)).split()
        headers = {"Authorization": "Basic " + b64encode(f"{self.user}:{self.token}".encode()).decode()}
        if target:
            headers["Destination"] = f"/files/{target[0]}"
        address = self.server.address(port="http")
        with closing(HTTPConnection(address.host, address.port, timeout=30)) as connection:
            connection.request(method, url, headers=headers)
            response = connection.getresponse()
            response.read()
            return response.status


@pytest.fixture(scope="module")
def other() -> Iterator[Server]:
    with server_without_raft() as server:
        yield server


@pytest.fixture(params=PERMISSIONS)
def scene(
    request: pytest.FixtureRequest, other: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Scene]:
    monkeypatch.chdir(tmp_path)
    Path("local").mkdir()
    Path("local/x").write_text("x")
    with server_without_raft(audit_log=True) as server, Client(server.servers, auth=server.operator) as operator:
        operator.users.add("root", admin=[""])
        if any(it.name == "anyone" for it in operator.users.list()):
            operator.users.remove("anyone")
        token = operator.users.add(request.param, **PERMISSIONS[request.param])
        key = operator.users.new_key(request.param)
        operator.keep("teams/")
        for path in ("a b/x", "teams/blue/secret", "teams/blue/given", f"{FOLDER}b", f"{FOLDER}sub/s", f"{FOLDER}in/i"):
            operator.write(path, b"x")
        operator.rename("teams/blue/given", f"{FOLDER}given")
        old = operator.write(f"{FOLDER}a", DATABASE)
        operator.write(f"{FOLDER}a", DATABASE + b"2")
        monkeypatch.setenv("QUINTET_TOKEN", token)
        with s3_client(server.address(port="s3").port, "root", operator.users.new_key("root")) as s3:
            for bucket, actions in ("site", ["s3:GetObject", "s3:ListBucket"]), ("unlisted", ["s3:GetObject"]):
                operator.write(f"{bucket}/index", b"x")
                resources = [f"arn:aws:s3:::{bucket}/*", f"arn:aws:s3:::{bucket}"][: len(actions)]
                statement = {"Effect": "Allow", "Principal": "*", "Action": actions, "Resource": resources}
                s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [statement]}))
        yield Scene(server, request.param, token, key, old, other)


def test_commands(scene: Scene) -> None:
    needless = []
    for command in COMMANDS:
        done = scene.run(command)
        denials = scene.take_denials()
        assert done.returncode == 0 or scene.user != "admin" or command in BEYOND_ADMIN, (command, done.stderr)
        if done.returncode == 0 and denials:
            needless.append((command, denials))
    assert needless == []


def test_the_requests_of_the_web_page(scene: Scene) -> None:
    needless = []
    for request in REQUESTS:
        status = scene.send(request)
        denials = scene.take_denials()
        if status < 400 and denials:
            needless.append((request, denials))
    assert needless == []


def test_s3(scene: Scene) -> None:
    file, new = {"Bucket": "teams", "Key": "red/a"}, {"Bucket": "teams", "Key": "red/in/new"}
    public = {"Bucket": "unlisted", "Key": "index"}
    calls: list[tuple[str, dict[str, object]]] = [
        ("list_buckets", {}),
        ("head_bucket", {"Bucket": "teams"}),
        ("get_bucket_location", {"Bucket": "teams"}),
        ("get_bucket_versioning", {"Bucket": "teams"}),
        ("list_objects_v2", {"Bucket": "teams", "Delimiter": "/"}),
        ("list_objects_v2", {"Bucket": "teams", "Prefix": "red/none/"}),
        ("list_objects_v2", {"Bucket": "site"}),
        ("list_object_versions", {"Bucket": "teams", "Prefix": "red/"}),
        ("head_object", {**file}),
        ("get_object", {**file}),
        ("head_object", {**public}),
        ("get_object", {**public}),
        ("put_object", {**new, "Body": b"x"}),
        ("copy_object", {**new, "CopySource": file}),
        ("create_multipart_upload", {**new}),
        ("delete_object", {**new}),
        ("delete_object", {**new}),
        ("delete_objects", {"Bucket": "teams", "Delete": {"Objects": [{"Key": "red/in/i"}]}}),
    ]
    needless = []
    with s3_client(scene.server.address(port="s3").port, scene.user, scene.key) as s3:
        for operation, arguments in calls:
            try:
                has_succeeded = "Errors" not in getattr(s3, operation)(**arguments)
            except s3.exceptions.ClientError:
                has_succeeded = False
            denials = scene.take_denials()
            if has_succeeded and denials:
                needless.append((operation, arguments, denials))
    assert needless == []


@pytest.mark.parametrize("scene", ["reader", "uploader"], indirect=True)
def test_a_mount(scene: Scene, tmp_path: Path) -> None:
    require_mounts()
    with Mounted(scene.server.servers, tmp_path / "mount", "teams/", options=("--user", scene.user)).ready() as mount:
        assert (mount.path / "red/a").read_bytes().startswith(DATABASE)
    assert scene.take_denials() == []


@pytest.mark.parametrize("scene", ["writer"], indirect=True)
def test_a_command_that_is_denied_is_recorded(scene: Scene) -> None:
    for command in (
        "cat teams/blue/secret",
        "ls teams/blue/",
        "rm teams/blue/secret",
        "get teams/blue got",
        "cat teams",
    ):
        assert scene.run(command).returncode != 0
        assert scene.take_denials(), command
