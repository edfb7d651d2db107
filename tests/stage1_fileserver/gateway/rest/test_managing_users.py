"""Managing users over HTTP."""

import json
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from urllib.parse import quote

import pytest
from botocore.exceptions import ClientError

from fileserver.client import Client
from tests.support.accounts import without_uses
from tests.support.gateway import Web
from tests.support.programs import invoke
from tests.support.s3_clients import s3_client
from tests.support.without_raft import server_without_raft

pytestmark = pytest.mark.full


class Site:
    """A server, and the tokens that it has issued."""

    def __init__(self, server):
        self.server = server
        self.web = Web(server.address(port="http").port, server.address().port)
        self.tokens = {}

    def ask(self, user, method, target, body=None, **headers):
        if user:
            headers["Authorization"] = f"Bearer {user}.{self.tokens[user]}"
        return self.web(method, target, json.dumps(body) if isinstance(body, dict) else body, **headers)

    def add(self, name, by="root", **permissions):
        answer = self.ask(by, "PUT", f"/users/{quote(name, safe='')}", permissions)
        assert answer.status == 201, answer.body
        self.tokens[name] = answer.json.get("token")
        return answer

    def users(self, user="root"):
        return {each["name"]: without_uses(each) for each in self.ask(user, "GET", "/users").json["users"]}

    def root_client(self):
        return Client(self.server.servers, auth=("root", self.tokens["root"]))


@pytest.fixture(scope="module")
def site():
    with server_without_raft() as server:
        site = Site(server)
        site.add("root", by=None, admin=[""])
        assert site.ask("root", "DELETE", "/users/anyone").status == 204
        site.add("boss", admin=["team/"])
        site.add("writer", write=["team/"])
        yield site


def test_the_first_user_is_an_admin_and_shuts_out_everybody_else():
    with server_without_raft() as server:
        site = Site(server)
        assert site.users(None) == {}
        for name, body in (("anna", {"write": [""]}), ("anyone", {"admin": [""]})):
            refused = site.ask(None, "PUT", f"/users/{name}", body)
            assert (refused.status, "first user" in refused.json["detail"]) == (409, True)
        assert site.add("root", by=None, admin=[""]).json["warnings"] == []
        assert [*site.users()] == ["root"]
        assert site.ask(None, "PUT", "/files/a", b"").status == 401
        assert site.ask(None, "PUT", "/users/second", {"admin": [""]}).status == 401


@pytest.mark.usefixtures("released_only")
def test_in_cluster_version_11_the_first_user_is_told_that_the_cluster_is_still_open():
    with server_without_raft() as server:
        site = Site(server)
        (warning,) = site.add("root", by=None, admin=[""]).json["warnings"]
        assert "remove the user anyone" in warning
        assert site.users()["anyone"]["write"] == [""]


def test_a_key_works_until_it_is_replaced_or_revoked(site):
    created = site.add("app", write=["app/"])
    assert (created.headers["cache-control"], created.json["warnings"]) == ("no-store", [])
    assert site.ask("app", "PUT", "/files/app/", b"").status == 201

    def works(settings):
        with s3_client(site.server.address(port="s3").port, settings["access_key"], settings["key"]) as s3:
            try:
                return bool(s3.put_object(Bucket="app", Key="a", Body=b"x"))
            except ClientError:
                return False

    first = site.ask("root", "POST", "/users/app/key")
    assert first.headers["cache-control"] == "no-store"
    assert works(first.json)
    second = site.ask("root", "POST", "/users/app/key")
    assert (works(first.json), works(second.json)) == (False, True)
    assert second.json["key"].encode() not in site.ask("root", "GET", "/users").body
    assert site.ask("root", "POST", "/users/app/revoke?keys=true").status == 204
    assert not works(second.json)
    assert site.ask("app", "GET", "/files/app/a").status == 200


def test_a_new_token_and_a_removal_sign_the_user_out(site):
    site.add("leaver", read=[""])
    renewed = site.ask("root", "POST", "/users/leaver/token")
    assert renewed.headers["cache-control"] == "no-store"
    assert site.ask("leaver", "GET", "/files").status == 401
    site.tokens["leaver"] = renewed.json["token"]
    assert site.ask("leaver", "GET", "/files").status == 200
    assert site.ask("root", "DELETE", "/users/leaver").status == 204
    assert site.ask("leaver", "GET", "/files").status == 401


def test_the_list_is_that_of_the_command(site, tmp_path):
    site.add("listed", read=["my docs/"])
    for user in ("root", "boss", "writer"):
        (tmp_path / "token").write_text(site.tokens[user])
        options = "--servers", site.server.servers[0], "--user", user, "--token-file", tmp_path / "token"
        lines = invoke("fs", *options, "users", "--json").stdout.splitlines()
        assert [*site.users(user).values()] == [without_uses(json.loads(line)) for line in lines]
    assert [*site.users("writer")] == ["writer"]
    listed = site.users()["listed"]
    assert site.ask("root", "PUT", "/users/listed", {"read": listed["read"]}).status == 200
    assert site.users()["listed"] == listed


