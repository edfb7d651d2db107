"""A search of the access log for a path finds every user who has read or changed that file, whichever way.

Each way has a user and a folder of its own, so no line can stand in for another. To cover a new request or route, add
it to the ways of its protocol, or to the list of those that touch no content.
"""

from __future__ import annotations

import json
import re
import socket
import subprocess
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from functools import partial
from http.client import HTTPConnection
from pathlib import Path
from random import Random
from typing import Any
from urllib.parse import quote, urlsplit

import attrs
import pytest

from fileserver.client import Client, NoSuchFileError
from fileserver.config import local_cluster
from fileserver.gateway.rest.app import RestApi
from fileserver.gateway.s3.api.routing import ROUTE_KEYS
from fileserver.host.logs.file_trail import NAMES_PER_LINE
from fileserver.host.logs.request_log import request_log
from fileserver.model.names import name_of
from fileserver.protocol.grammar import GRAMMAR
from tests.support import forms
from tests.support.downloads import check, require
from tests.support.effort import first
from tests.support.mounts import Mounted, require_mounts, until
from tests.support.ports import free_cluster
from tests.support.programs import invoke
from tests.support.s3_clients import s3_client, temporary_s3_client
from tests.support.without_raft import Server, server_without_raft

pytestmark = [pytest.mark.full, pytest.mark.usefixtures("patient_clients")]  # Each attempt gets a line.

WORDS = ("plain", "two words", "Größe", "契約", "50%", "a+b&c", "no\u00a0break", "why?#")
MANUAL = Path(__file__).parents[4] / "docs/reference/monitoring.md"
LARGE_BYTES = 3 << 20
Line = dict[str, Any]


class Trial:
    """A user, and a folder with the files ``a`` and ``b``. ``a`` has an older version, and ``new`` doesn't exist."""

    def __init__(self, server: Server, operator: Client, user: str, random: Random) -> None:
        self.server, self.operator, self.user = server, operator, user
        self.token = operator.users.add(user, admin=[""])
        self.key = operator.users.new_key(user)
        self.folder = f"docs/{user} {random.choice(WORDS)}/"
        self.paths = {each: f"{self.folder}{each} {random.choice(WORDS)}.txt" for each in ("a", "b", "new")}
        self.paths["moved"] = self.paths["a"].replace("docs/", "docs/moved/")
        operator.write(self.paths["b"], b"1")
        self.old = operator.write(self.paths["a"], b"2")
        self.current = operator.write(self.paths["a"], b"3")

    def fill(self, template: str, escape: Callable[[str], str]) -> str:
        paths = self.paths | {"folder": self.folder, "target": self.folder.replace("docs/", "docs/moved/")}
        values = {key: escape(path) for key, path in paths.items()}
        values |= {"old": str(self.old), "current": str(self.current), "user": self.user, "token": self.token}
        return re.sub(r"<(\w+)>", lambda match: values[match[1]], template)

    def converse(self, port: str, script: str) -> bytes:
        requests = self.fill(script, lambda path: name_of(path.encode()).decode()).replace("|", "\r\n") + "\r\nquit\r\n"
        address = self.server.address(port=port)
        with socket.create_connection((address.host, address.port), 30) as connection:
            connection.sendall(requests.encode())
            with connection.makefile("rb") as replies:
                return replies.read()

    def line(self, script: str) -> None:
        replies = self.converse("client", f"auth <user> <token>|{script}")
        assert b"ERR_" not in replies, replies

    def memcached(self, script: str) -> None:
        sign_in = f"set auth 0 0 {len(self.user) + 1 + len(self.token)}|<user> <token>"
        replies = self.converse("memcached", f"{sign_in}|{script}")
        assert not re.search(b"ERROR|NOT_|EXISTS", replies), replies

    def send(self, port: str, method: str, url: str, body: bytes | None, headers: dict[str, str]) -> tuple[int, bytes]:
        address = self.server.address(port=port)
        with closing(HTTPConnection(address.host, address.port, timeout=30)) as connection:
            connection.request(method, url, body, headers)
            response = connection.getresponse()
            return response.status, response.read()

    def http(self, request: str, body: str | None = None, status: int | None = None, **headers: str) -> bytes:
        method, url = self.fill(request, quote).split()
        headers = {name.replace("_", "-"): self.fill(text, quote) for name, text in headers.items()}
        headers["Authorization"] = "Basic " + b64encode(f"{self.user}:{self.token}".encode()).decode()
        found, content = self.send("http", method, url, body and self.fill(body, str).encode(), headers)
        assert found == status if status else found < 300, (found, content)
        return content

    def s3(self, operation: str, file: str | None = "a", **options: Any) -> Any:
        with s3_client(self.server.address(port="s3").port, self.user, self.key) as s3:
            return getattr(s3, operation)(Bucket="docs", **({"Key": self.key_of(file)} if file else {}), **options)

    def key_of(self, file: str) -> str:
        return self.paths[file].removeprefix("docs/")

    def source(self, file: str) -> dict[str, str]:
        return {"Bucket": "docs", "Key": self.key_of(file)}

    def follow(self, link: str) -> None:
        parts = urlsplit(link)
        assert self.send("s3", "GET", f"{parts.path}?{parts.query}", None, {})[0] == 200

    def upload(self) -> dict[str, Any]:
        return {"UploadId": self.s3("create_multipart_upload", "new")["UploadId"]}


