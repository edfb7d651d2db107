"""People join and leave: ``users revoke``, ``--expires``, ``grant``, ``--path`` and replacing one's own secrets."""

import json
from datetime import UTC, datetime, timedelta

import pytest

from fileserver.client import BadRequestError, Client, DeniedError
from fileserver.client.access.users import Users
from fileserver.client.session import run
from fileserver.model.commands import Proposal, ReplaceSecret, SetBucket
from fileserver.model.errors import Reason
from fileserver.model.s3.buckets import BucketSettings
from fileserver.server.service.screening import OWN_ATTEMPTS_MAX
from tests.support.gateway import Web
from tests.support.programs import invoke, one_line, typed
from tests.support.s3.versioning import wait_until
from tests.support.without_raft import server_without_raft

# A repeated request would count towards a user's limit, or sign in with the token that it has replaced.
pytestmark = [pytest.mark.full, pytest.mark.usefixtures("patient_clients")]
CHOSEN = "4f1c9b27d8e05a63b7c2f90e1d5a8346"


class Site:
    """A server, and the tokens that it has issued."""

    def __init__(self, server, monkeypatch):
        self.server = server
        self.web = Web(server.address(port="http").port, server.address().port)
        self._monkeypatch = monkeypatch
        with Client(server.servers) as client:
            self.tokens = {"root": client.users.add("root", admin=[""])}

    def fs(self, user, *words):
        self._monkeypatch.setenv("QUINTET_TOKEN", self.tokens[user])
        return invoke("fs", "--servers", str(self.server.address()), "--user", user, *words)

    def ok(self, user, *words):
        done = self.fs(user, *words)
        assert done.returncode == 0, done.stderr
        return done.stdout.decode().strip()

    def add(self, name, *words, by="root"):
        self.tokens[name] = self.ok(by, "users", "add", name, *words)

    def user(self, name):
        return next(
            row for row in map(json.loads, self.ok("root", "users", "--json").splitlines()) if row["name"] == name
        )

    def client(self, user):
        return Client(self.server.servers, auth=(user, self.tokens[user]))

    def ask(self, user, method, target, body=None):
        headers = {"Authorization": f"Bearer {user}.{self.tokens[user]}"}
        return self.web(method, target, body and json.dumps(body), **headers)

    def can_sign_in(self, user):
        return self.ask(user, "GET", "/users").status == 200


@pytest.fixture(scope="module")
def shared_site():
    with server_without_raft() as server, pytest.MonkeyPatch.context() as monkeypatch:
        site = Site(server, monkeypatch)
        site.ok("root", "write", "docs/a", "text")
        yield site


@pytest.fixture
def site(shared_site):
    yield shared_site
    with shared_site.client("root") as client:
        for user in client.users.list():
            if user.name != "root":
                client.users.remove(user.name)


def days_until(date):
    return round((datetime.fromisoformat(date) - datetime.now(UTC)) / timedelta(days=1))


def test_the_first_user_lets_no_other_machine_in(site):
    assert site.web("GET", "/files/docs/a", **{"X-Forwarded-For": "203.0.113.7"}).status == 401
    assert json.loads(site.ok("root", "users", "remove", "anyone", "--json")) == {"changed": False}


def test_revoke_ends_every_secret_and_keeps_the_permissions(site):
    site.add("anna", "--read", "docs/")
    site.ok("root", "users", "key", "anna")
    stolen = site.tokens["anna"]
    site.tokens["anna"] = site.ok("root", "users", "token", "anna", "--keep-old", "1h")
    with site.client("anna") as connected:
        connected.read("docs/a")
        assert "the token of anna and all other secrets are revoked" in one_line(
            site.fs("root", "users", "revoke", "anna")
        )
        with pytest.raises(DeniedError):
            connected.read("docs/a")
    anna = site.user("anna")
    assert (anna["has_token"], anna["has_key"], anna["old_secrets"], anna["read"]) == (False, False, [], ["docs/"])
    with site.client("root") as root, pytest.raises(BadRequestError, match="was revoked"):
        root.users.new_token("anna", token=stolen)
    site.tokens["anna"] = site.ok("root", "users", "token", "anna")
    assert site.ok("anna", "read", "docs/a") == "text"