def test_a_put_keeps_the_secrets_and_the_rate_limit(site):
    with site.root_client() as root:
        site.tokens["saver"] = root.users.add("saver", read=["a/"], write=["b/"], requests_per_second=900)
        root.users.new_key("saver")
    before = site.users()["saver"]
    changed = site.ask("root", "PUT", "/users/saver", {"read": ["c/"]})
    assert (changed.status, changed.json) == (200, {"warnings": []})
    assert site.users("saver")["saver"] == before | {"read": ["c/"], "write": []}


@pytest.mark.parametrize("level", ["backup", "backup_keys"])
def test_a_put_grants_nothing_but_its_body_and_warns_that_backups_end(site, level):
    with site.root_client() as root:
        for name in ("by_command", "by_put"):
            root.users.add(f"{level}_{name}", read=["a/"], **{level: True})
        root.users.change(f"{level}_by_command", read=["a/"])
    (warning,) = site.ask("root", "PUT", f"/users/{level}_by_put", {"read": ["a/"]}).json["warnings"]
    assert warning.endswith(f"--{level.replace('_', '-')}")
    users = site.users()
    assert "backup" not in users[f"{level}_by_put"]
    assert users[f"{level}_by_put"].keys() == users[f"{level}_by_command"].keys()


def test_all_permissions_can_be_removed(site):
    site.add("idle", read=["a/"])
    assert site.ask("root", "PUT", "/users/idle", {"read": [], "write": [], "admin": []}).status == 200
    assert site.ask("idle", "GET", "/files?prefix=a/").status == 403


def test_likely_mistakes_get_a_refusal_or_a_warning(site):
    refused = site.ask("root", "PUT", "/users/hasty", {"read": ["photos*", "logs/*/old/"]})
    assert (refused.status, "name each folder" in refused.json["detail"]) == (400, True)
    site.add("promoted", by="boss", read=["team/"])
    (warning,) = site.ask("root", "PUT", "/users/promoted", {"admin": [""]}).json["warnings"]
    assert "boss may know the secrets" in warning
    assert site.ask("root", "DELETE", "/users/promoted").status == 204


def test_the_last_admin_stays(site):
    assert site.ask("root", "PUT", "/users/root", {"write": [""]}).status == 409
    assert site.ask("root", "DELETE", "/users/root").status == 409
    assert site.users()["root"]["admin"] == [""]


def test_anyone_has_no_secrets(site):
    assert "token" not in site.add("anyone", read=["open/"]).json
    try:
        assert site.ask(None, "GET", "/files?prefix=open/").status == 200
        assert [site.ask("root", "POST", f"/users/anyone/{kind}").status for kind in ("key", "token")] == [400, 400]
    finally:
        assert site.ask("root", "DELETE", "/users/anyone").status == 204


def test_nobody_manages_users_beyond_their_own_folder(site):
    site.add("member", by="boss", write=["team/a/"])
    assert site.ask("boss", "POST", "/users/member/key").status == 200
    site.add("shared", read=["team/", "other/"])
    with site.root_client() as root:
        root.users.add("archivist", read=["team/"], backup=True)
    before = site.users()
    for user, status, names in (
        ("boss", 403, ("root", "shared", "archivist")),
        ("writer", 403, ("root", "writer", "member", "missing")),
        (None, 401, ("root", "member", "missing")),
    ):
        for name in names:
            actions = ["key", "revoke?keys=true", "revoke?allow_loss=true"]
            if name != user:  # Everybody may replace their own token.
                actions.append("token")
            answers = [
                site.ask(user, "PUT", f"/users/{name}", {"write": ["team/"]}),
                site.ask(user, "DELETE", f"/users/{name}"),
                *(site.ask(user, "POST", f"/users/{name}/{action}") for action in actions),
            ]
            assert [each.status for each in answers] == [status] * len(answers), (user, name)
    for name in ("boss", "member", "new", "anyone"):
        for prefix in ("", "team*", "other/"):
            assert site.ask("boss", "PUT", f"/users/{name}", {"read": [prefix]}).status == 403
    assert site.users() == before


def test_a_prefix_cannot_smuggle_in_another_permission(site):
    site.add("smuggler", by="boss", read=["team/\nadmin *"])
    smuggler = site.users()["smuggler"]
    assert (smuggler["read"], smuggler["admin"]) == (["team/%0Aadmin%20"], [])


@pytest.mark.parametrize(
    "headers", [{"Origin": "http://evil.example"}, {"Origin": "null"}, {"Sec_Fetch_Site": "cross-site"}]
)
def test_other_sites_and_stored_pages_are_refused(site, headers):
    for method, target in (("GET", "/users"), ("POST", "/users/writer/key"), ("DELETE", "/users/writer")):
        answer = site.ask("root", method, target, **headers)
        assert (answer.status, "access-control-allow-origin" in answer.headers) == (403, False)