# The ways. Each has the files that it accesses, and a script or a function.

LINE_WAYS = [
    ("a", "read <a>"),
    ("a", "read <a> <old>"),
    ("a b", "read <a>|read <b>"),
    ("a", "range <a> 0 1"),
    ("a", "fetch <a> 0 1"),
    ("a", "excerpt <a> 0 1"),
    ("a", "version <a> <old> 0 1"),
    ("a", "entry <old>"),
    ("a b", "dump <folder>"),
    ("a b", "export <folder>"),
    ("a b", "digests 0 <folder>"),
    ("a", "digests <old> <a>"),
    ("a b", "salvage-all 12"),
    ("a", "watch <old> <folder>|progress|unwatch"),
    ("a", "subscribe <old> <folder>|progress|unwatch"),
    ("new b", "write <new> 1|x|write <b> 1 keep|y"),
    ("new", f"write <new> {LARGE_BYTES}|{'x' * LARGE_BYTES}"),
    ("new", "put-object <new> 1|x"),
    ("a", "cas <a> <current> 1|x"),
    ("a", "once <user> 1 append <a> 1|x"),
    ("a", "patch <a> 0 1|x"),
    ("a", "truncate <a> 0"),
    ("a", "delete <a>"),
    ("a", "touch <a> 1000"),
    ("a", "incr <a>"),
    ("a", "tag <a> * 3|k=v"),
    ("a", 'attributes 9|{"k":"v"}|set-attributes <a>'),
    ("a new", "copy <a> <new>"),
    ("a new", "copy-version <a> <old> <new>"),
    ("a new", "rename <a> <new>"),
    ("a b moved", "rename-all <folder> <target>"),
    ("a b moved", "rename-all-new <folder> <target>"),
    ("a b", "delete-all <folder>"),
    ("a b new", "begin|check <a> <current>|delete <a>|append <b> 1|x|write <new> 0||more 1|x|commit"),
    ("a", "revert <a> <old>"),
    ("a", "revert-all <old> <folder>"),
    ("new", "mark-deleted <new>"),
    ("a", "delete-version <a> <old>"),
    ("a", "delete-governed <a> <old>"),
    ("a", "purge <old> 0 <a>"),
    ("a", "purge * 1 <folder>"),
    ("new", "upload-begin <new> u|upload-part <new> u 1 1|x|upload-complete <new> u 1 1|1"),
    ("a new", "upload-begin <new> u|upload-copy <a> * 0 1 <new> u 1"),
]
LINE_ELSEWHERE = "import-file import-version locate"
"""`test_a_restore_names_its_files` has the first two, and the gateway sends the last for a large download."""
LINE_WITHOUT_CONTENT = """
    info info-replaced versions dir fate-page dir-page info-page stat list page log follow follow-dated track replicate
    unwatch progress client auth users begin check check-some check-none commit abort status status-disk help quit stop
    attributes trailer upload-begin upload-abort uploads parts keep set-net lifecycle rules rules-and-locks preview-keep
    preview-undo plan-undo changes instant past all-versions net-versions lock-rule object-lock protect retain
    legal-hold unlock-versions bucket get-bucket set-bucket check-tags check-identity find lease resume-lease
    check-lease check-unlocked set-locks locks backup-settings import import-end check-unchanged note-backup
    note-standby retire-standby webhook set-webhook note-webhook retire-webhook copy-records track-changes
    add-user-until change-user-until grant
    accept-changes copy-step add-user change-user remove-user set-key add-key replace-secret revoke-secrets share
    may-write keep-receipt get-key act-as continue-as wrong-signature rights secrets check-secret quotas set-quota
    set-domain remove-domain members invite revoke-invitations restrict-members join top relay leader checkpoint compare
"""