@pytest.mark.parametrize("way", ["fs", "all", "query", "body"])
def test_revoking_the_keys_leaves_the_token(site, way):
    site.add("anna", "--read", "docs/")
    site.ok("root", "users", "key", "anna")
    if way in ("fs", "all"):
        assert not site.fs("root", "users", "revoke", "anna" if way == "fs" else "--all", "--keys").stderr
    else:
        request = ("/users/anna/revoke?keys=true",) if way == "query" else ("/users/anna/revoke", {"keys": True})
        assert site.ask("root", "POST", *request).status == 204
    assert (site.user("anna")["has_key"], site.can_sign_in("anna")) == (False, True)


@pytest.mark.parametrize("way", ["fs", "http"])
def test_revoking_ones_own_token_needs_a_yes(site, way):
    site.add("boss", "--admin", "docs/")
    site.ok("boss", "users", "key", "boss")
    assert site.fs("root", "users", "revoke", "--all").returncode == 2
    assert site.ask("root", "POST", "/users/boss/revoke", {"keys": "yes"}).status == 400
    assert site.fs("boss", "users", "revoke", "boss").returncode == 2
    assert site.ask("boss", "POST", "/users/boss/revoke").status == 400
    assert site.user("boss")["has_key"]
    if way == "fs":
        site.ok("boss", "users", "revoke", "boss", "--yes")
    else:
        assert site.ask("boss", "POST", "/users/boss/revoke?allow_loss=true").status == 204
    assert (site.user("boss")["has_key"], site.user("boss")["has_token"]) == (False, False)


def test_a_user_expires_without_any_other_change_and_is_told_why(site):
    site.add("anna", "--write", "docs/")
    with site.client("anna") as connected:
        connected.read("docs/a")
        site.ok("root", "users", "change", "anna", "--expires", "1s")
        wait_until(lambda: site.user("anna")["is_expired"])
        for request in (lambda: connected.read("docs/a"), lambda: connected.write("docs/b", "x")):
            with pytest.raises(DeniedError) as refused:
                request()
            assert refused.value.reason is Reason.USER_EXPIRED
    answer = site.ask("anna", "GET", "/files/docs/a")
    assert (answer.status, answer.json["code"]) == (401, "user_expired")
    assert "anna expired 20" in site.ok("root", "users")
    site.ok("root", "users", "change", "anna", "--expires", "never")
    assert site.ok("anna", "read", "docs/a") == "text"


def test_set_applies_a_period_only_once_and_a_date_only_if_it_differs(site):
    def changes(*words):
        return json.loads(site.ok("root", "users", "set", "anna", "--read", "docs/", "--json", *words))["changed"]

    assert [changes(), changes("--expires", "90d"), changes("--expires", "30d"), changes()] == [
        True,
        True,
        False,
        False,
    ]
    assert days_until(site.user("anna")["expires"]) == 90
    assert [changes("--expires", "2090-06-30T12:00:00Z") for _ in range(2)] == [True, False]
    assert site.user("anna")["expires"] == "2090-06-30T12:00:00.000000Z"
    assert [changes("--expires", "never") for _ in range(2)] == [True, False]
    assert site.user("anna")["expires"] is None


@pytest.mark.parametrize("when", ["", "90", "3M", "soon", "2090-13-01", "-5d", "1960-01-01"])
def test_an_unclear_expiry_changes_nothing(site, when):
    done = site.fs("root", "users", "add", "anna", "--read", "docs/", f"--expires={when}")
    assert (done.returncode, done.stdout) == (2, b"")
    assert site.ask("root", "PUT", "/users/anna", {"read": ["docs/"], "expires": when}).status == 400
    assert "anna" not in site.ok("root", "users")


def test_http_sets_an_expiry_with_or_without_permissions(site):
    assert site.ask("root", "PUT", "/users/boss", {"expires": "30d"}).status == 404
    site.tokens["boss"] = site.ask("root", "PUT", "/users/boss", {"admin": ["docs/"], "expires": "30d"}).json["token"]
    assert site.ask("root", "PUT", "/users/boss", {"admin": ["docs/", "more/"]}).status == 200
    assert days_until(site.user("boss")["expires"]) == 30
    assert site.ask("boss", "PUT", "/users/boss", {"expires": None}).status == 403
    assert site.ask("root", "PUT", "/users/boss", {"expires": 5}).status == 400
    assert site.ask("root", "PUT", "/users/boss", {"expires": None}).status == 200
    assert (site.user("boss")["expires"], site.user("boss")["admin"]) == (None, ["docs/", "more/"])


