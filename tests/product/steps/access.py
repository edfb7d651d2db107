"""Users, their permissions and secrets, and quotas."""

import json
import shutil
import ssl
from urllib.error import HTTPError
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

from tests.product import audit
from tests.product.clusters import PATIENCE_SECONDS, eventually
from tests.product.model import FOLDERS, NAMES, Intent, require
from tests.product.steps import step
from tests.product.steps.files import check_read, json_lines
from tests.product.ways import as_argument
from tests.product.world import Computed, Result, assume
from tests.support.public_clients import NAME, PublicCa, presented


def _manage_over_http(world, command, *words):
    """Send a request as the admin, and check that the audit log has the event of ``bin/fs users COMMAND``."""
    before = audit.changes(world.here)
    require(not world.via("http", *words, user="admin").status, "the admin's request has failed")
    audit.check_recorded(world.here, audit.EVENTS["users", command], before)


@step("users", "users change", opens=True, level=("write", "write", "read", "admin"), folder=FOLDERS)
def work_as_anna(world, level, folder):
    assume(not world.model.lacks_room)
    world.user = "anna"
    if world.model.permissions.get("anna") == (level, folder):
        return
    world.manage("users", "change", "anna", f"--{level}", world.top + folder)
    world.model.permissions["anna"] = level, folder
    anna = next(each for each in json_lines(world.manage("users", "--json")) if each["name"] == "anna")
    shown = [(each, prefix) for each in ("read", "write", "admin") for prefix in anna[each]]
    require(shown == [(level, world.top + folder)], f"anna has the permissions {shown}")


@step(weight=2)
def work_as_admin(world):
    world.user = "admin"


@step(weight=0.7, level=("read", "write", "admin"))
def manage_guest_over_http(world, level):
    """Add a user, change it and remove it. HTTP and ``bin/fs`` have to list the same users throughout."""
    assume(not world.model.lacks_room)
    unused = f"{world.top.rstrip('/')}-unused/"

    def listed_guest():
        users = json.loads(world.via("http", "request", "GET", "/users", user="admin").output)["users"]
        names = [each["name"] for each in json_lines(world.manage("users", "--json"))]
        require([each["name"] for each in users] == names, f"HTTP lists {users}, but bin/fs {names}")
        return [each[level] for each in users if each["name"] == "guest"]

    require(world.via("http", "set_user", "guest", level, unused, user="anna").status, "anna manages another folder")
    for prefix in (unused, f"{unused}a/"):
        _manage_over_http(world, "set", "set_user", "guest", level, prefix)
        require(listed_guest() == [[prefix]], "guest has other permissions")
    _manage_over_http(world, "remove", "request", "DELETE", "/users/guest")
    require(not listed_guest(), "guest is still listed")


@step("users add", weight=0.7, level=("read", "write"), folder=FOLDERS)
def open_to_anyone(world, level, folder):
    assume(not world.model.lacks_room and "anyone" not in world.model.permissions)
    world.manage("users", "add", "anyone", f"--{level}", world.top + folder)
    world.model.permissions["anyone"] = level, folder
    anyone = next(each for each in json_lines(world.manage("users", "--json")) if each["name"] == "anyone")
    require(anyone[level] == [world.top + folder], f"users lists {anyone}")


@step("users remove", weight=0.5)
def close_to_anyone(world):
    assume(not world.model.lacks_room)
    if "anyone" not in world.model.permissions:
        open_to_anyone(world, "read", "")
    world.manage("users", "remove", "anyone")
    del world.model.permissions["anyone"]
    for name in [*world.model.tree.files][:1]:
        read_without_account(world, "client", name)


@step("users token", "users key", weight=0.7, command=("token", "key"), how=("fs", "http"))
def replace_secret(world, command, how="fs"):
    """Replace a secret of anna, and try the old one."""
    assume(not world.model.lacks_room and not world.unchecked)
    file = world.here.directory / f"anna.{command}"
    world.note("cp", file, file.with_stem("anna.old"))
    shutil.copy(file, file.with_stem("anna.old"))
    if how == "http":
        _manage_over_http(world, command, "new_secret", "anna", command)
    else:
        world.manage("users", command, "anna", into=file)
    for way in ("s3",) if command == "key" else ("fs", "client", "http"):
        for name in [*world.model.tree.files][:1]:
            if not world.model.may("anyone", "read", name):
                require(world.via(way, "read", world.top + name, user="anna.old").status, "an old secret works")