MEMCACHED_WAYS = [
    ("a", "get <a>"),
    ("a b", "gets <a> <b>"),
    ("a b", f"get <a> {'missing ' * 1200}<b>"),
    ("a b", "gat 1000 <a> <b>"),
    ("new", "set <new> 0 0 1 noreply|x"),
    ("new", "add <new> 0 0 1|x"),
    ("a", "replace <a> 0 0 1|x"),
    ("a", "cas <a> 0 0 1 <current>|x"),
    ("a b", "append <a> 0 0 1|x|prepend <b> 0 0 1|x"),
    ("a b", "incr <a> 1|decr <b> 1"),
    ("a b", "delete <a>|touch <b> 1000"),
    ("a b", "mg <a> v q|mg <b> v T1000"),
    ("a b new", "ms <new> 1 q|x|md <a> q|ma <b> v"),
]


def large_download(trial: Trial) -> None:
    trial.operator.write(trial.paths["a"], bytes(LARGE_BYTES))
    assert len(trial.http("GET /files/<a>")) == LARGE_BYTES


def empty_download(trial: Trial) -> None:
    trial.operator.write(trial.paths["a"], b"")
    trial.http("GET /files/<a>")


def others_lock(trial: Trial) -> None:
    with trial.operator.lock(trial.paths["new"]):
        trial.http("GET /files/<new>")


def held_lock(request: str, trial: Trial) -> None:
    token = json.loads(trial.http("POST /locks/<new>?expires_in=100"))["token"]
    trial.http(request.replace("TOKEN", str(token)))


def own_bucket(trial: Trial) -> None:
    trial.paths["new"] = f"{trial.user}/"
    trial.operator.write(trial.paths["new"], b"")


def http(request: str, body: str | None = None, **headers: Any) -> Callable[[Trial], object]:
    return lambda trial: trial.http(request, body, **headers)


STEPS = '{"steps": [{"do": "copy", "path": "<a>", "to": "<new>"}, {"do": "delete", "path": "<b>"}]}'
HTTP_WAYS: list[tuple[str, str, Callable[[Trial], object]]] = [
    ("GET /files/*", "a", http("GET /files/<a>")),
    ("GET /files/*", "a", http("GET /files/?name=<a>")),
    ("GET /files/*", "a", http("GET /files/<a>?version=<old>", Range="bytes=0-0")),
    ("GET /files/*", "a", http("GET /files/<a>?at=<old>")),
    ("GET /files/*", "a", large_download),
    ("GET /files/*", "a", empty_download),
    ("GET /files", "a b", http("GET /files?prefix=<folder>&format=zip")),
    ("DELETE /files", "a b", http("DELETE /files?prefix=<folder>")),
    ("PUT /files/*", "new", http("PUT /files/<new>", "x")),
    ("PUT /files/*", "new", http("PUT /files/<new>", "x" * LARGE_BYTES)),
    ("PUT /files/*", "new", http("PUT /files/<new>", "x" * LARGE_BYTES, Idempotency_Key="<user>")),
    ("POST /files/*", "a", http("POST /files/<a>?append", "x", Idempotency_Key="<user>")),
    ("POST /files/*", "a", http("POST /files/<a>?incr=1")),
    ("PATCH /files/*", "a", http("PATCH /files/<a>?expires_in=1000")),
    ("DELETE /files/*", "a", http("DELETE /files/<a>")),
    ("MOVE /files/*", "a new", http("MOVE /files/<a>", Destination="/files/<new>")),
    ("MOVE /files/*", "a b moved", http("MOVE /files/<folder>", Destination="/files/<target>")),
    ("COPY /files/*", "a new", http("COPY /files/<a>", Destination="/files/<new>")),
    ("POST /transaction", "a b new", http("POST /transaction", STEPS)),
    ("POST /locks/*", "new", http("POST /locks/<new>?expires_in=100")),
    ("GET /files/*", "new", others_lock),
    ("PATCH /locks/*", "new", partial(held_lock, "PATCH /locks/<new>?token=TOKEN&expires_in=200")),
    ("DELETE /locks/*", "new", partial(held_lock, "DELETE /locks/<new>?token=TOKEN")),
    ("DELETE /versions", "a", http("DELETE /versions?prefix=<folder>")),
    ("DELETE /versions/*", "a", http("DELETE /versions/<a>?version=all")),
    ("POST /revert", "a", http("POST /revert?prefix=<folder>&at=<old>")),
    ("POST /revert/*", "a", http("POST /revert/<a>?version=<old>")),
    ("POST /undo", "a", http("POST /undo?prefix=<folder>&since=<current>")),
    ("GET /log/*", "a", http("GET /log/<old>")),
    ("GET /set", "a", http("GET /set?key=<a>&val=x")),
    ("GET /get", "a", http("GET /get?key=<a>")),
    ("GET /delete", "a", http("GET /delete?key=<a>")),
    ("DELETE /buckets/*", "new", lambda it: (own_bucket(it), it.http("DELETE /buckets/<user>"))),
]
HTTP_WITHOUT_CONTENT = """
    GET /versions/*, GET /deleted, POST /share/*, GET /rules, PUT /rules, DELETE /rules, GET /log, GET /replaced,
    GET /watch, GET /session, POST /session, DELETE /session, GET /openapi.json, GET /, GET /page/*, GET /rights,
    GET /sizes, GET /room, GET /left-behind, GET /buckets, GET /buckets/*, PUT /buckets/*, PATCH /buckets/*,
    GET /s3-settings, POST /s3-key, GET /admin, GET /cluster
"""