@pytest.mark.parametrize(
    ("line", "body", "headers", "status", "named"),
    [
        ("PUT /users/writer", b"", {}, 400, "at least one"),
        ("PUT /users/writer", b"{}", {}, 400, "at least one"),
        ("PUT /users/writer", b'[["read", []]]', {}, 400, "at least one"),
        ("PUT /users/writer", b"[" * 5000, {}, 400, "JSON"),
        ("PUT /users/writer", b'{"reads": ["a/"]}', {}, 400, "reads"),
        ("PUT /users/writer", b'{"read": [], "token": "chosen"}', {}, 400, "token"),
        ("PUT /users/writer", b'{"read": ["a/"], "read": []}', {}, 400, "twice"),
        ("PUT /users/writer", b'{"read": "a/"}', {}, 400, "list"),
        ("PUT /users/writer", b'{"read": [null]}', {}, 400, "list"),
        ("PUT /users/writer", b'{"read": ["\\ud800"]}', {}, 400, "UTF-8"),
        ("PUT /users/writer", b'{"read": ["%b"]}' % (b"a" * 5000), {}, 400, "bytes"),
        ("PUT /users/writer", b" " * 70_000, {}, 413, "limited"),
        ("PUT /users/writer?admin=", b'{"read": []}', {}, 400, "admin"),
        ("PUT /users/writer", b'{"read": []}', {"If_Match": '"1"'}, 400, "ETag"),
        ("PUT /users/writer", b'{"read": []}', {"If_None_Match": "*"}, 412, "user_exists"),
        ("PUT /users/missing", b'{"read": []}', {"If_Match": "*"}, 412, "no_user"),
        ("PUT /users/writer", b'{"read": []}', {"Idempotency_Key": "1"}, 400, "unsupported_key"),
        ("PUT /users/writer", b'{"read": []}', {"Expires_In": "60"}, 400, "Expires-In"),
        ("PUT /users/writer/key", b'{"read": []}', {}, 405, "POST"),
        ("PUT /users/operator", b'{"read": []}', {}, 400, "bad_user"),
        ("PUT /users/a%08b", b'{"read": []}', {}, 400, "printable"),
        ("PUT /users/%FF", b'{"read": []}', {}, 400, "UTF-8"),
        ("POST /users/writer/token", None, {"Idempotency_Key": "1"}, 400, "unsupported_key"),
        ("POST /users/writer/token?keep_old=60", None, {}, 400, "keep_old"),
        ("POST /users/writer/key", b'{"key": "chosen"}', {}, 400, "no content"),
        ("POST /users/writer/keys", None, {}, 404, "nothing at"),
        ("POST /users/missing/key", None, {}, 404, "no_user"),
        ("POST /users/missing/token", None, {}, 404, "no_user"),
        ("POST /users/missing/revoke", None, {}, 404, "no_user"),
        ("POST /users/*/revoke", None, {}, 400, "one user"),
        ("POST /users//revoke", None, {}, 400, "one user"),
        ("DELETE /users/missing", None, {}, 404, "no_user"),
        ("DELETE /users/%2A", None, {}, 400, "one user"),
        ("DELETE /users/", None, {}, 400, "one user"),
        ("DELETE /users%2Fwriter", None, {}, 404, "nothing at"),
        ("DELETE /users/writer/key", None, {}, 405, "POST"),
        ("DELETE /users/writer", None, {"If_Match": "*"}, 400, "If-Match"),
    ],
    ids=lambda each: str(each)[:30],
)
def test_a_slip_changes_nothing(site, line, body, headers, status, named):
    before = site.users()
    answer = site.ask("root", *line.split(), body, **headers)
    assert answer.status == status
    assert named == answer.json.get("code") or named in answer.json["detail"]
    assert site.users() == before


@pytest.mark.parametrize("name", ["a+b", 'a"b', "a/key", "a%20b", "a?b#c", "jörg@example.org"])
def test_any_valid_name_can_be_managed(site, name):
    site.add(name, read=["a/"])
    target = f"/users/{quote(name, safe='')}"
    assert site.ask("root", "POST", f"{target}/key").json["access_key"] == name
    assert site.users()[name]["has_key"]
    assert site.ask("root", "DELETE", target).status == 204
    assert name not in site.users()


def test_of_concurrent_puts_one_creates_the_user_and_its_token_works(site):
    with ThreadPoolExecutor(8) as pool:
        for name in ("racer1", "racer2", "racer3"):
            bodies = [{"read": [f"{number}/"], "write": [f"{number}/"]} for number in range(8)]
            answers = [*pool.map(partial(site.ask, "root", "PUT", f"/users/{name}"), bodies)]
            assert sorted(each.status for each in answers) == [200] * 7 + [201]
            (site.tokens[name],) = (each.json["token"] for each in answers if "token" in each.json)
            racer = site.users(name)[name]
            assert {"read": racer["read"], "write": racer["write"]} in bodies