@step("users revoke", weight=0.7, whose=("anna", "--all"), how=("fs", "http"))
def overlap_and_revoke(world, whose, how):
    """Give anna overlapping secrets, and revoke them. Whatever works has to be listed."""
    assume(not world.model.lacks_room and not world.unchecked and world.model.tree.files)
    name, files = next(iter(world.model.tree.files)), world.here.directory
    assume(not world.model.may("anyone", "read", name))
    if not world.model.may("anna", "read", name):
        work_as_anna(world, "read", "")
    for kind in ("token", "key"):
        world.note("cp", files / f"anna.{kind}", files / f"anna.old.{kind}")
        shutil.copy(files / f"anna.{kind}", files / f"anna.old.{kind}")
        world.manage("users", kind, "anna", "--keep-old", "1h", into=files / f"anna.{kind}")
    require(len(working := _working_secrets(world, name)) == 4, f"only these secrets work: {working}")
    if (how, whose) == ("http", "anna"):
        _manage_over_http(world, "revoke", "request", "POST", "/users/anna/revoke?keys=true")
    else:
        world.manage("users", "revoke", whose, "--keys")
    require((working := _working_secrets(world, name)) == {"token"}, f"after a revocation, these work: {working}")
    for user in ("anna", "admin") if whose == "--all" else ("anna",):
        world.manage("users", "key", user, into=files / f"{user}.key")


@step("users grant", weight=0.7, how=("expire", "revoke"))
def lock_anna_out(world, how):
    """End all of anna's access, and let her back in. Before that, she gains a folder and loses it again."""
    assume(not world.model.lacks_room and not world.unchecked and world.model.tree.files)
    name, files = next(iter(world.model.tree.files)), world.here.directory
    assume(not world.model.may("anyone", "read", name))
    if not world.model.may("anna", "read", name):
        work_as_anna(world, "read", "")
    unused = f"{world.top.rstrip('/')}-unused/"

    def readers(path):
        return {each["name"] for each in json_lines(world.manage("users", "--path", as_argument(path), "--json"))}

    def working_ways():
        ways = ("fs", "client", "http", "s3")
        return [way for way in ways if not world.via(way, "read", world.top + name, user="anna").status]

    world.manage("users", "grant", "anna", "--read", unused)
    require("anna" in readers(unused) & readers(world.top + name), "anna isn't listed as a reader")
    world.manage("users", "grant", "anna", "--remove", "--read", unused)
    require("anna" not in readers(unused), "anna has kept a permission that was removed")
    if how == "expire":
        world.manage("users", "change", "anna", "--expires", "2001-01-01")
        require(not (ways := working_ways()), f"an expired user gets in through {ways}")
        world.manage("users", "change", "anna", "--expires", "never")
    else:
        world.manage("users", "revoke", "anna")
        require(not (ways := working_ways()), f"after a revocation, anna gets in through {ways}")
        for kind in ("token", "key"):
            world.manage("users", kind, "anna", into=files / f"anna.{kind}")
    require(len(ways := working_ways()) == 4, f"anna is back only through {ways}")


def _working_secrets(world, name):
    """Return which of anna's secrets can read a file, after checking that ``users`` lists exactly those."""
    working = {
        age + kind
        for age, user in (("", "anna"), ("old ", "anna.old"))
        for kind, way in (("token", "client"), ("key", "s3"))
        if not world.via(way, "read", world.top + name, user=user).status
    }
    anna = next(each for each in json_lines(world.manage("users", "--json")) if each["name"] == "anna")
    listed = {kind for kind in ("token", "key") if anna[f"has_{kind}"]}
    listed |= {f"old {each['kind']}" for each in anna["old_secrets"]}
    require(working == listed, f"the secrets {working} work, but users lists {listed}")
    return working


@step(way=("fs", "client", "http", "memcached"), name=NAMES)
def read_without_account(world, way, name):
    file = world.model.seen_by("anyone").files.get(name)
    check_read(world.via(way, "read", world.top + name, user="anyone"), file)


@step(weight=0.5)
def monitor_without_account(world):
    """Only users and private networks get the cluster's details, whatever ``anyone`` may do."""

    def status_of(*words, user):
        result = world.via("http", *words, user=user)
        return result.exception.status if result.status else 200

    for path in ("/status", "/cluster", "/metrics"):
        require(status_of("get_through_proxy", path, user="anyone") == 401, f"{path} is open to the internet")
    require(status_of("get_through_proxy", "/status", user="anna") != 401, "a user can't get the status")
    require(status_of("request", "GET", "/status", user="anyone") != 401, "a private network can't get the status")
    probe = world.via("http", "get_through_proxy", "/health", user="anyone")
    answer = probe.exception.body if probe.status else probe.output
    require(answer in {b"ok\n", b"not ready\n"}, f"a probe tells the internet {answer}")


@step(weight=0.5, level=("write", "admin"), folder=FOLDERS)
def raise_own_permissions(world, level, folder):
    assume(world.user == "anna" and not world.model.may("anna", "admin", folder))
    require(world.fs("users", "change", "anna", f"--{level}", world.top + folder).status, "anna has gained access")