def multipart_upload(trial: Trial) -> None:
    upload = trial.upload()
    tag = trial.s3("upload_part", "new", PartNumber=1, Body=b"x", **upload)["ETag"]
    trial.s3("complete_multipart_upload", "new", MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": tag}]}, **upload)


def form_upload(trial: Trial) -> None:
    fields = trial.s3("generate_presigned_post", "new")["fields"]
    assert trial.send("s3", "POST", "/docs", forms.form_body(fields), {"Content-Type": forms.CONTENT_TYPE})[0] == 204


def shared_link(trial: Trial, file: str = "a") -> None:
    endpoint = f"http://{trial.server.address(port='s3')}"
    trial.follow(json.loads(trial.http(f"POST /share/?name=<{file}>&endpoint={endpoint}"))["url"])


def link_to_odd_path(trial: Trial) -> None:
    trial.paths["new"] = f"{trial.user} has no bucket"
    trial.operator.write(trial.paths["new"], b"x")
    shared_link(trial, "new")


def temporary_key(trial: Trial) -> None:
    policy = {"Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::docs/*"}]}
    with temporary_s3_client(trial.server.address(port="s3").port, trial.user, trial.key, policy) as s3:
        s3.get_object(**trial.source("a"))["Body"].read()


def bulk_delete(trial: Trial) -> None:
    objects = [{"Key": trial.key_of("a"), "VersionId": old_id(trial)}, {"Key": trial.key_of("b")}]
    assert len(trial.s3("delete_objects", None, Delete={"Objects": objects})["Deleted"]) == 2


def bucket_delete(trial: Trial) -> None:
    own_bucket(trial)
    with s3_client(trial.server.address(port="s3").port, trial.user, trial.key) as s3:
        s3.delete_bucket(Bucket=trial.user)


def old_id(trial: Trial) -> str:
    return str(trial.s3("list_object_versions", None, Prefix=trial.key_of("a"))["Versions"][1]["VersionId"])