@pytest.mark.parametrize("permissions", [("--write", "docs/"), ("--read", "docs/"), ("--backup",)])
def test_users_replace_their_own_secrets(site, permissions, tmp_path):
    site.add("anna", *permissions)
    assert site.fs("anna", "users", "key", "anna").returncode == 2
    site.ok("root", "users", "key", "anna")
    (tmp_path / "sent").write_text(site.tokens["anna"])
    site.tokens["anna"] = site.ok("anna", "users", "token", "anna")
    assert "was revoked" in one_line(site.fs("anna", "users", "token", "anna", "--from", tmp_path / "sent"))
    site.tokens["anna"] = site.ask("anna", "POST", "/users/anna/token").json["token"]
    assert site.ask("anna", "POST", "/users/anna/key").status == 200
    site.ok("anna", "users", "key", "anna")
    (tmp_path / "chosen").write_text(CHOSEN + permissions[0])
    site.ok("anna", "users", "key", "anna", "--from", tmp_path / "chosen")
    assert "only 5 times a day" in one_line(site.fs("anna", "users", "token", "anna"))
    assert site.ask("anna", "POST", "/users/anna/key").status == 429
    assert (site.user("anna")["token_set_by"], site.user("anna")["key_set_by"]) == ("anna", "anna")


def test_a_user_without_permissions_cannot_fill_the_log_with_failing_replacements(site):
    with site.client("root") as root:
        site.tokens["idle"] = root.users.add("idle")
    malformed = Proposal((ReplaceSecret(b"idle", b"no hash"),))
    reasons = []
    with site.client("idle") as client:
        for _ in range(OWN_ATTEMPTS_MAX + 2):
            with pytest.raises(BadRequestError) as refused:
                run(client.session.call(malformed))
            reasons.append(refused.value.reason)
    assert reasons == OWN_ATTEMPTS_MAX * [Reason.BAD_USER] + 2 * [Reason.TOO_MANY_REPLACEMENTS]


def test_grant_changes_several_users_or_none(site):
    def changes(*words):
        return json.loads(site.ok("root", "users", "grant", "anna", "bob", "--json", *words))["changed"]

    site.add("anna", "--read", "a/", "--requests", "500")
    site.add("bob", "--write", "b/")
    for wrong in (("typo", "--read", "docs/"), ("--read", "docs"), ("--remove", "--read", "a"), ()):
        assert site.fs("root", "users", "grant", "anna", *wrong).returncode == 2
    assert [changes("--read", "docs/", "--write", "tmp*") for _ in range(2)] == [True, False]
    assert (site.user("anna")["read"], site.user("bob")["write"]) == (["a/", "docs/"], ["b/", "tmp"])
    assert [changes("--remove", "--read", "docs/", "--write", "tmp*") for _ in range(2)] == [True, False]
    assert (site.user("anna")["read"], site.user("anna")["requests_per_second"]) == (["a/"], 500)
    done = site.fs("root", "users", "grant", "bob", "--remove", "--read", "b/c/")
    assert one_line(done) == "warning: bob still has access there through --write b/"
    assert "through --write b/" in one_line(site.fs("root", "users", "grant", "bob", "--remove", "--read", ""))
    site.ok("root", "users", "grant", "anyone", "--read", "a/")
    assert "anyone still has" in one_line(site.fs("root", "users", "grant", "anna", "--remove", "--read", "a/"))


def test_grant_warns_only_of_secrets_that_a_folder_admin_may_know(site):
    site.add("boss", "--admin", "docs/")
    site.add("anna", "--read", "docs/")
    for name in ("bob", "carl"):
        site.add(name, "--read", "docs/", by="boss")
    done = site.fs("root", "users", "grant", "anna", "bob", "carl", "--read", "payroll/")
    assert "may know the secrets of bob, carl, whose" in one_line(done)
    as_root = "fs", "--servers", str(site.server.address()), "--user", "root"
    _, shown = typed(b"", *as_root, "users", "set", "anna", "--read", "docs/")
    assert "removed from anna: --read payroll/" in shown


@pytest.mark.parametrize("command", ["add", "change"])
def test_a_date_in_the_past_is_pointed_out(site, command):
    if command == "change":
        site.add("anna", "--read", "docs/")
    done = site.fs("root", "users", command, "anna", "--read", "docs/", "--expires", "2001-06-30")
    assert (done.returncode, b"anna has already expired, at 2001-06-" in done.stderr) == (0, True)


