"""Users, their permissions and secrets, and quotas."""

import shutil
import ssl
from urllib.error import HTTPError
from urllib.request import HTTPSHandler, ProxyHandler, build_opener

from tests.product.clusters import PATIENCE_SECONDS
from tests.product.model import FOLDERS, NAMES, Intent, require
from tests.product.steps import step
from tests.product.steps.files import check_read, json_lines
from tests.product.world import Computed, Result, assume


@step("users", "users change", opens=True, level=("write", "write", "read", "admin"), folder=FOLDERS)
def work_as_anna(world, level, folder):
    assume(not world.model.lacks_room)
    world.manage("users", "change", "anna", f"--{level}", world.top + folder)
    world.model.permissions["anna"], world.user = (level, folder), "anna"
    anna = next(each for each in json_lines(world.manage("users", "--json")) if each["name"] == "anna")
    shown = [(each, prefix) for each in ("read", "write", "admin") for prefix in anna[each]]
    require(shown == [(level, world.top + folder)], f"anna has the permissions {shown}")


@step(weight=2)
def work_as_admin(world):
    world.user = "admin"


@step("users add", weight=0.7, level=("read", "write"), folder=FOLDERS)
def open_to_anyone(world, level, folder):
    assume(not world.model.lacks_room and "anyone" not in world.model.permissions)
    world.manage("users", "add", "anyone", f"--{level}", world.top + folder)
    world.model.permissions["anyone"] = level, folder


@step("users remove", weight=0.5)
def close_to_anyone(world):
    assume(not world.model.lacks_room)
    if "anyone" not in world.model.permissions:
        open_to_anyone(world, "read", "")
    world.manage("users", "remove", "anyone")
    del world.model.permissions["anyone"]
    for name in [*world.model.tree.files][:1]:
        read_without_account(world, "client", name)


@step("users token", "users key", weight=0.7, command=("token", "key"))
def replace_secret(world, command):
    """Replace a secret of anna, and try the old one."""
    assume(not world.model.lacks_room and not world.unchecked)
    file = world.here.directory / f"anna.{command}"
    world.note("cp", file, file.with_stem("anna.old"))
    shutil.copy(file, file.with_stem("anna.old"))
    world.manage("users", command, "anna", into=file)
    for way in ("s3",) if command == "key" else ("fs", "client", "http"):
        for name in [*world.model.tree.files][:1]:
            if not world.model.may("anyone", "read", name):
                require(world.via(way, "read", world.top + name, user="anna.old").status, "an old secret works")


@step(way=("fs", "client", "http", "memcached"), name=NAMES)
def read_without_account(world, way, name):
    file = world.model.seen_by("anyone").files.get(name)
    check_read(world.via(way, "read", world.top + name, user="anyone"), file)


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


@step("login", "logout", weight=0.5, name=NAMES)
def read_after_login(world, name):
    login, path = world.here.login(world.user), world.top + name
    server = Computed(login.servers[0], f"$(servers {world.here.name} | cut -d, -f1)")
    token = world.here.directory / f"{world.user}.token"
    world.commands_run |= {"login", "logout"}
    results = []
    for words in (
        ("login", server, "--ca", login.authority, "--user", world.user, "--token-file", token),
        ("read", path),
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