S3_WAYS: list[tuple[str, str, Callable[[Trial], object]]] = [
    ("GET object", "a", lambda it: it.s3("get_object")["Body"].read()),
    ("GET object", "a", lambda it: it.s3("get_object", VersionId=old_id(it))["Body"].read()),
    ("GET object", "a", shared_link),
    ("GET object", "a", temporary_key),
    ("GET service file", "new", link_to_odd_path),
    ("GET object partNumber", "a", lambda it: it.s3("get_object", PartNumber=1)["Body"].read()),
    ("PUT object", "new", lambda it: it.s3("put_object", "new", Body=b"x")),
    ("PUT object", "new", lambda it: it.s3("put_object", "new", Body=bytes(LARGE_BYTES))),
    ("COPY object", "a new", lambda it: it.s3("copy_object", "new", CopySource=it.source("a"))),
    ("DELETE object", "a", lambda it: it.s3("delete_object")),
    ("DELETE object", "a", lambda it: it.s3("delete_object", VersionId=old_id(it))),
    ("POST bucket delete", "a b", bulk_delete),
    ("DELETE bucket", "new", bucket_delete),
    ("POST bucket", "new", form_upload),
    ("PUT object partNumber uploadId", "new", multipart_upload),
    ("POST object uploadId", "new", multipart_upload),
    (
        "COPY object partNumber uploadId",
        "a new",
        lambda it: it.s3("upload_part_copy", "new", PartNumber=1, CopySource=it.source("a"), **it.upload()),
    ),
]
S3_WITHOUT_CONTENT = re.compile(
    r"HEAD .*|GET service|PUT bucket|GET bucket( .*)?|(PUT|DELETE) bucket \w.*|POST object uploads"
    r"|(GET|DELETE) object uploadId|\w+ object (attributes|tagging|retention|legal-hold|acl|annotation.*)"
)


def with_client(work: Callable[[Client, Trial], object], trial: Trial) -> None:
    with Client(trial.server.servers, auth=(trial.user, trial.token)) as client:
        work(client, trial)


CLIENT_WAYS: list[tuple[str, Callable[[Client, Trial], object]]] = [
    ("a", lambda client, it: client.read(it.paths["a"])),
    ("a b", lambda client, it: client.read_all(it.folder)),
    ("a", lambda client, it: client.update(it.paths["a"], lambda _: b"x")),
    ("a", lambda client, it: client.revert(it.paths["a"], it.old)),
    ("a", lambda client, it: client.undo(it.folder, since=it.current)),
]

WAYS: list[tuple[str, str, Callable[[Trial], object]]] = [
    *((script[:60], files, partial(Trial.line, script=script)) for files, script in LINE_WAYS),
    *((script[:60], files, partial(Trial.memcached, script=script)) for files, script in MEMCACHED_WAYS),
    *HTTP_WAYS,
    *S3_WAYS,
    *(("client", files, partial(with_client, work)) for files, work in CLIENT_WAYS),
]


@pytest.fixture
def server() -> Iterator[Server]:
    with server_without_raft(access_log=True, allow_flush=True) as running:
        yield running


@pytest.fixture
def operator(server: Server) -> Iterator[Client]:
    with Client(server.servers, auth=server.operator) as client:
        client.keep("docs/")
        yield client


@pytest.fixture
def trial(server: Server, operator: Client) -> Trial:
    return Trial(server, operator, "anna", Random(0))


def logged(trial: Trial) -> list[Line]:
    """Return the lines of both processes, up to now."""
    mark = f"mark-{trial.operator.write('mark', b'')}"
    trial.converse("client", f"stat {mark}")
    trial.http(f"GET /{mark}", status=404)
    log = trial.server.directory / "access.log"
    until(lambda: log.exists() and log.read_bytes().count(f'{mark}"'.encode()) == 2)
    return [*map(json.loads, log.read_text("utf-8").splitlines())]


def names_in(line: Line) -> list[str]:
    return [line["file"]] if "file" in line else list(line.get("files", ()))


def users_of(path: str, lines: list[Line]) -> set[str]:
    return {it["user"] for it in lines if path in names_in(it) or path.startswith(tuple(it.get("prefixes", ())))}


@pytest.mark.parametrize("seed", first(1, range(8)))
def test_a_search_for_a_path_finds_who_has_accessed_it(server: Server, operator: Client, seed: int) -> None:
    random = Random(seed)
    trials = []
    for number, (title, files, access) in enumerate(random.sample(WAYS, len(WAYS))):
        trial = Trial(server, operator, f"user{number}", random)
        access(trial)
        trials.append((title, files.split(), trial))
    lines = logged(trial)
    text = (server.directory / "access.log").read_text("utf-8")
    missed = []
    for title, files, trial in trials:
        own_lines = [it for it in lines if it["user"] == trial.user]
        missed += [(title, file) for file in files if not users_of(trial.paths[file], own_lines)]
        if not any("prefixes" in it for it in own_lines):
            assert "b" in files or not users_of(trial.paths["b"], own_lines), f"{title} names a file that it has left"
        assert trial.paths["a"] in text, "grep doesn't find the path"
        assert trial.token not in text
        assert trial.key not in text
    assert missed == []