def test_an_interrupted_replacement_still_prints_the_token(site, monkeypatch):
    def interrupted(*arguments, replace=Users.new_token, **options):
        replace(*arguments, **options)
        raise KeyboardInterrupt

    site.add("anna", "--read", "docs/")
    monkeypatch.setattr(Users, "new_token", interrupted)
    done = site.fs("anna", "users", "token", "anna")
    site.tokens["anna"] = done.stdout.decode().strip()
    assert (done.returncode != 0, site.can_sign_in("anna")) == (True, True)


def test_no_command_pretends_to_end_public_access(site):
    site.add("boss", "--admin", "docs/")
    site.ok("root", "users", "grant", "anyone", "--read", "docs/", "--read", "other/")
    assert site.fs("boss", "users", "grant", "anyone", "--remove", "--read", "docs/").returncode == 2
    assert "remove that user" in one_line(site.fs("root", "users", "revoke", "anyone"))
    assert site.ask("root", "POST", "/users/anyone/revoke").status == 400


def test_repeating_add_does_not_ignore_a_new_expiry(site, tmp_path):
    def add(*words):
        return site.fs("root", "users", "add", "anna", "--read", "docs/", "--from", tmp_path / "token", *words)

    (tmp_path / "token").write_text(CHOSEN)
    assert [add().returncode, add("--expires", "90d").returncode] == [0, 2]
    site.ok("root", "users", "change", "anna", "--expires", "90d")
    assert add("--expires", "90d").returncode == 0


def test_path_lists_everybody_who_can_read(site):
    def readers(path):
        return site.ok("root", "users", "--path", path).splitlines()

    site.add("anna", "--read", "docs/", "--write", "other/")
    site.add("bob", "--admin", "docs/hr/")
    site.add("carl", "--read", "docs2/")
    site.add("gone", "--read", "docs/", "--expires", "now")
    site.add("nightly", "--backup")
    site.ok("root", "users", "grant", "anyone", "--read", "docs/open/")
    with site.client("root") as root:
        public = ((b"get", b"docs/site/"), (b"list", b"docs/"))
        run(root.session.call(Proposal((SetBucket(b"docs/", -1, BucketSettings({}, public).encoded),))))
        assert readers("docs/a") == ["anna read docs/", "nightly backup", "root admin ''"]
        assert readers("docs/site/x")[-1] == "anyone get docs/site/"
        everybody = ["anna", "anyone", "bob", "nightly", "root", "anyone"]
        assert (
            [line.split()[0] for line in readers("docs")] == [line.split()[0] for line in readers("docs/")] == everybody
        )
        for wrong in ("docs/*", "s3://docs/a", "/docs/a"):
            assert site.fs("root", "users", "--path", wrong).returncode == 1
        rows = map(json.loads, site.ok("root", "users", "--path", "docs/hr/pay", "--json").splitlines())
        assert [row["name"] for row in rows] == ["anna", "bob", "nightly", "root"]
        run(root.session.call(Proposal((SetBucket(b"docs/", -1, BucketSettings({}, ()).encoded),))))
    partial = site.fs("bob", "users", "--path", "docs/hr/pay")
    assert (partial.returncode, partial.stdout) == (5, b"bob admin docs/hr/\n")


def test_a_use_is_recorded_and_an_unused_secret_shows(site):
    site.add("anna", "--read", "docs/", "--expires", "3d")
    site.ok("root", "users", "key", "anna")
    assert (site.user("anna")["token_used"], site.user("anna")["token_set_by"]) == (None, "root")
    site.ok("anna", "read", "docs/a")
    wait_until(lambda: site.user("anna")["token_used"])
    assert (days_until(site.user("anna")["token_used"]), site.user("anna")["key_used"]) == (0, None)
    assert "anna token-used 20" in site.ok("root", "users")
    assert "these users expire within a week: anna" in site.ok("root", "health")


def test_remove_names_the_users_whose_secrets_the_removed_one_has_set(site):
    site.add("boss", "--admin", "docs/")
    for name in ("anna", "bob"):
        site.add(name, "--read", "docs/", by="boss")
    site.ok("bob", "users", "token", "bob")
    assert "boss has set the current secrets of anna, and" in one_line(site.fs("root", "users", "remove", "boss"))
    assert not site.fs("root", "users", "remove", "anna").stderr