@step("share", weight=0.5, name=NAMES)
def share(world, name):
    world.way("http", world.here.login()).await_gateway()
    host, port = world.here.login().address(300)
    endpoint = Computed(f"https://{host}:{port}", f"https://{host}:$((PORT + {port - world.ports.first}))")
    result = world.fs("share", "--endpoint", endpoint, world.top + name)
    if not result.status:
        link = result.output.decode().strip()
        tls = ssl.create_default_context(cafile=world.here.login().authority)
        try:
            with build_opener(ProxyHandler({}), HTTPSHandler(context=tls)).open(link, timeout=PATIENCE_SECONDS) as page:
                result = Result(0, page.read())
        except HTTPError as error:
            with error:
                result = Result(2, errors=str(error))
    check_read(result, world.visible.files.get(name))


@step("domain", weight=0.5, action=("renew", "remove"))
def change_domain(world, action):
    """The certificate stays afterwards, so that later restarts, joins, backups and checks of the digests meet it."""
    ca = PublicCa(world.directory / "public-ca")
    world.lines.append(f"# public-ca has a certificate for {NAME}; see tests/support/public_clients.py")
    words = (NAME, *ca.files("public"))
    require(world.fs("domain", *words, user="anna").status, "anna has set the domain")
    changes = [words] if action == "renew" else [words, (NAME, "--off")]
    for change in changes:
        changed = [json_lines(world.manage("domain", "--json", *change))[0]["changed"] for _ in range(2)]
        require(changed == [True, False], f"a command and its repetition report the changes {changed}")
    wanted = "public" if action == "renew" else None
    ports = [(each.address.split(":")[0], each.port + 300) for each in world.here.machines if each.serves]
    eventually(lambda: {presented(each, NAME, ca.root) for each in ports} == {wanted}, "a certificate is outdated")


@step("login", "logout", weight=0.5, name=NAMES)
def read_after_login(world, name):
    login, path = world.here.login(world.user), world.top + name
    server = Computed(login.servers[0], f"$(servers {world.here.name} | cut -d, -f1)")
    token = world.here.directory / f"{world.user}.token"
    world.commands_run |= {"login", "logout"}
    results = []
    for words in (
        ("login", server, "--ca", login.authority, "--user", world.user, "--token-file", token),
        ("read", as_argument(path)),
        ("logout",),
    ):
        world.note("plain_fs", *words)
        results.append(world.run("fs", "--timeout", PATIENCE_SECONDS, *words))
    require(not results[0].status and not results[2].status, f"login or logout has failed: {results}")
    check_read(results[1], world.visible.files.get(name))


@step("quota", weight=0.7, folder=FOLDERS, limit=(("--files", 3), ("--bytes", 150_000), None))
def set_quota(world, folder, limit):
    assume(not world.model.lacks_room and (limit or folder in world.model.quotas))
    if world.model.quotas.pop(folder, None):
        world.manage("quota", world.top + folder, "--none")
    if limit:
        world.expect(world.manage("quota", world.top + folder, *limit), Intent())
        world.model.quotas[folder] = limit


@step("users set", weight=0.7, level=("write", "read", "admin"), folder=FOLDERS)
def provision_anna(world, level, folder):
    """Set anna's permission and her current secrets, as a playbook does on each run."""
    assume(not world.model.lacks_room and not world.unchecked)
    files = world.here.directory
    secrets = "--from", files / "anna.token", "--key-from", files / "anna.key"
    differs = world.model.permissions.get("anna") != (level, folder)
    changed = _run_twice(world, "users", "set", "anna", f"--{level}", world.top + folder, *secrets)
    require(changed == differs, f"users set reports changed: {changed}")
    world.model.permissions["anna"] = level, folder


@step("users set", weight=0.5, kind=("token", "key"))
def provision_revoked_secret(world, kind):
    replace_secret(world, kind)
    option = "--from" if kind == "token" else "--key-from"
    result = world.fs("users", "set", "anna", option, world.here.directory / f"anna.old.{kind}", user="admin")
    require(result.status and "revoked" in result.errors, "users set accepts a revoked secret")


@step("keep", "quota", "users set", "users remove", weight=0.5, subject=("keep", "quota", "users"))
def set_up_and_remove_twice(world, subject):
    assume(not world.model.lacks_room)
    unused = f"{world.top.rstrip('/')}-unused/"
    commands = {
        "keep": [(unused, "--days", 3), (unused, "--off", "--if-exists")],
        "quota": [(unused, "--files", 3), (unused, "--none")],
        "users": [("set", "guest", "--read", unused), ("remove", "guest", "--if-exists")],
    }
    for words in commands[subject]:
        require(_run_twice(world, subject, *words), "the first run reports no change")


def _run_twice(world, *words):
    """Return whether a command has changed anything, after checking that repeating it doesn't."""
    (first,) = json_lines(world.manage(*words, "--json"))
    (second,) = json_lines(world.manage(*words, "--json"))
    require(second == {"changed": False}, f"the repetition reports {second}")
    return first["changed"]