def http_routes() -> set[str]:
    """Return the methods and routes in the table of the REST API, without HEAD."""
    config = local_cluster(nodes=1, host="127.0.0.1", port=8080)
    unused: Any = None
    return {each for each in RestApi(config, 1, unused, unused, unused).operations if not each.startswith("HEAD ")}


def test_every_request_and_route_is_tried_or_touches_no_content() -> None:
    tried = {word for _, script in LINE_WAYS for word in re.findall(r"(?:^|\||once <user> 1 )([a-z-]+)", script)}
    listed = {*LINE_ELSEWHERE.split(), *LINE_WITHOUT_CONTENT.split()}
    assert {word.decode() for word in GRAMMAR} - tried - listed == set()
    listed = {each.strip() for each in HTTP_WITHOUT_CONTENT.split(",")}
    about_files = {each for each in http_routes() if " /users" not in each}
    assert about_files - listed == {route for route, _, _ in HTTP_WAYS}
    assert {each for each in ROUTE_KEYS if not S3_WITHOUT_CONTENT.fullmatch(each)} == {route for route, _, _ in S3_WAYS}


def test_a_mount_names_its_files(trial: Trial, tmp_path: Path) -> None:
    require_mounts()
    (tmp_path / "token").write_text(trial.token)
    options = "--user", trial.user, "--token-file", tmp_path / "token"
    with Mounted(trial.server.servers, tmp_path / "mount", options=options).ready() as mount:
        assert (mount.path / trial.paths["a"]).read_bytes() == b"3"
        (mount.path / trial.paths["b"]).rename(mount.path / trial.paths["new"])
    lines = [it for it in logged(trial) if it["protocol"] == "mount"]
    assert [users_of(trial.paths[each], lines) for each in ("a", "b", "new")] == [{"anna"}] * 3


def test_a_restore_names_its_files(server: Server, tmp_path: Path) -> None:
    with server_without_raft() as source, Client(source.servers) as client:
        client.keep("docs/")
        client.write("docs/current", b"x")
        client.write("docs/deleted", b"x")
        client.delete("docs/deleted")
        assert invoke("fs", "--servers", source.servers[0], "backup", tmp_path / "backup").returncode == 0
    assert invoke("fs", "--servers", server.servers[0], "restore", tmp_path / "backup").returncode == 0
    with Client(server.servers, auth=server.operator) as operator:
        lines = logged(Trial(server, operator, "anna", Random(0)))
    assert [users_of(each, lines) for each in ("docs/current", "docs/deleted")] == [{""}] * 2


def test_a_change_keeps_its_user_if_the_token_is_revoked_before_the_reply(trial: Trial) -> None:
    trial.line(f"write <new> 1|x|replace-secret <user> 0 0 69|salt {'0' * 64}")
    trial.token = trial.operator.users.new_token(trial.user)
    assert "anna" in users_of(trial.paths["new"], logged(trial))


def test_a_line_that_a_crash_has_truncated_is_terminated(tmp_path: Path) -> None:
    config = attrs.evolve(free_cluster(1), access_log=True)
    for before, after in ("", ""), ("{}\n", "{}\n"), ('{"ti', '{"ti\n'):
        (tmp_path / "access.log").write_text(before)
        with request_log(tmp_path, config):
            assert (tmp_path / "access.log").read_text() == after


def test_a_flush_names_the_empty_prefix(trial: Trial) -> None:
    trial.memcached("flush_all")
    assert "anna" in users_of("any/file", logged(trial))


def test_a_bulk_delete_names_only_the_keys_that_it_has_deleted(trial: Trial) -> None:
    trial.operator.users.add("root", admin=[""])
    with suppress(NoSuchFileError):
        trial.operator.users.remove("anyone")
    trial.operator.users.change("anna", read=["docs/"], write=[trial.paths["a"] + "*"])
    objects = [{"Key": trial.key_of(each)} for each in "ab"]
    assert len(trial.s3("delete_objects", None, Delete={"Objects": objects})["Errors"]) == 1
    trial.http("DELETE /files/?name=<b>", status=403)
    lines = [(it["outcome"], names_in(it)) for it in logged(trial) if it["user"] == "anna" and names_in(it)]
    assert lines == [("200", [trial.paths["a"]]), ("403", [trial.paths["b"]])]


def test_a_large_archive_names_exactly_its_members_in_several_lines(trial: Trial) -> None:
    paths = [f"many/{number:04}" for number in range(NAMES_PER_LINE + 2)]
    trial.line("|".join(f"write {path} 1|x" for path in paths))
    trial.http("GET /files?prefix=many/&format=zip")
    lines = [(it["outcome"], it["files"]) for it in logged(trial) if it["path"] == "/files"]
    assert lines == [("continued", paths[:-2]), ("200", paths[-2:])]


def test_a_path_cannot_forge_a_line_or_control_a_terminal(trial: Trial) -> None:
    path = 'docs/x"}\n{"user": "boss"}\r\x1b[2J\x7f\x85\x9b\u2028\u202e\\'
    trial.paths["new"] = path
    trial.http("PUT /files/<new>", "x", X_Forwarded_For='"}\x85{')
    assert users_of(path, logged(trial)) == {"anna"}
    text = (trial.server.directory / "access.log").read_text("utf-8")
    assert text.replace("\n", "").replace("\u00a0", "").isprintable()


@pytest.mark.parametrize(
    ("headers", "expected"),
    [
        ({"X_Forwarded_For": "203.0.113.7, 10.0.0.1"}, "203.0.113.7, 10.0.0.1"),
        ({"X_Forwarded_For": "x" * 900 + ", 203.0.113.7"}, "x" * 243 + ", 203.0.113.7"),
        ({"Forwarded": 'for=203.0.113.7;secret=hidden, For="[2001:db8::1]"'}, "203.0.113.7, [2001:db8::1]"),
        ({"X_Real_IP": "203.0.113.7"}, "203.0.113.7"),
    ],
    ids=["chain", "padded", "standard", "real-ip"],
)
def test_the_claim_of_a_proxy_is_logged_beside_the_address(
    trial: Trial, headers: dict[str, str], expected: str
) -> None:
    trial.http("GET /files/<a>", **headers)
    trial.http("GET /files/<b>")
    found = [(it["address"], it.get("forwarded_for")) for it in logged(trial) if it["path"].startswith("/files/")]
    assert found == [("127.0.0.1", expected), ("127.0.0.1", None)]


def test_the_manual_finds_who_has_accessed_a_file(trial: Trial) -> None:
    require("jq")
    trial.paths["a"] = "docs/Müller contract.pdf"
    trial.operator.write(trial.paths["a"], b"x")
    trial.http("GET /files/<a>")
    trial.line("dump docs/|dump other/|read <b>")
    logged(trial)
    command = re.findall(r"(?s)```sh\n(find .*?)```", MANUAL.read_text("utf-8"))[0]
    found = subprocess.check_output(command, shell=True, cwd=trial.server.directory, text=True)
    rows = sorted(row.split("\t")[1:] for row in found.splitlines())
    assert rows == [
        ["anna", "127.0.0.1", "Dump", "OK"],
        ["anna", "127.0.0.1", "GET", "200"],
        ["operator", "127.0.0.1", "Write", "OK"],
    ]


def test_both_processes_follow_the_manuals_logrotate(trial: Trial, tmp_path: Path) -> None:
    require("logrotate")
    directory = trial.server.directory
    settings = re.findall(r"(?s)```text\n(/var/lib/quintet/.*?)```", MANUAL.read_text("utf-8"))[0]
    (tmp_path / "settings").write_text(settings.replace("/var/lib/quintet/server-*", str(directory)))
    (tmp_path / "settings").chmod(0o644)
    for _ in range(2):
        trial.http("GET /files/<a>")
        trial.line("read <b>")
        lines = logged(trial)
        assert [users_of(trial.paths[each], lines) >= {"anna"} for each in "ab"] == [True, True]
        check("logrotate", "--force", "--state", tmp_path / "state", tmp_path / "settings")
    assert sorted(each.name for each in directory.glob("access.log*")) == ["access.log.1", "access.log.2.gz"]
